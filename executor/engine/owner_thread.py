"""The executor's main loop. It runs on the *owner thread*, which owns all of the executor's mutable state.

The scheduler decides which task runs where, and this loop connects it to the runners. Each iteration of the loop,
called a *turn*, does the following:

1. Wait until a runner or another thread has sent something, or a timer is due.
2. Handle the runners' messages and exits. A runner that sends an invalid message is killed.
3. Accept the tasks and commands that other threads have put into the `Intake`, a thread-safe queue.
4. Do the periodic work (`_tick`), if it is due.
5. Carry out the scheduler's instructions, such as starting a runner or sending it tasks.
6. Report the outcomes of finished tasks through the caller's callbacks.

The thread blocks only in step 1 and, at shutdown, while killed runners exit. An internal error is logged and stops the
executor, but every task still gets an outcome. A task that never started ends as `Status.RETURNED`, which tells the
caller that it may run the task elsewhere.
"""

from __future__ import annotations

import logging
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

from quorate.executor.engine.handler_table import HandlerTable
from quorate.executor.engine.intake import CheckRequests, Intake, Item
from quorate.executor.engine.message_dispatch import MessageDispatch
from quorate.executor.engine.outcome_tracker import OutcomeTracker
from quorate.executor.engine.owner_commands import STOPPED, OwnerCommands
from quorate.executor.engine.reporter import Callbacks, Reporter
from quorate.executor.engine.runner_requests import control_runner, forward_deaths, send_batch
from quorate.executor.engine.source_changes import SourceChanges
from quorate.executor.engine.source_versions import SourceVersions
from quorate.executor.errors import FrameError
from quorate.executor.handlers.declaration import Handler
from quorate.executor.handlers.guarantee import Guarantee, check_name
from quorate.executor.handlers.source import Source
from quorate.executor.running.ipc.frames import BACKGROUND_S
from quorate.executor.running.runners.exit_statuses import KillReason
from quorate.executor.running.runners.messages import WorkerReady, parse_message
from quorate.executor.running.runners.runner import Runner
from quorate.executor.running.runners.supervisor import RunnerSupervisor
from quorate.executor.running.system.gauges import Gauges
from quorate.executor.scheduling.capacity_view import FAILED_STARTS_MAX
from quorate.executor.scheduling.labels.labels import Labels
from quorate.executor.scheduling.pools.instructions import Instruction, Send, Start
from quorate.executor.scheduling.scheduler import Scheduler, SchedulerSettings
from quorate.executor.values.task import LogForm, Status, Task

log = logging.getLogger(__name__)

TICK_S = 0.05  # the interval between ticks
IDLE_TICK_S = 0.5  # the interval while no task is queued or running
ENDING_TICK_S = 0.01  # the longest sleep while a runner is exiting
GAUGES_S, IDLE_GAUGES_S = 1.0, 5.0  # intervals between readings of memory use and CPU pressure
# A draining runner finishes its tasks, waits for their background threads, runs the user's stop hooks and exits. If the
# hooks hang, it is killed `BACKGROUND_S + HOOKS_S` after its last task.
HOOKS_S = 2.0  # at shutdown, stop hooks also get this long after the grace period
UNTRIED_S = 2.0  # a runner that exits this soon after it was ready, without a task, has failed to start
EXIT_WAIT_S = 4.0  # time for killed processes to exit


@dataclass(frozen=True, slots=True, kw_only=True)
class OwnerSettings:
    """The checked arguments of `Executor`, which describes them."""

    scheduling: SchedulerSettings
    guarantee: Guarantee
    task_log: LogForm | None
    worker_memory_mb: int | None
    memory_mb: int | None
    ends_if_suspended: bool = False


