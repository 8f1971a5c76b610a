"""Many tasks followed at once, against a node that answers as the test says; time is the test's own."""

from __future__ import annotations

from typing import Any, TypeVar

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.cluster.client.conversation import Ask, Conversation, Pause, Steps
from quorate.cluster.client.group_follower import RESULTS_PER_CALL, EndedTask, GroupFollower, RemainingTasks
from quorate.cluster.rpc import quorate_pb2 as pb
from quorate.cluster.rpc import wire
from quorate.cluster.rpc.key_runs import COUNT_KEYS_MAX, decode_runs, encode_runs, keys_outside
from quorate.cluster.rpc.mirror import fill
from quorate.cluster.values.errors import Refused, TaskDead, WaitTimeout, WasCancelled
from quorate.cluster.values.task import TaskCounts, TaskState, TaskStatus

Value = TypeVar("Value")


class Node:
    """Each task is open until the test gives it an end. `results_max`: more do not fit one message."""

    def __init__(self) -> None:
        self.now = 0.0
        self.talk = Conversation(["h:1", "h:2"], keys_block=1, clock=lambda: self.now)
        self.ends: dict[int, TaskStatus] = {}
        self.ends_at: dict[float, TaskStatus] = {}
        self.results_max = 10_000
        self.is_busy, self.answer_s = False, 0.0
        self.asked: list[str] = []
        self.cut_off = ""  # the address of a node that sees no task finish

    def done(self, key: int, result: bytes | None = b"r") -> None:
        self.ends[key] = TaskStatus(key=key, state=TaskState.DONE, result=result)

    def move_to(self, now: float) -> None:
        self.now = now
        for at in [at for at in self.ends_at if at <= now]:
            status = self.ends_at.pop(at)
            self.ends[status.key] = status

    def run(self, steps: Steps[Value]) -> Value:
        answer: Any = None
        try:
            step = next(steps)
            while True:
                match step:
                    case Pause(pause_s=pause_s):
                        self.move_to(self.now + pause_s)
                        step = steps.send(None)
                    case Ask(method=method, request=request):
                        self.asked.append(method)
                        self.move_to(self.now + self.answer_s)
                        try:
                            answer = getattr(self, method)(request)
                        except Refused as error:
                            step = steps.throw(error)
                        else:
                            step = steps.send(answer)
        except StopIteration as end:
            value: Value = end.value
            return value

    def Count(self, request: pb.CountRequest) -> pb.CountResponse:
        keys = [key for part in decode_runs(request.runs) for key in part]
        ends = {} if self.talk.last_asked == self.cut_off else self.ends
        left = [key for key in keys if key not in ends]
        states = [ends[key].state for key in keys if key in ends]
        counts = TaskCounts(done=states.count(TaskState.DONE), dead=states.count(TaskState.DEAD), waiting=len(left))
        return pb.CountResponse(counts=fill(pb.TaskCounts(), counts), open_runs=encode_runs(left))

    def Wait(self, request: pb.WaitRequest) -> pb.WaitResponse:
        deadline = self.now + (0.0 if self.is_busy else request.timeout_s)
        while (left := [key for key in request.keys if key not in self.ends]) and self.now < deadline:
            self.move_to(min([deadline, *self.ends_at]))
        return pb.WaitResponse(open_keys=left)

    def Status(self, request: pb.StatusRequest) -> pb.StatusResponse:
        if len(request.keys) > self.results_max:
            raise Refused("message larger than max")
        return pb.StatusResponse(tasks=[wire.status_to_message(self.ends[key]) for key in request.keys])


@pytest.fixture
def node() -> Node:
    return Node()


def test_a_question_about_neighbours_is_two_numbers() -> None:
    assert encode_runs(range(7, 100_007)) == [7, 100_000]
    assert encode_runs([12, 7, 9, 8, 11, 8]) == [7, 3, 1, 2]
    assert decode_runs([7, 3, 1, 2], keys_max=5) == [range(7, 10), range(11, 13)]


@pytest.mark.parametrize(
    ("runs", "why"),
    [
        ([], "malformed runs"),
        ([7], "malformed runs"),
        ([7, 0], "malformed runs"),
        ([7, 1, 0, 1], "malformed runs"),
        ([7, 6], r"keys in one call \(6\)"),
        ([0, 1], "positive"),
        ([2**63 - 1, 1], "positive"),
    ],
)
def test_runs_that_are_none_are_refused(runs: list[int], why: str) -> None:
    with pytest.raises(ValueError, match=why):
        decode_runs(runs, keys_max=5)


def test_more_tasks_than_one_call_takes_are_counted_together(node: Node) -> None:
    node.done(1)
    node.done(COUNT_KEYS_MAX + 5)
    following = GroupFollower(node.talk, range(1, COUNT_KEYS_MAX + 11))
    assert node.run(following.count(5.0)) == TaskCounts(done=2, waiting=COUNT_KEYS_MAX + 8)
    assert node.asked == ["Count", "Count"]


def test_a_wait_polls_one_part_at_a_time_but_its_timeout_counts_all(node: Node) -> None:
    node.done(COUNT_KEYS_MAX + 5)
    with pytest.raises(WaitTimeout, match=f"{COUNT_KEYS_MAX + 9} of {COUNT_KEYS_MAX + 10} tasks"):
        node.run(GroupFollower(node.talk, range(1, COUNT_KEYS_MAX + 11)).wait(0.45))
    assert node.asked == ["Count"] * 4  # the first part at 0 and 0.4 s, and both at the deadline


