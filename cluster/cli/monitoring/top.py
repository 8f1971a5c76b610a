"""`quorate top`: shows a live, full-screen view of the cluster.

Each refresh takes a snapshot, and `activity` computes rates from the last two.
"""

from __future__ import annotations

import select
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict
from itertools import count
from typing import Annotated, Any

import typer
from rich.console import Group
from rich.live import Live
from rich.table import Table
from rich.text import Text

from quorate.cluster.cli.cluster_command import with_client
from quorate.cluster.cli.monitoring.lanes import MEBIBYTE, backlog_table
from quorate.cluster.cli.outcome import JsonOption, answered, duration_option, local_time, seconds
from quorate.cluster.cli.tables import PlainConsole, new_table
from quorate.cluster.cli.terminal import print_json
from quorate.cluster.client.client import Client
from quorate.cluster.node.monitoring.activity import Activity, ClusterSample, activity
from quorate.cluster.values.errors import Refused, Unavailable
from quorate.cluster.values.views import RunView, TaskFilter

RUNS_MAX = 100
FIXED_LINES = 5  # the headings and one blank line at the bottom
STYLE: dict[str, Any] = {"box": None, "pad_edge": False, "header_style": "reverse"}  # of the tables


@with_client
def top(
    client: Client,
    every_s: Annotated[float, duration_option("--every", "Refresh interval, at least 0.2s.", least_s=0.2)] = 2.0,
    looks: Annotated[
        int, typer.Option("--count", min=0, help="Exit after this many refreshes. 0: run until you quit.")
    ] = 0,
    failures: Annotated[bool, typer.Option("--failures", help="List only runs that failed.")] = False,
    json_output: JsonOption = False,
) -> None:
    """Show a live view of nodes, lanes and recent runs.

    Press q or Ctrl-C to quit. With --json, prints one line per refresh.
    """
    refreshes = range(looks) if looks else count()
    before = _snapshot(client, failures)
    if json_output:
        for _ in refreshes:
            time.sleep(every_s)
            after = _snapshot(client, failures)
            print_json(asdict(activity(before, after)))
            before = after
        return
    console = PlainConsole()
    with _keyboard() as wait_for_key, Live(console=console, screen=console.is_terminal, auto_refresh=False) as live:
        live.update(_render(activity(before, before), console.height), refresh=True)
        for _ in refreshes:
            if wait_for_key(every_s) == "q":
                return
            after = _snapshot(client, failures)
            live.update(_render(activity(before, after), console.height), refresh=True)
            before = after


def _snapshot(client: Client, failures: bool) -> ClusterSample:
    """Take a snapshot of the cluster. Raises `Unavailable` if no node answers."""
    nodes = answered(client.nodes())
    runs: list[RunView] = []
    for state in ("failed", "dead") if failures else ("",):  # "" selects all states
        with suppress(Unavailable, Refused):  # the other tables are useful without the history
            runs += next(client.history(TaskFilter(state=state), limit=RUNS_MAX)).runs
    runs.sort(key=lambda run: run.ended_ms, reverse=True)
    return ClusterSample(at_s=time.monotonic(), nodes=nodes, lanes=client.lanes(), runs=runs)


def _render(now: Activity, height: int) -> Group:
    """Lay out a screen of `height` lines. Recent runs fill the lines that the other sections leave free."""
    head = Text(f"{now.ended_per_s:.0f} finished/s, {now.failed_per_s:.0f} failed/s    {time.strftime('%H:%M:%S')}")
    health_lines = now.needs
    max_rows = max(3, height - FIXED_LINES - len(now.nodes) - len(now.backlog) - len(health_lines))
    return Group(head, *health_lines, _nodes(now), backlog_table(now.backlog, **STYLE), _runs(now, max_rows))


def _nodes(now: Activity) -> Table:
    table = new_table("node", "state", "finished/s", "running/slots", "queued", "processes", "memory", **STYLE)
    for node in now.nodes:
        name, memory = node.name + (" (leader)" if node.is_leader else ""), f"{node.memory_bytes // MEBIBYTE} MiB"
        load = f"{node.ended_per_s:.0f}", f"{node.running}/{node.slots}", str(node.queued), str(node.processes)
        table.add_row(name, node.state, *load, memory)
    return table


def _runs(now: Activity, max_rows: int) -> Table:
    table = new_table("ended", "key", "handler", "state", "duration", "node", "error", **STYLE)
    for run in now.runs[:max_rows]:
        ran = seconds(run.run_s) if run.run_s else ""
        handler = f"{run.handler} {run.kind}".rstrip()
        table.add_row(local_time(run.ended_ms), str(run.key), handler, run.state, ran, run.node, run.error)
    return table


def _no_key(timeout_s: float) -> str:
    time.sleep(timeout_s)
    return ""


@contextmanager
def _keyboard() -> Iterator[Callable[[float], str]]:
    """Yield a function that waits for a key press and returns it, or "" on timeout. Without a terminal it sleeps."""
    try:
        import termios
        import tty
    except ImportError:  # Windows
        termios = None  # type: ignore[assignment]
    if termios is None or not sys.stdin.isatty():
        yield _no_key
        return
    before = termios.tcgetattr(sys.stdin)
    tty.setcbreak(sys.stdin)
    try:
        yield lambda timeout_s: sys.stdin.read(1) if select.select([sys.stdin], [], [], timeout_s)[0] else ""
    finally:
        termios.tcsetattr(sys.stdin, termios.TCSADRAIN, before)
