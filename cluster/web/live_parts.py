"""Defines the live parts of the web UI: the calls that each one makes, and its update interval.

A *part* is one section of the page's data, which `feeds.py` streams to browsers. `call_all` makes the named RPC to
every node with the credentials of the `visitor`, the logged-in user.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from typing import Any

from quorate.cluster.clocks import wall_clock_ms
from quorate.cluster.values.views import QueuesView
from quorate.cluster.web import snapshots
from quorate.cluster.web.alarms import alarms
from quorate.cluster.web.feeds import Part
from quorate.cluster.web.node_calls import NodeCalls, NodeResponse
from quorate.cluster.web.page_access import Visitor
from quorate.cluster.web.snapshots import Json

HOUR_MS = 3_600_000


def live_parts(calls: NodeCalls) -> Mapping[str, Part]:
    async def summary(visitor: Visitor) -> Json:
        local_view, now_ms = await calls.local_view(), wall_clock_ms()
        nodes, lanes = await calls.call_all(visitor, "View"), await calls.call_all(visitor, "Lanes")
        handlers = _values(await calls.call_all(visitor, "Handlers"))
        counts = next(iter(_values(await calls.call_all(visitor, "Queues"))), QueuesView())
        found = alarms(nodes, lanes, next(iter(handlers), None), calls.machines(visitor), now_ms, counts.queues)
        return {"node": local_view.name, "alarms": [asdict(alarm) for alarm in found]}

    async def cluster(visitor: Visitor) -> Json:
        lanes = _values(await calls.call_all(visitor, "Lanes"))
        # Every node reports the cluster's backlog, so use the most recent report.
        newest = max(lanes, key=lambda view: view.backlog_ms, default=None)
        return snapshots.cluster(await calls.call_all(visitor, "View"), () if newest is None else newest.backlog)

    async def history(visitor: Visitor) -> Json:
        began_ms = wall_clock_ms() - HOUR_MS
        runs = _values(await calls.call_all(visitor, "Runs", after_ms=began_ms))
        # This is slow with fifty nodes, and must not block the health probes, which share this event loop.
        return await asyncio.to_thread(snapshots.history, runs)

    async def lanes(visitor: Visitor) -> Json:
        return snapshots.lanes(await calls.call_all(visitor, "Lanes", with_reasons=True))

    async def workers(visitor: Visitor) -> Json:
        return {"workers": [asdict(worker) for worker in await (await calls.client(visitor)).workers()]}

    async def queues(visitor: Visitor) -> Json:
        return asdict(await (await calls.client(visitor)).queues())

    async def handlers(visitor: Visitor) -> Json:
        # Only the totals per handler are needed, so `after_ms` is now, which leaves out the history.
        runs = _values(await calls.call_all(visitor, "Runs", after_ms=wall_clock_ms()))
        client = await calls.client(visitor)
        sources = _values(await calls.call_all(visitor, "Handlers"))
        local_view = await calls.local_view()
        names = {local_view.peer: local_view.name} | {peer.peer: peer.name for peer in local_view.peers if peer.name}
        return snapshots.handlers(runs, await client.labels(), sources, await client.limits(), names)

    return {
        "summary": Part(make=summary, every_s=4.0),
        "cluster": Part(make=cluster),
        "history": Part(make=history, every_s=10.0),
        "lanes": Part(make=lanes),
        "workers": Part(make=workers),
        "queues": Part(make=queues),
        "handlers": Part(make=handlers),
    }


def _values(responses: Sequence[NodeResponse[Any]]) -> list[Any]:
    """Return the values from the nodes that responded."""
    return [response.value for response in responses if response.value is not None]
