"""Tracks the tasks that were dispatched to one executor, until each has finished or is given back to its queue.

`TaskLife` decides each task's steps, and `LifeDriver` makes its calls to the ledger and Kafka. `TasksInFlight` passes
dispatched records and cancellations to them, and offers the tasks that may start to the executor.

Only the flow thread changes this state. In each pass of its loop, it calls `receive`, dispatches, and calls `turn`.
"""

from __future__ import annotations

import logging
import random
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from itertools import chain, islice
from operator import attrgetter

from quorate.cluster.clocks import wall_clock_ms
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.kafka.writing.reliable_store import ReliableStore
from quorate.cluster.node.cancels.cancel_reporter import CancelReporter
from quorate.cluster.node.dispatch.instructions import AssignmentId
from quorate.cluster.node.flow.gathering import GATHERED_MAX, Gathering, Waits
from quorate.cluster.node.flow.inbox import FlowInbox, successes_of
from quorate.cluster.node.flow.node_state import AllInFlight, FlowContext, LiveNodeState
from quorate.cluster.node.history.history_buffer import HistoryBuffer
from quorate.cluster.node.lifecycle.events import (
    CancelsChanged,
    PermitsGranted,
    Revoked,
    RunAdopted,
    RunsAcknowledged,
    RunsLasted,
    Stopping,
    WorkerHeard,
)
from quorate.cluster.node.lifecycle.instructions import ReturnPermits
from quorate.cluster.node.lifecycle.life_driver import LifeDriver
from quorate.cluster.node.lifecycle.live_task import Record, State
from quorate.cluster.node.lifecycle.record_classifier import Arrival, RecordClassifier, Undecodable
from quorate.cluster.node.lifecycle.task_life import TaskLife
from quorate.cluster.node.lifecycle.terms import HandlerTerms
from quorate.cluster.node.limits.operator_rules import OperatorRules
from quorate.cluster.node.ordering.task_order import Pair
from quorate.cluster.node.permits.account import Account
from quorate.cluster.node.permits.task_permits import TaskPermits
from quorate.cluster.node.retries.retry_record import RetryPlanner
from quorate.cluster.node.submitting.unique_lookup import key_of_unique
from quorate.cluster.values.celery_revocations import with_verdicts
from quorate.cluster.values.formats.envelope import Envelope, decode_envelope, encode_key
from quorate.cluster.values.log.records import RawRecords, RecordOrigin
from quorate.executor import Capacity, ExecutorFull, ExecutorStopped, Guarantee, Outcome, Status, Task

OFFER_TASKS_MAX = 1000
CHECKED_WAIT_S = 1.0

_HANDLER_AND_KIND = attrgetter("handler", "kind")
_log = logging.getLogger(__name__)


