"""Tracks the remote workers of an executor as they join, reconnect and leave.

Each worker is represented by a runner. Workers that declare the same handlers form one source, and a task can go to any
of them.

Only the owner thread uses `RemoteWorkers`. The threads that serve the gRPC streams reach it through
`OwnerThreadPortal`.
"""

from __future__ import annotations

import hashlib
import threading
import time
from collections.abc import Callable, Iterable, Sequence

from quorate.executor.engine.intake import Intake
from quorate.executor.engine.message_dispatch import MessageDispatch
from quorate.executor.engine.source_changes import SourceChanges
from quorate.executor.engine.source_versions import SourceVersions
from quorate.executor.errors import ExecutorError, HandlerError
from quorate.executor.handlers.code_identity import CODE
from quorate.executor.handlers.declaration import Handler
from quorate.executor.handlers.source import Kind, Source
from quorate.executor.rpc import workers_pb2 as pb
from quorate.executor.running.ipc.result_row import ResultRow
from quorate.executor.running.remote_workers.remote_runner import RemoteRunner
from quorate.executor.running.remote_workers.remote_session import RETURN_S, SessionState
from quorate.executor.running.remote_workers.wire import PROTOCOL, read_handlers, read_task_ends
from quorate.executor.running.remote_workers.worker_stream import WorkerStream
from quorate.executor.running.runners.messages import WorkerReady
from quorate.executor.running.runners.supervisor import RunnerSupervisor
from quorate.executor.scheduling.scheduler import Scheduler

NAMES_SHOWN_MAX = 3


class RemoteWorkers:
    """Keeps a runner for each remote worker, from its first hello until its session ends.

    `return_s` is how long a worker may stay disconnected. `admit` raises `HandlerError` to reject a handler.
    """

    def __init__(
        self,
        versions: SourceVersions,
        sources: SourceChanges,
        scheduler: Scheduler,
        dispatch: MessageDispatch,
        supervisor: RunnerSupervisor,
        is_stopping: Callable[[], bool],
    ) -> None:
        self._versions = versions
        self._sources = sources
        self._scheduler = scheduler
        self._dispatch = dispatch
        self._supervisor = supervisor
        self._is_stopping = is_stopping
        self.return_s = RETURN_S
        self.admit: Callable[[Handler], object] = lambda handler: None
        self._runners: dict[str, RemoteRunner] = {}  # by session token, which a reconnecting worker sends in its hello
        self._runner_of: dict[WorkerStream, RemoteRunner] = {}  # until the stream ends
        self._possibly_empty_sources: set[Source] = set()  # sources that have lost a worker and may now be empty

    def join(self, hello: pb.WorkerHello, stream: WorkerStream, now: float) -> None:
        """Add a new worker or resume a known one. Raises `HandlerError` if the hello is invalid."""
        if hello.protocol != PROTOCOL:
            raise HandlerError(f"the worker uses protocol {hello.protocol}, but this node uses protocol {PROTOCOL}")
        handlers = read_handlers(hello)
        for handler in handlers:
            self.admit(handler)
        runner = self._runners.get(hello.session)
        if runner is None:
            self._refuse_if_stopping()
            source = source_for_handlers(handlers)
            # Share one object, because each tick compares sources, and equal ones would be compared part by part.
            source = next((pool.source for pool in self._scheduler.pools.values() if pool.source == source), source)
            if self._versions.is_disabled(source.name):
                raise ExecutorError(f"the source '{source.name}' is disabled on this node")
            self._sources.add(source, now)
            number = self._scheduler.arrived(source, hello.slots, now)
            runner = RemoteRunner(number, source, handlers, hello, stream, now, self.return_s)
            self._runners[runner.token] = runner
            self._supervisor.adopt(runner)
            self._dispatch.receive(runner, WorkerReady(handlers=handlers), now)
            runner.welcome(now, is_resumed=False)
        else:
            runner.resume(hello.numbers, stream, now)
            self._scheduler.resized(runner.number, runner.slots)
        self._runner_of[stream] = runner
        self._apply_session_state(runner, now)
        self._update_precedence(now)

    def count(self, parts: tuple[str, ...]) -> int:
        """Count the workers that take tasks for the source with these `parts`. Raises `ExecutorError` at shutdown."""
        self._refuse_if_stopping()
        return sum(runner.takes_tasks and runner.source.parts == parts for runner in self._runners.values())

    def _refuse_if_stopping(self) -> None:
        if self._is_stopping():
            raise ExecutorError("the node is shutting down")

    def receive(self, stream: WorkerStream, message: pb.FromWorker, rows: Sequence[ResultRow], now: float) -> None:
        """Handle a message, unless its stream is closed. `rows` are its results, as converted by `read_task_ends`."""
        runner = self._runner_of.get(stream)
        if runner is not None and stream.is_open:
            runner.receive(message, rows, now)
            if runner.is_leaving:
                self._scheduler.retire(runner.number, "the worker is shutting down", now)
                self._update_precedence(now)
            self._forward_messages(runner)

    def stream_ended(self, stream: WorkerStream, now: float) -> None:
        stream.close("the stream has ended")
        runner = self._runner_of.pop(stream, None)
        if runner is not None:
            runner.stream_ended(stream, now)
            self._apply_session_state(runner, now)
            self._update_precedence(now)

    def tick(self, now: float) -> None:
        """Do the periodic checks: release sources that have no workers left, and apply each worker's timeouts."""
        for source in [source for source in self._possibly_empty_sources if not self._has_runner(source)]:
            self._possibly_empty_sources.discard(source)
            self._sources.last_runner_left(source, now)
        for runner in tuple(self._runners.values()):
            runner.check_timeouts(now)
            self._apply_session_state(runner, now)
        self._update_precedence(now)

    def _update_precedence(self, now: float) -> None:
        """Let other sources run the handlers of each source whose workers are all leaving or disconnected."""
        served = {runner.source for runner in self._runners.values() if runner.takes_tasks}
        for source in self._possibly_empty_sources.union(runner.source for runner in self._runners.values()):
            self._sources.set_has_workers(source, now, has_workers=source in served)

    def _has_runner(self, source: Source) -> bool:
        return any(runner.source == source for runner in self._supervisor.runners.values())

    def _apply_session_state(self, runner: RemoteRunner, now: float) -> None:
        """Apply the state of the runner's session to the scheduler and the supervisor."""
        if not runner.is_alive:
            if self._runners.pop(runner.token, None) is not None:
                self._supervisor.leave(runner, now)
                self._possibly_empty_sources.add(runner.source)
        elif runner.session.is_ending or runner.session.state is SessionState.DISCONNECTED:
            self._scheduler.resized(runner.number, 0)  # with no slots, it gets no tasks
        self._forward_messages(runner)

    def _forward_messages(self, runner: RemoteRunner) -> None:
        """Move the runner's messages to the supervisor, which collects those of all runners for the owner thread."""
        self._supervisor.receive(runner, runner.received)
        runner.received.clear()


