"""`Worker` keeps a connection to one of its nodes, and moves to another when that node stops renewing its lease.

The thread `connection` receives and reconnects, and a gRPC thread sends. The thread `beats` asks for renewals and
watches the lease. `session.py` decides what the messages mean.
"""

from __future__ import annotations

import logging
import math
import random
import secrets
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any

import grpc
import msgspec

from quorate.backoff import Backoff
from quorate.cluster.values.errors import Unrecorded
from quorate.cluster.values.timings import RECORDING_S
from quorate.cluster.values.workers import protocol
from quorate.cluster.values.workers.manifest import Manifest, encode_manifest
from quorate.cluster.values.workers.protocol import BEATS_PER_LEASE
from quorate.cluster.values.workers.send_queue import SendQueue
from quorate.cluster.version import VERSION
from quorate.cluster.watched_thread import WatchedThread
from quorate.cluster.worker.health import STARTING, Statuses, source_problem
from quorate.cluster.worker.interface import WorkerExecutor
from quorate.cluster.worker.node_list import NodeList
from quorate.cluster.worker.session import WorkerSession
from quorate.executor import ExecutorError
from quorate.executor.internal_api import Access

START_S = 300.0  # for importing the handlers, as on a node
RECONNECT = Backoff(0.05, 2.0)  # before jitter
URGENT_RECONNECT_S = 0.25  # the upper bound while running tasks depend on the lease
PATIENCE = 0.35  # the share of a lease after which a host that has not renewed it is given up
ATTACH_S = 15.0  # how long a host has to answer a worker that has no lease to lose
STARTING_BEAT_S = 0.25  # the interval of `beats` until the worker has attached and its processes have started
GOODBYE_S = 5.0  # how long a stopping worker waits at least for its session to be closed
STOP_POLL_S = 0.1
DIAGNOSIS_S = 1.0
MOVING = "another node has fewer workers"
REFUSALS = (grpc.StatusCode.UNAUTHENTICATED, grpc.StatusCode.PERMISSION_DENIED, grpc.StatusCode.INVALID_ARGUMENT)

_log = logging.getLogger(__name__)


@dataclass(slots=True)
class _Connection:
    """One call. `progressed_s` is when the host last confirmed a part of the greeting. `why_ended` is "" while open."""

    node: str
    manifest: Manifest
    opened_s: float
    progressed_s: float = 0.0
    unsent: SendQueue = field(default_factory=SendQueue)
    call: Any = None
    why_ended: str = ""
    has_said_goodbye: bool = False


