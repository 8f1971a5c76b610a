"""`quorate nodes`: shows the state, leader, round-trip times and lanes that each reachable node reports.

Each node answers with a `NodeView`, whose `peers` are the Raft members as that node sees them.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import asdict
from datetime import UTC, datetime, timedelta
from typing import Annotated

import typer
from rich.table import Table

from quorate.cluster.cli.cluster_command import with_client
from quorate.cluster.cli.outcome import JsonOption, answered
from quorate.cluster.cli.tables import new_table, print_table
from quorate.cluster.cli.terminal import counted, echo, print_json
from quorate.cluster.client.client import Client
from quorate.cluster.values.views import NodeView, PeerView

EXPIRES_SOON = timedelta(days=30)


@with_client
def nodes(
    client: Client,
    latency: Annotated[
        bool, typer.Option("--latency", help="Show the round-trip time between every pair of nodes.")
    ] = False,
    json_output: JsonOption = False,
) -> None:
    """List the reachable nodes with their state, leader and load."""
    views = answered(client.nodes())
    if latency:
        # Also ask the members whose addresses were not given, so that the matrix is complete.
        apis = {view.api for view in views} | {peer.api for view in views for peer in view.peers if peer.api}
        with Client(",".join(sorted(apis))) as all_nodes:
            views = all_nodes.nodes()
        if json_output:
            print_json(round_trips(views))
        else:
            print_table(_matrix(views))
        return
    if json_output:
        print_json([asdict(view) for view in views])
        return
    titles = "node", "api", "state", "leader", "executed", "running/slots+queued", "round trips"
    print_table(new_table(*titles, rows=map(_row, views)))
    for view in views:
        if view.why_not_ready:
            echo(f"{view.name} is not ready: {view.why_not_ready}")
        if view.certificate_ends is not None:
            echo(_certificate(view.name, datetime.fromisoformat(view.certificate_ends), datetime.now(UTC)))
    # Tasks that need an operator: those that may or may not have had their effect ("in_doubt"), and permanent failures
    # that were neither retried nor discarded ("dead_open").
    waiting = {name: max(view.counters.get(name, 0) for view in views) for name in ("in_doubt", "dead_open")}
    if waiting["in_doubt"]:
        echo(f"{counted(waiting['in_doubt'], 'task')} in doubt, waiting for your decision: `quorate doubt list`")
    if waiting["dead_open"]:
        echo(f"{counted(waiting['dead_open'], 'task')} in the dead-letter queue: `quorate dead list`")


def round_trips(views: Sequence[NodeView]) -> dict[str, dict[str, float | None]]:
    """Return each responding node's round-trip times to its peers in ms, or None where there is no measurement."""
    return {
        view.name: {peer.name: peer.round_trip_ms if peer.connected else None for peer in view.peers} for view in views
    }


def _matrix(views: Sequence[NodeView]) -> Table:
    """Return a table of round-trip times, with a row and a column for each node."""
    trips = {view.name: {peer.name: peer for peer in view.peers} for view in views}
    names = sorted(trips.keys() | {name for row in trips.values() for name in row})
    rows = ([source, *(_trip(trips.get(source), source, target) for target in names)] for source in names)
    return new_table("from", *names, rows=rows, title="round trips in ms")


def _trip(row: Mapping[str, PeerView] | None, source: str, target: str) -> str:
    """Return the matrix cell for the link from `source` to `target`. `row` has the peers of `source` by name."""
    if row is None:
        return "does not answer"
    if source == target or target not in row:
        return ""
    peer = row[target]
    if not peer.connected:
        return "disconnected"
    return "connected" if peer.round_trip_ms is None else f"{peer.round_trip_ms:.1f}"


def _certificate(node: str, expires_at: datetime, now: datetime) -> str:
    days = (expires_at - now).days
    renew = ": renew it at its issuer, or with `quorate certs node`" if days < EXPIRES_SOON.days else ""
    return f"the certificate of {node} is valid for {days} days{renew}"


def _row(view: NodeView) -> list[str]:
    lanes = "\n".join(f"{lane.lane} {lane.running}/{lane.slots}+{lane.queued}" for lane in view.lanes)
    trips = "\n".join(
        f"{peer.name} {'disconnected' if not peer.connected else _milliseconds(peer.round_trip_ms)}"
        for peer in view.peers
    )
    state = ("drained" if view.drain else "ready") if view.ready else "not ready"
    leader = "itself" if view.is_leader else view.leader or "none"
    return [view.name, view.api, state, leader, str(view.executed), lanes, trips]


def _milliseconds(round_trip_ms: float | None) -> str:
    return "connected" if round_trip_ms is None else f"{round_trip_ms:.1f} ms"
