"""A Celery worker starts a prefetched message only while it hears its node, and a frozen one gives up."""

from __future__ import annotations

import time

import pytest
from celery.concurrency import thread

from quorate.cluster.celery_apps.consumer.silence import GIVE_UP_S, UNREADY_S, Silence
from quorate.cluster.celery_apps.consumer.start_gate import StartGate


@pytest.fixture
def asked():
    return []


@pytest.fixture
def gate(asked):
    return StartGate(thread.TaskPool(1), set(), asked.append, None)


def test_a_request_waits_for_an_answer_however_late_that_is_read(gate, asked):
    gate.heard_s = time.monotonic() - 1
    assert (gate.enter("a"), gate.take()) == (False, None)
    [question] = asked
    gate.heard_s = question.since_s
    assert (gate.take(), gate.enter("a")) == ("a", True)


def test_a_request_waits_for_a_slot_and_the_end_of_a_task_wakes_the_event_loop(gate, asked):
    gate.heard_s = time.monotonic() + 1000
    assert [gate.enter(each) for each in "abc"] == [True, False, False]
    assert (gate.take(), asked) == (None, [])
    gate.leave("a")
    assert (len(asked), gate.take(), gate.take()) == (1, "b", None)


def test_a_withdrawn_request_takes_no_slot(gate):
    assert (gate.enter("a"), gate.enter("b")) == (False, False)
    gate.leave("a")
    assert gate.take() is None
    gate.heard_s = time.monotonic()
    assert gate.take() == "b"


def test_silence_makes_the_worker_unready_and_then_absent_until_a_heartbeat():
    silence, seen = Silence(0), {}
    for now in range(1, int(GIVE_UP_S) + 1):
        silence.advance(now)
        seen.setdefault((bool(silence.problem), silence.gives_up), now)
    assert seen == {(False, False): 1, (True, False): UNREADY_S, (True, True): GIVE_UP_S}
    silence.end()
    assert (silence.problem, silence.gives_up) == ("", False)


def test_the_suspension_of_the_whole_machine_is_not_silence():
    silence = Silence(0)
    silence.advance(3600)
    assert silence.problem == ""
