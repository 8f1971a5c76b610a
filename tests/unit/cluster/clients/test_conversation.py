"""What a client asks for, without a network and without a clock of its own."""

from __future__ import annotations

import pytest

from quorate.cluster.client.conversation import PAUSE, STARTING_S, Ask, Conversation, Pause
from quorate.cluster.rpc import quorate_pb2 as pb
from quorate.cluster.rpc import wire
from quorate.cluster.values.errors import NobodyThere, Unavailable, WaitTimeout
from quorate.cluster.values.task import Cancellation, CancelState, NewTask, Submitted


class Keys:
    """Answers Reserve; remembers how many were asked for."""

    def __init__(self, block: int) -> None:
        self.now = 0.0
        self.talk = Conversation(["h:1"], keys_block=block, clock=lambda: self.now)
        self.asked: list[int] = []
        self._next = 1

    def draw(self, count: int) -> list[int]:
        steps = self.talk.draw(count, 5.0)
        try:
            step = next(steps)
            while True:
                assert isinstance(step, Ask)
                assert step.method == "Reserve"
                self.asked.append(step.request.count)
                first, self._next = self._next, self._next + step.request.count
                step = steps.send(pb.ReserveResponse(first=first, count=step.request.count))
        except StopIteration as end:
            drawn: list[int] = end.value
            return drawn


def test_a_block_of_keys_that_lasts_stays_as_it_is() -> None:
    keys = Keys(64)
    for _ in range(4 * 64):
        keys.draw(1)
        keys.now += 0.1
    assert keys.asked == [64, 64, 64, 64]


def test_a_client_in_a_hurry_draws_larger_blocks_up_to_the_largest() -> None:
    keys = Keys(64)
    drawn = [key for _ in range(30_000) for key in keys.draw(1)]
    assert keys.asked[:8] == [64, 128, 256, 512, 1024, 2048, 4096, wire.KEYS_MAX]
    assert max(keys.asked) == wire.KEYS_MAX
    assert drawn == list(range(1, 30_001)), "each key once"


def test_a_command_that_submits_one_task_draws_one_key() -> None:
    keys = Keys(1)
    keys.draw(1)
    assert keys.asked == [1]


def test_as_many_keys_as_tasks_are_drawn_at_once() -> None:
    keys = Keys(64)
    assert len(keys.draw(10_000)) == 10_000
    assert keys.asked == [wire.KEYS_MAX, 10_000 - wire.KEYS_MAX]


def test_a_new_client_moves_once_to_the_node_that_it_is_sent_to_and_takes_its_keys() -> None:
    steps = Conversation(["a:1", "b:1", "c:1"], keys_block=3, clock=lambda: 0.0).draw(4, 5.0)
    assert next(steps).request.addresses == 3
    second = steps.send(pb.ReserveResponse(addresses_to_skip=2))
    assert (second.address, second.request.addresses) == ("c:1", 0)
    with pytest.raises(StopIteration) as end:
        steps.send(pb.ReserveResponse(runs=[7, 3, 10, 1]))
    assert end.value.value == [7, 8, 9, 20]


def test_a_try_that_the_deadline_cuts_off_does_not_hide_what_a_node_has_said() -> None:
    now = 0.0
    talk = Conversation(["a:1"], keys_block=1, clock=lambda: now)
    steps = talk.call("Members", None, 1.0)
    next(steps)
    now = 0.9
    steps.throw(Unavailable("no majority"))  # then it pauses, and tries once more
    steps.send(None)
    now = 1.0
    with pytest.raises(Unavailable, match="last error: no majority"):
        steps.throw(Unavailable("a:1 did not answer in time"))


def test_a_request_in_the_last_moment_does_not_hide_the_reason_for_an_earlier_failure() -> None:
    now = 0.0
    steps = Conversation(["a:1"], keys_block=1, clock=lambda: now).call("Members", None, 5.0)
    next(steps)
    for now, error in ((4.5, "the disk is full"), (4.9, "no time was left")):  # noqa: B007  # the clock reads `now`
        steps.throw(Unavailable(error))
        steps.send(None)
    now = 5.0
    with pytest.raises(Unavailable, match="last error: the disk is full"):
        steps.throw(Unavailable("a:1 did not answer in time"))


@pytest.mark.parametrize(("has_met", "given_up_at_s"), [(False, STARTING_S), (True, 30.0)])
def test_where_no_node_ever_answered_and_nobody_listens_the_client_gives_up_soon(
    has_met: bool, given_up_at_s: float
) -> None:
    now = 0.0
    talk = Conversation(["a:1", "b:1"], keys_block=1, clock=lambda: now)
    if has_met:
        steps = talk.call("Members", None, 1.0)
        next(steps)
        with pytest.raises(StopIteration):
            steps.send("an answer")
    steps = talk.call("Submit", None, 30.0)
    step = next(steps)

    def nobody_listens() -> None:
        nonlocal now, step
        while True:
            if isinstance(step, Ask):
                step = steps.throw(NobodyThere(f"{step.address} does not accept connections"))
            else:
                now += step.pause_s
                step = steps.send(None)

    with pytest.raises(Unavailable, match="check the addresses, or start the nodes"):
        nobody_listens()
    assert given_up_at_s <= now < given_up_at_s + PAUSE.max_s


