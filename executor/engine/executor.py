"""`Executor`, the package's public API: it accepts tasks or functions and reports one outcome for each.

One background thread, the owner thread (`owner_thread.py`), owns all scheduling state. The methods only pass it tasks
and commands through its inbox, the `Intake`, so they may be called from any thread. Callbacks run on the owner thread
and must not block.

This module starts and stops the executor. Its other methods are in `task_calls.py`, `control_calls.py` and
`report_calls.py`.

A task takes this path:

1. The caller passes it to `offer`, with an ID of the caller's choice, its `seq`. The task names a handler. `submit`
   does the same for a plain function, and returns a future.
2. It waits in a lane.
3. A runner runs it.
4. Its outcome is passed to a callback, or to its future.
"""

from __future__ import annotations

import contextlib
import logging
import math
import threading
import time
from collections.abc import Callable, Sequence
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self

from quorate.executor.engine.callbacks import Callbacks
from quorate.executor.engine.control_calls import ControlCalls
from quorate.executor.engine.intake import Intake
from quorate.executor.engine.owner_commands import CLEANUP_S_MAX, STOP_POLL_S
from quorate.executor.engine.owner_thread import OwnerThread
from quorate.executor.engine.report_calls import ReportCalls
from quorate.executor.engine.submitted_runs import SubmittedRuns
from quorate.executor.engine.task_calls import TaskCalls
from quorate.executor.errors import ExecutorError, ExecutorStopped, HandlerLoadError, needs_linux
from quorate.executor.handlers.declaration import Handler
from quorate.executor.handlers.guarantee import Guarantee
from quorate.executor.handlers.source import Source, of_modules
from quorate.executor.running.submission import SubmittedFunction, TaskFuture
from quorate.executor.running.system import gauges
from quorate.executor.values.task import Label, Limits, LogForm, Outcome, Progress

if TYPE_CHECKING:
    from quorate.executor.running.remote_workers.access import Access
    from quorate.executor.running.remote_workers.listener import WorkerListener
    from quorate.executor.running.remote_workers.remote_workers import RemoteWorkers

log = logging.getLogger(__name__)

WORKERS_MIN = 2
SLOW_START_S = 10.0  # a start that takes longer is logged
STOP_MARGIN_S = 10.0  # added to the grace period, for stop hooks and for all child processes to exit


