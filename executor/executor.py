"""The door of the package: tasks or functions in, one outcome for each out. The owner thread does the work behind it (shell).

Callable from any thread. Callbacks come on the owner thread and must only queue. An executor that was not started starts itself with the
first `submit`. One that has stopped cannot start again.
"""

from __future__ import annotations

import contextlib
import logging
import threading
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self

from quorate.executor import gauges
from quorate.executor.engine.callbacks import Callbacks
from quorate.executor.engine.intake import CheckRequests, Intake
from quorate.executor.engine.source_versions import SourceStatistics
from quorate.executor.errors import ExecutorError, ExecutorStopped, HandlerLoadError, needs_linux
from quorate.executor.handlers.declaration import Handler
from quorate.executor.handlers.guarantee import Guarantee
from quorate.executor.handlers.source import Source, of_modules
from quorate.executor.owner_thread import OwnerThread
from quorate.executor.submission import SubmittedFunction, TaskFuture
from quorate.executor.submitted_runs import SubmittedRuns
from quorate.executor.task import (
    ExecutorStatistics,
    HandlerRuns,
    Label,
    Lane,
    Limits,
    LogForm,
    Outcome,
    Progress,
    Reason,
    RunningTask,
    Task,
    TaskPlace,
)

if TYPE_CHECKING:
    from quorate.executor.remote_workers.access import Access
    from quorate.executor.remote_workers.listener import WorkerListener
    from quorate.executor.remote_workers.remote_workers import RemoteWorkers

log = logging.getLogger(__name__)

WORKERS_MIN = 2
SLOW_S = 10.0  # a start that takes longer is logged
STOP_S = 10.0  # beyond the grace: hooks, kills, the fork server
REASONS_MAX = 500


