"""`RemoteWorker`: a separate program that runs Python handlers for a node.

It contains an executor like a node's, so handlers run in worker processes with timeouts, measurements and output
capture. A crashing handler fails only its own task. A task that must not run twice carries a lease, which the node
keeps renewing. If the node is silent for too long, the lease expires and the processes that run such tasks are ended.

Three threads are involved. The executor's thread delivers outcomes, a gRPC thread sends the messages that `_messages`
yields, and the thread named `remote-worker` reads messages and reconnects. `spread` adds a fourth.

`WorkerSession` decides which messages to send and what the node's messages mean. This module does the I/O.
"""

from __future__ import annotations

import contextlib
import logging
import math
import os
import random
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Self, assert_never

import grpc

from quorate.backoff import Backoff
from quorate.executor.engine.executor import Executor
from quorate.executor.engine.owner_commands import CLEANUP_S_MAX, REPORT_EVERY_S, STOP_POLL_S, cleanup_s, log_wait
from quorate.executor.errors import ExecutorError, ExecutorStopped, HandlerLoadError
from quorate.executor.handlers.source import Source
from quorate.executor.rpc import workers_pb2 as pb
from quorate.executor.rpc import workers_pb2_grpc
from quorate.executor.rpc.node_choice import NodeList
from quorate.executor.rpc.spreading import should_move
from quorate.executor.rpc.worker_session import (
    AnnounceShutdown,
    HoldLease,
    InterruptTasks,
    ReturnTasks,
    RunTasks,
    WorkerSession,
)
from quorate.executor.running.remote_workers.access import Access
from quorate.executor.running.remote_workers.remote_session import SILENCE_S
from quorate.executor.running.system import gauges
from quorate.executor.values.task import LogForm, Outcome, Progress

RECONNECT = Backoff(0.1, 2.0)  # before jitter
DIAGNOSIS_S = 1.0  # for each step of a TLS diagnosis, and between a diagnosis and its confirmation
REBALANCE_S = (15.0, 45.0)  # bounds of the interval at which a worker with `spread` compares its nodes
KILL_AFTER_S = 5.0  # for a task that ignores its interrupt
# How long after its node's last message a worker with tasks tries only that node. Moving to another one stops the tasks.
STAY_S = 8.0
SLOTS_MIN = 4
START_S = 300.0  # for importing the handlers, as on a node
# Statuses with which the node rejects a worker permanently, so that reconnecting would not help.
REFUSALS = {
    grpc.StatusCode.INVALID_ARGUMENT,
    grpc.StatusCode.UNAUTHENTICATED,
    grpc.StatusCode.FAILED_PRECONDITION,
    grpc.StatusCode.UNIMPLEMENTED,
}

_log = logging.getLogger(__name__)


