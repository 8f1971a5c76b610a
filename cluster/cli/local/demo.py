"""`quorate demo`: runs a job on a local cluster, kills the leader, and verifies that no task is lost.

Each file of the standard library becomes one task. `quorate.cluster.local.audit` compares three sources that are
independent of this program's counters: Kafka for submitted tasks, the ledger for executed tasks, and an SQLite file for
their effects, the rows that the tasks write.
"""

from __future__ import annotations

import contextlib
import json as json_text
import math
import os
import shutil
import sqlite3
import sysconfig
import tempfile
import threading
import time
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Annotated

import typer
from rich.console import Console
from rich.markup import escape
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TaskID, TextColumn, TimeElapsedColumn
from rich.table import Column, Table

from quorate.cluster.client.client import Client
from quorate.cluster.clocks import polling
from quorate.cluster.local.audit import AuditResult, audit_tasks
from quorate.cluster.local.dev_broker import START_S, BrokerError, DevBroker
from quorate.cluster.local.local_cluster import LocalCluster
from quorate.cluster.values.configuration.kafka_properties import ENVIRONMENT
from quorate.cluster.values.errors import QuorateError, Unavailable
from quorate.cluster.values.log.topics import all_topics, owner_topic, tasks_topic
from quorate.cluster.values.task import TaskState
from quorate.executor.internal_api import printable

PREFIX = "quorate"
SUBMIT_TASKS = 200  # per call: small enough to keep the progress bar moving, and far below the client's limit
KILL_AT_SHARE = 0.3  # the leader is killed when this fraction of the tasks has finished
RESTART_AFTER_S = 5.0  # longer than an election, shorter than the job
STALL_S = 60.0  # the demo gives up when no task has finished for this long
READ_WITHIN_S = 30.0
PROGRESS_EVERY_S = 0.2
VIEW_EVERY_S = 0.05  # how often the nodes are asked who the leader is
LEADER_WITHIN_S = 20.0
DEAD_SHOWN_MAX = 3
APACHE_KAFKA = "Apache Kafka"
MOCK_BROKER = "librdkafka's in-process broker"


@dataclass(frozen=True, slots=True, kw_only=True)
class Report:
    """The results of the demo. `--json` prints the audit's fields first, and then the others in this order."""

    files: int
    audit: AuditResult
    dead: int
    seconds_without_leader: float
    elapsed_s: float
    broker: str

    @property
    def is_good(self) -> bool:
        return (
            self.audit.nothing_lost and self.dead == self.audit.unfinished == 0 and self.audit.submitted >= self.files
        )

    def as_json(self) -> str:
        values = asdict(self)
        audit = values.pop("audit")
        return json_text.dumps(audit | values)


class LeaderWatch:
    """Measures for how long none of the given nodes is the leader, from `start` until `stop`."""

    def __init__(self, addresses: Sequence[str]) -> None:
        self._addresses = ",".join(addresses)
        self._without_s = 0.0
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, name="leader-watch", daemon=True)
        self.start = self._thread.start

    def stop(self) -> float:
        """Return the total number of seconds without a leader."""
        self._stopping.set()
        self._thread.join(10.0)
        return self._without_s

    def _run(self) -> None:
        had_leader, asked_at = False, time.monotonic()
        with Client(self._addresses) as client:
            while not self._stopping.wait(VIEW_EVERY_S):
                has_leader = False
                with contextlib.suppress(QuorateError):
                    has_leader = any(view.is_leader for view in client.nodes())
                now = time.monotonic()
                self._without_s += 0.0 if had_leader else now - asked_at
                had_leader, asked_at = has_leader, now


def demo(
    nodes: Annotated[
        int, typer.Option(min=1, help="Number of nodes. The leader is killed only if there are at least 3.")
    ] = 3,
    json: Annotated[bool, typer.Option("--json", help="Print one JSON object instead of a table.")] = False,
    directory: Annotated[
        Path | None,
        typer.Option(help="Directory for the cluster's files, kept afterward. Default: a temporary directory."),
    ] = None,
) -> None:
    """Run a sample job on a local cluster, kill the leader, and verify that no task is lost."""
    console = Console(stderr=True)
    folder = Path(tempfile.mkdtemp(prefix="quorate-demo-")) if directory is None else directory.resolve()
    folder.mkdir(parents=True, exist_ok=True)
    is_good = False
    try:
        report = _run(folder, nodes, console)
        is_good = report.is_good
        if json:
            print(report.as_json())
        else:
            Console().print(_table(report))
    except (QuorateError, BrokerError, OSError, sqlite3.Error) as error:
        console.print(f"[red]The demo could not finish:[/red] {escape(str(error))}", soft_wrap=True)
    if directory is None and is_good:
        shutil.rmtree(folder, ignore_errors=True)
    elif not is_good:
        console.print(f"The cluster's files and logs are kept in {folder}", soft_wrap=True)
    raise typer.Exit(0 if is_good else 1)


