"""The thread pool of the gRPC server is bounded, and shrinks when it is idle."""

from __future__ import annotations

import threading

import pytest

from quorate.cluster.server.call_threads import CallThreads

WITHIN_S = 30.0


def test_a_burst_uses_at_most_the_allowed_threads_and_they_end_afterwards() -> None:
    pool, go = CallThreads(3, idle_s=0.01), threading.Event()
    for _ in range(2):  # the second burst needs new threads
        go.clear()
        calls = [pool.submit(lambda: (go.wait(WITHIN_S), threading.current_thread())[1]) for _ in range(20)]
        go.set()
        threads = {call.result(WITHIN_S) for call in calls}
        assert len(threads) == 3
        for thread in threads:
            thread.join(WITHIN_S)
            assert not thread.is_alive()


def test_an_error_reaches_the_caller_and_a_shutdown_cancels_the_waiting_calls() -> None:
    pool, go = CallThreads(1), threading.Event()
    assert isinstance(pool.submit(int, "x").exception(WITHIN_S), ValueError)
    has_started = threading.Event()
    running = pool.submit(lambda: (has_started.set(), go.wait(WITHIN_S))[1])
    assert has_started.wait(WITHIN_S)
    waiting = pool.submit(int)
    pool.shutdown()
    go.set()
    assert running.result(WITHIN_S)
    assert waiting.cancelled()
    with pytest.raises(RuntimeError, match="after shutdown"):
        pool.submit(int)
