"""The owner thread, which passes events to the scheduler and carries out its instructions on the runners (shell).

Each turn reads messages from runners, accepts tasks and commands, runs timers, carries out instructions and reports
outcomes. The thread blocks only in the selector and, at shutdown, while killed runners exit. A runner that sends an
invalid message is killed. An internal error is logged and stops the executor, and every task still gets an outcome.
"""

from __future__ import annotations

import logging
import threading
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import assert_never

from quorate.executor.capacity.snapshot import Snapshot
from quorate.executor.engine.callbacks import Callbacks, call_back
from quorate.executor.engine.handler_table import HandlerTable
from quorate.executor.engine.intake import CheckRequests, Intake, Item
from quorate.executor.engine.message_dispatch import MessageDispatch
from quorate.executor.engine.outcome_tracker import OutcomeTracker
from quorate.executor.engine.source_changes import SourceChanges
from quorate.executor.engine.source_versions import SourceVersions
from quorate.executor.errors import FrameError
from quorate.executor.handlers.declaration import Handler
from quorate.executor.handlers.guarantee import Guarantee, check_name
from quorate.executor.handlers.source import Source
from quorate.executor.labels.labels import Labels
from quorate.executor.owner_commands import STOPPED, OwnerCommands
from quorate.executor.pools.instructions import Drain, Instruction, Kill, Recall, Renice, Resize, Send, Start
from quorate.executor.runners.messages import WorkerReady, parse_message
from quorate.executor.runners.runner import Runner
from quorate.executor.runners.supervisor import RunnerSupervisor
from quorate.executor.runners.verdicts import KillReason
from quorate.executor.scheduling.scheduler import Scheduler
from quorate.executor.system.gauges import Gauges
from quorate.executor.task import Limits, LogForm, Status, Task

log = logging.getLogger(__name__)

TICK_S = 0.05
IDLE_TICK_S = 0.5
ENDING_TICK_S = 0.01  # while a runner is exiting
GAUGES_S, IDLE_GAUGES_S = 1.0, 5.0
DRAIN_S = 10.0  # a draining runner without tasks is killed this long after its drain started
HOOKS_S = 2.0  # extra time for stop hooks when the executor stops, or after the last task of a long drain
EXIT_WAIT_S = 4.0  # time for killed processes to exit
UNSENDABLE = (OverflowError, TypeError, ValueError)  # such as a key over 64 bits or a mistyped field


