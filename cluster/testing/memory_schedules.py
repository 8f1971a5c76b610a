"""The schedules of an in-memory test cluster, fired by the same logic as in a real cluster.

Schedules are stored in a table of the ledger. The table changes only through commands, which the imported functions
`add`, `change`, `fire` and `confirm` build. An `Agenda` mirrors the table, and orders the schedules by their next due
time.

A firing is first recorded in the table with the key of its task, then submitted as a task, and then confirmed. Until it
is confirmed, it is *open*.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from quorate.cluster.node.schedules.agenda import Agenda, Entry
from quorate.cluster.node.schedules.firing_decision import decide, storable
from quorate.cluster.node.schedules.firing_task import call_of, task_of
from quorate.cluster.node.schedules.schedule_check import checked
from quorate.cluster.node.schedules.schedule_page import page_of
from quorate.cluster.node.schedules.schedule_state import Firing
from quorate.cluster.node.schedules.schedules_table import SchedulesTable, add, change, confirm, fire
from quorate.cluster.node.submitting.known_handlers import KnownHandlers
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.schedule import Schedule
from quorate.cluster.values.task import NewTask, Submitted
from quorate.cluster.values.views import SchedulesPage
from quorate.consensus import CommandRefused, SingleLedger

BATCH_SIZE = 500  # schedules per iteration


class MemorySchedules:
    """Fires the schedules in `table`, which `ledger` hosts.

    `known` decides whether a task would be refused. `submit` stores a task.
    """

    def __init__(
        self,
        ledger: SingleLedger,
        table: SchedulesTable,
        *,
        now_ms: Callable[[], int],
        known: KnownHandlers,
        submit: Callable[[NewTask], Submitted],
    ) -> None:
        self._ledger = ledger
        self._table = table
        self._now_ms = now_ms
        self._known = known
        self._submit = submit
        self._agenda = Agenda()

    def add(self, schedule: Schedule, *, is_replacing: bool, who: str) -> bool:
        """Add or replace a schedule, and return whether it is new."""
        wanted = checked(schedule)
        self._known.check(wanted.handler, call_of(wanted), wanted.priority, wanted.guarantee)
        is_new = bool(self._command(add(wanted, who or "unknown", is_replacing=is_replacing)))
        self.fire()
        return is_new

    def change(self, verb: str, name: str, *, key: int, who: str) -> None:
        """Apply an operator's action, such as "pause", to a schedule. For "run", `key` is the new task's key."""
        self._command(change(verb, name, key, who or "unknown"))
        self.fire()

    def page(self, names: Sequence[str], *, after: str, coming: int) -> SchedulesPage:
        """Return the schedules whose names sort after `after`, each with up to `coming` upcoming fire times."""
        return page_of(self._table.states(), names, self._known.hidden, after=after, coming=coming)

    def next_ms(self) -> int | None:
        return self._agenda.next_ms()

    def fire(self) -> None:
        """Submit the firings that are due, and the queued firings whose previous run has finished."""
        # Each pass submits the recorded firings and then records new ones, until a pass finds nothing to decide.
        due: list[Entry] | None = None  # None before the first pass
        while due is None or due:
            self._agenda.follow(self._table.states())
            for name in sorted(self._agenda.open):
                self._submit_firings(name)
            self._agenda.follow(self._table.states())
            due = [entry for entry in self._agenda.due(self._now_ms(), BATCH_SIZE) if self._record_firings(entry)]

    def _record_firings(self, entry: Entry) -> bool:
        """Fire or skip a schedule's due times. Return False if there was nothing to decide."""
        state = entry.state
        decision = decide(state, entry.times, self._now_ms(), self._has_finished)
        if decision is None:
            return False
        firings = [Firing(time_ms, self._ledger.reserve(1).start) for time_ms in decision.times]
        self._command(fire(state, decision.through_ms, firings, decision.skipped))
        return True

    def _submit_firings(self, name: str) -> None:
        """Submit and confirm the schedule's recorded firings, as far as its overlap policy allows."""
        state = self._table.states()[name]
        for firing in storable(state, self._has_finished):
            answer = self._submit(task_of(state, firing, self._now_ms()))
            if answer.error is None:
                self._command(confirm(name, [firing.key]))

    def _has_finished(self, key: int) -> bool:
        return self._ledger.outcome(key) is not None

    def _command(self, fields: Sequence[object]) -> object:
        try:
            return self._ledger.command(fields, now_ms=self._now_ms())
        except CommandRefused as refused:
            raise Refused(str(refused)) from None