def test_a_wait_adds_up_the_outcomes_of_all_parts(node: Node) -> None:
    last = COUNT_KEYS_MAX + 2
    node.ends = dict.fromkeys(range(1, last), TaskStatus(key=1, state=TaskState.DONE))
    node.ends_at = {0.1: TaskStatus(key=last, state=TaskState.DEAD)}
    assert node.run(GroupFollower(node.talk, range(1, last + 1)).wait(60.0)) == TaskCounts(done=last - 1, dead=1)


def test_who_waits_hears_how_all_ended(node: Node) -> None:
    node.done(1)
    node.ends_at = {3.0: TaskStatus(key=2, state=TaskState.DEAD), 9.0: TaskStatus(key=3, state=TaskState.DONE)}
    assert node.run(GroupFollower(node.talk, [1, 2, 3]).wait(60.0)) == TaskCounts(done=2, dead=1)
    assert node.now == 9.0


def test_a_small_group_is_not_polled_in_a_loop_by_a_node_too_busy_to_block(node: Node) -> None:
    node.is_busy, node.answer_s = True, 0.001
    node.ends_at = {3.0: TaskStatus(key=1, state=TaskState.DONE)}
    assert node.run(GroupFollower(node.talk, [1]).wait(60.0)) == TaskCounts(done=1)
    assert node.asked.count("Wait") < 10


def test_who_waits_in_vain_hears_how_many_are_left(node: Node) -> None:
    node.done(1)
    with pytest.raises(WaitTimeout, match="2 of 3 tasks did not finish within 4 s"):
        node.run(GroupFollower(node.talk, [1, 2, 3]).wait(4.0))
    assert node.now == pytest.approx(4.0)


def ends(node: Node, keys: range, timeout_s: float = 60.0) -> list[EndedTask]:
    following, left = GroupFollower(node.talk, keys), RemainingTasks(keys, node.now)
    told: list[EndedTask] = []
    while left:
        told += node.run(following.next_ended(left, timeout_s))
    return told


def test_results_come_as_tasks_end_each_once(node: Node) -> None:
    node.done(3)
    node.ends_at = {
        1.0: TaskStatus(key=1, state=TaskState.DONE, result=b"a"),
        2.0: TaskStatus(key=4, state=TaskState.CANCELLED),
        3.0: TaskStatus(key=2, state=TaskState.DEAD, error="ValueError: no"),
    }
    told = ends(node, range(1, 5))
    assert [(one.key, one.state, one.result) for one in told] == [
        (3, TaskState.DONE, b"r"),
        (1, TaskState.DONE, b"a"),
        (4, TaskState.CANCELLED, None),
        (2, TaskState.DEAD, None),
    ]
    assert [type(one.error) for one in told[2:]] == [WasCancelled, TaskDead]


@pytest.mark.parametrize("follow", [ends, lambda node, keys: node.run(GroupFollower(node.talk, keys).wait(60.0))])
def test_a_group_leaves_a_node_that_is_cut_off_from_the_others(node: Node, follow) -> None:
    node.cut_off, keys = "h:1", range(1, 2001)
    for key in keys:
        node.done(key)
    follow(node, keys)
    assert node.talk.last_asked == "h:2"
    assert node.now < 6


def test_the_results_of_a_small_group_arrive_when_its_last_task_ends(node: Node) -> None:
    node.ends_at = {0.001 * key: TaskStatus(key=key, state=TaskState.DONE, result=b"r") for key in (1, 2, 3)}
    assert [one.key for one in ends(node, range(1, 4))] == [1, 2, 3]
    assert node.now == 0.003


def test_a_steady_trickle_of_results_does_not_keep_a_node_counting_a_large_group(node: Node) -> None:
    node.answer_s = 0.02
    node.ends_at = {key / 100: TaskStatus(key=key, state=TaskState.DONE, result=b"r") for key in range(1, 201)}
    keys, told = range(1, COUNT_KEYS_MAX + 1), []
    following, left = GroupFollower(node.talk, keys), RemainingTasks(keys, node.now)
    while len(told) < 200:
        told += node.run(following.next_ended(left, 60.0))
    assert [one.key for one in told] == list(range(1, 201))
    assert node.asked.count("Count") <= 7
    assert node.now < 2.5


@given(st.dictionaries(st.integers(1, 40), st.booleans(), min_size=1))
def test_the_keys_outside_a_subset_are_found_from_the_runs(is_in_subset: dict[int, bool]) -> None:
    subset = [key for key, is_in in is_in_subset.items() if is_in]
    assert list(keys_outside(encode_runs(is_in_subset), encode_runs(subset))) == sorted(is_in_subset.keys() - subset)


def test_results_that_do_not_fit_one_message_are_asked_for_in_several(node: Node) -> None:
    node.results_max = 100
    for key in range(1, 601):
        node.done(key)
    assert [one.key for one in ends(node, range(1, 601))] == list(range(1, 601))
    assert node.asked.count("Count") == 1
    assert node.results_max < RESULTS_PER_CALL


def test_a_result_that_the_node_has_not_read_yet_is_asked_for_again(node: Node) -> None:
    node.done(1, None)
    node.ends_at = {1.0: TaskStatus(key=1, state=TaskState.DONE, result=b"late")}
    assert [one.result for one in ends(node, range(1, 2))] == [b"late"]


def test_one_that_stays_open_ends_the_results_at_the_deadline(node: Node) -> None:
    node.done(1)
    with pytest.raises(WaitTimeout, match="1 of 2"):
        ends(node, range(1, 3), timeout_s=2.0)
