"""The connector program. Its arguments are the ID of Celery's main process, and the descriptors of two sockets.

Over the first, the *door*, Celery passes one end of each new link. The second is Celery's link to the guard, which the
connector forks. The connector finds the cluster in its environment, as a `Client` does. It exits when Celery has closed
the door or has died, and its sessions have ended.
"""

from __future__ import annotations

import logging
import math
import os
import queue
import signal
import socket
import sys
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import NamedTuple

import psutil

from quorate.cluster.celery_apps.consumer import links
from quorate.cluster.celery_apps.consumer.celery_executor import CeleryExecutor
from quorate.cluster.celery_apps.consumer.guard import Guard
from quorate.cluster.celery_apps.consumer.links import Link
from quorate.cluster.celery_apps.consumer.programs import kill_celery
from quorate.cluster.client.api_access import api_access
from quorate.cluster.client.broadcasts import Broadcasts, Listener
from quorate.cluster.values.broadcasts import Broadcast
from quorate.cluster.values.errors import QuorateError, Refused, Unrecorded
from quorate.cluster.worker.node_list import NodeList
from quorate.cluster.worker.worker import Worker
from quorate.executor import ExecutorError
from quorate.executor.internal_api import Access

TICK_S = 0.2  # how often the connector looks at its parent and at overdue tasks
STARTING_TICK_S = 0.02
RECEIVE_S = 60.0
RETRY_S = 0.5  # after no node has answered a listener
UNPUBLISHED_MAX = 10_000  # beyond this, the oldest broadcasts are dropped
PUBLISH_BYTES = 1 << 20  # a call ends with the first broadcast that takes it beyond this size
LAST_BROADCASTS_S = 2.0
UNREAD_LOGS_MAX = 1000  # while Celery has this many unread messages, log lines are dropped

_log = logging.getLogger(__name__)


class GuardProcess(NamedTuple):
    pid: int
    link: Link


class Session(logging.Handler):
    """One run of Celery's consumer. It also passes the connector's log to Celery's."""

    def __init__(self, celery_pid: int, link: Link, guard: Link, start: links.Start) -> None:
        super().__init__()
        self.has_ended = self.has_lost_outcomes = False
        self._link = link
        self._unsent = queue.SimpleQueue[links.FromConnector]()  # Celery may not read for a long time
        self._is_leaving = threading.Event()
        addresses, access = api_access("", "", "", "")
        nodes = NodeList(",".join(addresses), access or Access(), insecure=True)  # api_access checks
        nodes.shuffle()
        new_executor = partial(self._new_executor, celery_pid, start, guard)
        self._worker = Worker(start.name, nodes, access or Access(), new_executor)
        self.receive(start.consume)
        self.receive(start.prefetch)
        _spawn("to-celery", self._send_all)
        _spawn("session", self._run)

    def _new_executor(
        self, celery_pid: int, start: links.Start, guard: Link, **callbacks: Callable[..., None]
    ) -> CeleryExecutor:
        self.executor = CeleryExecutor(celery_pid, start, self._unsent.put, guard, lambda: self._worker, **callbacks)
        return self.executor

    def receive(self, message: links.ToSession) -> None:
        self.executor.receive(message)
        if isinstance(message, links.Leave | links.Close):
            self._is_leaving.set()

    def emit(self, record: logging.LogRecord) -> None:
        if record.levelno >= logging.CRITICAL:  # Celery no longer reads, or will not live to
            print(f"quorate: {self.format(record)}", file=sys.stderr, flush=True)
        elif self._unsent.qsize() < UNREAD_LOGS_MAX:
            self._unsent.put(links.Log(record.levelno, self.format(record)))

    def _send_all(self) -> None:
        while True:
            self._link.send(self._unsent.get())

    def _run(self) -> None:
        worker, is_ready = self._worker, False
        try:
            worker.start()
            while not self._is_leaving.wait(TICK_S if is_ready else STARTING_TICK_S) and not worker.wait(0.0):
                if not is_ready and (is_ready := not worker.why_not_ready()):
                    self._unsent.put(links.Ready())
        except Exception as error:
            self._unsent.put(links.Failed(str(error)))
        finally:
            worker.stop(math.inf)
            if isinstance(worker.failure, Unrecorded):
                self.has_lost_outcomes = True
                _log.critical("%s", worker.failure)
            self.has_ended = True


class Publisher:
    """Publishes broadcasts in the background, and drops those that have no listener or cannot be sent."""

    def __init__(self, broadcasts: Broadcasts) -> None:
        self._broadcasts = broadcasts
        self._changed = threading.Condition()
        self._unpublished: deque[Broadcast] = deque(maxlen=UNPUBLISHED_MAX)
        self._is_publishing = False
        _spawn("publisher", self._run)

    def add(self, messages: list[Broadcast]) -> None:
        if heard := [each for each in messages if self._broadcasts.is_heard(each.channel)]:
            with self._changed:
                self._unpublished += heard
                self._changed.notify_all()

    def flush(self, timeout_s: float) -> None:
        with self._changed:
            self._changed.wait_for(lambda: not (self._unpublished or self._is_publishing), timeout_s)

    def _run(self) -> None:
        while True:
            try:
                self._broadcasts.publish(self._take())
            except QuorateError as error:
                level = logging.WARNING if isinstance(error, Refused) else logging.DEBUG
                _log.log(level, "events or replies were dropped: %s", error)

    def _take(self) -> list[Broadcast]:
        with self._changed:
            self._is_publishing = False
            self._changed.notify_all()
            self._changed.wait_for(lambda: self._unpublished)
            self._is_publishing, size, taken = True, 0, []
            while self._unpublished and size < PUBLISH_BYTES:
                taken.append(self._unpublished.popleft())
                size += len(taken[-1].data)
            return taken