def standard_library() -> list[Path]:
    """Return every .py file of the running Python's standard library, excluding installed packages."""
    root = Path(sysconfig.get_path("stdlib"))
    return sorted(p for p in root.rglob("*.py") if "site-packages" not in p.parts and p.is_file())


def _run(folder: Path, nodes: int, console: Console) -> Report:
    """Start a broker and the nodes, run the job, audit it, and stop everything."""
    from quorate.cluster.kafka.access.mock_broker import MockBroker  # other commands do not need Kafka
    from quorate.cluster.kafka.queries.record_keys import read_record_keys
    from quorate.cluster.kafka.queries.uncommitted_keys import uncommitted_keys
    from quorate.cluster.local.demo_handlers import open_effects  # importing it registers the demo handlers

    database = folder / "effects.sqlite"
    if database.exists():
        raise Unavailable(f"{database} is from an earlier demo: give an empty --directory")
    open_effects(database).close()
    files = standard_library()
    with contextlib.ExitStack() as cleanup:  # always stops the nodes first, then the broker
        broker: DevBroker | MockBroker = DevBroker(folder / "broker")
        cleanup.callback(lambda: broker.stop())  # a lambda, because `broker` may be replaced below
        try:
            console.print(f"Starting {APACHE_KAFKA} in {folder} ...", soft_wrap=True)
            kafka = broker.start()
        except BrokerError as error:
            console.print(
                f"[bold yellow]NOTICE: {APACHE_KAFKA} cannot be started: {escape(str(error))}[/bold yellow]\n"
                f"Continuing with {MOCK_BROKER}, which implements the Kafka protocol but stores nothing on disk.",
                soft_wrap=True,
            )
            broker.stop()
            broker = MockBroker([*all_topics(PREFIX), owner_topic(PREFIX)])
            kafka = broker.start()
        for name in [variable for variable in os.environ if variable.startswith(ENVIRONMENT)]:
            del os.environ[name]  # these settings are for another broker; the demo's has no authentication
        console.print(f"Starting {nodes} nodes ...")
        cluster = LocalCluster(folder, nodes, kafka=kafka, prefix=PREFIX)
        cleanup.callback(cluster.down)
        addresses = {node["name"]: node["api"] for node in cluster.up(START_S)["nodes"]}
        with Client(",".join(addresses.values())) as client:
            started = time.monotonic()
            keys, without_leader_s = _run_job(cluster, client, addresses, files, database, console)
            elapsed_s = time.monotonic() - started
            submitted = read_record_keys(kafka, [tasks_topic(PREFIX)], timeout_s=READ_WITHIN_S)
            # Read before the statuses, so that a task which finishes in between is in at least one of the two.
            is_finished = client.group(keys).progress().finished == len(keys)
            queued = () if is_finished else uncommitted_keys(kafka, PREFIX, READ_WITHIN_S)
            statuses = client.statuses(sorted(set(submitted) | set(keys)))
        executed = [status.key for status in statuses if status.state in (TaskState.DONE, TaskState.DEAD)]
        dead = [status for status in statuses if status.state is TaskState.DEAD]
        for status in dead[:DEAD_SHOWN_MAX]:
            console.print(
                f"[red]Task {status.key} is dead:[/red] {escape(printable(status.full_error))}", soft_wrap=True
            )
        return Report(
            files=len(files),
            audit=audit_tasks(
                submitted=submitted,
                executed=executed,
                effects=_effects(database),
                dead=[status.key for status in dead],
                queued=queued,
            ),
            dead=len(dead),
            seconds_without_leader=round(without_leader_s, 3),
            elapsed_s=round(elapsed_s, 3),
            broker=APACHE_KAFKA if isinstance(broker, DevBroker) else MOCK_BROKER,
        )


