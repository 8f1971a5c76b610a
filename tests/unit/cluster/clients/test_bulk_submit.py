"""The timeout of a long list of tasks, and its answers if the cluster fails halfway."""

from __future__ import annotations

import math

import pytest

from quorate.cluster.client.conversation import Conversation, Pause
from quorate.cluster.client.submitting.bulk_submit import BulkSubmit
from quorate.cluster.rpc import quorate_pb2 as pb
from quorate.cluster.rpc import wire
from quorate.cluster.values.errors import Refused, Unavailable
from quorate.cluster.values.task import Cancellation, CancelState, NewTask, Submitted, TaskState, TaskStatus

TASKS = 20 * wire.TASKS_MAX
REQUEST_TIMEOUT_S = 5.0


def cancelled(key):
    return TaskStatus(key=key, state=TaskState.CANCELLED)


class SlowNode:
    """Takes a second for each request, and stops answering `failing` once it has stored `stored_max` tasks."""

    def __init__(self, failing=(), stored_max=math.inf, error=None):
        self.now, self.stored, self._next_key = 0.0, [], 1
        self._failing, self._stored_max, self._error = failing, stored_max, error
        self.conversation = Conversation(["a:1"], keys_block=1, clock=lambda: self.now)

    def submit(self, timeout_s=None, order_key=""):
        tasks = [NewTask(handler="add", arguments=b"", order_key=order_key)] * TASKS
        bulk = BulkSubmit(self.conversation, tasks, timeout_s, REQUEST_TIMEOUT_S)
        return bulk.join(self.serve(bulk.submit(part)) for part in bulk.parts)

    def serve(self, steps):
        try:
            step = next(steps)
            while True:
                if isinstance(step, Pause):
                    self.now += step.pause_s
                    step = steps.send(None)
                elif step.timeout_s < 1 or (step.method in self._failing and len(self.stored) >= self._stored_max):
                    self.now += step.timeout_s
                    step = steps.throw(self._error or Unavailable("a:1 did not answer in time"))
                else:
                    step = steps.send(self._answer(step.method, step.request))
        except StopIteration as end:
            return end.value

    def _answer(self, method, request):
        if method == "Reserve":
            self._next_key += request.count
            return pb.ReserveResponse(first=self._next_key - request.count, count=request.count)
        self.now += 1.0
        if method == "Status":
            return pb.StatusResponse(tasks=[wire.status_to_message(cancelled(key)) for key in request.keys])
        if method == "Cancel":
            answers = [Cancellation(key=key, state=CancelState.CANCELLED) for key in request.keys]
            return pb.CancelResponse(tasks=map(wire.cancellation_to_message, answers))
        keys = [task.key for task in wire.tasks_from_message(request)]
        self.stored += keys
        return wire.submitted_to_message([Submitted(key=key) for key in keys])


@pytest.mark.parametrize("order_key", ["", "one"])
def test_a_list_may_take_longer_than_the_default_timeout_while_it_makes_progress(order_key):
    node = SlowNode()
    answers = node.submit(order_key=order_key)
    assert [(answer.key, answer.error) for answer in answers] == [(key, None) for key in node.stored]
    assert len(set(node.stored)) == TASKS
    assert node.now > REQUEST_TIMEOUT_S


@pytest.mark.parametrize("order_key", ["", "one"])
def test_an_explicit_timeout_limits_the_whole_call(order_key):
    node = SlowNode()
    answers = node.submit(timeout_s=8.0, order_key=order_key)
    assert [answer.code for answer in answers] == [""] * 8000 + ["unavailable"] * (TASKS - 8000)
    assert node.now == pytest.approx(8.0, abs=0.1)


@pytest.mark.parametrize("failing", [("Reserve",), ("Submit",), ("Reserve", "Submit")])
def test_an_outage_costs_one_timeout_and_the_stored_tasks_keep_their_answers(failing):
    node = SlowNode(failing, stored_max=3000)
    answers = node.submit()
    assert len(answers) == TASKS > len(node.stored) >= 3000
    assert [answer.key for answer in answers if answer.error is None] == node.stored
    assert (answers[-1].key, answers[-1].code) == (0, "unavailable")
    assert "was not sent" in answers[-1].error
    assert node.now == pytest.approx(len(node.stored) / wire.TASKS_MAX + REQUEST_TIMEOUT_S, abs=0.1)


def test_the_call_raises_if_no_keys_can_be_reserved():
    with pytest.raises(Unavailable, match="no node is available"):
        SlowNode(("Reserve",), stored_max=0).submit()


@pytest.mark.parametrize(("order_key", "failing"), [("", "Reserve"), ("", "Submit"), ("one", "Submit")])
def test_a_refusal_halfway_tells_which_tasks_were_stored(order_key, failing):
    node = SlowNode((failing,), stored_max=3000, error=Refused("the token is not valid"))
    with pytest.raises(Refused, match="the token is not valid") as refusal:
        node.submit(order_key=order_key)
    answers = refusal.value.answers
    assert len(answers) == TASKS > len(node.stored) >= 3000
    assert [answer.key for answer in answers if answer.error is None] == node.stored


def test_many_statuses_and_cancellations_may_take_longer_than_the_default_timeout():
    node, keys = SlowNode(), list(range(1, TASKS + 1))
    assert node.serve(node.conversation.status(keys, False, REQUEST_TIMEOUT_S)) == [cancelled(key) for key in keys]
    answers = node.serve(node.conversation.cancel(keys, False, REQUEST_TIMEOUT_S, is_timeout_per_request=True))
    assert [answer.key for answer in answers] == keys
    with pytest.raises(Unavailable):
        node.serve(node.conversation.cancel(keys, False, REQUEST_TIMEOUT_S))
