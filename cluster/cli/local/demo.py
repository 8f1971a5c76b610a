"""`quorate demo`: starts a local cluster, runs the shop of `cluster/local/demo` on it, and prints the results.

They come from three sources that are independent of the nodes' counters: Kafka for the submitted tasks, the ledger for
the executed ones, and an SQLite file for their effects.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import sqlite3
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Annotated

import typer
from rich import box
from rich.console import Console
from rich.markup import escape
from rich.table import Column, Table

from quorate.cluster.cli.outcome import seconds
from quorate.cluster.cli.tables import print_table
from quorate.cluster.cli.terminal import counted, echo, print_json
from quorate.cluster.client.client import Client
from quorate.cluster.local.audit import AuditResult, audit_tasks
from quorate.cluster.local.demo.effects import Effects
from quorate.cluster.local.demo.report import Report, tally
from quorate.cluster.local.demo.workload import HANDLERS, Workload
from quorate.cluster.local.dev_broker import START_S, BrokerError, DevBroker
from quorate.cluster.local.kafka_jars import has_kafka
from quorate.cluster.local.local_cluster import LocalCluster
from quorate.cluster.values.configuration.kafka_properties import ENVIRONMENT
from quorate.cluster.values.errors import QuorateError, Unavailable
from quorate.cluster.values.log.topics import all_topics, owner_topic, tasks_topic
from quorate.cluster.values.task import TaskState, TaskStatus
from quorate.executor.internal_api import printable

PREFIX = "quorate"
READ_WITHIN_S = 30.0
DEAD_SHOWN_MAX = 3
APACHE_KAFKA = "Apache Kafka"
MOCK_BROKER = "librdkafka's in-process broker"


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
    """Run a sample shop on a local cluster, kill the leader, and verify that no task is lost or paid twice."""
    console = Console(stderr=True, highlight=False, soft_wrap=True)
    folder = Path(tempfile.mkdtemp(prefix="quorate-demo-")) if directory is None else directory.resolve()
    folder.mkdir(parents=True, exist_ok=True)
    is_good = False
    try:
        report = _run(folder, nodes, console)
        is_good = report.is_good
        if json:
            print_json(report.as_json())
        else:
            _print_report(report)
    except (QuorateError, BrokerError, OSError, sqlite3.Error) as error:
        console.print(f"[red]The demo could not finish:[/red] {escape(str(error))}")
    if directory is None and is_good:
        shutil.rmtree(folder, ignore_errors=True)
    elif not is_good:
        console.print(f"The cluster's files and logs are kept in {escape(str(folder))}")
    raise typer.Exit(0 if is_good else 1)


def _run(folder: Path, nodes: int, console: Console) -> Report:
    """Start a broker and the nodes, run the workload, audit it, and stop everything."""
    database = folder / "effects.sqlite"
    if database.exists():
        raise Unavailable(f"{database} is from an earlier demo: give an empty --directory")
    for name in [variable for variable in os.environ if variable.startswith(ENVIRONMENT)]:
        del os.environ[name]  # these settings are for another broker; the demo's has no authentication
    with contextlib.ExitStack() as cleanup:  # always stops the nodes first, then the broker
        effects = cleanup.enter_context(contextlib.closing(Effects(database)))
        broker, kafka = _start_broker(folder, cleanup, console)
        console.print(f"Starting {counted(nodes, 'node')} ...")
        cluster = LocalCluster(folder, nodes, HANDLERS, kafka=kafka, prefix=PREFIX)
        cleanup.callback(cluster.down)
        client = cleanup.enter_context(Client(",".join(node["api"] for node in cluster.up(START_S)["nodes"])))
        workload, started_at = Workload(cluster, client, database, console.print), time.monotonic()
        without_leader_s = workload.run()
        elapsed_s = time.monotonic() - started_at
        audit, dead = _audit(client, kafka, workload.keys, effects)
        for status in dead[:DEAD_SHOWN_MAX]:
            console.print(f"[red]Task {status.key} is dead:[/red] {escape(printable(status.full_error))}")
        recorded, answers = effects.recorded(), effects.check_answers()
        return Report(
            audit=audit,
            dead=len(dead),
            seconds_without_leader=round(without_leader_s, 3),
            elapsed_s=round(elapsed_s, 3),
            broker=broker,
            payments=tally(workload.payments, recorded),
            reports=tally(workload.reports, recorded),
            notifications=tally(workload.notifications, recorded),
            checks=len(answers),
            checks_found_paid=sum(answers),
        )


def _start_broker(folder: Path, cleanup: contextlib.ExitStack, console: Console) -> tuple[str, str]:
    """Start Kafka, or else a substitute, and return its name and address."""
    from quorate.cluster.kafka.access.mock_broker import MockBroker  # `quorate --help` does not need Kafka

    console.print(f"{'Starting' if has_kafka() else 'Downloading and starting'} {APACHE_KAFKA} ...")
    broker = DevBroker(folder / "broker")
    cleanup.callback(broker.kill)  # it loses no record, and is seconds faster than a graceful shutdown
    try:
        return APACHE_KAFKA, broker.start(START_S)
    except BrokerError as error:
        console.print(
            f"[bold yellow]NOTICE: {APACHE_KAFKA} cannot be started: {escape(str(error))}[/bold yellow]\n"
            f"Continuing with {MOCK_BROKER}, which implements the Kafka protocol but stores nothing on disk."
        )
    substitute = MockBroker([*all_topics(PREFIX), owner_topic(PREFIX)])
    cleanup.callback(substitute.stop)
    return MOCK_BROKER, substitute.start()


def _audit(client: Client, kafka: str, keys: Sequence[int], effects: Effects) -> tuple[AuditResult, list[TaskStatus]]:
    """Compare Kafka, the ledger and the effects. Also return the dead tasks."""
    from quorate.cluster.kafka.queries.open_records import uncommitted_keys
    from quorate.cluster.kafka.queries.record_keys import read_record_keys

    submitted = read_record_keys(kafka, [tasks_topic(PREFIX)], timeout_s=READ_WITHIN_S)
    # Read before the statuses, so that a task which finishes in between is in at least one of the two.
    is_finished = client.group(keys).progress().finished == len(keys)
    queued = () if is_finished else uncommitted_keys(kafka, PREFIX, READ_WITHIN_S)
    statuses = client.statuses(sorted(set(submitted) | set(keys)))
    dead = [status for status in statuses if status.state is TaskState.DEAD]
    audit = audit_tasks(
        submitted=submitted,
        executed=[status.key for status in statuses if status.state in (TaskState.DONE, TaskState.DEAD)],
        effects=[effect.key for effect in effects.recorded()],
        dead=[status.key for status in dead],
        queued=queued,
    )
    return audit, dead


def _print_report(report: Report) -> None:
    audit, tallies = report.audit, report.tallies
    columns = (Column(title, justify="right") for title in ("payments", "reports", "notifications"))
    table = Table("counted from the effects", *columns, box=box.SIMPLE_HEAD)
    table.add_row("guarantee", "exactly-once", "at-least-once", "at-least-once")
    table.add_row("submitted", *(str(each.submitted) for each in tallies))
    table.add_row("done", *(str(each.done) for each in tallies))
    table.add_row("not done" if audit.unfinished or report.dead else "lost", *(str(each.missing) for each in tallies))
    table.add_row("done twice", *(str(each.repeated) for each in tallies))
    table.add_row("checks needed", str(report.checks))
    table.add_row("found already paid", str(report.checks_found_paid))
    table.add_row("median wait", *(seconds(each.median_wait_s) for each in tallies))
    table.add_row("longest wait", *(seconds(each.longest_wait_s) for each in tallies))
    echo(f"{audit.submitted} tasks are in {report.broker}, and the ledger has marked {audit.executed} as executed.")
    if not report.is_good:
        echo(f"{audit.lost} are lost, {audit.unfinished} are still queued and {report.dead} are dead.")
    print_table(table)
