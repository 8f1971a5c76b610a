"""Adds, changes and lists schedules for applications and operators.

Cron expressions, time zones and handlers are validated here, before a command is proposed to the ledger.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Sequence

from quorate.cluster.node.limits.changes import ledger_errors
from quorate.cluster.node.members import features
from quorate.cluster.node.schedules.firing_task import call_of
from quorate.cluster.node.schedules.schedule_check import checked
from quorate.cluster.node.schedules.schedule_page import page_of
from quorate.cluster.node.schedules.schedules_table import SchedulesTable, add, change, fence_firings
from quorate.cluster.node.submitting.submits import Submits
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.schedule import Schedule, cron_warnings
from quorate.cluster.values.views import SchedulesPage
from quorate.consensus import KeyService
from quorate.consensus import Refused as RefusedByLedger

LIST_COMMAND = "quorate schedule list"

_log = logging.getLogger(__name__)


class Schedules:
    """The schedule calls of the API. Thread-safe. `scheduler.py` fires the schedules."""

    def __init__(
        self,
        ledger: KeyService,
        table: SchedulesTable,
        submits: Submits,
        older_than: Callable[[int], list[str]] = lambda _: [],
    ) -> None:
        self._older_than = older_than
        self._ledger = ledger
        self._table = table
        self._submits = submits

    def add(self, schedule: Schedule, *, is_replacing: bool, who: str, timeout_s: float) -> bool:
        """Create or replace a schedule. Return False if an identical one exists."""
        validated = checked(schedule)
        self._submits.check(validated.handler, call_of(validated), validated.priority, validated.guarantee)
        if (validated.tenant or validated.tags) and (old := self._older_than(features.SCHEDULE_TENANTS)):
            raise Refused(f"a schedule can have a tenant or tags only when all nodes run 0.8: upgrade {', '.join(old)}")
        for warning in cron_warnings(validated.cron):
            _log.warning("cron_step_is_uneven name=%s: %s", validated.name, warning)
        command = add(validated, who or "unknown", is_replacing=is_replacing)
        with ledger_errors(LIST_COMMAND):
            return bool(self._ledger.command(command, timeout_s=timeout_s))

    def change(self, verb: str, name: str, *, key: int, who: str, timeout_s: float) -> None:
        """Pause, resume, remove or run a schedule. `key` is the ID of the task that "run" creates."""
        command = change(verb, name, key, who or "unknown")
        deadline = time.monotonic() + timeout_s
        with ledger_errors(LIST_COMMAND):
            self._ledger.command(command, timeout_s=timeout_s)
            if verb == "pause":
                self._fence_firings(name, deadline)

    def _fence_firings(self, name: str, deadline: float) -> None:
        """Make the ledger refuse any further firing of `name` that the leader decided on before it saw the pause."""
        while (state := self._table.get(name)) is not None and state.is_paused:
            try:
                self._ledger.command(fence_firings(state), timeout_s=max(0.0, deadline - time.monotonic()))
            except RefusedByLedger:  # such a firing was applied first
                continue
            return

    def page(self, names: Sequence[str], *, after: str, coming: int, timeout_s: float) -> SchedulesPage:
        """List the schedules whose names sort after `after`, each with its next `coming` firing times."""
        with ledger_errors(LIST_COMMAND):
            self._ledger.barrier(timeout_s=timeout_s)  # so that changes made through other nodes are visible
        return page_of(self._table.states(), names, self._submits.hidden, after=after, coming=coming)
