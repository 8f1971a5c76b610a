"""Routes arriving records and the outcomes of runs to the state machine that is responsible for each task.

Some runs need a *claim*, the exclusive right to run the task, which a node gets through Raft. The first run of an
at-least-once task does not. A node has a state machine for each case:

- `FastPath` has the tasks that run without a claim.
- `TaskLife` has all others.

A task, identified by its integer *key*, must be in only one of them. It can move in one direction: `TaskLife` *adopts*
it from `FastPath` if its run fails, if its partition is lost while it runs, or if another record with its key arrives
and needs a claim.

This module is not thread-safe. Only the thread that dispatches the node's tasks may use it.
"""

from __future__ import annotations

from collections.abc import Container, Mapping, Sequence

from quorate.cluster.engine.life import events as life_events
from quorate.cluster.engine.life.claimed_task import Record
from quorate.cluster.engine.life.failed_runs import ENDINGS
from quorate.cluster.engine.life.fast_path import Entry
from quorate.cluster.engine.life.fast_path_events import Done, Ending, RunAborted
from quorate.cluster.engine.life.record_classifier import task_of
from quorate.cluster.engine.life.terms import HandlerTerms
from quorate.cluster.node.flow.cancel_reporter import CancelReporter
from quorate.cluster.node.flow.claimed_tasks import ClaimedTasks
from quorate.cluster.node.flow.fast_path_tasks import FastPathTasks
from quorate.cluster.node.flow.history_buffer import LONG_S, HistoryBuffer
from quorate.cluster.values.formats.envelope import decode_envelope
from quorate.cluster.values.formats.history_block import RunState
from quorate.executor import Outcome, Status