def source_for_handlers(handlers: tuple[Handler, ...]) -> Source:
    """Return the source that is shared by all workers with these handler names and versions.

    A different set of handlers is a separate source, not a new version, because both exist during a rolling upgrade. A
    handler that is in both runs on the older source while any of its workers takes tasks.
    """
    parts = _source_parts(handlers)
    return Source(name=source_name_of(handlers), kind=Kind.REMOTE, parts=parts)


def source_name_of(handlers: Iterable[Handler]) -> str:
    parts = _source_parts(handlers)
    digest = hashlib.sha256("\n".join(parts).encode()).hexdigest()[:6]
    shown = ", ".join(part.partition(CODE)[0] for part in parts[:NAMES_SHOWN_MAX]) + (
        ", .." if len(parts) > NAMES_SHOWN_MAX else ""
    )
    return f"workers {digest} ({shown})"


def _source_parts(handlers: Iterable[Handler | pb.HandlerTerms]) -> tuple[str, ...]:
    return tuple(sorted(f"{handler.name} {handler.version or '1'}" for handler in handlers))


class OwnerThreadPortal:
    """Forwards calls from the stream threads to `RemoteWorkers` on the owner thread.

    `intake` is that thread's queue of work. Its `call` waits for the result, and its `post` does not.
    """

    def __init__(self, intake: Intake, workers: RemoteWorkers, is_drained: Callable[[], bool]) -> None:
        self._intake = intake
        self._workers = workers
        self._is_drained = is_drained

    def count(self, request: pb.WorkerCountRequest) -> pb.WorkerCount:
        """Count the workers with the request's handlers. Raises `ExecutorError` if the executor is stopping."""
        parts = _source_parts(request.handlers)
        workers = self._intake.call(lambda: self._workers.count(parts))
        return pb.WorkerCount(workers=workers, is_drained=self._is_drained())

    def join(self, hello: pb.WorkerHello, stream: WorkerStream) -> None:
        """Add the worker. Raises `HandlerError` for an invalid hello, or `ExecutorError` if the worker may retry."""
        self._intake.call(lambda: self._workers.join(hello, stream, time.monotonic()))

    def receive(self, stream: WorkerStream, message: pb.FromWorker, queue_capacity: threading.Semaphore) -> None:
        """Queue a message for the owner thread, which releases `queue_capacity` when it takes the message.

        Raises `ExecutorError` if the executor has stopped.
        """
        rows = read_task_ends(message.ended.tasks)  # converted here to keep the work off the owner thread

        def receive() -> None:
            queue_capacity.release()
            self._workers.receive(stream, message, rows, time.monotonic())

        self._intake.post(receive)

    def stream_ended(self, stream: WorkerStream) -> None:
        self._intake.post(lambda: self._workers.stream_ended(stream, time.monotonic()))