def _run_job(
    cluster: LocalCluster,
    client: Client,
    addresses: dict[str, str],
    files: Sequence[Path],
    database: Path,
    console: Console,
) -> tuple[list[int], float]:
    """Submit the tasks, kill and restart the leader, and wait. Return the keys and the seconds without a leader.

    If the job stalls, it returns without an error, so that the report shows what is left.
    """
    columns = TextColumn("{task.description:<38}"), BarColumn(), MofNCompleteColumn(), TimeElapsedColumn()
    with Progress(*columns, console=console, transient=True) as progress:
        keys = _submit(client, files, database, progress)
        bar = progress.add_task("executed", total=len(keys))
        can_lose_a_node = len(addresses) >= 3  # fewer nodes would lose their quorum
        kill_at = KILL_AT_SHARE if can_lose_a_node else 1.0
        all_executed = _show_progress(client, keys, progress, bar, until=kill_at)
        if all_executed or not can_lose_a_node:
            return keys, 0.0
        leader = _leader(client)
        cluster.kill(leader)
        watch = LeaderWatch([api for name, api in addresses.items() if name != leader])
        watch.start()
        try:
            console.print(f"Killed the leader {leader} with SIGKILL after {kill_at:.0%} of the tasks had finished.")
            restart_at = time.monotonic() + RESTART_AFTER_S
            progress.update(bar, description=f"executed ([red]{leader} is down[/red])")
            all_executed = _show_progress(client, keys, progress, bar, until=1.0, deadline=restart_at)
            time.sleep(max(0.0, restart_at - time.monotonic()))
            cluster.start_node(leader)
            console.print(f"Restarted {leader}.")
            progress.update(bar, description=f"executed ({leader} is back)")
            all_executed = all_executed or _show_progress(client, keys, progress, bar, until=1.0)
        finally:
            without_leader_s = watch.stop()
        if not all_executed:
            console.print(f"[red]Some tasks are unfinished, and none has finished for {STALL_S:g} s.[/red]")
        return keys, without_leader_s


def _submit(client: Client, files: Sequence[Path], database: Path, progress: Progress) -> list[int]:
    bar = progress.add_task("submitted", total=len(files))
    keys: list[int] = []
    for start in range(0, len(files), SUBMIT_TASKS):
        arguments = [(str(path), str(database)) for path in files[start : start + SUBMIT_TASKS]]
        keys += [handle.key for handle in client.submit_many("count_syntax", arguments)]
        progress.update(bar, completed=len(keys))
    return keys


def _show_progress(
    client: Client, keys: Sequence[int], progress: Progress, bar: TaskID, *, until: float, deadline: float = math.inf
) -> bool:
    """Show progress until the fraction `until` is executed, the deadline or a stall. Return whether all are executed."""
    executed, stalls_at = 0, time.monotonic() + STALL_S
    while True:
        with contextlib.suppress(Unavailable):  # an election is in progress, or the queried node has just died
            if (finished := client.group(keys).progress().finished) > executed:
                executed, stalls_at = finished, time.monotonic() + STALL_S
                progress.update(bar, completed=executed)
        if executed >= len(keys):
            return True
        if executed >= until * len(keys) or time.monotonic() >= min(deadline, stalls_at):
            return False
        time.sleep(PROGRESS_EVERY_S)


def _leader(client: Client) -> str:
    """Return the leader's name. Raises `Unavailable` if there is none within `LEADER_WITHIN_S`."""
    for _ in polling(LEADER_WITHIN_S, VIEW_EVERY_S):
        if leaders := [view.name for view in client.nodes() if view.is_leader]:
            return leaders[0]
    raise Unavailable(f"no leader was elected within {LEADER_WITHIN_S:g} s: see the nodes' logs")


def _effects(database: Path) -> list[int]:
    """Return the key of each recorded effect, opening the database read-only."""
    with contextlib.closing(sqlite3.connect(f"{database.as_uri()}?mode=ro", uri=True)) as connection:
        return [key for (key,) in connection.execute("SELECT key FROM effects")]


def _table(report: Report) -> Table:
    audit = report.audit
    table = Table("measure", Column("value", justify="right"), Column("source", style="dim"), title="Demo results")
    lost_style = "bold green" if audit.nothing_lost else "bold red"
    table.add_row("submitted", f"{audit.submitted}", f"the records in {report.broker}")
    table.add_row("executed", f"{audit.executed}", "the ledger")
    table.add_row("lost", f"[{lost_style}]{audit.lost}[/]", "neither executed nor queued")
    if audit.unfinished:
        table.add_row("unfinished", f"{audit.unfinished}", "still queued in Kafka")
    table.add_row("effects", f"{audit.effects}", "rows in the SQLite file")
    table.add_row("duplicate effects", f"{audit.doubled_effects}", "allowed: the handler is at-least-once")
    table.add_row("executed without effect", f"{audit.missing_effects}", "the ledger compared with the rows")
    table.add_row("dead", f"{report.dead}", "the ledger")
    table.add_row("seconds without a leader", f"{report.seconds_without_leader:.2f}", "the surviving nodes")
    table.add_row("total seconds", f"{report.elapsed_s:.1f}", f"for {report.files} files")
    return table