class TaskRouter:
    """Routes tasks to their state machine. `counters` counts the `FastPath` runs whose worker died or was lost.

    Args:
        unclaimed: The wrapper of `FastPath`, which passes events to it and performs its I/O.
        claimed: The same for `TaskLife`.
        cancels: Knows which tasks are being cancelled.
        handlers: The names of this node's handlers.
        terms: Looks up the delivery guarantee of a handler.
        history_buffer: Records runs in the task history.
    """

    def __init__(
        self,
        unclaimed: FastPathTasks,
        claimed: ClaimedTasks,
        cancels: CancelReporter,
        handlers: Container[str],
        terms: HandlerTerms,
        history_buffer: HistoryBuffer,
    ) -> None:
        self.counters = {Ending.DIED.value: 0, Ending.LOST.value: 0}
        self._unclaimed, self._claimed = unclaimed, claimed
        self._cancels, self._handlers, self._terms, self._history_buffer = cancels, handlers, terms, history_buffer

    def arrived(self, event: life_events.RecordsArrived, now: float) -> None:
        """Pass records that need a claim to `TaskLife`.

        `FastPath` may already have a task with the same key. If that task is still running, `TaskLife` adopts it first.
        If it has ended, the new record stays in `FastPath` as a duplicate.
        """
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
            self._claimed.handle(life_events.RecordsArrived(records=records), now)

    def adopt(self, keys: Sequence[int], now: float, *, is_revoked: bool = False) -> None:
        """Move running tasks, and any duplicate records of their keys, from `FastPath` to `TaskLife`.

        `is_revoked` means that this node has lost the tasks' partition.
        """
        originals: list[Record] = []
        duplicates: list[Record] = []
        for key in keys:
            original, *others = (self._record(key, entry) for entry in self._unclaimed.fast_path.remove_running(key))
            originals.append(original)
            duplicates += others
        if originals:
            self._claimed.handle(life_events.RunsAdopted(records=originals, is_revoked=is_revoked), now)
        if duplicates:
            self._claimed.handle(life_events.RecordsArrived(records=duplicates), now)

    def _record(self, key: int, entry: Entry) -> Record:
        """Convert an entry of `FastPath` to the record that `TaskLife` works with."""
        origin, offset, value = entry
        envelope = decode_envelope(value)
        task = task_of(key, envelope, origin.queue.priority)
        return Record(task, envelope.after, origin, offset, self._terms.terms_or_fallback(envelope.handler), value)

    def done(self, keys: Sequence[int], run_s: Mapping[int, float], now: float) -> None:
        """Handle the most common outcome, a successful run that returned None, more cheaply than `ended` does.

        `run_s` has the run times, by key, of the runs that took at least `LONG_S`. This falls back on `ended` if
        `TaskLife` has one of the keys, or if any cancelled task is still in flight on this node.
        """
        if self._cancels.has_cancelled_in_flight or not self._claimed.life.keys().isdisjoint(keys):
            self.ended([Outcome(key, key, Status.DONE, wall_s=run_s.get(key, 0.0)) for key in keys], now)
        else:
            self._report_successes(Done(keys=keys), run_s)

    def _report_successes(self, event: Done, run_s: Mapping[int, float]) -> None:
        """Pass successful runs to `FastPath`, after adding a sample of them to the history."""
        if sampled := self._history_buffer.sample(event.keys, run_s):
            self._history_buffer.record_batch(*self._unclaimed.fast_path.values(sampled), RunState.DONE, run_s)
        self._unclaimed.handle(event)

    def ended(self, outcomes: list[Outcome], now: float) -> None:
        """Pass each outcome to its state machine. Failed runs of `FastPath` are adopted by `TaskLife` first."""
        self._cancels.ended(outcomes)
        keys_without_result: list[int] = []
        keys_with_result: list[int] = []
        results: list[bytes] = []
        run_s: dict[int, float] = {}
        claimed_outcomes: list[Outcome] = []
        failed: list[int] = []
        claimed_keys = self._claimed.life.keys()
        for outcome in outcomes:
            # For an ordinary run, `seq` and `key` are both the task's key. `TaskLife` also runs checks of whether an
            # earlier attempt took effect, and the outcome of a check can have a different `key`.
            if outcome.seq in claimed_keys:
                claimed_outcomes.append(outcome)
            elif outcome.status is not Status.DONE:
                needs_adoption = self._route_unsuccessful(outcome)
                if needs_adoption:
                    failed.append(outcome.key)
                    claimed_outcomes.append(outcome)
            else:
                if outcome.wall_s >= LONG_S:
                    run_s[outcome.key] = outcome.wall_s
                if outcome.result is None:
                    keys_without_result.append(outcome.key)
                else:
                    keys_with_result.append(outcome.key)
                    results.append(outcome.result)
        if keys_without_result:
            self._report_successes(Done(keys=keys_without_result), run_s)
        if keys_with_result:
            self._report_successes(Done(keys=keys_with_result, results=results), run_s)
        if failed:
            self.adopt(failed, now)
        if claimed_outcomes:
            self._claimed.ended(claimed_outcomes, now)

    def _route_unsuccessful(self, outcome: Outcome) -> bool:
        """Handle a `FastPath` run that did not succeed, and return whether `TaskLife` must adopt the task.

        If it need not, for example after a cancellation, this reports the end of the run to `FastPath`.
        """
        ending = ENDINGS[outcome.status]
        if self._cancels.is_cancelled(outcome.key):
            ending = Ending.CANCELLED  # a cancelled task is not retried, however it ended
        if ending is Ending.DIED or ending is Ending.LOST:
            self.counters[ending.value] += 1
        origin = self._unclaimed.fast_path.origin(outcome.key)
        if origin is None:  # `FastPath` does not have the task
            return False
        if ending in (Ending.FAILED, Ending.DIED):
            return True
        if ending is Ending.MISSING:  # the worker did not have the task's handler
            if origin.queue.handler in self._handlers:  # other workers of this node have it
                return True
            ending = Ending.RETURNED  # put the task back in its queue
        self._unclaimed.handle(RunAborted(key=outcome.key, ending=ending))
        return False
