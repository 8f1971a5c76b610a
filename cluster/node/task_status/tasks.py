"""Answers queries about the states and results of tasks.

No single place knows the state of every task, so `NodeTasks` combines these sources:

1. The ledger has the outcome of each finished task. The task's result or error is stored in Kafka.
2. For an unfinished task, the ledger may have a claim, which names the node that took the task to run it.
3. First runs of at-least-once tasks usually have no claim. They are known only from the tasks in flight that each node
   reports.
4. A task that is not running may be delayed. Its due time is looked up in the Kafka topics in which such tasks wait.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import cached_property
from operator import attrgetter

from quorate.cluster.node.delays.delay_lookup import DelayLookup
from quorate.cluster.node.flow.node_state import NodeContext
from quorate.cluster.node.flow.task_reports import TaskReports
from quorate.cluster.node.lifecycle.live_task import IN_EXECUTOR
from quorate.cluster.node.members.session_names import SessionNames
from quorate.cluster.node.results.result_index import Found
from quorate.cluster.node.results.result_reader import ResultReader
from quorate.cluster.node.submitting.key_gate import KeyGate
from quorate.cluster.node.submitting.late_keys import is_outcome_lost
from quorate.cluster.node.task_status.claim_status import (
    STATES,
    claimed_state,
    claimed_status,
    ended_status,
    task_counts,
)
from quorate.cluster.node.task_status.finish_waits import FinishWaits
from quorate.cluster.node.workers.sites import Sites
from quorate.cluster.values.formats.dead_record import DeadRecord
from quorate.cluster.values.formats.lost_result import NONE_RESULT
from quorate.cluster.values.task import ProgressView, TaskCounts, TaskState, TaskStatus
from quorate.consensus import ClaimState, Outcome

FETCH_SHARE = 0.7  # of a call's remaining time, for reading results from Kafka
RESULT_LAG_S = 2.0  # how long a call waits for the result reader, which may lag behind the ledger
_NOTHING_FOUND = Found()
_NO_RECORD = DeadRecord(reason="the reason is no longer stored", value=b"")
MAY_BE_DELAYED = (TaskState.WAITING, TaskState.RETRYING)
SEARCH_INCOMPLETE = "the task may be delayed, but the search of the delayed tasks did not finish in time: try again"
OUTCOME_LOST = "it is not queued, and if it ran, its outcome was lost with the ledger"


class NodeTasks:
    """Answers queries about tasks anywhere in the cluster.

    Args:
        context: The parts that the whole node shares.
        sites: Know the tasks in flight on this node and its workers.
        results: Reads results and errors from Kafka.
        reports: The progress of this node's tasks.
        delays: Finds delayed tasks.
        waiters: The waits in progress.
        gate: Has the description of a lost ledger that the current one replaced, if any.
    """

    def __init__(
        self,
        context: NodeContext,
        sites: Sites,
        results: ResultReader,
        reports: TaskReports,
        delays: DelayLookup,
        waiters: FinishWaits,
        gate: KeyGate,
    ) -> None:
        self._context = context
        self._sites = sites
        self._results = results
        self._reports = reports
        self._delays = delays
        self._waiters = waiters
        self._gate = gate

    def status(self, keys: Sequence[int], *, with_result: bool, timeout_s: float) -> list[TaskStatus]:
        """Return each key's status. Results that are not in memory are read from Kafka together."""
        deadline = time.monotonic() + timeout_s
        cache = _RequestCache(self._context)
        # The outcomes come first. The reader may not have the result of a task that finishes later during this call.
        outcomes = {key: self._context.ledger.outcome(key) for key in keys}
        done = [key for key, outcome in outcomes.items() if outcome is Outcome.DONE]
        dead = [key for key, outcome in outcomes.items() if outcome is not None and outcome not in STATES]
        results = self._find_results(done, deadline) if with_result and done else {}
        failures = self.dead_records(dead, deadline) if dead else {}
        statuses = [
            self._status(key, outcomes[key], results.get(key, _NOTHING_FOUND), failures.get(key, _NO_RECORD), cache)
            for key in keys
        ]
        return self._with_delays(statuses, deadline)

    def _with_delays(self, statuses: list[TaskStatus], deadline: float) -> list[TaskStatus]:
        """Add the due times of waiting and retrying tasks that are found in the delay tiers."""
        wanted = {one.key for one in statuses if one.state in MAY_BE_DELAYED}
        if not wanted:
            return statuses
        found, is_complete = self._delays.find(wanted, max(0.0, deadline - time.monotonic()))
        for index, one in enumerate(statuses):
            if (due := found.get(one.key)) is not None and one.state in MAY_BE_DELAYED:
                state = TaskState.DELAYED if one.state is TaskState.WAITING else one.state
                error = due.error or one.error
                statuses[index] = replace(
                    one, state=state, due_ms=due.at_ms, when_due=due.when_due, error=error, traceback=due.traceback
                )
            elif one.state is TaskState.WAITING and not is_complete:
                statuses[index] = replace(one, error=SEARCH_INCOMPLETE)
        return statuses

    def _status(
        self, key: int, outcome: Outcome | None, result: Found, failure: DeadRecord, cache: _RequestCache
    ) -> TaskStatus:
        if outcome is None:
            return self._unfinished_status(key, cache)
        match STATES.get(outcome, TaskState.DEAD):
            case TaskState.CANCELLED | TaskState.EXPIRED as state:
                return ended_status(key, state, self._context.ledger)
            case TaskState.DONE:
                return TaskStatus(key=key, state=TaskState.DONE, result=result.value, is_result_gone=result.is_gone)
            case _:
                return TaskStatus(key=key, state=TaskState.DEAD, error=failure.reason, error_classes=failure.classes)

    def dead_records(self, keys: Sequence[int], deadline: float) -> dict[int, DeadRecord]:
        """Return the dead-letter records of those dead tasks that could be read in time."""
        found = self._results.dead_records(keys, _lag_s(deadline))
        if missing := [key for key in keys if key not in found]:
            self._results.has_read_all_dead(_lag_s(deadline), min(missing))
            found |= self._results.dead_records(missing, _lag_s(deadline))
        return found

    def _find_results(self, keys: Sequence[int], deadline: float) -> dict[int, Found]:
        """Return the results of succeeded tasks. One that could not be read in time has no value and is not gone."""
        if len(fresh := self._context.fresh_results.find(keys, time.monotonic())) == len(keys):
            return {key: Found(value) for key, value in fresh.items()}
        results = self._results.find(keys)
        # These tasks returned None, or their results are gone, or the reader has not reached their results yet.
        missing = [key for key, found in results.items() if found == _NOTHING_FOUND]
        if missing and self._results.has_read_all(_lag_s(deadline), min(missing)):
            for key, found in self._results.find(missing, has_read_all=True).items():
                results[key] = Found(NONE_RESULT) if found == _NOTHING_FOUND else found
        if spans := {key: found.spans for key, found in results.items() if found.spans}:
            # Leave time to answer with the results that were read.
            results |= self._results.fetch(spans, max(0.1, FETCH_SHARE * (deadline - time.monotonic())))
        return results

    def count(self, keys: Sequence[range], *, only_finished: bool) -> tuple[TaskCounts, Sequence[int]]:
        """Return the counts by state and the unfinished keys. Only unfinished keys cost time per key."""
        ended, unfinished = self._context.ledger.tally(keys)
        states = Counter[TaskState]() if only_finished else self._count_unfinished(unfinished)
        return task_counts(ended, len(unfinished), states), unfinished

    def _count_unfinished(self, keys: Sequence[int]) -> Counter[TaskState]:
        """Count the states of those tasks that are claimed or in flight."""
        cache = _RequestCache(self._context)
        claims = self._context.ledger.claims_among(keys)
        in_flight = cache.on_other_nodes.keys() | self._sites.flow.in_flight.keys()
        unclaimed = in_flight.intersection(keys) - {claim.key for claim in claims}
        states = Counter({TaskState.RUNNING: len(unclaimed)})
        for (state, session), count in Counter(map(attrgetter("state", "session"), claims)).items():
            _, is_open = cache.session_names(session)
            states[claimed_state(state, is_open=is_open)] += count
        return states

    def wait(self, keys: Sequence[int], *, timeout_s: float) -> list[int]:
        """Wait until the tasks have finished, and return the keys of those that still have not."""
        if keys and timeout_s > 0:
            self._sites.flow.note_waiter(keys)
            self._waiters.wait(keys, timeout_s)
        return self._waiters.unfinished(keys)

    def when_finished(self, keys: Sequence[int], timeout_s: float, callback: Callable[[], object]) -> None:
        self._sites.flow.note_waiter(keys)
        self._waiters.add(keys, timeout_s, callback)

    def unfinished_states(self) -> Callable[[int], TaskState]:
        """Return a function for one request that gives an unfinished task's state, without looking for its due time."""
        cache = _RequestCache(self._context)
        return lambda key: self._unfinished_status(key, cache).state

    def _unfinished_status(self, key: int, cache: _RequestCache) -> TaskStatus:
        status = self._unclaimed_status(key, cache)
        claim = self._context.ledger.claim_of(key)
        if claim is None:
            return status
        node, is_open = cache.session_names(claim.session)
        why = cache.doubt_reasons.get(key, "") if claim.state is ClaimState.IN_DOUBT else ""
        return claimed_status(status, claim, is_open=is_open, node=node, why=why)

    def _unclaimed_status(self, key: int, cache: _RequestCache) -> TaskStatus:
        """Return an unfinished task's status as far as it is known without looking at its claim."""
        if self._sites.flow.in_flight.state(key) in IN_EXECUTOR:
            report = self._reports.progress(key)
            progress = None if report is None else ProgressView(done=report.done, total=report.total, note=report.note)
            return TaskStatus(key=key, state=TaskState.RUNNING, node=self._sites.of(key).name, progress=progress)
        if key in cache.on_other_nodes:
            node, progress = cache.on_other_nodes[key]
            return TaskStatus(key=key, state=TaskState.RUNNING, node=node, progress=progress)
        if (loss := self._gate.loss) is not None and is_outcome_lost(self._context.ledger, loss, key):
            return TaskStatus(key=key, state=TaskState.UNKNOWN, error=OUTCOME_LOST)
        is_unknown = key not in self._context.ledger.reserved_keys()
        return TaskStatus(key=key, state=TaskState.UNKNOWN if is_unknown else TaskState.WAITING)


def _lag_s(deadline: float) -> float:
    return min(RESULT_LAG_S, max(0.1, FETCH_SHARE * (deadline - time.monotonic())))


class _RequestCache:
    """The lookups that one query makes only once, and on demand."""

    def __init__(self, context: NodeContext) -> None:
        self._context = context
        self.session_names = SessionNames(context.ledger, context.settings.name)

    @cached_property
    def doubt_reasons(self) -> dict[int, str]:
        return {key: doubt.why for key, doubt in self._context.ledger.in_doubt().items()}

    @cached_property
    def on_other_nodes(self) -> dict[int, tuple[str, ProgressView | None]]:
        """The node and progress of each key that another node has recently reported as in flight."""
        found: dict[int, tuple[str, ProgressView | None]] = {}
        for news in self._context.others.news():
            found |= dict.fromkeys(news.in_flight, (news.name, None))
            found |= {key: (news.name, progress) for key, progress in news.progress.items()}
        return found