def test_after_a_node_that_took_all_the_time_to_say_no_the_next_one_is_asked() -> None:
    # Given a node that is cut off from Kafka: it answers shortly before the deadline
    now = 0.0
    talk = Conversation(["a:1", "b:1"], keys_block=1, clock=lambda: now)
    task = NewTask(handler="add", arguments=b"", key=7)
    steps = talk.submit([task], 5.0)
    first = next(steps)
    now = 4.95
    with pytest.raises(StopIteration) as ended:
        steps.send(wire.submitted_to_message([Submitted(key=7, error="not stored", code="unavailable")]))
    assert [answer.code for answer in ended.value.value] == ["unavailable"]

    # When the task is submitted again, then it goes to the other
    again = next(talk.submit([task], 5.0))
    assert isinstance(first, Ask)
    assert isinstance(again, Ask)
    assert (first.address, again.address) == ("a:1", "b:1")


def test_a_cancel_that_one_node_is_not_sure_of_is_asked_of_the_next() -> None:
    talk = Conversation(["a:1", "b:1"], keys_block=1, clock=lambda: 0.0)
    steps = talk.cancel([7], False, 5.0)
    first = next(steps)
    unsure = wire.cancellation_to_message(Cancellation(key=7, state=CancelState.UNSURE))
    assert isinstance(steps.send(pb.CancelResponse(tasks=[unsure])), Pause)
    again = steps.send(None)
    assert isinstance(first, Ask)
    assert isinstance(again, Ask)
    assert (first.address, again.address) == ("a:1", "b:1")


def test_who_waits_at_a_node_that_hears_of_no_end_asks_the_next() -> None:
    now = 0.0
    talk = Conversation(["a:1", "b:1"], keys_block=1, clock=lambda: now)
    steps = talk.wait([7], 30.0)
    first = next(steps)
    now = 5.0
    again = steps.send(pb.WaitResponse(open_keys=[7]))
    assert isinstance(first, Ask)
    assert isinstance(again, Ask)
    assert (first.address, again.address) == ("a:1", "b:1")


@pytest.mark.parametrize(("count", "text"), [(1000, "^1 of 1000 tasks"), (1500, "^up to 501 of 1500 tasks")])
def test_a_timeout_says_if_some_tasks_were_not_checked(count: int, text: str) -> None:
    steps = Conversation(["a:1"], keys_block=1, clock=lambda: 0.0).wait(range(1, count + 1), 0.0)
    next(steps)
    with pytest.raises(WaitTimeout, match=text):
        steps.send(pb.WaitResponse(open_keys=[7]))


def test_a_submit_that_a_node_could_not_complete_in_time_keeps_its_reason() -> None:
    now = 0.0
    steps = Conversation(["a:1"], keys_block=1, clock=lambda: now).submit(
        [NewTask(handler="h", arguments=b"", key=7)], 5.0
    )
    next(steps)
    now = 4.5
    answer = Submitted(key=7, error="the disk is full", code="unavailable")
    with pytest.raises(StopIteration) as end:
        steps.send(wire.submitted_to_message([answer]))
    assert end.value.value == [answer]


def test_a_new_client_tries_every_address_before_it_gives_up() -> None:
    now = 0.0
    steps = Conversation(["a:1", "b:1"], keys_block=1, clock=lambda: now).call("Members", None, 30.0)
    next(steps)
    now = 4.0
    assert steps.throw(NobodyThere("a:1 is silent")).address == "b:1"


def test_concurrent_calls_that_fail_on_one_node_do_not_return_to_it() -> None:
    talk = Conversation(["a:1", "b:1", "c:1"], keys_block=1, clock=lambda: 0.0)
    calls = [talk.call("Members", None, 30.0) for _ in range(3)]
    assert {next(steps).address for steps in calls} == {"a:1"}
    assert {steps.throw(Unavailable("a:1 did not answer in time")).address for steps in calls} == {"b:1"}


def test_a_silent_node_does_not_hide_why_the_others_fail() -> None:
    now = 0.0
    talk = Conversation(["a:1", "b:1"], keys_block=1, clock=lambda: now)
    steps = talk.call("Members", None, 5.0)
    next(steps)
    steps.throw(Unavailable("a:1: no quorum"))
    steps.throw(Unavailable("b:1 is silent"))
    steps.send(None)
    now = 5.0
    with pytest.raises(Unavailable, match="last error: a:1: no quorum; b:1 is silent"):
        steps.throw(Unavailable("a:1 did not answer in time"))


def test_a_submit_stays_with_a_node_that_is_still_writing_it() -> None:
    talk = Conversation(["a:1", "b:1"], keys_block=1, clock=lambda: 0.0)
    steps = talk.submit([NewTask(handler="add", arguments=b"", key=7)], 30.0)
    next(steps)
    steps.send(wire.submitted_to_message([Submitted(key=7, error="throttled", code="unavailable", is_writing=True)]))
    assert steps.send(None).address == "a:1"
