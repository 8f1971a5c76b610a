"""Moves tasks from `FastPath` to `TaskLife`, so that a key is in only one of the two cores (flow thread only).

First runs of at-least-once tasks are in `FastPath`. `TaskLife` adopts such a task if it fails, if its partition is lost
while it runs, or if another record with its key arrives and needs a claim.
"""

from __future__ import annotations

from collections.abc import Container, Mapping, Sequence

from quorate.cluster.engine.life import events as claims
from quorate.cluster.engine.life.claimed_task import Record
from quorate.cluster.engine.life.failed_runs import ENDINGS
from quorate.cluster.engine.life.fast_path import Entry
from quorate.cluster.engine.life.fast_path_events import Done, Ending, RunAborted
from quorate.cluster.engine.life.record_sorter import task_of
from quorate.cluster.engine.life.terms import HandlerTerms
from quorate.cluster.node.flow.cancel_reporter import CancelReporter
from quorate.cluster.node.flow.claimed_tasks import ClaimedTasks
from quorate.cluster.node.flow.fast_path_tasks import FastPathTasks
from quorate.cluster.node.flow.run_notes import LONG_S, RunNotes
from quorate.cluster.values.formats.envelope import decode_envelope
from quorate.cluster.values.formats.history_block import RunState
from quorate.executor import Outcome, Status


class HandOver:
    """Routes records and outcomes to their core. `counters` counts the unclaimed runs that died or were lost."""

    def __init__(
        self,
        tasks: FastPathTasks,
        claimed: ClaimedTasks,
        cancels: CancelReporter,
        handlers: Container[str],
        terms: HandlerTerms,
        notes: RunNotes,
    ) -> None:
        self.counters = {Ending.DIED.value: 0, Ending.LOST.value: 0}
        self._tasks, self._claimed = tasks, claimed
        self._cancels, self._handlers, self._terms, self._notes = cancels, handlers, terms, notes

    def arrived(self, event: claims.RecordsArrived, now: float) -> None:
        """Pass records to `TaskLife`. A key in `FastPath` is adopted if it is running, and else stays there."""
        records = event.records
        if len(self._tasks.flow):
            records = []
            for record in event.records:
                key = record.task.key
                if self._tasks.flow.is_becoming_final(key):
                    self._tasks.flow.add_duplicate(key, (record.place, record.offset, record.value))
                    continue
                if self._tasks.flow.is_running(key):
                    self.adopt([key], now)
                records.append(record)
        if records:
            self._claimed.hear(claims.RecordsArrived(records=records), now)

    def adopt(self, keys: Sequence[int], now: float, *, is_revoked: bool = False) -> None:
        """Move running tasks, and any duplicate records of their keys, from `FastPath` to `TaskLife`."""
        first: list[Record] = []
        doubles: list[Record] = []
        for key in keys:
            entry, *others = (self._record(key, entry) for entry in self._tasks.flow.remove_running(key))
            first.append(entry)
            doubles += others
        if first:
            self._claimed.hear(claims.RunsAdopted(records=first, is_revoked=is_revoked), now)
        if doubles:
            self._claimed.hear(claims.RecordsArrived(records=doubles), now)

    def _record(self, key: int, entry: Entry) -> Record:
        place, offset, value = entry
        one = decode_envelope(value)
        task = task_of(key, one, place.queue.priority)
        return Record(task, one.after, place, offset, self._terms.terms_if_any(one.handler), value)

    def done(self, keys: Sequence[int], run_s: Mapping[int, float], now: float) -> None:
        """Process runs that returned None. Usually only `FastPath` needs to be notified."""
        if self._cancels.is_open or not self._claimed.flow.keys().isdisjoint(keys):
            self.ended([Outcome(key, key, Status.DONE, wall_s=run_s.get(key, 0.0)) for key in keys], now)
        else:
            self._succeeded(Done(keys=keys), run_s)

    def _succeeded(self, event: Done, run_s: Mapping[int, float]) -> None:
        if noted := self._notes.chosen(event.keys, run_s):
            self._notes.ended(*self._tasks.flow.values(noted), RunState.DONE, run_s)
        self._tasks.hear(event)

    def ended(self, outcomes: list[Outcome], now: float) -> None:
        self._cancels.ended(outcomes)
        plain: list[int] = []
        keys: list[int] = []
        results: list[bytes] = []
        run_s: dict[int, float] = {}
        of_claimed: list[Outcome] = []
        failed: list[int] = []
        held = self._claimed.flow.keys()
        for outcome in outcomes:
            if outcome.seq in held:  # a check's `key` may differ from its `seq`
                of_claimed.append(outcome)
            elif outcome.status is not Status.DONE:
                if self._is_failure(outcome):
                    failed.append(outcome.key)
                    of_claimed.append(outcome)
            else:
                if outcome.wall_s >= LONG_S:
                    run_s[outcome.key] = outcome.wall_s
                if outcome.result is None:
                    plain.append(outcome.key)
                else:
                    keys.append(outcome.key)
                    results.append(outcome.result)
        if plain:
            self._succeeded(Done(keys=plain), run_s)
        if keys:
            self._succeeded(Done(keys=keys, results=results), run_s)
        if failed:
            self.adopt(failed, now)
        if of_claimed:
            self._claimed.ended(of_claimed, now)

    def _is_failure(self, outcome: Outcome) -> bool:
        """Return whether an unsuccessful unclaimed run is a failure. Other endings are passed to `FastPath` here."""
        ending = ENDINGS[outcome.status]
        if self._cancels.is_unwanted(outcome.key):
            ending = Ending.CANCELLED  # a cancelled task is not retried, however it ended
        if ending is Ending.DIED or ending is Ending.LOST:
            self.counters[ending.value] += 1
        place = self._tasks.flow.place(outcome.key)
        if place is None:
            return False
        # If the node has the handler, only some of its workers lack it.
        if ending in (Ending.FAILED, Ending.DIED) or (
            ending is Ending.MISSING and place.queue.handler in self._handlers
        ):
            return True
        self._tasks.hear(RunAborted(key=outcome.key, ending=Ending.RETURNED if ending is Ending.MISSING else ending))
        return False
