"""A worker with `spread` joins the node with the fewest workers, and moves only if that evens them out."""

from __future__ import annotations

from random import Random

import pytest

from quorate.executor import Outcome, Status
from quorate.executor.rpc import workers_pb2 as pb
from quorate.executor.rpc.spreading import NodeLoad, least_loaded, should_move
from quorate.executor.rpc.worker_session import WorkerSession

DRAINED = NodeLoad(workers=0, is_drained=True)
Load = int | NodeLoad | None


def nodes(*loads: Load) -> dict[str, NodeLoad]:
    pairs = zip("abc", loads, strict=False)
    return {name: load if isinstance(load, NodeLoad) else NodeLoad(workers=load) for name, load in pairs}


@pytest.mark.parametrize(
    ("loads", "chosen"),
    [((2, 1, 3), "b"), ((1, 2, 1), "ac"), ((DRAINED, 5), "b"), ((DRAINED,), "a"), ((None, 1, 2), "ab"), ((None,), "a")],
)
def test_a_worker_joins_a_node_with_the_fewest_workers(loads: tuple[Load, ...], chosen: str) -> None:
    assert {least_loaded(nodes(*loads), Random(seed)) for seed in range(20)} == set(chosen)


@pytest.mark.parametrize("loads", [(3, 1), (2, 2, 0), (DRAINED, 9)])
def test_a_worker_leaves_a_crowded_or_drained_node(loads: tuple[Load, ...]) -> None:
    assert should_move("a", nodes(*loads))


@pytest.mark.parametrize("loads", [(), (5,), (2, 1), (5, DRAINED), (5, None), (None, 0), (DRAINED, DRAINED)])
def test_a_worker_stays_unless_another_node_is_known_to_be_better(loads: tuple[Load, ...]) -> None:
    assert not should_move("a", nodes(*loads))


def test_a_move_waits_until_no_task_is_unfinished() -> None:
    session = WorkerSession("w", 1)
    welcome = pb.ToWorker(welcome=pb.WorkerWelcome(session="s"))
    session.connected((), 0.0)
    session.receive(welcome, 0.0)
    session.receive(pb.ToWorker(run=pb.RunTasks(tasks=[pb.TaskRun(number=1, handler="work")])), 0.0)
    session.wants_to_move = True
    assert [each.WhichOneof("word") for each in session.messages(0.0)] == ["beat"]
    session.ended([Outcome(seq=1, key=0, status=Status.DONE)])
    assert [each.WhichOneof("word") for each in session.messages(0.0)] == ["ended", "leaving"]
    # And it does not leave the next node too
    session.connected((), 0.0)
    session.receive(welcome, 0.0)
    assert [each.WhichOneof("word") for each in session.messages(0.0)] == ["beat"]