class TasksInFlight:
    """Connects the state machine to the executor, the ledger and Kafka.

    Any thread may call `retried`, `died`, `envelope`, `origin`, `keys`, `unrecorded`, `needs_room` and `can_wait`.

    Attributes:
        life: The state machine.
        state: A view of the node's current state, such as which queues are paused.
        classifier: Decodes dispatched records, and decides which need a claim.
        settled: The records whose tasks have finished or were given back. The caller reads and clears this list.
        gathering: The successes that have not been passed to `life` yet.
        needs_slots: Whether a queued task may be waiting for a slot. The flow thread sets this after each turn.
        is_stopping: True once the node is stopping, after which nothing is offered to the executor.
    """

    def __init__(
        self,
        context: FlowContext,
        producer: TaskProducer,
        inbox: FlowInbox,
        history_buffer: HistoryBuffer,
        all_in_flight: AllInFlight,
        waits: Waits,
    ) -> None:
        settings, ledger, executor, wake = context.settings, context.ledger, context.executor, inbox.wake
        self._executor = executor
        self._ledger = ledger
        permits = TaskPermits(Account(context.permits))
        terms = HandlerTerms(executor.handlers, Guarantee(settings.guarantee))
        self.life = TaskLife(permits, context.timings)
        self.state = LiveNodeState(context, self.life, all_in_flight, permits, terms)
        self.is_stopping = False
        self.classifier = RecordClassifier(terms, ledger, context.limits.rules)
        retry_planner = RetryPlanner(
            settings.prefix,
            handlers=executor.handlers,
            node=settings.name,
            random=random.Random().random,
            has_other_code=lambda *arguments: context.directory().has_other_code(*arguments),
        )
        self._cancels = CancelReporter(context.cancels, ledger, executor, self.life, wake=wake)
        self._driver = LifeDriver(
            ledger,
            executor,
            self.life,
            retry_planner,
            ReliableStore(producer, wake),
            history_buffer,
            wake=wake,
            result_floor=context.result_floor,
            on_results=context.fresh_results.add,
            lane_of=self.state.lane,
        )
        self.adopt_interrupted = self._cancels.adopt_interrupted
        self.settled = self._driver.settled
        self.gathering = Gathering(self.life.record)
        self._waits = waits
        self.needs_slots = True
        self._pending: list[Task] = []  # tasks for which the executor has no capacity yet
        self._is_executor_full = False
        self._received_s = 0.0  # at the last `receive`; the outcomes in the next turn are no older
        self._offered_under: OperatorRules | None = None  # the rules at the last `_offer`

    def __len__(self) -> int:
        return len(self.life)

    @property
    def counters(self) -> dict[str, int]:
        return {
            **self._driver.counters,
            "stray_words": self.life.stray_count,  # events that were invalid in their task's state
            "mark_retries": self._driver.ledger_retries,
            "store_retries": self._driver.store.retries,
        }

    @property
    def unwritten_bytes(self) -> int:
        return 2 * self._driver.store.pending_bytes  # the Kafka library has a copy

    def retried(self) -> dict[str, int]:
        """Return the number of retries by handler."""
        return dict(self._driver.failures.retried)

    def died(self) -> Counter[str]:
        """Return the number of dead-lettered tasks by handler."""
        return Counter(dict(self._driver.failures.dead))

    def envelope(self, key: int) -> Envelope | None:
        """Return the decoded record of a task in flight, or None."""
        record = self.life.record(key)
        return None if record is None else decode_envelope(record.value)

    def origin(self, key: int) -> RecordOrigin | None:
        """Return the queue and the partition of a task in flight, or None."""
        record = self.life.record(key)
        return None if record is None else record.origin

    def keys(self, count: int) -> list[int]:
        """Return up to `count` keys in flight, the oldest first."""
        return list(islice(tuple(self.life.keys()), count))  # the copy is atomic

    def adopt(self, run: RunAdopted, now: float) -> None:
        self._driver.handle(run, now)

    def acknowledged(self, keys: Sequence[int], now: float) -> None:
        self._driver.handle(RunsAcknowledged(keys=keys), now)

    def lasted(self, keys: Sequence[int], now: float) -> None:
        self._driver.handle(RunsLasted(keys=keys), now)

    def worker_heard(self, at_s: float, now: float) -> None:
        self._driver.handle(WorkerHeard(at_s=at_s), now)

    def apply_cancellations(self, now: float) -> None:
        """Apply changes in the set of cancelled tasks.

        Call this first in each turn, so that no task starts after the node has acknowledged its cancellation.
        """
        if self._cancels.refresh():
            self._release_gathered(now)
            self._driver.handle(CancelsChanged(keys=self._cancels.unwanted()), now)

    def deliver(self, events: Iterable[Arrival], now: float) -> None:
        """Take over the records that `classifier` has decoded."""
        for event in events:
            if isinstance(event, Undecodable):
                self._driver.dead_letter(event)
            else:
                self._driver.handle(event, now)

    def done(self, keys: Sequence[int], run_s: Mapping[int, float], now: float) -> None:
        """Handle runs that returned None. `run_s` has the run times of those that took a millisecond or more."""
        self._cancels.ended(keys)
        if self._gathers(keys, now):
            self.gathering.add(
                (Outcome(key, key, Status.DONE, wall_s=run_s.get(key, 0.0)) for key in keys), self._received_s, now
            )
        else:
            self._driver.succeeded(keys, run_s, now)

    def ended(self, outcomes: Sequence[Outcome], now: float) -> None:
        """Handle any other outcomes of runs and checks."""
        self._cancels.ended([outcome.key for outcome in outcomes if outcome.status is not Status.RETURNED])
        if self._gathers(successes_of(outcomes), now):
            self.gathering.add(outcomes, self._received_s, now)
        else:
            self._driver.ended(outcomes, now)

    def needs_room(self) -> bool:
        return self.needs_slots or bool(self._pending)

    def can_wait(self, keys: Sequence[int]) -> bool:
        """Return whether these successes can wait for the next turn, without holding up a permit or a worker."""
        if not self._can_gather(keys, self._received_s) or any(map(self.state.permits.__contains__, keys)):
            return False
        if not self.needs_room():
            return True
        capacity, tasks = self._executor.capacity(), (each.task for each in filter(None, map(self.life.record, keys)))
        return all(capacity.is_stocked(*name) for name in {(task.handler, task.kind) for task in tasks})

    def _gathers(self, keys: Sequence[int], now: float) -> bool:
        """Note these successes, and return whether to gather them."""
        if len(keys) < GATHERED_MAX:
            self._waits.succeeded(filter(None, map(self.life.record, keys)), now)
        return self._can_gather(keys, now)

    def _can_gather(self, keys: Sequence[int], now: float) -> bool:
        """Return whether nothing is waiting for these successes: no caller, successor or cancellation."""
        return 0 < len(keys) < GATHERED_MAX and all(
            (record := self.life.record(key)) is not None
            and self._waits.can_wait(record, now)
            and not self._cancels.is_cancelled(key)
            for key in keys
        )

    def _release_gathered(self, now: float) -> None:
        if self.gathering.outcomes:
            self._driver.ended(self.gathering.take(), now)

    def wait_s(self, now: float, longest_s: float) -> float:
        """Return how long the flow thread may sleep before the next `turn`, at most `longest_s`."""
        return self._driver.wait_s(now, min(longest_s, max(0.0, self.gathering.due_s - now)))

    def awaiting_permits(self) -> list[RawRecords]:
        """Refund the permits of tasks that have started waiting for their check, and return the tasks that need one."""
        records: list[Record] = []
        for change in self._driver.permit_changes:
            if isinstance(change, ReturnPermits):
                self.state.permits.give_up(change.keys)
            else:
                records += (each for each in change.records if self._awaits_permit(each.task.key))
        self._driver.permit_changes.clear()
        return [RawRecords(each.origin, [encode_key(each.task.key)], [each.value], [each.offset]) for each in records]

    def permit(self, keys: Iterable[int], now: float) -> None:
        """Run the tasks that have waited for their permits, unless they were cancelled or revoked meanwhile."""
        self._driver.handle(PermitsGranted(keys=list(filter(self._awaits_permit, keys))), now)

    def withdraw(self, keys: Iterable[int], status: Status, now: float) -> None:
        """End the wait of tasks that will get no permit, as if the executor had refused them with `status`."""
        error = "it expired while it waited for its limits" if status is Status.EXPIRED else None
        self._driver.ended([Outcome(key, key, status, error=error) for key in keys if self._awaits_permit(key)], now)

    def _awaits_permit(self, key: int) -> bool:
        return self.life.state(key) is State.AWAITING_PERMIT

    def revoke(self, assignment_id: AssignmentId, now: float) -> None:
        """Stop starting the tasks of a partition or loan that has ended, and claim the running ones."""
        self._release_gathered(now)
        self._driver.handle(Revoked(assignment_id=assignment_id), now)

    def stopping(self, now: float) -> None:
        """Give back the tasks that have not started, because the node is stopping."""
        self._release_gathered(now)
        self._driver.handle(Stopping(), now)

    def receive(self, now: float) -> list[Pair]:
        """Process the answers of Kafka and the ledger. Return the orders and keys of the ordered tasks to be marked."""
        self._received_s = now
        self._driver.receive(now)
        if not (marking := self._driver.marking):
            return []
        self._driver.marking = []
        records = filter(None, (self.life.record(key) for key, _ in marking))
        return [(decode_envelope(each.value).order, each.task.key) for each in records if each.origin.queue.ordered]

    def turn(self, now: float, *, has_mark_waiters: bool, has_backlog: bool) -> None:
        """Send new calls, and offer the tasks that may start.

        `has_mark_waiters` says whether anything may be waiting for a mark, such as a client that wants a result.
        `has_backlog` says whether more tasks are waiting to start on this node.
        """
        is_last = not has_backlog and len(self.gathering.outcomes) >= len(self.life)  # no other task is in flight
        if now >= self.gathering.due_s or (is_last and not self.gathering.are_fresh) or self.is_stopping:
            self._release_gathered(now)
        self._driver.send(now, has_mark_waiters=has_mark_waiters or self.is_stopping)
        self._offer(now)
        self._cancels.turn(now)
        self._driver.failures.turn(now, is_stopping=self.is_stopping)

    def capacity(self) -> Capacity:
        """Return the executor's capacity, less the tasks that were delivered and have not been offered yet."""
        capacity = self._executor.capacity()
        ready = map(_HANDLER_AND_KIND, chain(self._pending, self._driver.unclaimed_runs, self._driver.runs))
        for (handler, kind), count in chain(self._driver.starting.items(), Counter(ready).items()):
            capacity.reserve(handler, kind, count)
        return capacity

    def waiting(self) -> Counter[tuple[str, str]]:
        """Return how many delivered tasks wait for capacity in the executor, by handler and kind."""
        return Counter(map(_HANDLER_AND_KIND, self._pending))

    def _offer(self, now: float) -> None:
        """Offer the ready tasks to the executor.

        Those that must not start any more are treated as if the executor had returned them without running them, and so
        are all tasks while the node stops.
        """
        driver, rules = self._driver, self.state.rules
        claimed, unclaimed = self._pending + driver.runs, driver.unclaimed_runs
        self._pending, driver.unclaimed_runs, driver.runs = [], [], []
        # Unclaimed tasks were dispatched since the last call, so only new rules can apply to them.
        has_new_rules, self._offered_under = rules is not self._offered_under, rules
        claimed, returned = self._last_look(claimed, rules)
        runs, also_returned = self._last_look(unclaimed, rules if has_new_rules else None)
        returned += also_returned
        if self.state.predecessors and not self.is_stopping:
            claimed = self._delay_successors(claimed, returned)
        checked_at, self.state.checked_at = self.state.checked_at, {}
        runs = (
            claimed
            if self.is_stopping or not claimed
            else self._delay_checked_tasks(claimed, returned, checked_at, now)
        ) + runs
        while runs and not self.is_stopping:
            try:
                self._executor.offer(with_verdicts(runs[:OFFER_TASKS_MAX], self._key_of_unique))
                del runs[:OFFER_TASKS_MAX]
                self._is_executor_full = False
            except ExecutorFull as error:
                if not self._is_executor_full:
                    _log.warning("executor_full", extra={"tasks": len(runs), "error": str(error)})
                self._pending = self._pending + runs
                self._is_executor_full = True
                runs = []
            except ExecutorStopped:
                if not self.is_stopping:
                    raise
        if runs or returned:  # `runs` is empty by now, unless the node is stopping
            self.ended([Outcome(task.seq, task.key, Status.RETURNED) for task in runs + returned], now)

    def _key_of_unique(self, value: str) -> int:
        return key_of_unique(self._ledger, value, wall_clock_ms())

    def _last_look(self, tasks: list[Task], rules: OperatorRules | None) -> tuple[list[Task], list[Task]]:
        """Split tasks into those that may start, and those that were cancelled, purged or paused, or lack a permit.

        A task can wait for its claim, its check, its permit and a slot after it was dispatched. This is the one place
        that follows all of those waits. Purges and pauses are examined only if `rules` are given.
        """
        runs, stopped = self._cancels.split_cancelled(tasks)
        permits = self.state.permits
        if rules is not None and not rules.stops_tasks:
            rules = None
        if not (runs and (permits or rules)):
            return runs, stopped
        allowed: list[Task] = []
        for task in runs:
            is_allowed = permits.may_start(task) and not (rules and self._is_paused_or_purged(task.key, rules))
            (allowed if is_allowed else stopped).append(task)
        return allowed, stopped

    def _is_paused_or_purged(self, key: int, rules: OperatorRules) -> bool:
        if (record := self.life.record(key)) is None:
            return False
        queue = record.origin.queue
        return self.state.is_paused(queue) or (
            not rules.is_plain(queue.handler, queue.tenant)
            and rules.is_purged(queue.handler, queue.lane, decode_envelope(record.value).submitted_ms, queue.tenant)
        )

    def _delay_successors(self, runs: Sequence[Task], returned: list[Task]) -> list[Task]:
        """Return the tasks without those whose predecessor is unfinished.

        Such a task waits in `_pending` while the predecessor is being marked, and is otherwise appended to `returned`.
        """
        ready: list[Task] = []
        for task in runs:
            predecessor = self.state.predecessors.get(task.key)
            if predecessor is None or self._ledger.executed([predecessor])[0]:
                ready.append(task)
            else:
                is_marking = self.state.in_flight.state(predecessor) is State.MARKING
                (self._pending if is_marking else returned).append(task)
        return ready

    def _delay_checked_tasks(
        self, runs: Sequence[Task], returned: list[Task], checked_at: Mapping[int, float], now: float
    ) -> list[Task]:
        """Return the tasks to offer now, without the checked tasks for which no worker slot is free.

        A check may run before a retry, or before every attempt. A checked task that had to queue in the executor could
        be returned unstarted, and would need another check each time. It therefore waits in `_pending` for the next
        free slot.

        It is appended to `returned` instead if it can no longer run here. So is one that has waited for `CHECKED_WAIT_S`
        since `checked_at`, because another node may be idle, unless that node would have to wait for `settle_s` again.
        """
        capacity = self._executor.capacity()
        ready: list[Task] = []
        for task in runs:
            record = self.life.record(task.key)
            if record is None or (task.attempt == 1 and not record.terms.is_always_checked):
                ready.append(task)  # needs no check
            elif not self.state.can_run(record.origin.queue):
                returned.append(task)
            elif capacity.room(task.handler, task.kind) > 0:
                capacity.reserve(task.handler, task.kind, 1)
                ready.append(task)
            elif not record.terms.settle_s and now - checked_at.get(task.key, now) > CHECKED_WAIT_S:
                returned.append(task)
            else:
                self.state.checked_at[task.key] = checked_at.get(task.key, now)
                self._pending.append(task)
        return ready