class Connector:
    """Serves each link in a thread of its own."""

    def __init__(self, celery_pid: int, door: socket.socket, guard: GuardProcess) -> None:
        self._celery_pid = celery_pid
        self._guard = guard
        self._broadcasts = Broadcasts("")
        self._publisher = Publisher(self._broadcasts)
        self._links: dict[Link, threading.Thread] = {}
        self._sessions: list[Session] = []
        self._door_closed = threading.Event()
        _spawn("door", partial(self._accept, door))

    def run(self) -> int:
        """Return the exit status, which is 1 if the outcomes of some tasks could not be recorded."""
        while os.getppid() == self._celery_pid and not self._door_closed.wait(TICK_S):
            self._supervise()
        while not all(each.has_ended for each in self._sessions):
            if os.getppid() != self._celery_pid:
                self._stop_reading()
            self._supervise()
            time.sleep(STARTING_TICK_S)
        for thread in self._stop_reading():
            thread.join(TICK_S)
        self._publisher.flush(LAST_BROADCASTS_S)
        return int(any(each.has_lost_outcomes for each in self._sessions))

    def _supervise(self) -> None:
        has_lost_guard = os.waitid(os.P_PID, self._guard.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT)
        if has_lost_guard and os.getppid() == self._celery_pid:
            kill_celery(psutil.Process(self._celery_pid), (), "the process that enforces its lease has exited")
        for session in self._sessions:
            session.executor.supervise()

    def _stop_reading(self) -> list[threading.Thread]:
        served = self._links.copy()
        for link in served:
            with suppress(OSError):
                link.stop_reading()
        return list(served.values())

    def _accept(self, door: socket.socket) -> None:
        while descriptors := socket.recv_fds(door, 1, 1)[1]:
            link = Link(socket.socket(fileno=descriptors[0]))
            thread = threading.Thread(target=self._serve, args=[link], name="link", daemon=True)
            self._links[link] = thread
            thread.start()
        self._door_closed.set()

    def _serve(self, link: Link) -> None:
        session: Session | None = None
        listener: Listener | None = None
        with suppress(OSError):
            while True:
                for message in link.read():
                    match message:
                        case links.Start():
                            session = self._start(link, message)
                        case links.Carry(broadcasts=broadcasts):
                            self._publisher.add(broadcasts)
                        case links.Subscribe(subscriptions=subscriptions):
                            listener = self._subscribe(link, listener, subscriptions)
                        case links.Retried():
                            self._sessions[-1].receive(message)
                            link.send(links.Ready())
                        case _ if session is not None:
                            session.receive(message)  # type: ignore[arg-type]
        del self._links[link]
        link.close()
        if session is not None:
            session.receive(links.Close())
        if listener is not None:
            listener.close()

    def _start(self, link: Link, start: links.Start) -> Session | None:
        try:
            session = Session(self._celery_pid, link, self._guard.link, start)
        except (QuorateError, ExecutorError) as error:
            link.send(links.Failed(str(error)))
            return None
        self._sessions = [*(each for each in self._sessions if not each.has_ended), session]
        logging.root.handlers = [session]
        return session

    def _subscribe(self, link: Link, listener: Listener | None, subscriptions: list[tuple[str, str]]) -> Listener:
        if is_new := listener is None:
            listener = self._broadcasts.listener()
        assert listener is not None
        with suppress(QuorateError):  # each poll subscribes again
            listener.subscribe(subscriptions)
        if is_new:
            _spawn("listener", partial(self._listen, link, listener))
        return listener

    def _listen(self, link: Link, listener: Listener) -> None:
        while link in self._links:
            try:
                if received := listener.receive(RECEIVE_S):
                    link.send(links.Carry(received))
            except QuorateError as error:  # the session logs the same trouble
                _log.debug("cannot receive control messages: %s", error)
                time.sleep(RETRY_S)


def _spawn(name: str, work: Callable[[], None]) -> None:
    threading.Thread(target=work, name=name, daemon=True).start()


def _exit_after_failure(failure: threading.ExceptHookArgs) -> None:
    """End the process if one of its threads has died. Celery then stops its tasks and exits too."""
    threading.__excepthook__(failure)
    os._exit(1)


def _fork_guard(celery_pid: int, door: int, from_celery: int) -> GuardProcess:
    (own, its), connector_pid = socket.socketpair(), os.getpid()
    with its, socket.socket(fileno=from_celery) as celery_end:
        if pid := os.fork():
            return GuardProcess(pid, Link(own))
        try:
            own.close()
            os.close(door)
            Guard(celery_pid, connector_pid, Link(celery_end), Link(its)).run()
        except Exception:
            _log.exception("the guard of the worker's lease has failed")
        finally:
            os._exit(0)


def main(celery_pid: int, door: int, guard_link: int) -> None:
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGQUIT, signal.SIGHUP):
        signal.signal(number, signal.SIG_IGN)  # sent to a process group, they are meant for Celery
    guard = _fork_guard(celery_pid, door, guard_link)
    threading.excepthook = _exit_after_failure
    logging.root.setLevel(logging.INFO)
    door_end = socket.socket(fileno=door)
    door_end.settimeout(None)
    os._exit(Connector(celery_pid, door_end, guard).run())  # its threads may be waiting in gRPC


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
