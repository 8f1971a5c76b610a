"""The *guard*, a process that kills the runs that need a lease shortly before it ends.

Normally the connector has interrupted them by then. But it may be dead or suspended, a thread cannot be interrupted, and
Celery may be too busy to. So Celery reports such runs directly to the guard, and the connector reports each renewal.
"""

from __future__ import annotations

import math
import time
from typing import NamedTuple

import psutil

from quorate.cluster.celery_apps.consumer import links
from quorate.cluster.celery_apps.consumer.links import Link, readable
from quorate.cluster.celery_apps.consumer.programs import kill_celery, kill_pool_process
from quorate.cluster.values.timings import KILL_AFTER_S

WAIT_S_MAX = 1.0  # a process that Celery has forked can keep its link open after its death


class _Watched(NamedTuple):
    run: links.Watch
    seen_s: float


class Guard:
    """`from_celery` and `from_connector` are its links to these processes."""

    def __init__(self, celery_pid: int, connector_pid: int, from_celery: Link, from_connector: Link) -> None:
        self._celery = psutil.Process(celery_pid)
        self._connector_pid = connector_pid
        self._to_celery = from_celery
        self._open = {from_celery, from_connector}
        self._watched: dict[tuple[int, int], _Watched] = {}  # by lease and tag
        self._kill_at_s: dict[int, float] = {}  # by lease

    def run(self) -> None:
        """Return once Celery and the connector have both ended."""
        while self._open:
            self._read(min([WAIT_S_MAX, *(self._left_s(lease) for lease, _ in self._watched)]))
            if not self._celery.is_running():
                self._open.discard(self._to_celery)
            for lease, tag in list(self._watched):
                if not (self._open and self._left_s(lease)):
                    self._kill(self._watched.pop((lease, tag)))

    def _left_s(self, lease: int) -> float:
        return max(0.0, self._kill_at_s.get(lease, -math.inf) - time.monotonic())

    def _read(self, timeout_s: float) -> None:
        while self._open and (ready := readable(self._open, timeout_s)):
            timeout_s = 0.0
            for link in ready:
                try:
                    for message in link.read():
                        self._receive(message)
                except OSError:
                    self._open.remove(link)

    def _receive(self, message: links.Message) -> None:
        match message:
            case links.Watch(lease=lease, tag=tag):
                self._watched[lease, tag] = _Watched(message, time.monotonic())
            case links.Release(lease=lease, tag=tag):
                self._watched.pop((lease, tag), None)
            case links.Lease(number=number, until_s=until_s):
                self._kill_at_s = {lease: at_s for lease, at_s in self._kill_at_s.items() if self._left_s(lease)}
                self._kill_at_s[number] = until_s - KILL_AFTER_S

    def _kill(self, watched: _Watched) -> None:
        run = watched.run
        if run.pid == self._celery.pid:
            kill_celery(self._celery, [self._connector_pid], f"its lease is ending, and task {run.key} has not stopped")
        else:
            self._to_celery.send(links.Release(run.lease, run.tag))
            kill_pool_process(self._celery.pid, run.pid, watched.seen_s)
