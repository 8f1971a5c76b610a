"""Waits for state that sends no notification, such as a file, a process or another node's view of the cluster.

A slow machine needs longer for the same work, so the time limits here apply to a lack of progress. So does pytest's
timeout, which starts again whenever a wait makes progress or ends, up to a limit for the whole test.
"""

from __future__ import annotations

import signal
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, TypeVar

from quorate import Unavailable, WaitTimeout

if TYPE_CHECKING:
    from quorate.cluster import Client, NodeView

Value = TypeVar("Value")

WITHIN_S = 60.0  # long enough for a busy machine, and shorter than pytest's timeout, whose message says less
FIRST_PAUSE_S, PAUSE_S_MAX = 0.002, 0.05
PROGRESS_EVERY_S = 1.0
TIMEOUTS_MAX = 10  # after so many times its timeout, a test is assumed to be in an endless loop
TEST_S_MAX = 1500.0  # progress extends no test beyond this, so that CI has the time to report its failure


class _Timeout(NamedTuple):
    seconds: float
    started_s: float
    on_alarm: object


_timeout: _Timeout | None = None


def record_timeout(seconds: float) -> None:
    """Remember the timeout that pytest has just started. `conftest.py` calls this for each test."""
    global _timeout
    _timeout = _Timeout(seconds, time.monotonic(), signal.getsignal(signal.SIGALRM))


def restart_timeout() -> None:
    """Give the current test its whole timeout again, because it has made progress."""
    if _timeout is None:
        return
    left_s = _timeout.started_s + min(TIMEOUTS_MAX * _timeout.seconds, TEST_S_MAX) - time.monotonic()
    # A handler that runs in the test's own process can take over the timer.
    if signal.getsignal(signal.SIGALRM) is _timeout.on_alarm and 0 < signal.getitimer(signal.ITIMER_REAL)[0] < left_s:
        signal.setitimer(signal.ITIMER_REAL, min(_timeout.seconds, left_s))


def until(
    find: Callable[[], Value | None],
    what: str = "the condition holds",
    within_s: float = WITHIN_S,
    *,
    progress: Callable[[], float] | None = None,
) -> Value:
    """Call `find` until it returns a true value, and return that value. `what` goes into the timeout message.

    If that takes much work, pass `progress`, which returns how much is done. `within_s` then starts again at each new
    maximum. The pause between calls grows, so a short wait ends promptly and a long one uses little CPU time.
    """
    progressed_s = measured_s = time.monotonic()
    most, pause_s = 0.0, FIRST_PAUSE_S
    while not (found := find()):
        now = time.monotonic()
        if progress is not None and now >= min(measured_s + PROGRESS_EVERY_S, progressed_s + within_s):
            done, measured_s = progress(), time.monotonic()
            if done > most:
                most, progressed_s = done, measured_s
                restart_timeout()
        assert now < progressed_s + within_s, (
            f"{'no progress for' if progress else 'timed out after'} {within_s:g} s: {what}"
        )
        time.sleep(pause_s)
        pause_s = min(2 * pause_s, PAUSE_S_MAX)
    restart_timeout()
    return found


def until_exists(path: Path) -> None:
    until(path.exists, f"{path} exists")


def until_finished(client: Client, keys: Sequence[int], within_s: float = WITHIN_S) -> None:
    """Wait like `Client.wait`, but for as long as another task finishes every `within_s` seconds."""
    group = client.group(keys)

    def are_finished() -> bool:
        try:
            group.wait(PROGRESS_EVERY_S)
        except (WaitTimeout, Unavailable):  # a busy node may not answer in time
            return False
        return True

    until(are_finished, f"{len(keys)} tasks finish", within_s, progress=lambda: group.progress(within_s).finished)
    client.wait(keys, within_s)


def each_in_time(steps: Iterable[Value]) -> Iterator[Value]:
    """Yield the pages or results of a long call, and count each as progress."""
    for step in steps:
        restart_timeout()
        yield step


def leader_of(client: Client) -> NodeView:
    """Return the leader with the highest term, waiting for one if an election is in progress."""
    leaders = until(lambda: [view for view in client.nodes() if view.is_leader], "a leader is elected")
    return max(leaders, key=lambda view: view.term)