class Worker:
    """Runs tasks for a cluster from `start` until `stop`.

    Args:
        name: Its name in logs and commands.
        nodes: The nodes that may be its host.
        access: The credentials for them.
        new_executor: Creates the executor, given its callbacks as keyword arguments.

    Attributes:
        failure: The error that has ended the worker, if any. Call `stop` when it is set.
    """

    def __init__(self, name: str, nodes: NodeList, access: Access, new_executor: Callable[..., WorkerExecutor]) -> None:
        self.failure: BaseException | None = None
        self._name = name
        self._nodes = nodes
        self._access = access
        self._session = WorkerSession(new_executor)
        self._executor, self._changed = self._session.executor, self._session.changed
        self._statuses, self._status_lock = Statuses(self._executor), threading.Lock()
        self._secret, self._epoch = secrets.token_bytes(32), 0
        self._connection: _Connection | None = None
        self._why_detached, self._problem = STARTING, ""
        self._reported_problem, self._stays_away = "", False
        self._is_stopping = self._has_left = False
        self._beat_now = threading.Event()
        self._connecting = WatchedThread("connection", self._connect_until_left, self._fail, self._hang_up, 0.0)
        self._beats = WatchedThread("beats", self._beat_until_stopped, self._fail, self._beat_now.set)

    def start(self) -> None:
        """Load the handlers, and connect in the background. Raises `HandlerLoadError` and `HandlerError`."""
        self._executor.start(START_S)
        self._manifest = encode_manifest(list(self._executor.handlers.values()))
        self._problem = source_problem(self._executor.sources())
        self._why_detached = "it is not connected: no node has responded yet"
        self._beats.start()
        self._connecting.start()

    def stop(self, grace_s: float, *, interrupt_when: Callable[[], bool] = lambda: False) -> None:
        """Take no more tasks, wait for the running ones as `Executor.stop` does, report them and close the session.

        Sets `failure` if some outcomes could not be recorded within the grace period.
        """
        deadline, session = time.monotonic() + grace_s, self._session
        with self._changed:
            self._is_stopping = True
            self._session.send(protocol.Leaving())
        self._executor.stop(grace_s, interrupt_when=interrupt_when)
        with self._changed:
            session.is_closing, stopped_s = True, time.monotonic()
            self._changed.notify_all()
            while not self._has_left and self._has_reason_to_stay():
                patient_until_s = deadline if deadline < math.inf else stopped_s + RECORDING_S * session.has_lease
                is_patient = session.runs.unrecorded() and not interrupt_when()
                if time.monotonic() >= max(stopped_s + GOODBYE_S, patient_until_s if is_patient else 0.0):
                    break
                self._changed.wait(STOP_POLL_S)
            if keys := session.runs.unrecorded():
                self._fail(Unrecorded(keys))
        self._connecting.stop()
        self._beats.stop()

    def wait(self, timeout_s: float) -> bool:
        """Wait until the worker has failed, and raise its `failure`. Return False after the timeout."""
        with self._changed:
            self._changed.wait_for(lambda: self.failure is not None, timeout_s)
        if self.failure is not None:
            raise self.failure
        return False

    def acknowledged(self, keys: list[int]) -> None:
        """Record that these running attempts must never be repeated."""
        self._session.acknowledged(keys)

    def echo(self) -> None:
        """Have the executor's `hold` called as soon as the host responds. With a host of 0.7, that takes a renewal."""
        if (connection := self._connection) is not None and connection.unsent.has_window:
            self._session.send(protocol.Echo())

    def report_problem(self, why: str, *, stays_away: bool) -> None:
        """Report why the executor runs no tasks, or "". While it `stays_away`, the worker is as if cut off."""
        self._reported_problem, self._stays_away = why, stays_away
        if stays_away:
            self._hang_up(why)

    def why_not_ready(self) -> str:
        """Return why the worker is unable to run some or all of its tasks, or ""."""
        with self._changed:
            if self.failure is not None:
                return f"it failed: {self.failure}"
            if self._is_stopping:
                return "it is stopping"
            if not self._session.is_attached:
                return self._why_detached
            return self._reported_problem or self._problem or self._session.handed_back.problem(time.monotonic())

    def _fail(self, error: BaseException) -> None:
        with self._changed:
            self.failure = self.failure or error
            self._changed.notify_all()

    def _has_reason_to_stay(self) -> bool:
        """Return whether a stopping worker has a session to close, or outcomes to report."""
        return self._connecting.is_alive() and (self._session.is_attached or bool(self._session.runs))

    def _hang_up(self, why: str = "the worker is stopping") -> None:
        with self._changed:
            if (connection := self._connection) is not None and not connection.why_ended:
                connection.why_ended = why
                connection.call.cancel()
            self._changed.notify_all()

    # The thread `beats`.

    def _beat_until_stopped(self) -> None:
        session = self._session
        while not self._beats.stopping.is_set():
            self._beat_now.clear()
            if not session.is_closing:
                self._examine_executor()
            self._beat()
            patience_s = PATIENCE * session.lease_s if session.has_lease else ATTACH_S
            connection, overdue_s = self._connection, time.monotonic() - patience_s
            if connection and max(connection.opened_s, connection.progressed_s, session.renewed_s) < overdue_s:
                self._hang_up(f"it has not renewed the worker's lease for {patience_s:g} s")
            is_starting = self._problem == STARTING or not session.number
            beat_s = STARTING_BEAT_S if is_starting else session.lease_s / BEATS_PER_LEASE
            self._beat_now.wait(min(beat_s, session.watch_lease()))

    def _beat(self) -> None:
        """Ask for a renewal. A host that confirms parts of a long greeting renews the lease meanwhile too."""
        session = self._session
        if session.is_attached:
            session.send(session.next_beat(self._status()))
        elif (connection := self._connection) is not None and connection.progressed_s:
            with self._changed:
                connection.unsent.put([session.next_beat()])
                self._changed.notify_all()

    def _examine_executor(self) -> None:
        if self._executor.failure is not None:
            raise ExecutorError(f"the executor has stopped: {self._executor.failure}")
        self._problem = source_problem(self._executor.sources())
        if (handlers := dict(self._executor.handlers)) != self._manifest.handlers and not self._is_stopping:
            self._manifest = encode_manifest(handlers.values())
            self._hang_up("the worker's handlers have changed")

    def _status(self) -> protocol.WorkerStatus | None:
        why_not_ready = self.why_not_ready()
        with self._status_lock:
            return self._statuses.next(why_not_ready)

    # The thread `connection`.

    def _connect_until_left(self) -> None:
        failures, stopping = 0, self._connecting.stopping
        while not (stopping.is_set() or self._has_left):
            if self._stays_away:
                stopping.wait(STOP_POLL_S)
                continue
            began_s = time.monotonic()
            with self._nodes.open_channel() as channel:
                self._serve(channel)
            failures = 0 if time.monotonic() - began_s > RECONNECT.max_s else failures + 1
            wait_s = RECONNECT.after(failures)
            is_urgent = self._session.has_lease and bool(self._session.runs)
            stopping.wait(random.uniform(0.5, 1.0) * (min(wait_s, URGENT_RECONNECT_S) if is_urgent else wait_s))

    def _serve(self, channel: grpc.Channel) -> None:
        """Make one call, and receive its messages until it ends."""
        session, work = self._session, channel.stream_stream(f"/{protocol.SERVICE}/{protocol.METHOD}", None, None)
        with self._changed:
            if self._connecting.stopping.is_set():
                return
            self._epoch += 1
            held, manifest = session.runs.held(), self._manifest
            identity = protocol.PROTOCOL, self._name, VERSION, self._secret, self._epoch
            state = manifest.digest, len(held), self._is_stopping, [*session.runs.interrupted]
            hello = protocol.Hello(*identity, *state, protocol.REVISION, session.number)
            connection = self._connection = _Connection(self._nodes.current, manifest, time.monotonic())
            connection.unsent.put([hello, *held])
            connection.call = work(self._frames(connection), metadata=self._access.headers())
        why = "it has ended the connection"
        try:
            for frame in connection.call:
                for message in protocol.decode_to_worker(frame):
                    self._receive(connection, message)
                with self._changed:
                    connection.unsent.received(frame)
                    if connection.unsent.has_frame:
                        self._changed.notify_all()
            self._has_left = connection.has_said_goodbye
        except msgspec.DecodeError as error:
            why = f"it has sent an invalid message: {error}"
        except grpc.RpcError as error:
            why = connection.why_ended or self._why_refused(connection.node, error)
        finally:
            self._hang_up(why)
            with self._changed:
                self._connection, self._why_detached = None, f"it is not connected: node {connection.node}: {why}"
                session.detached()
        if not (self._has_left or self._connecting.stopping.is_set()):
            _log.log(
                logging.INFO if why == MOVING else logging.WARNING, "node %s: %s; reconnecting", connection.node, why
            )
            self._nodes.rotate()

    def _why_refused(self, node: str, error: grpc.RpcError) -> str:
        """Return why a call has failed. Raise `ExecutorError` if the worker's first attempts can never succeed.

        Once a node has accepted the worker, a refusal may be temporary, as while a token is being replaced.
        """
        why, code, is_new = error.details() or "", error.code(), not self._session.number
        if code is grpc.StatusCode.UNIMPLEMENTED:
            why = f"this address does not accept `quorate worker` ({why}): check it, and the routes of any proxy"
        elif code in REFUSALS and is_new:
            raise ExecutorError(f"cannot join node {node}: {why}")
        elif code is grpc.StatusCode.UNAVAILABLE and is_new and self._access.trouble_with(node, DIAGNOSIS_S):
            self._connecting.stopping.wait(DIAGNOSIS_S)  # a node that starts or stops can break off one handshake
            if problem := self._access.trouble_with(node, DIAGNOSIS_S):
                raise ExecutorError(f"cannot join node {node}: {problem}")
        return why

    def _receive(self, connection: _Connection, message: protocol.ToWorker) -> None:
        match message:
            case protocol.NeedManifest():
                with self._changed:
                    connection.unsent.put([protocol.Declarations(connection.manifest.data)])
                    self._changed.notify_all()
            case protocol.Received():
                with self._changed:
                    connection.unsent.confirmed(message)
                    if not self._session.is_attached:
                        connection.progressed_s = time.monotonic()
                    self._changed.notify_all()
            case protocol.Move(api=api):
                if not self._is_stopping and self._nodes.move_to(api):
                    self._hang_up(MOVING)
            case protocol.Welcome():
                _log.info("attached node=%s session=%d tasks=%d", message.host, message.session, len(message.adopted))
                with self._status_lock:
                    self._statuses.start_again()
                with self._changed:
                    connection.unsent.has_window = bool(message.revision)
                    self._session.welcomed(message, connection.opened_s)
                    if self._is_stopping:
                        self._session.send(protocol.Leaving())
                self._beat_now.set()
            case _:
                self._session.receive(message)

    # gRPC's thread.

    def _frames(self, connection: _Connection) -> Iterator[bytes]:
        """Yield the frames of one call. gRPC asks for the next when it has sent one, so slow links get larger ones."""
        session, unsent = self._session, connection.unsent
        while True:
            with self._changed:
                if connection.why_ended:
                    return
                is_goodbye_due = session.may_close and not connection.has_said_goodbye
                if is_goodbye_due or session.wait_s() == 0.0:
                    unsent.put(session.take_messages())
                if not (unsent.has_frame or is_goodbye_due):
                    self._changed.wait(session.wait_s())
                    continue
                frame = None if is_goodbye_due else unsent.take_frame()
            if frame is not None:
                yield frame
            else:
                goodbye, connection.has_said_goodbye = protocol.Goodbye(self._status()), True
                with self._changed:
                    unsent.put([goodbye])