class RemoteWorker:
    """Run Python handlers for a node from a separate program, which can be on another machine.

    ```python
    with RemoteWorker("127.0.0.1:7402", ["billing.tasks"]) as worker:
        worker.wait()
    ```

    Handlers run in worker processes, as they do on a node. The worker reconnects automatically. If it loses contact
    with the node for too long, it stops the tasks that need a lease. The `with` statement calls `start` and `stop`.

    Args:
        node: The `host:port` of the node's `--workers-listen`. With several comma-separated addresses, the worker serves
            the first node that responds, and moves to another if that node is lost.
        modules: Names of Python modules that declare handlers.
        sources: Further sources of handlers.
        name: Display name of the worker. Defaults to the host name and process ID.
        slots: Maximum number of concurrent tasks. Defaults to twice the number of cores, but at least 4.
        access: TLS certificates or a token for authentication.
        insecure: Allow sending the token without TLS to an address other than loopback.
        task_log: Format in which handler output is also written to stderr, as for `Executor`.
        worker_memory_mb: Memory limit of each worker process, as for `Executor`.
        spread: Serve the node that has the fewest workers with the same handlers, instead of the first. The worker also
            moves between tasks if its node has at least two more than another.

    Attributes:
        failure: Why the worker has stopped, if the node rejected it or it failed. Otherwise `None`.

    Raises:
        ExecutorError: `node` is empty, the files in `access` are unusable, the token would be sent unencrypted, or the
            operating system is not Linux.
    """

    def __init__(
        self,
        node: str,
        modules: Sequence[str],
        *,
        sources: Sequence[Source] = (),
        name: str | None = None,
        slots: int | None = None,
        access: Access | None = None,
        insecure: bool = False,
        task_log: LogForm | None = None,
        worker_memory_mb: int | None = None,
        spread: bool = False,
    ) -> None:
        self.failure: str | None = None
        self._access = access or Access()
        self._nodes = NodeList(node, self._access, insecure=insecure, spread=spread)
        slots = slots or max(SLOTS_MIN, 2 * gauges.cores())
        self._executor = Executor(
            modules,
            sources=sources,
            workers=slots,
            on_outcomes=self._on_outcomes,
            on_progress=self._on_progress,
            on_costs=self._on_costs,
            task_log=task_log,
            worker_memory_mb=worker_memory_mb,
        )
        self._changed = threading.Condition()  # guards `_session` and `_stream`
        self._session = WorkerSession(name or f"{os.uname().nodename}-{os.getpid()}", slots)
        self._stream = 0  # the number of the current stream
        self._silent_stream = 0  # the number of the last stream that was cancelled because its node was silent
        self._call: Any = None  # the gRPC call of the current stream
        self._received_s = 0.0  # when the last message from a node arrived
        self._was_accepted = False  # the node has answered on at least one stream
        self._why_disconnected = "it is starting"
        self._is_closed = False  # `stop` has finished waiting, so no stream may be opened
        self._stopping = threading.Event()
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._run, name="remote-worker", daemon=True)

    def start(self) -> None:
        """Start the worker processes, and then connect to the node in the background, retrying as needed.

        Raises:
            HandlerLoadError: The modules cannot be loaded, or they declare a batch handler.
            ExecutorError: The worker has already been started or stopped.
        """
        self._executor.start(START_S)
        if batched := sorted(name for name, each in self._executor.handlers.items() if each.batch is not None):
            self._executor.stop(0.0)
            raise HandlerLoadError(
                f"a remote worker cannot run batch handlers ({', '.join(batched)}); move them to a module that a node "
                "loads, for example a non-voting node on this machine"
            )
        self._why_disconnected = "it is not connected: no node has responded yet"
        self._thread.start()
        if self._nodes.spreads:
            threading.Thread(target=self._rebalance, name="rebalance", daemon=True).start()

    def stop(self, grace_s: float = math.inf, *, interrupt_when: Callable[[], bool] = lambda: False) -> None:
        """Shut down gracefully. The worker accepts no more tasks, and the node reassigns those that do not finish.

        Args:
            grace_s: Seconds that running tasks get to finish and be reported. They are interrupted in time to clean up,
                as by `Executor.stop`. By default there is no limit.
            interrupt_when: Called several times a second during the wait. Once it returns true, the running tasks are
                interrupted, and get at most five seconds for cleaning up.
        """
        ends_s = time.monotonic() + grace_s
        with self._changed:
            self._stopping.set()
            self._session.leave()
            self._changed.notify_all()
        self._announce_shutdown(interrupt=False)
        if not self._await_tasks(grace_s, interrupt_when):
            ends_s = min(ends_s, time.monotonic() + CLEANUP_S_MAX)
        self._announce_shutdown(interrupt=True)
        self._await_reports(min(ends_s - time.monotonic(), CLEANUP_S_MAX))
        with self._changed:
            self._is_closed = True
            if self._call is not None:
                self._call.cancel()
        left_s = max(0.0, ends_s - time.monotonic()) if self._thread.ident is not None else 0.0
        self._executor.stop(left_s, interrupt_when=interrupt_when)
        self._stopped.set()  # its thread may still be waiting for a silent node

    def _await_tasks(self, grace_s: float, interrupt_when: Callable[[], bool]) -> bool:
        """Wait until the tasks are reported or must be interrupted, and return whether none is left."""
        report_at_s = now = time.monotonic()
        interrupt_at_s = now + grace_s - cleanup_s(grace_s)
        while now < interrupt_at_s and not interrupt_when() and not self._await_reports(STOP_POLL_S):
            if (now := time.monotonic()) >= report_at_s:
                report_at_s = now + REPORT_EVERY_S
                with contextlib.suppress(ExecutorError):
                    log_wait(grace_s, self._executor.longest(sys.maxsize))
        with self._changed:
            return not self._session.has_tasks

    def _await_reports(self, timeout_s: float) -> bool:
        """Wait until the worker has left its node, or has nothing that it could still report to one."""
        with self._changed:
            return self._changed.wait_for(
                lambda: self._stopped.is_set() or not (self._session.is_accepted or self._session.has_tasks), timeout_s
            )

    def _announce_shutdown(self, *, interrupt: bool) -> None:
        with self._changed:
            seqs = self._session.unfinished_seqs
        if seqs:
            with contextlib.suppress(ExecutorStopped):
                self._executor.announce_shutdown(seqs, interrupt=interrupt)

    def wait(self, timeout_s: float | None = None) -> bool:
        """Block until the worker has stopped.

        Args:
            timeout_s: Maximum time to wait in seconds, or `None` for no limit.

        Returns:
            `True` if the worker has stopped, or `False` if the timeout expired first.

        Raises:
            ExecutorError: The node rejected the worker, or the worker failed. The message is the same as `failure`.
        """
        has_ended = self._stopped.wait(timeout_s)
        if self.failure is not None:
            raise ExecutorError(self.failure)
        return has_ended

    def why_not_ready(self) -> str:
        """Report whether a node has accepted this worker.

        Returns:
            The reason why the worker gets no tasks, or an empty string if it is ready.
        """
        with self._changed:
            if self.failure is not None:
                return f"it failed: {self.failure}"
            if self._stopping.is_set():
                return "it is stopping"
            return "" if self._session.is_accepted else self._why_disconnected

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    # The executor's thread.

    def _on_outcomes(self, outcomes: list[Outcome]) -> None:
        with self._changed:
            self._session.ended(outcomes)
            self._changed.notify_all()

    def _on_costs(self, costs: list[tuple[int, int]]) -> None:
        with self._changed:
            self._session.corrected(costs)

    def _on_progress(self, reports: list[Progress]) -> None:
        with self._changed:
            self._session.progressed(reports)
            self._changed.notify_all()

    # Connecting and reading.

    def _run(self) -> None:
        """Connect, and reconnect with exponential backoff, until the worker stops or the node rejects it."""
        try:
            failures = 0
            while self._should_connect():
                started_s = time.monotonic()
                with self._connect() as channel:
                    self._serve_stream(workers_pb2_grpc.WorkersStub(channel))  # type: ignore[no-untyped-call]
                was_stable = self._session.is_dismissed or time.monotonic() - started_s > RECONNECT.max_s
                failures = 0 if was_stable else failures + 1
                wait_s = RECONNECT.after(failures)
                with self._changed:
                    self._changed.wait_for(lambda: not self._should_connect(), random.uniform(0.5, 1.0) * wait_s)
        except ExecutorStopped:
            self.failure = self._executor.failure  # `None` if `stop` stopped it without waiting for this thread
        except Exception as error:
            _log.exception("the remote worker is stopping after an unexpected error")
            self.failure = f"the remote worker failed: {error!r}"
        finally:
            with self._changed:
                self._stopped.set()
                self._changed.notify_all()

    def _should_connect(self) -> bool:
        """Return whether to open another stream. A stopping worker does so only to report its tasks to their node."""
        with self._changed:
            can_report = self._session.has_tasks and time.monotonic() < self._received_s + STAY_S
            return self.failure is None and not self._is_closed and (can_report or not self._stopping.is_set())

    def _connect(self) -> grpc.Channel:
        with self._changed:
            stay_s = self._received_s + STAY_S - time.monotonic() if self._session.has_tasks else None
            if stay_s is not None and self._session.is_dismissed:  # the node has probably shut down
                stay_s = 0.0
        return self._nodes.connect(self._executor.handlers.values(), stay_s)

    def _rebalance(self) -> None:
        """Compare the nodes at random intervals, and request a move while the current one has too many workers."""
        while not self._stopped.wait(random.uniform(*REBALANCE_S)):
            stream = self._stream
            is_crowded = should_move(self._nodes.current, self._nodes.loads(self._executor.handlers.values()))
            with self._changed:
                if stream == self._stream:
                    self._session.wants_to_move = is_crowded
                    self._changed.notify_all()

    def _serve_stream(self, stub: Any) -> None:
        """Open a stream and handle its messages until it ends."""
        with self._changed:
            if self._is_closed:
                return
            stream = self._stream = self._stream + 1
            self._call = stub.Work(self._messages(stream), metadata=self._access.headers())
        node, has_received = self._nodes.current, False
        why = "the stream has ended"
        try:
            for message in self._call:
                has_received = self._was_accepted = True
                self._received_s = time.monotonic()
                self._receive(message)
        except grpc.RpcError as error:
            why, is_refused = error.details() or "", error.code() in REFUSALS
            # During a rotation, the node and the worker receive the new token at different times.
            is_rotating = self._was_accepted and error.code() is grpc.StatusCode.UNAUTHENTICATED
            if self._silent_stream == stream:
                why = f"it has been silent for {SILENCE_S:g} s"
            is_explained = has_received or is_refused or self._stopping.is_set()
            if not is_explained and (tls_problem := self._tls_problem(node)):
                # A TLS problem is permanent only if the worker has never been accepted. Otherwise it keeps retrying,
                # because a proxy whose node is down closes the connection in the same way.
                why, is_refused = tls_problem, not self._was_accepted
            if is_refused and not is_rotating:
                self.failure = f"cannot join node {node}: {why}"
            elif has_received and self._session.is_over:
                why = "the worker has left it"
                _log.info("left node %s", node)
            elif not self._stopping.is_set():
                _log.warning("node %s: %s; reconnecting", node, why)
            if not has_received or self._session.is_over:
                self._nodes.rotate()
        finally:
            with self._changed:
                self._stream += 1  # ends this stream's writer
                self._session.disconnected()
                self._why_disconnected = f"it is not connected: node {node}: {why}"
                self._changed.notify_all()

    def _tls_problem(self, node: str) -> str | None:
        """Return a TLS problem that occurs twice, because a node that starts or stops can break off one handshake."""
        problem = self._access.trouble_with(node, DIAGNOSIS_S)
        if problem is None or self._was_accepted:
            return problem
        self._stopping.wait(DIAGNOSIS_S)
        return self._access.trouble_with(node, DIAGNOSIS_S)

    def _receive(self, message: pb.ToWorker) -> None:
        """Pass a message from the node to the session, and carry out the resulting instruction in the executor."""
        with self._changed:
            monotonic_to_unix_s = time.time() - time.monotonic()
            instruction = self._session.receive(message, monotonic_to_unix_s)
            self._changed.notify_all()
        match instruction:
            case RunTasks(tasks=tasks, checks=checks):
                if tasks:
                    self._executor.offer(tasks)
                if checks:
                    self._executor.check(checks)
            case InterruptTasks(seqs=seqs):
                self._executor.return_or_interrupt(seqs, kill_after_s=KILL_AFTER_S)
            case AnnounceShutdown(seqs=seqs, interrupt=interrupt):
                self._executor.announce_shutdown(seqs, interrupt=interrupt)
            case ReturnTasks(seqs=seqs):
                self._executor.return_queued(seqs)
            case HoldLease(lease=lease, until_s=until_s):
                self._executor.hold(lease, until_s)
            case None:
                pass
            case _:
                assert_never(instruction)

    # Writing.

    def _messages(self, stream: int) -> Iterator[pb.FromWorker]:
        """Yield the outgoing messages of one stream. gRPC requests each one after sending the previous one."""
        with self._changed:
            if self._stream != stream:
                return
            hello = self._session.connected(self._executor.handlers.values(), time.monotonic())
        opened_s = time.monotonic()
        yield hello
        while True:
            with self._changed:
                # Sleep until a message is due or the stream has been replaced.
                self._changed.wait_for(
                    lambda: (
                        self._stream != stream or self._session.is_over or self._session.wait_s(time.monotonic()) == 0.0
                    ),
                    self._session.wait_s(time.monotonic()),
                )
                if self._stream != stream or self._session.is_over:
                    return
                messages = self._session.messages(time.monotonic())
                if time.monotonic() - max(opened_s, self._received_s) > SILENCE_S:  # it answers every heartbeat
                    self._silent_stream = stream
                    self._call.cancel()
                    return
            yield from messages
