"""What the page says that needs a person."""

from __future__ import annotations

from dataclasses import replace

import pytest

from quorate.cluster.values.views import (
    BacklogView,
    HandlersView,
    LanesView,
    LaneView,
    LostWorkerView,
    MachineView,
    NodeView,
    PeerView,
    QueueView,
    WaitingView,
)
from quorate.cluster.web.alarms import Severity, alarms
from quorate.cluster.web.node_calls import NodeResponse

NOW_MS = 1_800_000_000_000  # 2027-01-15
NODE = NodeView(
    name="n1",
    peer="n1:7000",
    api="",
    pid=1,
    version="1.0",
    ready=True,
    leader="n1:7000",
    is_leader=True,
    term=1,
    session=1,
    executed=0,
    high_water=0,
    state_hash="",
    kafka="",
)


MACHINE = MachineView(
    node="n1",
    version="1.0",
    python="3.13",
    now_ms=NOW_MS,
    data_dir="/data",
    disk_free_bytes=1 << 40,
    disk_bytes=1 << 40,
    descriptors=400,
    descriptors_max=100_000,
    memory_bytes=1,
    memory_max_bytes=1 << 30,
    cores=2.0,
)


def said(*nodes: NodeView | str) -> list[NodeResponse[NodeView]]:
    """A text: this node does not answer."""
    return [
        NodeResponse(name=one, peer=one, value=None, why="it is gone")
        if isinstance(one, str)
        else NodeResponse(name=one.name, peer=one.peer, value=one)
        for one in nodes
    ]


def lanes(*, running: int = 0, waits_s: float = 90, paused: bool = False) -> list[NodeResponse[LanesView]]:
    since_ms = NOW_MS - int(waits_s * 1000)
    lane = LaneView(lane="cpu-long", queued=3, running=running, slots=1, waiting=3, waits_since_ms=since_ms)
    backlog = BacklogView(lane="cpu-long", tasks=3, seconds=1.0, paused=paused)
    return [NodeResponse(name="n1", peer="n1", value=LanesView(node="n1", lanes=(lane,), backlog=(backlog,)))]


def texts(*given: object) -> list[str]:
    return [one.text for one in alarms(*given, (), NOW_MS)]  # type: ignore[arg-type]


def test_a_cluster_that_is_well_says_nothing() -> None:
    assert texts(said(NODE, NODE, NODE), lanes(running=1), None) == []


@pytest.mark.parametrize(
    ("reason", "waits_s", "level", "words"),
    [
        ("failing-workers", 5, Severity.ERROR, "handler mail: 3 tasks cannot start: the detail"),
        ("memory", 5, Severity.ERROR, "the detail"),
        ("no-worker", 90, Severity.WARNING, "the detail"),
        ("", 90, Severity.WARNING, "stalled with 3 tasks, and no node reports a reason"),
        ("", 5, None, ""),
        *((reason, 9000, None, "") for reason in ("named-limit", "tenant-limit", "rate-limit", "paused", "busy")),
    ],
)
def test_waiting_tasks_raise_an_alarm_only_for_a_reason_that_no_operator_has_chosen(reason, waits_s, level, words):
    queue = QueueView(handler="mail", waiting=3, since_ms=NOW_MS - 1000 * waits_s, reason=reason, detail="the detail")
    found = alarms(said(NODE), lanes(), None, (), NOW_MS, [queue])
    assert [(one.level, words in one.text) for one in found] == ([(level, True)] if level else [])


def test_lost_workers_raise_one_alarm_that_names_the_latest() -> None:
    lost = tuple(LostWorkerView(name=f"w{ago}", session=ago, lost_ms=NOW_MS - 60_000 * ago) for ago in (9, 2))
    [text] = texts(said(replace(NODE, lost_workers=lost)), lanes(), None)
    assert text.startswith("worker w2: the worker was lost 2 min ago (2 workers were lost in the last hour)")


def test_a_paused_lane_is_a_notice() -> None:
    [pause] = alarms(said(NODE), lanes(paused=True), None, (), NOW_MS)
    assert pause.level is Severity.NOTICE


def test_who_is_away_is_named_and_the_last_majority_too() -> None:
    knows = replace(NODE, peers=(PeerView(name="n3", peer="n3:7000", api="", connected=False),))
    found = texts(said(knows, NODE, "n3"), [], None)
    assert found[0].startswith("n3: the node is not responding")
    assert found[1] == "If one more node fails, the cluster loses its quorum."


def test_the_worst_comes_first() -> None:
    """What a doctor would say of the machines is among it."""
    waits = replace(NODE, ready=False, counters={"in_doubt": 2, "dead_open": 1})
    missing = HandlersView(node="n1", waiting=(WaitingView(handler="old", tasks=4),))
    found = alarms(said(waits), lanes(paused=True), missing, [replace(MACHINE, cores=0.5)], NOW_MS)
    assert [one.level for one in found] == [Severity.ERROR, *[Severity.WARNING] * 4, Severity.NOTICE]
    assert "cores" in found[1].text
