"""Lists tasks that are in doubt, and records an operator's decision about them.

The Kafka record of a task in doubt is kept, and delays no other task. Only an operator ends that state, with one of two
decisions: *executed* marks the task as done, and *retry* runs it again without a check.

This module also lists *overtaken* runs: those that finished after another session had taken over their key. The task
may then have taken effect twice, so the ledger calls such a run a possible *double effect*.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace

from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.node.dead_letters.dead_search import attempt_views
from quorate.cluster.node.descriptions import describe
from quorate.cluster.node.limits.changes import ledger_errors
from quorate.cluster.node.retries.retry_record import history_of
from quorate.cluster.node.task_status.stored_tasks import StoredTasks
from quorate.cluster.values.errors import Refused, Unavailable
from quorate.cluster.values.formats.envelope import Envelope, encode_key
from quorate.cluster.values.formats.lost_result import LOST_RESULT
from quorate.cluster.values.log.topics import results_topic
from quorate.cluster.values.views import DoubtsPage, DoubtView, OvertakenPage, OvertakenView, ResolvedView
from quorate.consensus import ClaimState, ConsensusError, Decision, Doubt, KeyService, Outcome

_log = logging.getLogger(__name__)

PAGE_DOUBTS_MAX = 1000
BARRIER_S = 2.0  # the longest wait for this node's replica of the ledger to catch up
LOGGED_KEYS_MAX = 10
DECISIONS = {"executed": Decision.EXECUTED, "retry": Decision.RETRY}


class Doubts:
    """Implements the API calls for tasks in doubt. Thread-safe.

    Args:
        ledger: This node's access to the ledger.
        stored: Searches Kafka for the record of a task.
        in_memory: Returns the decoded record (`Envelope`) of a task that is in flight on this node, or None. It is
            tried first, because it avoids the search.
        producer: Writes to the results topic of the cluster with this `prefix`.
    """

    def __init__(
        self,
        ledger: KeyService,
        stored: StoredTasks,
        in_memory: Callable[[int], Envelope | None],
        producer: TaskProducer,
        prefix: str,
    ) -> None:
        self._ledger = ledger
        self._stored = stored
        self._in_memory = in_memory
        self._producer = producer
        self._results_topic = results_topic(prefix)
        self._lock = threading.Lock()
        self.counters = {"doubt_resolved_executed": 0, "doubt_resolved_retry": 0}
        self._logged_in_doubt = 0  # the number in doubt at the last call of `watch`
        self._logged_overtaken = 0  # the number of overtaken runs at that call

    def page(self, keys: Sequence[int], *, after: int, with_tasks: bool, timeout_s: float) -> DoubtsPage:
        """Return one page of the tasks in doubt, in order of key.

        Args:
            keys: If not empty, list only these tasks.
            after: The pagination cursor: list only keys above it.
            with_tasks: Whether to add details from each task's record, such as its handler and arguments.
            timeout_s: The time allowed for catching up with the ledger and finding the records.
        """
        deadline = time.monotonic() + timeout_s
        self._await_ledger(min(BARRIER_S, timeout_s / 2))
        doubts = self._ledger.in_doubt()
        wanted = sorted(key for key in (set(keys) & doubts.keys() if keys else doubts) if key > after)
        views = self._views(wanted[:PAGE_DOUBTS_MAX], doubts)
        if with_tasks and views:
            views = self._with_tasks(views, max(0.5, deadline - time.monotonic()))
        more = len(wanted) > PAGE_DOUBTS_MAX
        return DoubtsPage(doubts=tuple(views), total=len(doubts), next=wanted[PAGE_DOUBTS_MAX - 1] if more else 0)

    def resolve(self, keys: Sequence[int], decision: str, *, who: str, timeout_s: float) -> list[ResolvedView]:
        """Apply an operator's decision. Repeating a decision is not an error. Raises `Refused`, `Unavailable`."""
        if decision not in DECISIONS:
            raise Refused(f"unknown decision {decision[:20]!r} for a task in doubt: use executed or retry")
        deadline = time.monotonic() + timeout_s
        if DECISIONS[decision] is Decision.EXECUTED:
            self._store_lost_results(keys, timeout_s / 2)
        with ledger_errors("quorate doubt list"):
            left_s = max(0.1, deadline - time.monotonic())
            decided = set(self._ledger.resolve(sorted(set(keys)), DECISIONS[decision], timeout_s=left_s))
        if decided:
            with self._lock:
                self.counters[f"doubt_resolved_{decision}"] += len(decided)
            who, first = who or "unknown", ",".join(map(str, sorted(decided)[:LOGGED_KEYS_MAX]))
            _log.warning("doubt_resolved decision=%s who=%s count=%d keys=%s", decision, who, len(decided), first)
        if len(decided) < len(keys):
            self._await_ledger(BARRIER_S)
        return [ResolvedView(key=key, error="" if key in decided else self._why_not(key, decision)) for key in keys]

    def _store_lost_results(self, keys: Sequence[int], timeout_s: float) -> None:
        """Keep the results of those keys that are in doubt from reading as None. Raises `Unavailable`."""
        if not self._ledger.in_doubt().keys() >= set(keys):
            self._await_ledger(min(BARRIER_S, timeout_s / 2))
        records = [(self._results_topic, encode_key(key), LOST_RESULT) for key in self._ledger.in_doubt().keys() & keys]
        if records and (reason := next(filter(None, self._producer.produce_many(records, timeout_s=timeout_s)), None)):
            raise Unavailable(f"the tasks are still in doubt, because Kafka is not available ({reason}): try again")

    def watch(self) -> None:
        """Log when the number of tasks in doubt rises or reaches zero. One thread calls this periodically."""
        count = self._ledger.statistics().in_doubt_count
        if count > self._logged_in_doubt:
            _log.error(
                "keys_in_doubt count=%d: it is unknown whether these tasks took effect; see `quorate doubt list`", count
            )
        elif self._logged_in_doubt and not count:
            _log.info("no_key_in_doubt")
        self._logged_in_doubt = count
        self._watch_overtaken()

    def overtaken(self, *, timeout_s: float) -> OvertakenPage:
        """List the overtaken runs, newest first."""
        self._await_ledger(min(BARRIER_S, timeout_s / 2))
        nodes = {session.number: session.node for session in self._ledger.sessions()}
        views = [
            OvertakenView(
                **one._asdict(),
                node=nodes.get(one.session, ""),
                by_node=nodes.get(one.by_session, ""),
                outcome=self._ledger.outcome(one.key) or "",
            )
            for one in reversed(self._ledger.double_effects())
        ]
        return OvertakenPage(overtaken=tuple(views), total=self._ledger.statistics().double_effect_count)

    def _watch_overtaken(self) -> None:
        """Log the overtaken runs that were recorded since the last call."""
        count = self._ledger.statistics().double_effect_count
        if count > self._logged_overtaken:
            new_count = count - self._logged_overtaken
            newest = self._ledger.double_effects()[-new_count:][-LOGGED_KEYS_MAX:]
            _log.warning(
                "possible_double_effects count=%d newest=%s: these tasks finished after another session had taken them over; "
                "see `quorate doubt overtaken`",
                count,
                ",".join(str(one.key) for one in newest),
            )
        self._logged_overtaken = count

    def _why_not(self, key: int, decision: str) -> str:
        """Return the error for a key that was not in doubt, or "" if its state already matches the decision."""
        outcome, claim = self._ledger.outcome(key), self._ledger.claim_of(key)
        if outcome is not None:
            matches = decision == "executed" and outcome is Outcome.DONE
            return "" if matches else f"key {key} is not in doubt: the task has finished as {outcome}"
        if claim is None:
            return f"key {key} is not in doubt: no node has claimed it"
        if claim.state is ClaimState.RELEASED:
            return "" if decision == "retry" else f"key {key} is no longer in doubt: the task is waiting to run again"
        return f"key {key} is not in doubt: session {claim.session} has claimed it for attempt {claim.attempt}"

    def _await_ledger(self, timeout_s: float) -> None:
        """Catch up with the ledger. Without a quorum, continue with the local replica."""
        with suppress(ConsensusError, TimeoutError):
            self._ledger.barrier(timeout_s=timeout_s)

    def _views(self, keys: Sequence[int], doubts: dict[int, Doubt]) -> list[DoubtView]:
        sessions = {session.number: session for session in self._ledger.sessions()}
        views = []
        for key in keys:
            claim = self._ledger.claim_of(key)
            if claim is None:
                continue  # resolved since
            session = sessions.get(claim.session)
            views.append(
                DoubtView(
                    key=key,
                    why=doubts[key].why,
                    attempt=claim.attempt,
                    after=claim.after,
                    session=claim.session,
                    node="" if session is None else session.node,
                    session_open=session is not None and session.open,
                    since_ms=doubts[key].at_ms,
                )
            )
        return views

    def _with_tasks(self, views: list[DoubtView], within_s: float) -> list[DoubtView]:
        """Add the details from each task's record. A view whose record is not found in time is returned unchanged."""
        envelopes = {view.key: self._in_memory(view.key) for view in views}
        # Each retry is a new record. `view.after`, the number of the failed attempt before it, selects the right one.
        if wanted := {view.key: view.after for view in views if envelopes[view.key] is None}:
            found, _ = self._stored.find(wanted, within_s)
            envelopes |= {key: task.envelope for key, task in found.items()}
        return [_with_task(view, envelopes[view.key]) for view in views]


def _with_task(view: DoubtView, envelope: Envelope | None) -> DoubtView:
    if envelope is None:
        return view
    return replace(
        view,
        handler=envelope.handler,
        kind=envelope.kind,
        arguments=envelope.arguments,
        submitted_ms=envelope.submitted_ms,
        attempts=attempt_views(history_of(envelope)),
        description=describe(envelope, None),
    )
