"""`Executor`, the package's public API: it accepts tasks or functions and reports one outcome for each.

One background thread, the owner thread (`owner_thread.py`), owns all scheduling state. The methods only pass it tasks
and commands through its inbox, the `Intake`, so they may be called from any thread. Callbacks run on the owner thread
and must not block.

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
import sys
import threading
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self

from quorate.executor.engine.intake import CheckRequests, Intake
from quorate.executor.engine.owner_commands import CLEANUP_S_MAX, STOP_POLL_S
from quorate.executor.engine.owner_thread import OwnerSettings, OwnerThread
from quorate.executor.engine.reporter import Callbacks
from quorate.executor.engine.source_versions import SourceStatistics
from quorate.executor.engine.submitted_runs import SubmittedRuns
from quorate.executor.errors import ExecutorError, ExecutorStopped, HandlerLoadError, needs_linux
from quorate.executor.handlers.declaration import Handler
from quorate.executor.handlers.guarantee import Guarantee
from quorate.executor.handlers.source import Source, of_modules
from quorate.executor.running.submission import SubmittedFunction, TaskFuture
from quorate.executor.running.system import gauges
from quorate.executor.scheduling.capacity.admission import Capacity
from quorate.executor.scheduling.scheduler import SchedulerSettings
from quorate.executor.values.run_log import LogPart
from quorate.executor.values.stats import ExecutorStatistics, HandlerRuns, RunningTask, TaskPlace
from quorate.executor.values.task import Label, Lane, Limits, LogForm, Outcome, Progress, Reason, Task

if TYPE_CHECKING:
    from quorate.executor.running.remote_workers.access import Access
    from quorate.executor.running.remote_workers.listener import WorkerListener
    from quorate.executor.running.remote_workers.remote_workers import RemoteWorkers

log = logging.getLogger(__name__)

WORKERS_MIN = 2
REASONS_MAX = 500
SLOW_START_S = 10.0  # a start that takes longer is logged
STOP_MARGIN_S = 10.0  # added to the grace period, for stop hooks and for all child processes to exit


class Executor:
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
        on_done: If set, called with the `seq` of each offered task that returned `None` and logged nothing. These
            tasks are then not reported to `on_outcomes`, which costs about ten times as much per task.
        on_run_times: Called just before `on_done` with `(seq, seconds)` for each of its tasks that ran for at least one
            millisecond.
        on_labels: Called with new or changed labels. A label is the lane that measurements have chosen for a handler.
        on_progress: Called with the reports that handlers make through `Context.progress`.
        on_log: Called with new parts of the tasks' logs: their output, progress and emitted values. A run's last part
            precedes its outcome.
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
        ends_if_suspended: If this process is suspended until its lease ends, kill the runs without a lease too.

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
        on_log: Callable[[list[LogPart]], None] | None = None,
        on_costs: Callable[[list[tuple[int, int]]], None] | None = None,
        on_capacity: Callable[[], None] | None = None,
        limits: Limits | None = None,
        guarantee: Guarantee = Guarantee.AT_LEAST_ONCE,
        task_log: LogForm | None = None,
        worker_memory_mb: int | None = None,
        memory_mb: int | None = None,
        gather_gap_s: float | None = None,
        ends_if_suspended: bool = False,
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
        callbacks = Callbacks(
            outcomes=self._report,
            done=None if on_done is None else self._report_done,
            run_times=None if on_run_times is None else self._report_run_times,
            labels=on_labels,
            progress=on_progress,
            log=on_log,
            costs=on_costs,
            capacity=on_capacity,
        )
        settings = OwnerSettings(
            scheduling=SchedulerSettings(
                workers=max(WORKERS_MIN, cores) if workers is None else workers,
                cores=cores,
                slots=slots,
                limits=self._limits,
                uses_admission=on_capacity is not None,
                gather_gap_s=math.inf if gather_gap_s is None else gather_gap_s,
            ),
            guarantee=guarantee,
            task_log=task_log,
            worker_memory_mb=worker_memory_mb,
            memory_mb=memory_mb,
            ends_if_suspended=ends_if_suspended,
        )
        self._owner = OwnerThread(all_sources, self.handlers, self._intake, callbacks, settings)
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

    # Offering and withdrawing encoded tasks.

    def offer(self, tasks: Sequence[Task]) -> None:
        """Queue tasks to run. Either all of them are accepted or none.

        Each task is reported exactly once, to `on_outcomes` or `on_done`.

        Args:
            tasks: The tasks. Each needs a non-negative `seq` that no unfinished task has.

        Raises:
            ExecutorFull: The executor would hold more than 20,000 tasks.
            ExecutorStopped: The executor is not running.
        """
        self._intake.offer(tasks)

    def check(self, tasks: Sequence[Task]) -> None:
        """Queue calls of the handlers' checks for these tasks, without running the handlers.

        A check is a function that reports whether a task's side effect has already happened. Each answer is reported
        to `on_outcomes` in `Outcome.checked`. If a check fails in any way, its answer is `Answer.UNKNOWN` with the
        reason.

        Args:
            tasks: The tasks to check. Do not check a `seq` while an offered task with that `seq` is unfinished.

        Raises:
            ExecutorFull: The executor would hold more than 20,000 tasks.
            ExecutorStopped: The executor is not running.
        """
        self._intake.offer(CheckRequests(tasks))

    def room(self, lane: Lane) -> int:
        """Return how many more tasks the executor wants in a lane. Use this for backpressure.

        Args:
            lane: The lane.

        Returns:
            The number of tasks that would fill the lane's queue to about half a second of work. It is 0 if the lane is
            paused or the executor is not running.
        """
        return self._intake.room(lane)

    def rooms(self) -> dict[Lane, int]:
        """Return the result of `room` for every lane."""
        return self._intake.rooms()

    def capacity(self) -> Capacity:
        """Return how many more tasks of each handler could start now, or within about 25 ms of work.

        Use this instead of `room` to keep the backlog outside the executor, where other executors can take from it. Ask
        again after each outcome and each call of `on_capacity`, and report the backlog with `expect`. The call does not
        wait for the executor's thread.

        Returns:
            A new object that accounts for every task offered so far. It has no room if the executor is not running.
        """
        return self._intake.capacity(self._owner.scheduler.view.profile)

    @property
    def waiting_tasks(self) -> tuple[int, ...]:
        """The `seq` of each running task that waits for other tasks with a blocking `Client`."""
        return tuple(self._owner.scheduler.waiting_tasks.values())  # the copy is atomic

    def expect(self, waiting: Mapping[tuple[str, str], int]) -> None:
        """Report how many tasks wait outside the executor, so that its pools can grow to meet the demand.

        Args:
            waiting: Number of tasks by `(handler, kind)`. It replaces the numbers of the previous call. A kind names a
                subset of a handler's tasks that is measured separately.
        """
        self._owner.scheduler.view.expected = dict(waiting)

    def cancel(self, seq: int, *, kill_after_s: float | None = None) -> bool:
        """Cancel a task.

        A queued task ends as `Status.CANCELLED` immediately. A running task is interrupted with `TaskCancelled`, unless
        its handler has `finishes_when_cancelled=True` and `kill_after_s` is `None`.

        Args:
            seq: The task's `seq`.
            kill_after_s: If set, kill the runner if the task is still running after this many seconds.

        Returns:
            `False` if the executor has no unfinished task with this `seq`.
        """
        return self._intake.call(lambda: self._owner.commands.cancel(seq, kill_after_s))

    def return_queued(
        self, seqs: Collection[int] = (), *, handlers: Collection[str] = (), lanes: Collection[Lane] = ()
    ) -> None:
        """Withdraw queued tasks that match any of the arguments.

        The call returns immediately, and the tasks end as `Status.RETURNED` shortly afterward. Tasks that have already
        been sent to a runner are not affected.

        Args:
            seqs: Withdraw the tasks with these `seq` numbers.
            handlers: Withdraw the tasks of these handlers.
            lanes: Withdraw the tasks in these lanes.

        Raises:
            ExecutorStopped: The executor has stopped.
        """
        command = self._owner.commands.return_queued
        self._intake.post(partial(command, frozenset(seqs), tuple(handlers), tuple(lanes)))

    def return_or_interrupt(self, seqs: Collection[int], *, kill_after_s: float | None) -> None:
        """Withdraw tasks that have not started, and interrupt those that are running.

        The call returns immediately. Each outcome reports what actually happened: `Status.RETURNED` if the task never
        started, `Status.CANCELLED` if it was interrupted, or its normal outcome if it finished first.

        Args:
            seqs: The tasks' `seq` numbers.
            kill_after_s: Unless `None`, kill the runner of a task that is still running after this many seconds.

        Raises:
            ExecutorStopped: The executor has stopped.
        """
        command = self._owner.commands.return_or_interrupt
        self._intake.post(partial(command, frozenset(seqs), kill_after_s))

    def announce_shutdown(self, seqs: Collection[int], *, interrupt: bool) -> None:
        """Set `context.stopping` for running tasks, because the service that they belong to is shutting down.

        `stop` does this itself. The call returns immediately.

        Args:
            seqs: The tasks' `seq` numbers.
            interrupt: Also raise `ShutdownInterrupt` in them. An interrupted task ends as `Status.LOST`, and one that
                has not started as `Status.RETURNED`.

        Raises:
            ExecutorStopped: The executor has stopped.
        """
        self._intake.post(partial(self._owner.commands.announce_shutdown, frozenset(seqs), interrupt=interrupt))

    def hold(self, lease: int, until_s: float) -> None:
        """Set or renew the lease, a time-limited permission to run tasks.

        A task with a nonzero `Task.lease` runs only while that lease is the current one and has not expired. Call this
        method repeatedly to renew it. If the renewals stop, for example because the caller is suspended, tasks that
        have not started end as `Status.RETURNED`, and running tasks end as `Status.LOST` together with their process.
        Tasks without a lease are not affected.

        Args:
            lease: Number of the lease. It replaces any other lease.
            until_s: Expiry time on the `time.monotonic` clock. The executor keeps a safety margin of one second.
        """
        with contextlib.suppress(ExecutorStopped):  # a stopped executor runs nothing that needs a lease
            self._intake.post(partial(self._owner.commands.set_lease, lease, until_s))

    # Changing sources, limits and labels.

    def load(self, source: Source, *, trial: bool = True) -> None:
        """Add a source of handlers, or replace a source with a new version.

        A new version takes over without losing or duplicating tasks. The old version stays in use if the new one cannot
        be loaded, if its workers cannot start, or if the first five runs of one of its handlers all fail although the
        old version worked. The call returns immediately; use `sources` to see the result.

        Args:
            source: The source. It is a new version if a source with the same name is already loaded.
            trial: Whether a new version is rolled back if its first runs fail.

        Raises:
            ExecutorStopped: The executor has stopped.
        """
        self._intake.post(lambda: self._owner.sources.add(source, time.monotonic(), trial=trial))

    def unload(self, name: str) -> bool:
        """Disable a source of handlers.

        Running tasks can finish. Queued tasks of its handlers end as `Status.UNKNOWN_HANDLER`.

        Args:
            name: Name of the source.

        Returns:
            `False` if there is no such source, or it is already disabled.
        """
        return self._intake.call(lambda: self._owner.sources.disable(name, time.monotonic()))

    @property
    def limits(self) -> Limits:
        """The current limits, as given to the constructor or to `tune`."""
        return self._limits

    def tune(self, limits: Limits) -> None:
        """Replace all concurrency limits, rate limits and pauses.

        Args:
            limits: The complete new set. Any limit that it omits is removed.

        Raises:
            ExecutorStopped: The executor has stopped.
        """
        self._limits = limits
        self._intake.post(lambda: self._owner.scheduler.tune(limits, time.monotonic()))

    def tell(self, labels: Sequence[Label]) -> None:
        """Provide the lanes that other executors have chosen, for handlers that this one has not measured yet.

        Args:
            labels: The complete set, which replaces the labels of earlier calls.

        Raises:
            ExecutorStopped: The executor has stopped.
        """
        peer_labels = tuple(labels)
        self._intake.post(lambda: self._owner.scheduler.feedback.set_peer_labels(peer_labels, time.monotonic()))

    def last_will(self, argv: Sequence[str]) -> None:
        """Register a command to run once if this process dies.

        The command runs only when all worker processes are known to have exited. It does not run after a normal `stop`,
        or if the machine or the fork server (the process that starts the workers) dies first.

        Args:
            argv: The program and its arguments. An empty sequence removes the command.

        Raises:
            ExecutorStopped: The executor has stopped.
        """
        self._intake.post(partial(self._owner.supervisor.last_will, tuple(argv)))

    # Reports, which change nothing.

    @property
    def fork_server_pid(self) -> int | None:
        """Process ID of the fork server, which starts the worker processes, or `None` if it is not running."""
        return self._owner.supervisor.fork_server_pid

    @property
    def failure(self) -> str | None:
        """The error that has stopped this executor or kept it from starting, or `None`."""
        return self._owner.failure

    def labels(self) -> list[Label]:
        """Return the labels that this executor has learned from its own measurements."""
        return self._intake.call(self._owner.scheduler.labels.labels)

    def reasons(self) -> list[Reason]:
        """Return up to 500 recent scheduling decisions with their reasons, oldest first."""
        return self._intake.call(self._owner.scheduler.reports.reasons)[-REASONS_MAX:]

    def place(self, seq: int, handler: str, kind: str = "") -> TaskPlace:
        """Report whether an unfinished task is queued or running.

        Args:
            seq: The `seq` of a task that was offered and has not finished.
            handler: The task's handler.
            kind: The task's kind, as in `Task.kind`.

        Returns:
            The task's run time, process and lane, and its handler's concurrency. An unknown `seq` appears as queued.
        """
        return self._intake.call(lambda: self._owner.commands.place(seq, handler, kind))

    def use(self, handlers: Collection[str]) -> Mapping[str, tuple[int, int]]:
        """Count the queued and running tasks of some handlers, after applying all earlier `tune` calls.

        Args:
            handlers: Names of the handlers.

        Returns:
            A `(queued, running)` pair for each name.
        """
        return self._intake.call(partial(self._owner.commands.use, handlers))

    def longest(self, count: int) -> list[RunningTask]:
        """List the tasks that have been running for the longest time.

        Args:
            count: Maximum number of tasks.

        Returns:
            The key, handler, kind, lane and run time of each task, longest first.
        """
        return self._intake.call(lambda: self._owner.commands.longest(count))

    def report_running(self, receive: Callable[[list[RunningTask]], None]) -> None:
        """List all running tasks without waiting for the executor's thread.

        Args:
            receive: Called on that thread with the tasks, as `longest` returns them. It must not block.

        Raises:
            ExecutorStopped: The executor has stopped.
            ExecutorFull: Too many calls are pending.
        """
        self._intake.post(lambda: receive(self._owner.commands.longest(sys.maxsize)))

    def sources(self) -> list[SourceStatistics]:
        """Return the state, handlers and latest error of every source."""
        return self._intake.call(self._owner.sources.statistics)

    def runs(self) -> Mapping[str, HandlerRuns]:
        """Return run counts and timing histograms since the executor started, by handler name."""
        return self._intake.call(self._owner.scheduler.tally.counts)

    def statistics(self) -> ExecutorStatistics:
        """Return a snapshot of the lanes, handlers, runners and task counts."""
        return self._intake.call(self._owner.commands.statistics)
