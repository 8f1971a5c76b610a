"""`quorate doctor`: what is found wrong with a cluster, from what its nodes see around themselves."""

from __future__ import annotations

import re
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from quorate.cluster.node.monitoring.diagnosis import diagnose
from quorate.cluster.values.views import MachineView, NodeView, PeerView, WorkerState, WorkerView

NOW = datetime(2026, 1, 1, tzinfo=UTC)
WELL = MachineView(
    node="n1",
    version="1",
    python="3.13",
    now_ms=1_000_000,
    data_dir="/data",
    disk_free_bytes=50 << 30,
    disk_bytes=100 << 30,
    descriptors=400,
    descriptors_max=4096,
    memory_bytes=1 << 30,
    memory_max_bytes=8 << 30,
    cores=2.0,
    shared={"guarantee": "at-least-once"},
    certificate_ends=(NOW + timedelta(days=300)).isoformat(),
)


def node(name: str, *peers: PeerView, ready: bool = True, is_leader: bool = False) -> NodeView:
    return NodeView(
        name=name,
        peer=f"{name}:1",
        api=f"{name}:2",
        pid=1,
        version="1",
        ready=ready,
        leader="n1:1",
        is_leader=is_leader,
        term=1,
        session=1,
        executed=0,
        high_water=0,
        state_hash="",
        kafka="k:1",
        peers=peers,
    )


def peer(name: str, *, connected: bool = True) -> PeerView:
    return PeerView(name=name, peer=f"{name}:1", api="", connected=connected)


LEADER = node("n1", peer("n2"), is_leader=True)


def test_nothing_is_found_where_nothing_is_wrong() -> None:
    assert diagnose([LEADER, node("n2", peer("n1"))], [WELL, replace(WELL, node="n2")], NOW) == []


@pytest.mark.parametrize(
    ("changed", "is_wrong", "words"),
    [
        ({"kafka_trouble": "no broker answers"}, True, "cannot use Kafka: no broker answers"),
        ({"sources": ("plugins/a (failed): no module",)}, True, "cannot use the handlers from plugins/a (failed)"),
        ({"topics": ("q.dead",)}, True, "for example q.dead: run `quorate topics`"),
        ({"disk_free_bytes": 500 << 20}, True, "the disk of /data has 500 MiB left"),
        ({"disk_free_bytes": 5 << 30}, False, "5120 MiB left (5%)"),
        ({"descriptors": 3500}, True, "limit on open files is 4096, and 3500 are open: raise `ulimit -n`"),
        ({"descriptors_max": 256, "descriptors": 9}, True, "limit on open files is 256"),
        ({"memory_bytes": 8 << 30}, False, "8192 of 8192 MiB of memory"),
        ({"adjustments": {"ask": "the handler is limited"}}, False, "on n2, the handler is limited"),
        ({"cores": 0.5}, False, "CPU limit is 0.5 cores"),
        ({"certificate_ends": (NOW + timedelta(days=9)).isoformat()}, False, "expires on 2026-01-10"),
        ({"certificate_ends": (NOW - timedelta(days=1)).isoformat()}, True, "expired on 2025-12-31"),
        (
            {"shared": {"guarantee": "exactly-once"}},
            True,
            "at-least-once on n1, exactly-once on n2): restart all nodes with the same --guarantee",
        ),
        ({"version": "2"}, False, "version differs between nodes (1 on n1, 2 on n2): finish the rolling upgrade"),
        ({"now_ms": 1_003_000}, False, "the clock of n2 is 3.0 s ahead of n1"),
        ({"now_ms": 900_000}, True, "the clock of n1 is 100.0 s ahead of n2"),
    ],
)
def test_each_trouble_is_told_with_what_to_do(changed: dict[str, object], is_wrong: bool, words: str) -> None:
    (found,) = diagnose([], [WELL, replace(WELL, node="n2", **changed)], NOW)  # type: ignore[arg-type]
    assert found.is_wrong is is_wrong
    assert words in found.sentence


@pytest.mark.parametrize(
    ("nodes", "about", "words"),
    [
        ([LEADER], "n2", "is not responding: .* `quorate member remove n2:1`"),
        ([LEADER, node("n2", ready=False)], "n2", "is not ready"),
        (
            [LEADER, replace(node("n2", ready=False), why_not_ready="it is stopping")],
            "n2",
            "is not ready: it is stopping",
        ),
        ([node("n1")], "cluster", "there is no leader"),
        ([LEADER, node("n2", peer("n1", connected=False))], "n2", "not connected to n1 at n1:1"),
    ],
)
def test_members_that_are_missing_or_cut_off_are_named(nodes: list[NodeView], about: str, words: str) -> None:
    (found,) = diagnose(nodes, [], NOW)
    assert (found.is_wrong, found.about) == (True, about)
    assert re.search(words, found.sentence)


def test_only_a_worker_that_cannot_run_its_tasks_is_an_error_and_its_adjustments_are_warnings() -> None:
    workers = [
        WorkerView(name=f"w{session}", session=session, state=state, ready=False, why_not_ready="no GPU")
        for session, state in enumerate((WorkerState.NOT_READY, WorkerState.STOPPING, WorkerState.DISABLED))
    ]
    workers.append(WorkerView(name="w3", session=3, state="ready", ready=True, adjustments={"ask": "it is limited"}))
    found = diagnose([replace(node("n1", is_leader=True), workers=tuple(workers))], [WELL], NOW)
    assert [(one.is_wrong, one.about, one.sentence) for one in found] == [
        (True, "worker w0", "the worker is not ready: no GPU"),
        (False, "handler ask", "on w3, it is limited"),
    ]
