"""`quorate explain`: shows why a task has not run yet, or why it ran twice."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict

from quorate.cluster.cli.cluster_command import with_client
from quorate.cluster.cli.failures.task_text import as_json, decoded_arguments, options_text
from quorate.cluster.cli.outcome import JsonOption, KeyArgument, local_time, seconds
from quorate.cluster.cli.terminal import echo, print_json
from quorate.cluster.client.client import Client
from quorate.cluster.values.formats.history_block import RunState
from quorate.cluster.values.views import ExplainView, RunView

# For the states whose names do not read as a verb. "In doubt" means that the run may or may not have had its effect.
STATE_VERBS: Mapping[str, str] = {
    RunState.DEAD: "died",
    RunState.IN_DOUBT: "became in doubt",
    RunState.LOST: "was lost",
}


@with_client
def explain(client: Client, key: KeyArgument, json_output: JsonOption = False) -> None:
    """Explain why a task has not run yet or ran twice, and show its job, arguments, history and last traceback."""
    view = client.explain(key, with_dependents=True)
    if json_output:
        print_json(as_json(view))
        return
    echo(" ".join(filter(None, (str(key), view.handler, view.state, options_text(view.description)))))
    for why in view.whys:
        echo(f"  {why.sentence}")
    for line in _job_lines(view):
        echo(line)
    if view.arguments is not None:
        echo(f"arguments {decoded_arguments(view.arguments)}")
    elif view.description is not None and view.description.arguments_text:
        echo(f"arguments {view.description.arguments_text}")
    if events := list(_events(view)):
        echo("history")
        for at_ms, line in events:
            echo(f"  {local_time(at_ms)}  {line}")
    if view.traceback:
        echo("last error")
        for line in view.traceback.strip().splitlines():
            echo(f"  {line}")


def _job_lines(view: ExplainView) -> Iterator[str]:
    if view.description is not None and view.description.parent:
        yield f"submitted by task {view.description.parent}"
    if view.description is not None and view.description.retry_of:
        yield f"retry of the dead task {view.description.retry_of}"
    if (dependencies := view.dependencies) is not None:
        counts = asdict(dependencies.counts).items()
        yield "dependencies " + ", ".join(f"{count:,} {state.replace('_', ' ')}" for state, count in counts if count)
        if dependencies.dead:
            yield f"  dead: {_listed(dependencies.dead, dependencies.counts.dead)}"
    if (dependents := view.dependents) is not None:
        if dependents.count:
            yield f"dependents {_listed(dependents.keys, dependents.count)}"
        if not dependents.is_complete:
            yield "the search for dependents did not finish in time"


def _listed(keys: Sequence[int], count: int) -> str:
    return ", ".join(map(str, keys)) + (f" and {count - len(keys):,} more" if count > len(keys) else "")


def _events(view: ExplainView) -> Iterator[tuple[int, str]]:
    """Yield the task's events with their times, oldest first."""
    if view.submitted_ms:
        yield view.submitted_ms, "accepted"
    for run in reversed(view.runs):
        yield run.ended_ms, _describe_run(run)


def _describe_run(run: RunView) -> str:
    attempt = f"attempt {run.attempt} " if run.attempt else ""
    took = f" after {seconds(run.run_s)}" if run.run_s else ""
    error = f": {run.error}" if run.error else ""
    return f"{attempt}{STATE_VERBS.get(run.state, run.state)} on {run.node}{took}{error}"