class Executor(TaskCalls, ControlCalls, ReportCalls):
    """Run handlers, or any importable function, in worker processes on this machine.

    An executor needs no cluster and stores nothing on disk. Use `submit` to run a function and get a future, or `offer`
    to queue encoded tasks and receive their outcomes through callbacks.

    ```python
    with Executor() as executor:
        print(executor.submit(math.factorial, 20).result())
    ```

    Leaving the `with` block waits for all tasks, however long they take, and stops the executor. If the block raises,
    running tasks get only the default grace period of `stop`.

    All methods are thread-safe. Callbacks run on the executor's own thread and must not block, so they should only put
    their argument on a queue. Methods that query that thread raise `ExecutorError` if it does not respond within 10
    seconds. Any method that sends it a command raises `ExecutorFull` if 10,000 commands are pending.

    Args:
        modules: Names of Python modules that declare handlers. The worker processes import them.
        sources: Other code that provides handlers, such as the results of `of_jars`, `of_libraries` and `of_services`.
        workers: Maximum number of long tasks that run concurrently. Defaults to the number of cores, but at least 2.
        slots: Maximum number of tasks of any kind that run concurrently. It is only a cap: the pools of workers adapt as
            they do without it. A call of a batch handler counts once. A task that waits for other tasks does not count,
            and continues without waiting for a slot. By default there is no cap.
        on_outcomes: Called with the outcomes of tasks that were passed to `offer` or `check`.
        on_done: If set, called with the `seq` of each offered task that returned `None` and printed nothing. These
            tasks are then not reported to `on_outcomes`, which costs about ten times as much per task.
        on_run_times: Called just before `on_done` with `(seq, seconds)` for each of its tasks that ran for at least one
            millisecond.
        on_labels: Called with new or changed labels. A label is the lane that measurements have chosen for a handler.
        on_progress: Called with the reports that handlers make through `Context.progress`.
        on_output: Called up to twice per second with `(key, text)` pairs: the end of what running tasks have printed.
        on_costs: Called with `(seq, cost)` for each task that has used `Context.correct_cost`, before its outcome.
        on_capacity: Called when `capacity` may have grown, other than through a reported outcome. If you set it, the
            executor assumes that you keep the backlog and offer only as many tasks as `capacity` allows. An offered
            task that cannot start soon, for example because its handler was paused or turned out to be slow, then ends
            as `Status.RETURNED` after about 0.25 seconds.
        limits: Initial concurrency limits, rate limits and pauses. See `tune`.
        guarantee: Guarantee to assume for handlers that declare none.
        task_log: `"text"` or `"json"`, as a `LogForm`. If set, the lines that handlers print or log are also written to
            stderr in this format, tagged with their task.
        worker_memory_mb: Memory limit of each worker process and its subprocesses, in megabytes. A worker that exceeds
            it is killed, and its running tasks end as `Status.DIED` with the reason. By default there is no limit.
        memory_mb: Megabytes that the executor, its workers and their programs should use together. Fewer tasks are
            started as the use approaches it. The limits of the machine and the control group always apply.
        gather_gap_s: If set, a batch that is not full starts once no task has been offered for this many seconds. Use
            it if batches fill in your own backlog.

    Attributes:
        handlers: Declarations of the loaded handlers, by name. Do not modify this dictionary.
        is_drained: Set this while you offer no tasks, so that remote workers with `spread` choose another executor.

    Raises:
        ExecutorError: The operating system is not Linux, or `workers`, `slots` or a memory limit is less than 1.
    """

    def __init__(
        self,
        modules: Sequence[str] = (),
        *,
        sources: Sequence[Source] = (),
        workers: int | None = None,
        slots: int | None = None,
        on_outcomes: Callable[[list[Outcome]], None] | None = None,
        on_done: Callable[[list[int]], None] | None = None,
        on_run_times: Callable[[list[tuple[int, float]]], None] | None = None,
        on_labels: Callable[[list[Label]], None] | None = None,
        on_progress: Callable[[list[Progress]], None] | None = None,
        on_output: Callable[[list[tuple[int, str]]], None] | None = None,
        on_costs: Callable[[list[tuple[int, int]]], None] | None = None,
        on_capacity: Callable[[], None] | None = None,
        limits: Limits | None = None,
        guarantee: Guarantee = Guarantee.AT_LEAST_ONCE,
        task_log: LogForm | None = None,
        worker_memory_mb: int | None = None,
        memory_mb: int | None = None,
        gather_gap_s: float | None = None,
    ) -> None:
        if (why := needs_linux("an executor")) is not None:
            raise ExecutorError(why)
        if workers is not None and workers < 1:
            raise ExecutorError(f"workers is {workers}; an executor needs at least 1")
        for name, limit in (("slots", slots), ("worker_memory_mb", worker_memory_mb), ("memory_mb", memory_mb)):
            if limit is not None and limit < 1:
                raise ExecutorError(f"{name} is {limit}; give at least 1, or None for no limit")
        cores = gauges.cores()
        self.handlers: dict[str, Handler] = {}
        self.is_drained = False
        self._limits = Limits() if limits is None else limits
        self._on_outcomes = on_outcomes
        self._on_done = on_done
        self._on_run_times = on_run_times
        self._intake = Intake()
        # The modules form the first source. An executor needs at least one source, even if that is empty.
        all_sources = (of_modules(tuple(modules)), *sources) if modules or not sources else tuple(sources)
        self._owner = OwnerThread(
            all_sources,
            self.handlers,
            self._intake,
            Callbacks(
                outcomes=self._report,
                done=None if on_done is None else self._report_done,
                run_times=None if on_run_times is None else self._report_run_times,
                labels=on_labels,
                progress=on_progress,
                output=on_output,
                costs=on_costs,
                capacity=on_capacity,
            ),
            workers=max(WORKERS_MIN, cores) if workers is None else workers,
            cores=cores,
            slots=slots,
            limits=self._limits,
            guarantee=guarantee,
            task_log=task_log,
            worker_memory_mb=worker_memory_mb,
            memory_mb=memory_mb,
            gather_gap_s=math.inf if gather_gap_s is None else gather_gap_s,
        )
        self._start_lock = threading.Lock()
        self._is_started = False
        self._is_stop_requested = False
        self._listeners: list[WorkerListener] = []
        self._remote_workers: RemoteWorkers | None = None
        self._submitted = SubmittedRuns(self._intake, self.handlers, guarantee, self._add_function, self.cancel)

    def start(self, timeout_s: float = 30.0) -> None:
        """Start the worker processes, and wait until every source has loaded or failed.

        A source that fails to load is logged and does not affect the others. `submit` starts the executor
        automatically.

        Args:
            timeout_s: Maximum time to wait, in seconds.

        Raises:
            HandlerLoadError: No source could be loaded in time. The executor is then stopped.
            ExecutorError: The executor has already been started or stopped.
        """
        with self._start_lock:
            if self._is_started:
                raise ExecutorError("this executor has already been started or stopped; create a new one")
            self._start(timeout_s)

    def _start(self, timeout_s: float) -> None:
        """Start the owner thread and wait for the sources to load. The caller holds `_start_lock`."""
        owner = self._owner
        self._is_started = True
        self._intake.open(owner.thread)
        owner.thread.start()
        if self._is_stop_requested:  # `stop` was called before the intake was open
            self._stop(0.0)
        is_up = owner.is_up.wait(min(timeout_s, SLOW_START_S))
        if not is_up and timeout_s > SLOW_START_S:
            log.warning(
                "no handler is ready after %g s; waiting up to %g s in total for imports and start hooks",
                SLOW_START_S,
                timeout_s,
            )
            is_up = owner.is_up.wait(timeout_s - SLOW_START_S)
        if owner.failure is not None or not (is_up or owner.versions.is_any_ready):
            reason = (
                owner.failure or f"no worker became ready within {timeout_s} s; check for slow imports or start hooks"
            )
            self._stop(0.0)
            raise HandlerLoadError(f"the executor cannot start: {reason}")

    def stop(self, grace_s: float = 5.0, *, interrupt_when: Callable[[], bool] = lambda: False) -> None:
        """Shut down gracefully. The executor cannot be started again.

        Tasks that have not started end as `Status.RETURNED`. The call returns within about `grace_s` plus 10 seconds.
        If a remote worker does not stop a task that has a lease, the call also waits until that lease has expired.

        Args:
            grace_s: Seconds until the processes of running tasks are killed. The last third of this time, at most five
                seconds, is for cleaning up: it starts with a `ShutdownInterrupt` in each handler that is still running.
                With `math.inf`, the call waits until the tasks have finished.
            interrupt_when: Called several times a second during the wait. Once it returns true, the running tasks are
                interrupted, and get at most five seconds for cleaning up.
        """
        self._is_stop_requested = True
        with contextlib.suppress(ExecutorStopped):  # ends a `start` in another thread, which holds the lock
            self._intake.post(partial(self._owner.commands.stop, grace_s))
        with self._start_lock:
            self._is_started = True  # prevents a later start
        self._stop(grace_s, interrupt_when)

    def _stop(self, grace_s: float, interrupt_when: Callable[[], bool] = lambda: False) -> None:
        with contextlib.suppress(ExecutorStopped):
            self._intake.post(partial(self._owner.commands.stop, grace_s))
        thread, ends_s, has_interrupted = self._owner.thread, time.monotonic() + grace_s, False
        lease_s = 0.0 if self._remote_workers is None else self._remote_workers.return_s  # a lease's maximum
        while thread.is_alive() and thread is not threading.current_thread():
            if (now := time.monotonic()) >= ends_s + lease_s + STOP_MARGIN_S:
                break
            if interrupt_when() and not has_interrupted:
                ends_s, has_interrupted = min(ends_s, now + CLEANUP_S_MAX), True
                with contextlib.suppress(ExecutorStopped):
                    self._intake.post(self._owner.commands.end_grace)
            thread.join(STOP_POLL_S)
        while self._listeners:
            self._listeners.pop().stop()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Wait for all tasks and stop. After an exception, wait only for the grace period."""
        if kind is None:
            self._submitted.wait()
            self._intake.wait_until_empty()
        self.stop()

    def _report(self, outcomes: list[Outcome]) -> None:
        """Pass outcomes to their futures or to `on_outcomes`. All `_report` methods run on the owner thread."""
        if (outcomes := self._submitted.route_outcomes(outcomes)) and self._on_outcomes is not None:
            self._on_outcomes(outcomes)

    def _report_done(self, seqs: list[int]) -> None:
        if (seqs := self._submitted.route_done(seqs)) and self._on_done is not None:
            self._on_done(seqs)

    def _report_run_times(self, run_times: list[tuple[int, float]]) -> None:
        offered = [(seq, run_s) for seq, run_s in run_times if seq >= 0]  # submitted functions have negative seqs
        if offered and self._on_run_times is not None:
            self._on_run_times(offered)

    def listen(
        self,
        address: str,
        access: Access | None = None,
        *,
        insecure: bool = False,
        return_s: float | None = None,
        admit: Callable[[Handler], object] | None = None,
        services: Sequence[object] = (),
    ) -> int:
        """Accept connections from remote workers until the executor stops. Call `start` first.

        Args:
            address: The `host:port` to listen on. Port 0 selects a free port.
            access: TLS certificates and an optional token that authenticate workers. Without them, any program that can
                reach the port is accepted.
            insecure: Allow listening without TLS on an address other than loopback.
            return_s: Seconds that a disconnected worker has to reconnect before its tasks are considered lost.
            admit: Called with each handler that a worker declares. It raises `HandlerError` to reject the worker.
            services: Further gRPC services for the same port. For internal use.

        Returns:
            The port number.

        Raises:
            ExecutorError: The address cannot be bound, the certificates are unusable, or TLS is required but not
                configured.
        """
        from quorate.executor.running.remote_workers.access import Access  # imported late, because it loads gRPC
        from quorate.executor.running.remote_workers.listener import WorkerListener
        from quorate.executor.running.remote_workers.remote_workers import OwnerThreadPortal

        workers = self._intake.call(self._ensure_remote_workers)
        workers.return_s = return_s or workers.return_s
        workers.admit = admit or workers.admit
        portal = OwnerThreadPortal(self._intake, workers, lambda: self.is_drained)
        listener = WorkerListener(portal, address, access or Access(), insecure=insecure, services=services)
        port = listener.start()
        self._listeners.append(listener)
        return port

    def _ensure_remote_workers(self) -> RemoteWorkers:
        """Return the `RemoteWorkers`, creating it on first use. Must run on the owner thread."""
        from quorate.executor.running.remote_workers.remote_workers import RemoteWorkers

        if self._remote_workers is None:
            owner = self._owner
            self._remote_workers = RemoteWorkers(
                owner.versions,
                owner.sources,
                owner.scheduler,
                owner.dispatch,
                owner.supervisor,
                lambda: owner.commands.grace_ends_at_s is not None,
            )
            owner.on_tick = self._remote_workers.tick
        return self._remote_workers

    def submit(self, function: Callable[..., Any], /, *args: object, **kwargs: object) -> TaskFuture:
        """Run a function in a worker process, starting the executor if necessary.

        The call blocks while the executor is full. Arguments and results are serialized with MessagePack, never
        pickled. A function that fails is not retried. However, it runs again if its process is lost for an unrelated
        reason before the outcome is reported.

        Args:
            function: A function or coroutine function that a worker process can import by name. If it is declared with
                `@handler`, options such as `timeout_s` apply.
            *args: Positional arguments for the function.
            **kwargs: Keyword arguments for the function.

        Returns:
            A future for the function's return value.

        Raises:
            HandlerError: The function cannot be imported by name, for example because it is a lambda or a nested
                function.
            HandlerLoadError: The executor could not start.
            PayloadError: The arguments cannot be encoded.
            ExecutorStopped: The executor has stopped.
        """
        located = self._submitted.locate(function)
        with self._start_lock:
            if not self._is_started:
                self._start(30.0)
        return self._submitted.submit(function, located, args, kwargs)

    def _add_function(self, function: SubmittedFunction) -> None:
        self._intake.post(lambda: self._owner.sources.add_function(function, time.monotonic()))
