"""Wakes the threads whose calls have ended, one after another.

A *call* is a request that an application thread makes to the Raft thread. It ends when its log entry is applied.

One entry ends the calls of many threads. If they were woken together, they would all compete for the GIL and delay the
Raft thread after each of its system calls. They therefore form chains: the Raft thread wakes the first thread of each
chain, and each woken thread wakes the next before it continues. If a chain stalls because one of its threads has
stopped waiting, the Raft thread wakes the rest.
"""

from __future__ import annotations

import itertools
import threading
from collections import deque
from typing import Any

from quorate.consensus.errors import ConsensusError

CHAINS = 2  # concurrent chains, so that one thread runs while another wakes its successor on a second core
STALL_S = 0.005  # a chain of 64 threads takes about one millisecond


class Waiter:
    """One blocked call. The Raft thread stores the result, and `WakeupChains.wake_chains` wakes the caller."""

    __slots__ = ("_lock", "_next", "answer", "error", "woken")

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._lock.acquire()
        self._next: Waiter | None = None
        self.woken = False
        self.answer: Any = None
        self.error: ConsensusError | None = None

    def wait(self, timeout_s: float) -> bool:
        """Wait for the call to end, then wake the next thread in the chain. Return false on timeout."""
        ended = self._lock.acquire(timeout=timeout_s)
        self.woken = True
        if self._next is not None:
            self._next.wake()
        return ended

    def wake(self) -> None:
        """Wake the waiting thread. Any thread may call this, any number of times."""
        try:
            self._lock.release()
        except RuntimeError:  # already released, but the waiting thread has not run yet
            return

    def then(self, following: Waiter) -> None:
        """Make `following` the next waiter in this one's chain."""
        self._next = following


class WakeupChains:
    """The chains of waiters. Any thread may call `ended`; only the Raft thread calls the other methods."""

    def __init__(self) -> None:
        self._owner: int | None = None
        self._ended: list[Waiter] = []
        self._chains: deque[tuple[float, list[Waiter]]] = deque()  # each with its start time, oldest first

    def adopt(self) -> None:
        """Register the calling thread as the Raft thread."""
        self._owner = threading.get_ident()

    def close(self) -> None:
        """Wake all waiters. Calls that end later are woken immediately."""
        self._owner = None
        for chain in (self._ended, *(chain for _, chain in self._chains)):
            for waiter in chain:
                waiter.wake()
        self._ended = []
        self._chains.clear()

    def ended(self, waiter: Waiter) -> None:
        """Wake a waiter whose call has ended: in the next chain if this is the Raft thread, otherwise immediately."""
        if threading.get_ident() == self._owner:
            self._ended.append(waiter)
        else:
            waiter.wake()

    def wake_chains(self, now: float) -> None:
        """Wake all threads of stalled chains, and start new chains for the calls that have just ended."""
        chains = self._chains
        while chains:
            started_at, oldest = chains[0]
            if not oldest[-1].woken and now - started_at <= STALL_S:
                break  # the oldest chain has neither finished nor stalled
            chains.popleft()
            for waiter in oldest:
                if not waiter.woken:
                    waiter.wake()
        if self._ended:
            ended, self._ended = self._ended, []
            for start in range(min(CHAINS, len(ended))):
                chain = ended[start::CHAINS]
                for waiter, following in itertools.pairwise(chain):
                    waiter.then(following)
                if len(chain) > 1:
                    chains.append((now, chain))
                chain[0].wake()

    def before_wait(self, wait_s: float, now: float) -> float:
        """Call `wake_chains`, and return how long the Raft thread may sleep, which is less while chains are running."""
        self.wake_chains(now)
        return min(wait_s, STALL_S) if self._chains else wait_s
