"""Routes each message from a runner to the component that handles it.

`runners/messages.py` has already validated each message, so any exception here is a bug in the executor.

A task is *abandoned* if its thread or coroutine could not be stopped and keeps running. It must not run elsewhere until
it is known to have stopped. Its runner is therefore *retired*: it finishes its other tasks, and then its process ends.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import assert_never

from quorate.executor.engine.outcome_tracker import OutcomeTracker
from quorate.executor.engine.run_logs import RunLogs
from quorate.executor.engine.source_changes import SourceChanges
from quorate.executor.running.ipc.result_row import ResultRow
from quorate.executor.running.runners.messages import (
    AbandonedStopped,
    Heartbeat,
    RunnerMessage,
    TaskCost,
    TaskProgress,
    TasksAbandoned,
    TasksDone,
    TasksEnded,
    TasksLogged,
    TasksRecalled,
    TaskWaits,
    WorkerFailed,
    WorkerReady,
)
from quorate.executor.running.runners.runner import Runner
from quorate.executor.running.worker_process.process_tree import resident_bytes
from quorate.executor.scheduling.capacity.program_costs import ProgramsUse
from quorate.executor.scheduling.scheduler import Scheduler
from quorate.executor.values.task import Progress

WHY_RETIRED = "an interrupted task did not stop, and killing its process is the only way to be sure that it has ended"


class MessageDispatch:
    """Dispatches runner messages. `logs`, `progress` and `costs` collect reports until the main loop takes them."""

    def __init__(self, scheduler: Scheduler, outcomes: OutcomeTracker, sources: SourceChanges) -> None:
        self.logs = RunLogs()
        self.costs: list[tuple[int, int]] = []
        self.progress: list[Progress] = []
        self._scheduler = scheduler
        self._outcomes = outcomes
        self._sources = sources

    def receive(self, runner: Runner, message: RunnerMessage, now: float) -> None:
        """Handle one message. The `number` and `numbers` in a message identify tasks."""
        runner_number = runner.number
        match message:
            case TasksDone(numbers=numbers, samples=samples):  # they returned None and printed nothing
                self._outcomes.done(runner_number, numbers, samples, now)
            case TasksEnded(rows=rows):  # any other outcome
                self._log_final_output(runner_number, rows)
                self._outcomes.ended(runner_number, rows, now)
            case Heartbeat():
                runner.rss_bytes = message.rss_bytes + message.programs_bytes
                self._scheduler.heartbeat(
                    runner_number,
                    message.rss_bytes,
                    message.gil_wait_s,
                    now,
                    stuck=message.stuck,
                    busy_cores=message.busy_cores,
                    programs={seq: ProgramsUse(*use) for seq, *use in message.programs},
                )
            case TasksAbandoned(rows=rows):
                self._log_final_output(runner_number, rows)
                if self._outcomes.abandoned(runner_number, rows, now, can_be_killed=runner.can_be_killed):
                    self._scheduler.retire(runner_number, WHY_RETIRED, now, advice="let tasks stop when interrupted")
            case AbandonedStopped(numbers=numbers):
                self._outcomes.abandoned_stopped(runner_number, numbers, now)
            case TasksRecalled(numbers=numbers):  # the runner gave them back without starting them
                self._outcomes.recalled(runner_number, numbers, now)
            case TaskProgress():
                task = self._scheduler.runners.task(message.number)
                if task is not None:
                    progress = Progress(task.seq, task.key, message.done, message.total, message.note)
                    self.progress.append(progress)
            case TaskCost(number=number, cost=cost):
                if (task := self._scheduler.runners.task(number)) is not None:
                    self.costs.append((task.seq, cost))
            case TasksLogged():
                for number, log_rows in message.logs:
                    if (task := self._scheduler.runners.task_in(runner_number, number)) is not None:
                        self.logs.add(task, log_rows)
            case TaskWaits():  # a task has started or stopped waiting for other tasks
                self._scheduler.set_waiting(runner_number, message.number, waits=message.waits)
            case WorkerReady(handlers=handlers):
                self._sources.loaded(runner.source, handlers, now)
                runner.is_ready, runner.untried_since_s = True, now
                self._scheduler.ready(runner_number, now, are_queues_assigned=True)
            case WorkerFailed(why=why):
                runner.refusal = why
            case _:
                assert_never(message)
        if runner.pid and runner.is_ready and self._scheduler.needs_memory_reading(runner_number):
            self._scheduler.memory_read(runner_number, resident_bytes(runner.pid), now)

    def _log_final_output(self, runner: int, rows: Iterable[ResultRow]) -> None:
        for row in rows:
            if row.output and (task := self._scheduler.runners.task_in(runner, row.number)) is not None:
                self.logs.add_final_output(task, row.output)
