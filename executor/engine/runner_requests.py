"""The requests that the executor's main loop sends to its runners: task batches, control and failure reports.

The scheduler decides what to send (`pools/instructions.py`), and these functions make the calls on the `Runner`.

A function that is passed to `Executor.submit` is not part of any source, so a runner loads it on first use.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Iterable
from typing import assert_never

from quorate.executor.engine.handler_table import HandlerTable
from quorate.executor.engine.outcome_tracker import Death, OutcomeTracker
from quorate.executor.running.runners.exit_statuses import KillReason
from quorate.executor.running.runners.runner import Runner
from quorate.executor.scheduling.pools.instructions import Drain, Kill, Recall, Renice, Resize, Send
from quorate.executor.values.task import Status

_log = logging.getLogger(__name__)

UNSENDABLE = (OverflowError, TypeError, ValueError)  # such as a key over 64 bits or a mistyped field


def send_batch(runner: Runner, batch: Send, table: HandlerTable, outcomes: OutcomeTracker, now: float) -> None:
    """Send a batch, after any submitted functions that the runner has not loaded yet.

    If the batch cannot be serialized, its tasks are sent one by one, so that only the invalid ones fail.
    """
    runner.untried_since_s = float("-inf")
    functions = table.functions
    if functions:
        not_loaded = {task.handler for task in batch.tasks} & (functions.keys() - runner.loaded)
        if not_loaded:
            runner.load([functions[name] for name in not_loaded])
    try:
        runner.send(batch.first, batch.tasks)
    except UNSENDABLE:
        # The tasks of a batch are numbered consecutively from `first`.
        for number, task in enumerate(batch.tasks, batch.first):
            try:
                runner.send(number, [task])
            except UNSENDABLE as error:
                outcomes.unsendable(runner.number, number, str(error), now)


def control_runner(runner: Runner, instruction: Recall | Kill | Drain | Resize | Renice, now: float) -> None:
    """Carry out a scheduler instruction on a runner."""
    match instruction:
        case Recall(numbers=numbers):
            runner.recall(numbers)
        case Kill(number=number, status=status, why=why):
            runner.kill(KillReason(number=number, status=status, why=why))
        case Drain(warning=warning):
            if warning:
                _log.warning("%s is being replaced: %s", runner.name, warning)
            runner.drain(now)
        case Resize(slots=slots):
            runner.resize(slots)
        case Renice():
            runner.renice()
        case _:
            assert_never(instruction)


def forward_deaths(deaths: deque[Death], runners: Iterable[Runner]) -> None:
    """Report each run whose process died to a ready worker of the same source, for its `@on_failure` hooks.

    An entry stays in `deaths` while its source has no ready worker.
    """
    ready = {each.source: each for each in runners if each.is_ready and each.is_alive}
    for _ in range(len(deaths)):
        death = deaths.popleft()
        if death.source in ready:
            is_timed_out = death.status is Status.TIMED_OUT
            ready[death.source].note_death(death.task, is_timed_out=is_timed_out, why=death.why)
        else:
            deaths.append(death)
