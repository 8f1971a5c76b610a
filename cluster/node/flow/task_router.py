"""Routes records and outcomes to `FastPath` or `TaskLife`, so that a key is in only one of them (flow thread only).

First runs of at-least-once tasks need no claim, and are in `FastPath`. `TaskLife`, the full state machine, adopts such
a task if it fails, if its partition is lost while it runs, or if another record with its key arrives and needs a claim.

A key is the integer that identifies a task. A *claim* is an entry in the replicated ledger that gives one node the
right to run a task. The flow thread is the one thread that owns a node's queues and its tasks in flight.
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


class TaskRouter:
    """Routes tasks to their state machine. `counters` counts the unclaimed runs whose worker died or was lost."""

    def __init__(
        self,
        unclaimed: FastPathTasks,
        claimed: ClaimedTasks,
        cancels: CancelReporter,
        handlers: Container[str],
        terms: HandlerTerms,
        notes: RunNotes,
    ) -> None:
        self.counters = {Ending.DIED.value: 0, Ending.LOST.value: 0}
        self._unclaimed, self._claimed = unclaimed, claimed
        self._cancels, self._handlers, self._terms, self._notes = cancels, handlers, terms, notes

    def arrived(self, event: claims.RecordsArrived, now: float) -> None:
        """Pass records to `TaskLife`. A key in `FastPath` is adopted if it is running, and else stays there."""
        records = event.records
        if len(self._unclaimed.fast_path):
            records = []
            for record in event.records:
                key = record.task.key
                if self._unclaimed.fast_path.is_becoming_final(key):  # it has ended, and that is being recorded
                    self._unclaimed.fast_path.add_duplicate(key, (record.origin, record.offset, record.value))
                    continue
                if self._unclaimed.fast_path.is_running(key):
                    self.adopt([key], now)
                records.append(record)
        if records:
            self._claimed.handle(claims.RecordsArrived(records=records), now)

    def adopt(self, keys: Sequence[int], now: float, *, is_revoked: bool = False) -> None:
        """Move running tasks, and any duplicate records of their keys, from `FastPath` to `TaskLife`."""
        originals: list[Record] = []
        duplicates: list[Record] = []
        for key in keys:
            entry, *others = (self._record(key, entry) for entry in self._unclaimed.fast_path.remove_running(key))
            originals.append(entry)
            duplicates += others
        if originals:
            self._claimed.handle(claims.RunsAdopted(records=originals, is_revoked=is_revoked), now)
        if duplicates:
            self._claimed.handle(claims.RecordsArrived(records=duplicates), now)

    def _record(self, key: int, entry: Entry) -> Record:
        """Convert an entry of `FastPath` to the record that `TaskLife` works with."""
        origin, offset, value = entry
        envelope = decode_envelope(value)
        task = task_of(key, envelope, origin.queue.priority)
        return Record(task, envelope.after, origin, offset, self._terms.terms_if_any(envelope.handler), value)

    def done(self, keys: Sequence[int], run_s: Mapping[int, float], now: float) -> None:
        """Process runs that returned None. Usually only `FastPath` needs to be notified."""
        if self._cancels.is_open or not self._claimed.life.keys().isdisjoint(keys):
            self.ended([Outcome(key, key, Status.DONE, wall_s=run_s.get(key, 0.0)) for key in keys], now)
        else:
            self._succeeded(Done(keys=keys), run_s)

    def _succeeded(self, event: Done, run_s: Mapping[int, float]) -> None:
        """Add a sample of these runs to the history, and pass them all to `FastPath`."""
        if sampled := self._notes.chosen(event.keys, run_s):
            self._notes.ended(*self._unclaimed.fast_path.values(sampled), RunState.DONE, run_s)
        self._unclaimed.handle(event)

    def ended(self, outcomes: list[Outcome], now: float) -> None:
        """Pass each outcome to its state machine. Failed runs of `FastPath` are adopted by `TaskLife` first."""
        self._cancels.ended(outcomes)
        without_results: list[int] = []
        keys: list[int] = []
        results: list[bytes] = []
        run_s: dict[int, float] = {}
        claimed_outcomes: list[Outcome] = []
        failed: list[int] = []
        claimed_keys = self._claimed.life.keys()
        for outcome in outcomes:
            # `seq` is the ID under which the task was given to the executor.
            if outcome.seq in claimed_keys:  # a check's `key` may differ from its `seq`
                claimed_outcomes.append(outcome)
            elif outcome.status is not Status.DONE:
                if self._is_failure(outcome):
                    failed.append(outcome.key)
                    claimed_outcomes.append(outcome)
            else:
                if outcome.wall_s >= LONG_S:
                    run_s[outcome.key] = outcome.wall_s
                if outcome.result is None:
                    without_results.append(outcome.key)
                else:
                    keys.append(outcome.key)
                    results.append(outcome.result)
        if without_results:
            self._succeeded(Done(keys=without_results), run_s)
        if keys:
            self._succeeded(Done(keys=keys, results=results), run_s)
        if failed:
            self.adopt(failed, now)
        if claimed_outcomes:
            self._claimed.ended(claimed_outcomes, now)

    def _is_failure(self, outcome: Outcome) -> bool:
        """Return whether an unsuccessful unclaimed run is a failure. Other endings are passed to `FastPath` here."""
        ending = ENDINGS[outcome.status]
        if self._cancels.is_cancelled(outcome.key):
            ending = Ending.CANCELLED  # a cancelled task is not retried, however it ended
        if ending is Ending.DIED or ending is Ending.LOST:
            self.counters[ending.value] += 1
        origin = self._unclaimed.fast_path.origin(outcome.key)
        if origin is None:
            return False
        # If the node has the handler, only some of its workers lack it.
        if ending in (Ending.FAILED, Ending.DIED) or (
            ending is Ending.MISSING and origin.queue.handler in self._handlers
        ):
            return True
        self._unclaimed.handle(
            RunAborted(key=outcome.key, ending=Ending.RETURNED if ending is Ending.MISSING else ending)
        )
        return False
