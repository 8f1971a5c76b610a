"""`quorate status`: shows the state of tasks, or the health of the cluster."""

from __future__ import annotations

from dataclasses import asdict, replace

import typer

from quorate.cluster.cli.cluster_command import with_client
from quorate.cluster.cli.failures.task_text import options_text
from quorate.cluster.cli.outcome import EXIT_FAILED, JsonOption, OptionalKeysArgument, local_time
from quorate.cluster.cli.terminal import print_either
from quorate.cluster.client.client import Client
from quorate.cluster.node.monitoring.health import health
from quorate.cluster.values.task import ProgressView, TaskState, TaskStatus
from quorate.cluster.values.timing import WhenDue


@with_client
def status(client: Client, keys: OptionalKeysArgument = None, json_output: JsonOption = False) -> None:
    """Show the state of tasks, or the health of the cluster.

    A task is unknown, delayed, waiting, running (with its progress), retrying, in doubt, done, dead, cancelled or
    expired.

    Without a key, shows the cluster's health, and exits with status 1 if a node is missing or not ready, there is
    no leader, a task is in doubt, or a problem with Kafka or a disk holds up tasks.
    """
    if not keys:
        _print_health(client, json_output)
        return
    statuses = client.statuses(keys, describe=True)
    described = [status_json(task) for task in statuses]
    print_either(json_output, described[0] if len(described) == 1 else described, "\n".join(map(status_line, statuses)))


def _print_health(client: Client, json_output: bool) -> None:
    found = health(client.nodes())
    found = replace(found, sentences=(*found.sentences, *client.failures.values()))
    print_either(json_output, asdict(found), "\n".join(found.sentences))
    if not found.is_well:
        raise typer.Exit(EXIT_FAILED)


def status_line(task: TaskStatus) -> str:
    where = f" on {task.node}" if task.node and task.state is TaskState.RUNNING else ""
    line = _details(task)
    options = options_text(task.description)
    return (
        f"{task.key} {task.state.value}{where}" + (f" ({options})" if options else "") + (f": {line}" if line else "")
    )


def status_json(task: TaskStatus) -> dict[str, object]:
    shown = {name: value for name, value in asdict(task).items() if name not in ("result", "is_result_gone")}
    return shown | {"state": task.state.value}


def _details(task: TaskStatus) -> str:
    """Return the details to print after a task's state."""
    owner = f"session {task.session}" + (f" on {task.node}" if task.node else "")
    match task.state:
        case TaskState.RUNNING:
            claimed = f"attempt {task.attempt}, claimed by session {task.session}" if task.attempt else ""
            return ", ".join(filter(None, (progress_text(task.progress) if task.progress else "", claimed)))
        case TaskState.DELAYED:
            return _due_text(task)
        case TaskState.RETRYING:
            why = f" ({task.error})" if task.error else ""
            return f"attempt {task.attempt} failed{why}" + (f", {_due_text(task)}" if task.due_ms else "")
        case TaskState.IN_DOUBT:
            return f"{task.error} (attempt {task.attempt}, {owner})"
        case TaskState.WAITING if task.attempt:
            return f"attempt {task.attempt} of {owner} has ended; no node has taken the task over yet"
    return task.error or ""


def _due_text(task: TaskStatus) -> str:
    """Say when a task is due, and whether it then runs immediately or joins the end of the queue."""
    action = "runs" if task.when_due == WhenDue.RUN else "is queued again"
    return f"{action} at {local_time(task.due_ms)}"


def progress_text(progress: ProgressView) -> str:
    share = f" of {progress.total:g} ({progress.done / progress.total:.0%})" if progress.total else ""
    return f"{progress.done:g}{share} {progress.note}".rstrip()