class Executor:
    """Runs tasks of the handlers that `modules` and other `sources` declare, and any importable function. `workers`: how many long tasks
    may run at once. `on_done` gets the `seq` of each offered task that returned None and printed nothing, in the place of `on_outcomes`:
    a number costs a tenth of what an outcome does. `on_run_times` hears just before for how many seconds those ran that took a millisecond
    or more. `task_log`: what handlers print and log also goes to stderr, each line with its task."""

    def __init__(
        self,
        modules: Sequence[str] = (),
        *,
        sources: Sequence[Source] = (),
        workers: int | None = None,
        on_outcomes: Callable[[list[Outcome]], None] | None = None,
        on_done: Callable[[list[int]], None] | None = None,
        on_run_times: Callable[[list[tuple[int, float]]], None] | None = None,
        on_labels: Callable[[list[Label]], None] | None = None,
        on_progress: Callable[[list[Progress]], None] | None = None,
        limits: Limits | None = None,
        guarantee: Guarantee = Guarantee.AT_LEAST_ONCE,
        task_log: LogForm | None = None,
    ) -> None:
        if (why := needs_linux("an executor")) is not None:
            raise ExecutorError(why)
        if workers is not None and workers < 1:
            raise ExecutorError(f"workers is {workers}; an executor needs at least 1")
        cores = gauges.cores()
        self.handlers: dict[str, Handler] = {}
        self._limits = Limits() if limits is None else limits
        self._on_outcomes, self._on_done, self._on_run_times = on_outcomes, on_done, on_run_times
        self._intake = Intake()
        self._owner = OwnerThread(
            (of_modules(tuple(modules)), *sources) if modules or not sources else tuple(sources),
            self.handlers,
            self._intake,
            Callbacks(
                outcomes=self._report,
                done=None if on_done is None else self._report_done,
                run_times=None if on_run_times is None else self._report_run_times,
                labels=on_labels,
                progress=on_progress,
            ),
            workers=max(WORKERS_MIN, cores) if workers is None else workers,
            cores=cores,
            limits=self._limits,
            guarantee=guarantee,
            task_log=task_log,
        )
        self._starting = threading.Lock()
        self._is_started = False
        self._listeners: list[WorkerListener] = []
        self._remote_workers: RemoteWorkers | None = None
        self._submitted = SubmittedRuns(self._intake, self.handlers, add=self._add_function, cancel=self.cancel)

    def start(self, timeout_s: float = 30.0) -> None:
        """Starts the runners and waits until each source is loaded, or is known to fail, which is logged and costs the others nothing.

        Raises HandlerLoadError, with the reason, when none can be loaded.
        """
        with self._starting:
            if self._is_started:
                raise ExecutorError("this executor was started before; make a new one")
            self._start(timeout_s)

    def _start(self, timeout_s: float) -> None:
        owner = self._owner
        self._is_started = True
        self._intake.open(owner.thread)
        owner.thread.start()
        is_up = owner.is_up.wait(min(timeout_s, SLOW_S))
        if not is_up and timeout_s > SLOW_S:
            log.warning("no handler is ready after %g s: imports and start hooks may take %g s", SLOW_S, timeout_s)
            is_up = owner.is_up.wait(timeout_s - SLOW_S)
        if owner.failure is not None or not (is_up or owner.versions.is_any_ready):
            reason = owner.failure or f"no worker said hello within {timeout_s} s"
            self._stop(0.0)
            raise HandlerLoadError(f"the executor cannot start: {reason}")

    def stop(self, grace_s: float = 5.0) -> None:
        """Ends within about grace_s + 10 s. Running tasks may finish within the grace; unstarted ones are RETURNED."""
        with self._starting:
            self._is_started = True
        self._stop(grace_s)

    def _stop(self, grace_s: float) -> None:
        with contextlib.suppress(ExecutorStopped):
            self._intake.post(partial(self._owner.commands.stop, grace_s))
        if self._owner.thread.is_alive() and self._owner.thread is not threading.current_thread():
            self._owner.thread.join(grace_s + STOP_S)
        while self._listeners:
            self._listeners.pop().stop()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Waits for what was submitted, however long it takes; after an exception only for the grace."""
        if kind is None:
            self._submitted.wait()
            self._intake.wait_until_empty()
        self.stop()

    def _report(self, outcomes: list[Outcome]) -> None:
        """On the owner thread, as the next."""
        if (outcomes := self._submitted.sort(outcomes)) and self._on_outcomes is not None:
            self._on_outcomes(outcomes)

    def _report_done(self, seqs: list[int]) -> None:
        if (seqs := self._submitted.sort_done(seqs)) and self._on_done is not None:
            self._on_done(seqs)

    def _report_run_times(self, run_times: list[tuple[int, float]]) -> None:
        if (offered := [one for one in run_times if one[0] >= 0]) and self._on_run_times is not None:  # no functions
            self._on_run_times(offered)

    # Tasks.

    def offer(self, tasks: Sequence[Task]) -> None:
        """Takes all tasks or none: ExecutorFull above the bound, ExecutorStopped when not running. `seq` is yours, from 0 up."""
        self._intake.offer(tasks)

    def check(self, tasks: Sequence[Task]) -> None:
        """Asks the checks of these tasks' handlers, instead of running them: like `offer`, and each outcome has its answer in `checked`.

        If a check fails in whatever way, the answer is UNKNOWN, with the reason. A `seq` is either run or asked at a time.
        """
        self._intake.offer(CheckRequests(tasks))

    def room(self, lane: Lane) -> int:
        """How many more tasks of this lane it wants now: about half a second of work."""
        return self._intake.room(lane)

    def rooms(self) -> dict[Lane, int]:
        return self._intake.rooms()

    def cancel(self, seq: int, *, kill_after_s: float | None = None) -> bool:
        """The task ends CANCELLED: at once if it waits, interrupted if it runs (and after `kill_after_s` its runner is killed).
        False: it is not here."""
        return self._intake.call(lambda: self._owner.commands.cancel(seq, kill_after_s))

    def return_queued(
        self, seqs: Collection[int] = (), *, handlers: Collection[str] = (), lanes: Collection[Lane] = ()
    ) -> None:
        """Tasks with these numbers, of these handlers and of these lanes end RETURNED, soon, if they were not sent to a runner yet."""
        command = self._owner.commands.return_queued
        self._intake.post(partial(command, frozenset(seqs), tuple(handlers), tuple(lanes)))

    def return_or_interrupt(self, seqs: Collection[int], *, kill_after_s: float | None) -> None:
        """Those of these that have not begun end RETURNED, soon; those that run are interrupted, and after `kill_after_s`, if given,
        their runners are killed.

        Each ends as it really ended: DONE if it was done first, CANCELLED if it was interrupted.
        """
        command = self._owner.commands.return_or_interrupt
        self._intake.post(partial(command, frozenset(seqs), kill_after_s))

    def give_back(self, handlers: Collection[str] = (), lanes: Collection[Lane] = ()) -> None:
        """The name of 0.1 for `return_queued`, by handlers and lanes."""
        self.return_queued(handlers=handlers, lanes=lanes)

    def recall(self, seqs: Sequence[int]) -> None:
        """The name of 0.1 for `return_queued`, by numbers."""
        self.return_queued(seqs)

    def take_back(self, seqs: Sequence[int], *, kill_after_s: float | None) -> None:
        """The name of 0.1 for `return_or_interrupt`."""
        self.return_or_interrupt(seqs, kill_after_s=kill_after_s)

    def hold(self, lease: int, until_s: float) -> None:
        """Tasks with this `lease` may begin, and run until then (seconds of time.monotonic, less a margin of 1 s); with another, not.

        To be called again and again. If it is not, as the caller is stopped, none of them runs any more after that time: what did not
        begin ends RETURNED, what ran LOST, with its process. Tasks without a lease are not concerned.
        """
        with contextlib.suppress(ExecutorStopped):  # then nothing runs that could need it
            self._intake.post(partial(self._owner.commands.hold, lease, until_s))

    def last_will(self, argv: Sequence[str]) -> None:
        """A command that is run once when this process has died (not when the executor stops) and surely no runner of it is left.

        An empty one withdraws it. None is run when that is not sure: when the machine died, or the fork server before its node.
        """
        self._intake.post(partial(self._owner.supervisor.last_will, tuple(argv)))

    # Sources.

    def load(self, source: Source) -> None:
        """One more source of handlers, or a new version of one, which then takes over without a task being lost, doubled or kept waiting.

        Returns at once. `sources()` tells what became of it: one that cannot be loaded, or whose first runs all fail, is refused.
        """
        self._intake.post(lambda: self._owner.sources.add(source, time.monotonic()))

    def unload(self, name: str) -> bool:
        """Ends a source: what runs may finish, what waits for its handlers ends UNKNOWN_HANDLER. False: there is none of this name."""
        return self._intake.call(lambda: self._owner.sources.disable(name, time.monotonic()))

    def listen(
        self,
        address: str,
        access: Access | None = None,
        *,
        insecure: bool = False,
        return_s: float | None = None,
        admit: Callable[[Handler], object] | None = None,
    ) -> int:
        """Accepts remote workers at "host:port" until it stops; returns the port. Only after `start`.

        `access`: what they have to show. Without it every program that reaches the port is accepted, so that has to be on this machine
        alone, unless `insecure`. `return_s`: so long a worker whose stream broke may stay away. `admit`: raises HandlerError for a
        handler that is not to be served. Raises ExecutorError for an address that cannot be used.
        """
        from quorate.executor.remote_workers.access import Access  # other programs need not load gRPC
        from quorate.executor.remote_workers.listener import WorkerListener
        from quorate.executor.remote_workers.remote_workers import OwnerThreadPortal

        workers = self._intake.call(self._with_remote_workers)
        workers.return_s = return_s or workers.return_s
        workers.admit = admit or workers.admit
        portal = OwnerThreadPortal(self._intake, workers)
        listener = WorkerListener(portal, address, access or Access(), insecure=insecure)
        port = listener.start()
        self._listeners.append(listener)
        return port

    def _with_remote_workers(self) -> RemoteWorkers:
        """On the owner thread."""
        from quorate.executor.remote_workers.remote_workers import RemoteWorkers

        if self._remote_workers is None:
            owner = self._owner
            self._remote_workers = RemoteWorkers(
                owner.versions, owner.sources, owner.scheduler, owner.dispatch, owner.supervisor
            )
            owner.look = self._remote_workers.look
        return self._remote_workers

    # Functions.

    def submit(self, function: Callable[..., Any], /, *args: object, **kwargs: object) -> TaskFuture:
        """Runs any importable function in a worker process; waits while the executor is full.

        Arguments and result travel as msgpack: plain values only (PayloadError). If its process dies of a neighbour's fault after the
        function ended, it runs again.
        """
        found = self._submitted.locate(function)
        with self._starting:
            if not self._is_started:
                self._start(30.0)
        return self._submitted.submit(function, found, args, kwargs)

    def _add_function(self, function: SubmittedFunction) -> None:
        self._intake.post(lambda: self._owner.sources.add_function(function, time.monotonic()))

    # Limits, labels, and what can be seen.

    @property
    def fork_server_pid(self) -> int | None:
        """The process that forks the runners; None while there is none."""
        return self._owner.supervisor.fork_server_pid

    zygote_pid = fork_server_pid  # the name of 0.1

    @property
    def limits(self) -> Limits:
        return self._limits

    def tune(self, limits: Limits) -> None:
        """From now on these limits, all of them."""
        self._limits = limits
        self._intake.post(lambda: self._owner.scheduler.tune(limits, time.monotonic()))

    def tell(self, labels: Sequence[Label]) -> None:
        """What others have learnt: the whole set, it replaces what was told before."""
        told = tuple(labels)
        self._intake.post(lambda: self._owner.scheduler.tell(told, time.monotonic()))

    def labels(self) -> list[Label]:
        """What was learnt here."""
        return self._intake.call(self._owner.labels.labels)

    def reasons(self) -> list[Reason]:
        """The last decisions, each with its why, oldest first."""
        return self._intake.call(self._owner.scheduler.reasons)[-REASONS_MAX:]

    def place(self, seq: int, handler: str, kind: str = "") -> TaskPlace:
        """Whether a task of this handler that was offered, and has not ended, runs or waits."""
        return self._intake.call(lambda: self._owner.commands.place(seq, handler, kind))

    def use(self, handlers: Collection[str]) -> Mapping[str, tuple[int, int]]:
        """Of each of these handlers how many tasks wait here, and how many run, behind all limits that were given before."""
        return self._intake.call(partial(self._owner.commands.use, handlers))

    def longest(self, count: int) -> list[RunningTask]:
        """What runs here, the longest first, at most `count`."""
        return self._intake.call(lambda: self._owner.commands.longest(count))

    def sources(self) -> list[SourceStatistics]:
        """Where handlers come from, and what became of each source."""
        return self._intake.call(lambda: self._owner.versions.statistics(self.handlers))

    def runs(self) -> Mapping[str, HandlerRuns]:
        """By handler, since the start."""
        return self._intake.call(self._owner.scheduler.tally.counts)

    def statistics(self) -> ExecutorStatistics:
        """A picture of now."""
        return self._intake.call(self._owner.commands.statistics)