class OwnerThread:
    """The executor's thread and the components that it owns. Other threads reach them only through the intake.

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
        *,
        workers: int,
        cores: int,
        limits: Limits,
        guarantee: Guarantee,
        task_log: LogForm | None,
        worker_memory_mb: int | None,
    ) -> None:
        self.failure: str | None = None
        self.is_up = threading.Event()
        self.thread = threading.Thread(target=self._run, name="executor", daemon=True)
        self.on_tick: Callable[[float], None] | None = None
        self._intake, self._callbacks = intake, callbacks
        self._table = HandlerTable(handlers)
        callable_ = self._table.callable
        self.labels = Labels(callable_)
        self.scheduler = Scheduler(
            self.labels,
            handlers=callable_,
            workers=workers,
            cores=cores,
            limits=limits,
            source=sources[0],
            is_admitted=callbacks.capacity is not None,
        )
        self._outcomes = OutcomeTracker(self.scheduler, splits=callbacks.done is not None)
        self.versions = SourceVersions(sources[0])
        self.sources = SourceChanges(
            self.versions, self._table, self.scheduler, self._outcomes, guarantee, is_up=self.is_up.is_set
        )
        for source in sources[1:]:
            self.sources.add(source, time.monotonic())
        self.supervisor = RunnerSupervisor(intake.fd, task_log, worker_memory_mb)
        self.commands = OwnerCommands(self.scheduler, self._outcomes, self.supervisor, self._table.handlers)
        self.dispatch = MessageDispatch(self.scheduler, self._outcomes, self.sources)
        self._inbox: deque[Item] = deque()  # items still to be handled in this turn
        self._accepted = 0
        self._snapshot = Snapshot()
        self._tick_s = 0.0
        self._gauges_s = 0.0
        self._gauges = Gauges()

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
                self._intake.release()
                self.is_up.set()

    def _turn(self) -> None:
        supervisor = self.supervisor
        supervisor.wait(self._wait_s(), time.monotonic)
        now = time.monotonic()
        if supervisor.received:
            self._dispatch_all(now)
        if supervisor.has_ending:
            for runner in supervisor.gone(now):
                self._dispatch_all(now)
                self._handle_exit(runner, now)
        self._inbox.extend(self._intake.take())
        while self._inbox:
            self._accept(self._inbox.popleft(), now)
        if now >= self._tick_s:
            self._tick(now)
        if supervisor.received:  # from remote workers, whose messages come in through the inbox
            self._dispatch_all(now)
        self.sources.turn(now)
        self.scheduler.tick(now)
        for instruction in self.scheduler.instructions(now):
            self._carry_out(instruction, now)
        supervisor.write()
        if self._outcomes.deaths:
            self._forward_deaths()
        while self.versions.troubles:
            log.error(self.versions.troubles.pop(0))
        self._report()

    def _wait_s(self) -> float:
        wait_s = min(self._tick_s, self.scheduler.backlog.gathers_until_s) - time.monotonic()
        if self.supervisor.has_ending:
            wait_s = min(wait_s, ENDING_TICK_S)
        if self.scheduler.backlog.rates:
            wait_s = min(wait_s, self.scheduler.view.token_wait_s())
        return max(0.0, wait_s)

    def _is_over(self) -> bool:
        stop_s = self.commands.stop_s
        if stop_s is None:
            return False
        if not self.supervisor.is_any_alive:
            return True
        # When all tasks have ended, only stop hooks may still run.
        return time.monotonic() >= stop_s + (HOOKS_S if self.scheduler.is_idle else 0.0)

    def _accept(self, item: Item, now: float) -> None:
        if callable(item):
            item()
        elif isinstance(item, CheckRequests):
            # A check runs as a task of a separate handler.
            tasks = [task._replace(handler=check_name(task.handler)) for task in item]
            for request, task in zip(item, tasks, strict=True):
                declared = self._table.checks.get(task.handler)
                self._outcomes.expect_check(task.seq, request.handler, declared)
            self._offer(tasks, self._table.checks, now)
        else:
            self._offer(item, self._table.handlers, now)

    def _offer(self, tasks: Sequence[Task], handlers: Mapping[str, Handler], now: float) -> None:
        self._accepted += len(tasks)
        self._tick_s = min(self._tick_s, now + TICK_S)
        self._gauges_s = min(self._gauges_s, now + GAUGES_S)
        accepted, refused = self._table.split_runnable(tasks, handlers)
        for task, status, text in refused:
            self._outcomes.end(task, status, text)
        if self.commands.stop_s is not None:
            for task in accepted:
                self._outcomes.end(task, Status.RETURNED)
            return
        try:
            self.scheduler.offer(accepted, now)
        except Exception:
            self._outcomes.displaced(accepted)
            raise

    def _tick(self, now: float) -> None:
        supervisor, scheduler = self.supervisor, self.scheduler
        self._tick_s = now + (IDLE_TICK_S if scheduler.is_idle else TICK_S)
        supervisor.keep_fork_server(now)
        if self.on_tick is not None:
            self.on_tick(now)
        for runner in supervisor.runners.values():
            if runner.is_ready:
                scheduler.looked(runner.number, runner.running(), now)
            if runner.draining_s is None:
                continue
            if scheduler.numbers(runner.number):
                runner.busy_s = now
            elif now > max(runner.draining_s + DRAIN_S, runner.busy_s + HOOKS_S):  # its stop hooks hang
                why = "the worker did not exit after draining"
                runner.kill(KillReason(number=None, status=Status.LOST, why=why))
        if self._callbacks.capacity is not None:
            for task in scheduler.view.take_surplus(now, self._table.checks):
                self._outcomes.end(task, Status.RETURNED)
        for runner_number, number in self._outcomes.overdue(now):
            why = "the task did not stop after its cancellation"
            reason = KillReason(number=number, status=Status.CANCELLED, why=why)
            supervisor.runners[runner_number].kill(reason)
        if now >= self._gauges_s:
            self._gauges_s = now + (IDLE_GAUGES_S if scheduler.is_idle else GAUGES_S)
            share = self._gauges.memory_share(sum(each.rss_bytes for each in supervisor.runners.values()))
            scheduler.gauges(share, self._gauges.cpu_pressure(), now)

    # The scheduler's instructions.

    def _carry_out(self, instruction: Instruction, now: float) -> None:
        if isinstance(instruction, Send):
            self._send(instruction, now)
            return
        if isinstance(instruction, Start):
            self._start(instruction, now)
            return
        runner = self.supervisor.runners.get(instruction.runner)
        if runner is None:
            return  # the runner exited earlier in this turn
        match instruction:
            case Recall(numbers=numbers):
                runner.recall(numbers)
            case Kill(number=number, status=status, why=why):
                runner.kill(KillReason(number=number, status=status, why=why))
            case Drain():
                runner.drain(now)
            case Resize(slots=slots):
                runner.resize(slots)
            case Renice():
                runner.renice()
            case _:
                assert_never(instruction)

    def _send(self, batch: Send, now: float) -> None:
        runner = self.supervisor.runners[batch.runner]
        functions = self._table.functions
        if functions:
            names = {task.handler for task in batch.tasks} & functions.keys() - runner.loaded
            if names:
                runner.load([functions[name] for name in names])
        try:
            runner.send(batch.first, batch.tasks)
        except UNSENDABLE:
            for number, task in enumerate(batch.tasks, batch.first):
                try:
                    runner.send(number, [task])
                except UNSENDABLE as error:
                    self._outcomes.unsendable(runner.number, number, str(error), now)

    def _start(self, start: Start, now: float) -> None:
        if self.commands.stop_s is not None:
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
        if not self.is_up.is_set() and self.versions.is_settled:
            if not self.versions.is_any_ready:
                self.failure = why
            self.is_up.set()

    # Messages and exits of runners.

    def _dispatch_all(self, now: float) -> None:
        received, self.supervisor.received = self.supervisor.received, []
        for runner, raw in received:
            try:
                message = parse_message(raw)
            except FrameError as error:
                log.error("%s sent an invalid message and will be killed: %s", runner.name, error)
                runner.end()
            else:
                self.dispatch.receive(runner, message, now)
                if isinstance(message, WorkerReady):
                    self._check_startup()

    def _handle_exit(self, runner: Runner, now: float) -> None:
        """Settle the tasks of a runner that has exited. All its messages must have been dispatched."""
        numbers = self.scheduler.numbers(runner.number)
        verdicts = runner.settle(numbers)
        name, how = runner.name, runner.how_it_ended
        self._outcomes.runner_ended(runner.number, verdicts, name=name, how=how, killed=runner.killed, now=now)
        began = any(status is not Status.RETURNED for _, status in verdicts)
        is_early = not runner.is_ready or bool(numbers and not began and runner.draining_s is None)
        why = runner.refusal or f"{name} ended ({how})"
        runner.close()
        self.scheduler.gone(runner.number, now, early=is_early, why=why)
        if runner.draining_s is not None or self.commands.stop_s is not None:
            return
        if runner.is_ready:
            log.warning("runner %d: %s", runner.number, why if runner.killed is None else runner.killed.why)
        else:
            killed = "" if runner.killed is None else f": {runner.killed.why}"
            early = f"a worker ended before it was ready ({how}){killed}"
            self._start_failed(runner.source, runner.refusal or early)
            log.warning("runner %d failed to start: %s%s", runner.number, why, killed)

    def _forward_deaths(self) -> None:
        """Send each recorded death to a ready worker of the same source, for its `@on_failure` hooks.

        Deaths are kept while their source has no ready worker.
        """
        runners = {each.source: each for each in self.supervisor.runners.values() if each.is_ready and each.is_alive}
        deaths = self._outcomes.deaths
        for _ in range(len(deaths)):
            death = deaths.popleft()
            if death.source in runners:
                is_timed_out = death.status is Status.TIMED_OUT
                runners[death.source].note_death(death.task, is_timed_out=is_timed_out, why=death.why)
            else:
                deaths.append(death)

    def _report(self, *, is_last: bool = False) -> None:
        rooms = {} if is_last else self.scheduler.rooms()
        earlier, self._snapshot = self._snapshot, Snapshot() if is_last else self.scheduler.snapshot()
        accepted, self._accepted = self._accepted, 0
        outcomes, done = self._outcomes.take()
        self._intake.account(rooms, accepted=accepted, ended=len(outcomes) + len(done), snapshot=self._snapshot)
        progress, self.dispatch.progress = self.dispatch.progress, []
        run_times, self._outcomes.run_times = self._outcomes.run_times, []
        callbacks = self._callbacks
        if run_times:
            call_back(callbacks.run_times, run_times)
        if done:
            call_back(callbacks.done, done)
        if outcomes:
            call_back(callbacks.outcomes, outcomes)
        if labels := self.scheduler.label_changes():
            call_back(callbacks.labels, labels)
        if progress:
            call_back(callbacks.progress, progress)
        if callbacks.capacity is not None and not is_last and self._snapshot.may_have_more_room_than(earlier):
            try:
                callbacks.capacity()
            except Exception:
                log.exception("the on_capacity callback raised an exception")

    def _close(self) -> None:
        """Kill all runners, close the intake and give every task an outcome, even after an internal error."""
        if self.commands.stop_s is None:
            self.commands.stop_s = time.monotonic()
        _run_logged(self._outcomes.stop)
        deadline_s = time.monotonic() + EXIT_WAIT_S
        for runner in tuple(self.supervisor.runners.values()):
            runner.kill(STOPPED)
        while self.supervisor.is_any_alive and time.monotonic() < deadline_s:
            self.supervisor.wait(ENDING_TICK_S, time.monotonic)
            now = time.monotonic()
            ended = self.supervisor.gone(now)
            _run_logged(partial(self._dispatch_all, now))
            for runner in ended:
                _run_logged(partial(self._handle_exit, runner, now))
        now = time.monotonic()
        for runner in tuple(self.supervisor.runners.values()):
            _run_logged(partial(self._handle_exit, runner, now))
        self._inbox.extend(self._intake.close())
        while self._inbox:
            _run_logged(partial(self._accept, self._inbox.popleft(), now))
        self._report(is_last=True)
        if self._intake.held:
            log.error("%d tasks were left without an outcome", self._intake.held)


def _run_logged(step: Callable[[], None]) -> None:
    """Run a shutdown step and log any exception, so that the remaining steps still run."""
    try:
        step()
    except Exception:
        log.exception("an error occurred while the executor was shutting down")