class OwnerThread:
    """The executor's thread and the components that it owns. Other threads reach them only through the intake.

    Each of the `sources` is handler code that a runner can load, such as a set of modules or a jar.

    Attributes:
        is_up: Set once every source has either loaded or failed to load.
        failure: Why no source could be loaded, or why the thread crashed.
        on_tick: An optional function to call on each tick.
    """

    def __init__(
        self,
        sources: Sequence[Source],
        handlers: dict[str, Handler],
        intake: Intake,
        callbacks: Callbacks,
        settings: OwnerSettings,
    ) -> None:
        self.failure: str | None = None
        self.is_up = threading.Event()
        self.thread = threading.Thread(target=self._run, name="executor", daemon=True)
        self.on_tick: Callable[[float], None] | None = None
        self._intake = intake
        self._callbacks = callbacks
        self._table = HandlerTable(handlers)
        declarations = self._table.handlers_and_checks  # a live mapping of everything that runners can call, by name
        self.scheduler = Scheduler(Labels(declarations), declarations, settings.scheduling, sources[0])
        self._outcomes = OutcomeTracker(self.scheduler, separate_done=callbacks.done is not None)
        self.versions = SourceVersions(sources[0])
        self.sources = SourceChanges(
            self.versions, self._table, self.scheduler, self._outcomes, settings.guarantee, self.is_up.is_set
        )
        for source in sources[1:]:
            self.sources.add(source, time.monotonic())
        self.supervisor = RunnerSupervisor(intake.fd, settings.task_log, settings.worker_memory_mb)
        self.supervisor.ends_if_suspended = settings.ends_if_suspended
        self.commands = OwnerCommands(self.scheduler, self._outcomes, self.supervisor, self._table.handlers)
        self.dispatch = MessageDispatch(self.scheduler, self._outcomes, self.sources)
        self._reporter = Reporter(self.scheduler, self._outcomes, self.dispatch, intake, callbacks)
        self._taken_items: deque[Item] = deque()  # taken from the intake, and still to be handled in this turn
        self._next_tick_s = 0.0
        self._next_gauges_s = 0.0
        self._gauges = Gauges(memory_mb=settings.memory_mb)

    # The thread.

    def _run(self) -> None:
        try:
            while not self._is_over():
                self._turn()
        except Exception as error:
            log.exception("the executor thread crashed; returning its tasks")
            self.failure = self.failure or repr(error)
        finally:
            try:
                self._close()
            finally:
                self._intake.close()
                self.supervisor.close()
                self._intake.release()  # closes its eventfd, which the supervisor's selector was using
                self.is_up.set()

    def _turn(self) -> None:
        """Run one iteration of the main loop."""
        supervisor = self.supervisor
        supervisor.wait(self._wait_s(), time.monotonic)
        now = time.monotonic()
        if supervisor.received:
            self._dispatch_all(now)
        # Handle the runners that have exited, each after its last messages.
        if supervisor.has_exiting_runners:
            for runner in supervisor.take_exited(now):
                self._dispatch_all(now)
                self._handle_exit(runner, now)
        self._taken_items.extend(self._intake.take())
        while self._taken_items:
            self._accept(self._taken_items.popleft(), now)
        if now >= self._next_tick_s:
            self._tick(now)
        if supervisor.received:  # from remote workers, whose messages come in through the intake
            self._dispatch_all(now)
        # Let the sources and the scheduler react to these events, and send the result to the runners.
        self.sources.turn(now)
        self.scheduler.tick(now)  # keeps its own timers, so it is called on every turn
        for instruction in self.scheduler.instructions(now):
            self._carry_out(instruction, now)
        supervisor.write()
        if self._outcomes.deaths:  # tasks whose process died; another worker runs their `@on_failure` hooks
            forward_deaths(self._outcomes.deaths, supervisor.runners.values())
        while self.versions.errors:
            log.error(self.versions.errors.pop(0))
        self._reporter.report()

    def _wait_s(self) -> float:
        """Return how long the loop may sleep.

        It must wake for the next tick, when a partly filled batch has waited long enough for more tasks, and when a
        rate limit allows another task.
        """
        wait_s = min(self._next_tick_s, self.scheduler.backlog.gathers_until_s) - time.monotonic()
        if self.supervisor.has_exiting_runners:
            wait_s = min(wait_s, ENDING_TICK_S)
        if self.scheduler.backlog.rates:
            wait_s = min(wait_s, self.scheduler.view.token_wait_s())
        return max(0.0, wait_s)

    def _is_over(self) -> bool:
        """Return whether a shutdown was requested, and all runners have exited or its grace period has ended."""
        grace_ends_at = self.commands.grace_ends_at_s
        if grace_ends_at is None:
            return False
        if not self.supervisor.is_any_alive:
            return True
        # When all tasks have ended, only stop hooks may still run.
        return time.monotonic() >= grace_ends_at + (HOOKS_S if self.scheduler.is_idle else 0.0)

    def _accept(self, item: Item, now: float) -> None:
        """Handle one item from the intake: a command, a request for checks, or tasks to run."""
        if callable(item):
            item()
        elif isinstance(item, CheckRequests):
            # A check, which reports whether a task's side effect has happened, runs as a task of a separate handler.
            tasks = [task._replace(handler=check_name(task.handler)) for task in item]
            for request, task in zip(item, tasks, strict=True):
                declared = self._table.checks.get(task.handler)
                self._outcomes.expect_check(task.seq, request.handler, declared)
            self._offer(tasks, self._table.checks, now)
        else:
            self._offer(item, self._table.handlers, now)

    def _offer(self, tasks: Sequence[Task], handlers: Mapping[str, Handler], now: float) -> None:
        """Queue tasks in the scheduler, and immediately end those that cannot run."""
        self._reporter.accepted += len(tasks)
        # An idle executor uses longer intervals, so bring its timers forward.
        self._next_tick_s = min(self._next_tick_s, now + TICK_S)
        self._next_gauges_s = min(self._next_gauges_s, now + GAUGES_S)
        runnable, refused = self._table.split_runnable(tasks, handlers)
        for task, status, text in refused:
            self._outcomes.end(task, status, text)
        if self.commands.grace_ends_at_s is not None:  # the executor is shutting down
            for task in runnable:
                self._outcomes.end(task, Status.RETURNED)
            return
        try:
            self.scheduler.offer(runnable, now)
        except Exception:
            # These tasks may not have reached the queue. Remember them, so that the shutdown gives them an outcome.
            self._outcomes.remember_displaced(runnable)
            raise

    def _tick(self, now: float) -> None:
        """Do the periodic work: inspect running tasks, kill runners that do not stop, and read the gauges."""
        supervisor, scheduler = self.supervisor, self.scheduler
        self._next_tick_s = now + (IDLE_TICK_S if scheduler.is_idle else TICK_S)
        supervisor.ensure_fork_server(now)
        self.commands.tick(now)
        if self.on_tick is not None:
            self.on_tick(now)
        for runner in supervisor.runners.values():
            if runner.is_ready and scheduler.runners.has_tasks(runner.number):
                scheduler.inspect_running(runner.number, runner.running(), now)
            if runner.drain_started_at_s is None:
                continue
            if len(scheduler.runners.numbers(runner.number)) > len(self._outcomes.held_back(runner.number)):
                runner.last_busy_at_s = now
            elif now > max(runner.drain_started_at_s, runner.last_busy_at_s) + BACKGROUND_S + HOOKS_S:
                runner.kill(KillReason(why="the worker did not exit after draining"))
        # A caller that sets `on_capacity` offers only as many tasks as can start, and queues the rest itself. Give it
        # back the tasks that cannot start soon after all.
        if self._callbacks.capacity is not None:
            for task in scheduler.view.take_surplus(now, self._table.checks):
                self._outcomes.end(task, Status.RETURNED)
        for runner_number, task_number in self._outcomes.overdue(now):
            why = "the task did not stop after its cancellation"
            reason = KillReason(number=task_number, status=Status.CANCELLED, why=why)
            supervisor.runners[runner_number].kill(reason)
        if now >= self._next_gauges_s:
            self._next_gauges_s = now + (IDLE_GAUGES_S if scheduler.is_idle else GAUGES_S)
            memory = self._gauges.memory(sum(each.rss_bytes for each in supervisor.runners.values()))
            scheduler.update_pressure(memory, self._gauges.cpu_pressure(), now)

    # The scheduler's instructions.

    def _carry_out(self, instruction: Instruction, now: float) -> None:
        runners = self.supervisor.runners
        if isinstance(instruction, Send):
            send_batch(runners[instruction.runner], instruction, self._table, self._outcomes, now)
        elif isinstance(instruction, Start):
            self._start(instruction, now)
        elif instruction.runner in runners:  # it may have exited earlier in this turn
            control_runner(runners[instruction.runner], instruction, now)

    def _start(self, start: Start, now: float) -> None:
        if self.commands.grace_ends_at_s is not None:
            return
        try:
            self.supervisor.start(start, now)
        except OSError as error:
            why = f"a runner could not be started: {error}"
            log.warning(why)
            self.scheduler.gone(start.runner, now, early=True, why=why)
            self._start_failed(start.source, why)

    def _start_failed(self, source: Source, why: str) -> None:
        self.sources.failed(source, why, time.monotonic())
        self._check_startup(why)

    def _check_startup(self, why: str | None = None) -> None:
        """Set `is_up` once every source has loaded or failed. If all have failed, `why` becomes `failure`."""
        if not self.is_up.is_set() and self.versions.is_settled:
            if not self.versions.is_any_ready:
                self.failure = why
            self.is_up.set()

    # Messages and exits of runners.

    def _dispatch_all(self, now: float) -> None:
        """Parse and handle the messages that have arrived from runners."""
        received, self.supervisor.received = self.supervisor.received, []
        for runner, raw in received:
            try:
                message = parse_message(raw)
            except FrameError as error:
                log.error("%s sent an invalid message and will be killed: %s", runner.name, error)
                runner.kill_as_crash()
            else:
                self.dispatch.receive(runner, message, now)
                if isinstance(message, WorkerReady):
                    self._check_startup()

    def _handle_exit(self, runner: Runner, now: float) -> None:
        """End or requeue the tasks of a runner that has exited. All its messages must have been dispatched."""
        task_numbers = self.scheduler.runners.numbers(runner.number)
        statuses = runner.final_statuses(task_numbers)
        name, how = runner.name, runner.how_it_ended
        self._outcomes.runner_ended(runner.number, statuses, name=name, how=how, killed=runner.killed, now=now)
        any_started = any(status is not Status.RETURNED for _, status in statuses)
        # The scheduler backs off before it replaces a runner that exited early. An exit is early if the runner never
        # became ready, or if it crashed with tasks that it had not started, or without tasks just after it was ready.
        is_untried = now - runner.untried_since_s < UNTRIED_S
        died_before_tasks = (is_untried or bool(task_numbers)) and not any_started and runner.drain_started_at_s is None
        is_early = not runner.is_ready or died_before_tasks
        why = runner.refusal or f"{name} ended ({how})"  # `refusal` is the error that the runner itself reported
        runner.close()
        failed_starts = self.scheduler.gone(runner.number, now, early=is_early, why=why)
        if runner.drain_started_at_s is not None or self.commands.grace_ends_at_s is not None:
            return
        if runner.is_ready:
            log.warning("runner %d: %s", runner.number, why if runner.killed is None else runner.killed.why)
            if is_early and failed_starts >= FAILED_STARTS_MAX:
                self._start_failed(runner.source, f"its workers keep ending before their first task ({how})")
        else:
            kill_detail = "" if runner.killed is None else f": {runner.killed.why}"
            default_reason = f"a worker ended before it was ready ({how}){kill_detail}"
            self._start_failed(runner.source, runner.refusal or default_reason)
            log.warning("runner %d failed to start: %s%s", runner.number, why, kill_detail)

    # Shutdown.

    def _close(self) -> None:
        """Kill all runners, close the intake and give every task an outcome, even after an internal error."""
        if self.commands.grace_ends_at_s is None:
            self.commands.grace_ends_at_s = time.monotonic()
        _run_logged(self._outcomes.stop)
        deadline_s = time.monotonic() + EXIT_WAIT_S
        for runner in tuple(self.supervisor.runners.values()):
            runner.kill(STOPPED)
            deadline_s = max(deadline_s, runner.may_outlive_kill_until_s)
        while self.supervisor.is_any_alive and time.monotonic() < deadline_s:
            self.supervisor.wait(ENDING_TICK_S, time.monotonic)
            now = time.monotonic()
            # Remote workers report through the intake, and their sessions end on a tick.
            self._accept_remaining(self._intake.take(), now)
            if self.on_tick is not None:
                _run_logged(partial(self.on_tick, now))
            ended = self.supervisor.take_exited(now)
            _run_logged(partial(self._dispatch_all, now))
            for runner in ended:
                _run_logged(partial(self._handle_exit, runner, now))
        now = time.monotonic()
        for runner in tuple(self.supervisor.runners.values()):
            _run_logged(partial(self._handle_exit, runner, now))
        self._accept_remaining(self._intake.close(), now)
        self._reporter.report(is_last=True)
        if self._intake.unfinished_tasks:
            log.error("%d tasks were left without an outcome", self._intake.unfinished_tasks)

    def _accept_remaining(self, items: Iterable[Item], now: float) -> None:
        """Handle items during the shutdown, when tasks are only returned."""
        self._taken_items.extend(items)
        while self._taken_items:
            _run_logged(partial(self._accept, self._taken_items.popleft(), now))


def _run_logged(step: Callable[[], None]) -> None:
    """Run a shutdown step and log any exception, so that the remaining steps still run."""
    try:
        step()
    except Exception:
        log.exception("an error occurred while the executor was shutting down")
