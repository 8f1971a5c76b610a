"""Which task a signal interrupts. Signals are raised in this very process: Python runs their handlers at once."""

from __future__ import annotations

import signal
import time
from collections.abc import Iterator

import pytest

from quorate.executor import TaskCancelled, TimeLimitExceeded
from quorate.executor.running.worker_process.forms.main_thread_interrupt import MainThreadInterrupt


@pytest.fixture
def interrupts() -> Iterator[MainThreadInterrupt]:
    before = [(number, signal.getsignal(number)) for number in (signal.SIGALRM, signal.SIGUSR1)]
    yield MainThreadInterrupt()
    signal.setitimer(signal.ITIMER_REAL, 0)
    for number, handler in before:
        signal.signal(number, handler)


def run_limited(interrupts: MainThreadInterrupt, timeout_s: float) -> None:
    interrupts.set_timeout(timeout_s)
    while True:
        pass


def keep_ticking(interrupts: MainThreadInterrupt) -> None:
    deadline = time.monotonic() + 10.0
    while (now := time.monotonic()) < deadline:
        interrupts.tick(now)


def test_the_task_that_is_named_is_interrupted_once(interrupts: MainThreadInterrupt) -> None:
    interrupts.running = 7
    with pytest.raises(TaskCancelled):
        interrupts.cancel(7)
    assert interrupts.interrupted == 7
    signal.raise_signal(signal.SIGUSR1)  # a second one finds nothing to interrupt


def test_a_task_that_does_not_run_is_not_interrupted(interrupts: MainThreadInterrupt) -> None:
    interrupts.running = 7
    interrupts.cancel(6)
    interrupts.cancel(8)
    assert interrupts.interrupted == 0


def test_a_signal_that_comes_late_does_not_interrupt_the_next_task(interrupts: MainThreadInterrupt) -> None:
    interrupts.running = 7
    with pytest.raises(TaskCancelled):
        interrupts.cancel(7)
    interrupts.running = 8
    signal.raise_signal(signal.SIGUSR1)
    assert interrupts.interrupted == 7


def test_a_timer_of_an_ended_task_does_not_interrupt_the_next_one(interrupts: MainThreadInterrupt) -> None:
    interrupts.running = 1
    interrupts.set_timeout(60.0)
    interrupts.running = 2
    interrupts.set_timeout(60.0)  # the timer of the first goes on
    signal.raise_signal(signal.SIGALRM)
    interrupts.running = 0
    signal.raise_signal(signal.SIGALRM)
    interrupts.running = 3
    interrupts.set_timeout(None)
    signal.raise_signal(signal.SIGALRM)
    assert interrupts.interrupted == 0


def test_a_timer_that_rings_while_the_next_task_begins_does_not_interrupt_it(interrupts: MainThreadInterrupt) -> None:
    interrupts.running = 1
    interrupts.set_timeout(0.02)
    interrupts.running = 2  # begun, its own limit not set yet
    while interrupts.is_timer_set:
        pass
    assert interrupts.interrupted == 0
    with pytest.raises(TimeLimitExceeded):
        run_limited(interrupts, 0.001)


def test_a_task_whose_time_is_over_is_interrupted(interrupts: MainThreadInterrupt) -> None:
    interrupts.running = 1
    with pytest.raises(TimeLimitExceeded):
        run_limited(interrupts, 1e-6)
    assert (interrupts.interrupted, interrupts.why) == (1, TimeLimitExceeded)


def test_a_shorter_limit_after_a_longer_one_is_heeded(interrupts: MainThreadInterrupt) -> None:
    interrupts.running = 1
    interrupts.set_timeout(60.0)
    interrupts.running = 2
    with pytest.raises(TimeLimitExceeded):
        run_limited(interrupts, 0.001)
    assert interrupts.interrupted == 2


def test_a_cancellation_that_the_task_has_not_noticed_is_repeated(interrupts: MainThreadInterrupt) -> None:
    interrupts.running = 7
    handler = signal.signal(signal.SIGUSR1, signal.SIG_IGN)  # as if it had come just before a blocking call
    interrupts.cancel(7)
    signal.signal(signal.SIGUSR1, handler)
    with pytest.raises(TaskCancelled):
        interrupts.tick(0.0)
    interrupts.running = 8
    interrupts.tick(1.0)
    assert interrupts.interrupted == 7


def test_a_timeout_is_enforced_after_the_task_has_cleared_the_timer(interrupts: MainThreadInterrupt) -> None:
    interrupts.running = 7
    interrupts.set_timeout(0.05)
    signal.alarm(0)  # as libraries do that have a timeout of their own
    with pytest.raises(TimeLimitExceeded):
        keep_ticking(interrupts)
    interrupts.running = 8
    interrupts.tick(time.monotonic())
    assert interrupts.interrupted == 7
