"""Unwanted keys at a node: taken back from its executor, and the ledger is told when that is done (shell).

The flow thread owns it, as it knows what is in hand. It fixes `unwanted` once a turn, before anything is decided in that turn, and calls
`turn` when all that was decided is with the executor: so nothing begins behind a report.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import Future
from contextlib import suppress
from typing import Any

from quorate.cluster.engine.cancels.cancelled_tasks import CancelledTasks, CancelReport
from quorate.cluster.engine.life.claimed_task import State
from quorate.cluster.engine.life.fast_path import FastPath
from quorate.cluster.engine.life.task_life import TaskLife
from quorate.cluster.engine.tables.cancels import CancelsState, CancelsTable, Wish, looked
from quorate.consensus import KeyService
from quorate.executor import Executor, ExecutorStopped, Outcome, Status, Task

KILL_AFTER_S = 1.0  # a handler may tidy up first
TELL_S = 5.0
AGAIN_S = 0.5  # after the ledger did not take a report

_log = logging.getLogger(__name__)


class CancelReporter:
    """`undisturbed` and `claimed` have all that is in hand. `wake`: the flow thread has something to do."""

    def __init__(
        self,
        table: CancelsTable,
        keys: KeyService,
        executor: Executor,
        undisturbed: FastPath,
        claimed: TaskLife,
        *,
        wake: Callable[[], None],
    ) -> None:
        self._table, self._keys, self._executor, self._wake = table, keys, executor, wake
        self._undisturbed, self._claimed = undisturbed, claimed
        self._cancelled = CancelledTasks()
        self._call: tuple[int, CancelReport, Future[Any]] | None = None
        self._reported = (0, 0)  # session and number
        self._again_at = 0.0
        self._state = CancelsState()
        table.on_change = wake

    def unwanted(self) -> Mapping[int, Wish]:
        """All keys that are being cancelled, as fixed in this turn."""
        return self._state.unwanted

    def has_news(self) -> bool:
        """`unwanted` has changed."""
        before, self._state = self._state, self._table.state
        return self._state is not before

    @property
    def is_open(self) -> bool:
        """Somebody waits to hear how a task ends."""
        return self._cancelled.is_open

    def ended(self, outcomes: Sequence[Outcome]) -> None:
        if self.is_open:
            for outcome in outcomes:
                if outcome.status is not Status.RETURNED:
                    self._cancelled.ended(outcome.key)

    def is_unwanted(self, key: int) -> bool:
        return key in self._state.unwanted or key in self._cancelled

    def sort(self, runs: list[Task]) -> tuple[list[Task], list[Task]]:
        """Those that may begin, and the unwanted ones."""
        if not (self._state.unwanted or self._cancelled.is_open):
            return runs, []
        unwanted = [task for task in runs if self.is_unwanted(task.key)]
        return [task for task in runs if not self.is_unwanted(task.key)], unwanted

    def turn(self, now: float) -> None:
        if not self._state.number:
            return
        orders = self._cancelled.look(self._state, self._in_hand, now)
        with suppress(ExecutorStopped):  # then nothing runs, and what it had comes back
            if orders.interrupt:
                self._executor.return_or_interrupt(orders.interrupt, kill_after_s=None)
            if orders.kill:
                self._executor.return_or_interrupt(orders.kill, kill_after_s=KILL_AFTER_S)
        self._hear(now)
        self._tell(now)

    def _in_hand(self, keys: Iterable[int]) -> Mapping[int, bool]:
        """Those of `keys` that are here, and whether they run or wait to."""
        found: dict[int, bool] = {}
        for key in keys:
            state = self._claimed.state(key)
            if state is not None:
                found[key] = state is State.RUNNING
            elif self._undisturbed.is_running(key):
                found[key] = True
            elif self._undisturbed.is_becoming_final(key):
                found[key] = False
        return found

    def _hear(self, now: float) -> None:
        if self._call is None or not self._call[2].done():
            return
        (session, report, call), self._call = self._call, None
        if (error := call.exception()) is None:
            self._reported = max(self._reported, (session, report.number))
            self._cancelled.reported(report)
        else:
            self._again_at = now + AGAIN_S
            _log.debug("cancellations_not_reported why=%s", error)  # without a majority: said elsewhere

    def _tell(self, now: float) -> None:
        session = self._keys.session
        if self._call is not None or session is None or now < self._again_at:
            return
        if session != self._reported[0]:
            self._cancelled.renewed()
        report = self._cancelled.report()
        if report.begun or (session, report.number) > self._reported:
            command = looked(session, report.number, report.begun)
            call = self._keys.command_future(command, timeout_s=TELL_S)
            self._call = session, report, call
            call.add_done_callback(lambda _: self._wake())
