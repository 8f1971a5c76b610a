"""The tasks of an in-memory test cluster: a queue in place of Kafka, and the node's own logic for every decision.

Submits are validated and encoded by the functions that a real node uses. There are no node failures, and a limit
holds tasks back only while it is paused. Each task is stored as the Kafka record that a node would write.

This module calls no handlers. `TaskRuns` (`task_runs.py`) does, in this loop:

1. `begin_attempt` creates a `Delivery`, which takes the task through the node's state machine, and returns a *step*.
2. The caller executes the step and passes its outcome to `finish_step`, which returns the next step, if any.

A step is either a run of the handler or a check.
"""

from __future__ import annotations

import heapq
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from quorate.cluster.node.cancels.cancel_answer import (
    LedgerFacts,
    answer_until_checked,
    can_mark_cancelled,
    decide_answer,
    needs_check,
)
from quorate.cluster.node.dependencies.dead_hooks import hook_envelope
from quorate.cluster.node.dependencies.links import Link, answer_for_used_up_key, duplicate_link
from quorate.cluster.node.dependencies.verdict import Cancel, Fail, Replace, Start, Wait, WaitForRetry, judge, rewritten
from quorate.cluster.node.descriptions import ended_run
from quorate.cluster.node.lifecycle.events import (
    CancelsChanged,
    CheckAnswered,
    RecordsArrived,
    RunsEnded,
    RunsSucceeded,
)
from quorate.cluster.node.lifecycle.failed_runs import ENDINGS, dead_record, describe_end, retry_record
from quorate.cluster.node.lifecycle.instructions import Doubt, StoreDead, StoreResults, StoreRetry
from quorate.cluster.node.lifecycle.live_task import Ending, Record
from quorate.cluster.node.lifecycle.record_classifier import RecordClassifier
from quorate.cluster.node.lifecycle.terms import HandlerTerms
from quorate.cluster.node.limits.limit_pauses import FOREVER_MS, LimitPauses
from quorate.cluster.node.limits.operator_rules import NO_RULES, OperatorRules
from quorate.cluster.node.members.handler_directory import HandlerDirectory
from quorate.cluster.node.ordering.bursts import BurstTable
from quorate.cluster.node.permits.needs import needs_of
from quorate.cluster.node.retries.retry_record import RetryPlanner, encode_copy, last_error, last_traceback, setbacks_of
from quorate.cluster.node.submitting.known_handlers import KnownHandlers
from quorate.cluster.node.task_status.claim_status import STATES, claimed_status, ended_status, task_counts
from quorate.cluster.testing.delivery import Delivery, StoreInstruction
from quorate.cluster.testing.memory_bursts import MemoryBursts
from quorate.cluster.values.dependencies import dependencies_of
from quorate.cluster.values.errors import RecordError, Refused
from quorate.cluster.values.formats.delayed_record import Delayed, decode_delayed
from quorate.cluster.values.formats.envelope import DOOMED, decode_envelope, encode_key, tenant_of
from quorate.cluster.values.formats.history_block import EndedRun, RunState
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.records import RawRecords, RecordOrigin
from quorate.cluster.values.refusals import encode_new_task, unique_in_use_message, unique_until_ms
from quorate.cluster.values.task import (
    UNIQUE_VALUE,
    Cancellation,
    NewTask,
    Submitted,
    TaskCounts,
    TaskState,
    TaskStatus,
)
from quorate.cluster.values.timing import times_of
from quorate.consensus import SessionView, SingleLedger, operations
from quorate.executor import Guarantee, Handler, HandlerError, Status, Task, encode_value, fault_of
from quorate.executor import Outcome as RunOutcome
from quorate.executor.internal_api import call_shape, check_name, check_outcome, size_after

NODE = "memory"
ENCODED_NONE = encode_value(None)


@dataclass(slots=True, kw_only=True)
class StoredTask:
    """An unfinished task. `value` is its newest encoded record."""

    key: int
    value: bytes
    priority: str
    when_due: str  # the submit option of a delayed task: "run", "requeue", or "" for the default
    due_ms: int
    # Tasks that share an order key run one at a time, oldest first. This is the digest of that key, or 0 for none.
    order_digest: int = 0
    is_blocked: bool = False  # by its dependencies
    doubt_reason: str = ""
    run_s: float = 0.0  # duration of its last run


class _NoDeaths:
    """The ledger reads with which a node looks for the deaths of other nodes. There are none here."""

    def sessions(self) -> list[SessionView]:
        return []

    def binding(self, value: str) -> None:
        return None


class MemoryTasks:
    """The task queue. Not thread-safe.

    `now_ms` returns the wall clock, rounded up. `on_dead` receives the key and the dead-letter record of a task.
    `unfinished` holds the tasks that have no outcome yet, by key.
    """

    def __init__(
        self,
        ledger: SingleLedger,
        bursts: BurstTable,
        pauses: LimitPauses,
        handlers: Mapping[str, Handler],
        *,
        now_ms: Callable[[], int],
        on_dead: Callable[[int, bytes], None],
    ) -> None:
        self._ledger = ledger
        self._handlers = handlers
        self._now_ms = now_ms
        self._on_dead = on_dead
        self._bursts = MemoryBursts(ledger, bursts, now_ms)
        self._pauses = pauses
        self.known = KnownHandlers(handlers, HandlerDirectory, lambda: NO_RULES, tuple, Guarantee.AT_LEAST_ONCE)
        self._retry_planner = RetryPlanner(NODE, handlers=handlers, node=NODE, random=lambda: 0.0)
        self._classifier = RecordClassifier(HandlerTerms(handlers), _NoDeaths(), OperatorRules)
        self.unfinished: dict[int, StoredTask] = {}
        self._deliveries: dict[int, Delivery] = {}  # the attempts in progress, by key
        self._cancelling: set[int] = set()  # the keys that are being cancelled
        # For each order digest, the keys of its unfinished tasks, oldest first. The inner dict is an ordered set.
        self._keys_by_order: dict[int, dict[int, None]] = {}
        self._due: list[tuple[int, int]] = []  # a heap of (due time, key); some of the tasks may have finished since
        self._dependents: dict[int, dict[int, None]] = {}  # the blocked keys, by the keys that they watch
        self.lost: dict[int, str] = {}  # the dead tasks that were discarded
        self._results: dict[int, bytes] = {}
        self._dead_letters: dict[int, StoreDead] = {}
        self.ended_runs: list[EndedRun] = []  # in the order in which they ended

    def refusal_or_options(self, task: NewTask) -> Submitted | Mapping[str, object]:
        """Validate a task as a node does. Return the refusal, or the envelope options for its guarantee."""
        call = call_shape(task.arguments)
        options = self.known.options_or_refusal(
            task.handler, call, task.priority, task.guarantee, task.unsure, awaits_handler=task.awaits_handler
        )
        if isinstance(options, Submitted):
            return replace(options, key=task.key)
        return self.known.refuse_task(task, self._now_ms(), self._ledger.reserved_keys(), is_behind=False) or options

    def submit(self, task: NewTask) -> Submitted:
        """Validate and queue a task, unless its idempotency key (`unique`) already belongs to another."""
        now_ms, options = self._now_ms(), self.refusal_or_options(task)
        if isinstance(options, Submitted):
            return options
        if task.is_key_known and (answer := answer_for_used_up_key(task, self._ledger)):
            return answer
        key = task.key or self._ledger.reserve(1).start
        try:
            due_ms, expires_ms = times_of(task, now_ms)
            value = encode_new_task(task, options, now_ms, expires_ms, with_tenant=True)
        except RecordError as error:
            return Submitted(key=key, error=str(error), code="too-large")
        if task.debounce_key:
            return self._bursts.submit(task, value, partial(self._store_revision, task))
        if task.unique:
            until_ms = unique_until_ms(task, due_ms or now_ms)
            fingerprint = self.known.fingerprint(task)
            bind = operations.bind(UNIQUE_VALUE + task.unique, key, until_ms, fingerprint.number)
            bound = self._ledger.perform(bind, now_ms=now_ms)
            if conflict := fingerprint.conflict(bound.fingerprint, bound.key):
                return Submitted(key=key, error=conflict, code="unique-conflict")
            if (owner_key := bound.key) != key:
                if task.is_key_known and not self.has(key):
                    self.link(duplicate_link(key, owner_key, until_ms, now_ms))
                    self._ledger.perform(operations.cancel([key]))
                    self.wake_dependents(key)
                return Submitted(key=owner_key, was_bound=True)
        if key not in self.unfinished and self._ledger.outcome(key) is None:  # a repeated submit is the same task
            self.store(key, value, task.priority, task.when_due, due_ms)
        return Submitted(key=key)

    def _store_revision(self, task: NewTask, key: int, record: Delayed) -> None:
        """Queue a debounced task, in place of its earlier record."""
        if key in self.unfinished:
            self._remove_due(key)
        self.store(key, record.value, task.priority, task.when_due, record.due_ms)

    def _remove_due(self, key: int) -> None:
        self._due = [(due_ms, other) for due_ms, other in self._due if other != key]
        heapq.heapify(self._due)

    def free_unique(self, value: str) -> int:
        """Free an idempotency key and return its task's key. Raises `Refused` if that task has not ended."""
        key, is_free = self._ledger.unbind(UNIQUE_VALUE + value, now_ms=self._now_ms())
        if not is_free:
            raise Refused(unique_in_use_message(value, key))
        return key

    def store(self, key: int, value: bytes, priority: str, when_due: str = "", due_ms: int | None = None) -> None:
        """Queue an encoded task without validating it. By default, it is due now."""
        stored = StoredTask(
            key=key,
            value=value,
            priority=priority,
            when_due=when_due,
            due_ms=self._now_ms() if due_ms is None else due_ms,
            order_digest=decode_envelope(value).order,
        )
        self.unfinished[key] = stored
        if stored.order_digest:
            self._keys_by_order.setdefault(stored.order_digest, {})[key] = None
        self._judge(stored)

    def link(self, link: Link) -> None:
        self._ledger.confirm(link.value, self._ledger.bind(*link, now_ms=self._now_ms()))

    def wake_dependents(self, key: int) -> None:
        """Judge the tasks that wait for `key` again, because it has finished, or was retried or discarded."""
        for task in filter(None, map(self.unfinished.get, self._dependents.pop(key, ()))):
            if task.is_blocked:
                self._judge(task)

    def _judge(self, task: StoredTask) -> None:
        """Queue a task, unless its dependencies block or cancel it."""
        envelope, task.is_blocked = decode_envelope(task.value), False
        dependencies = dependencies_of(envelope.options)
        match verdict := judge(dependencies, self._ledger, self.lost) if dependencies else Start():
            case Wait() | WaitForRetry():
                task.is_blocked = True
                for key in [verdict.key] if isinstance(verdict, Wait) else verdict.keys:
                    self._dependents.setdefault(key, {})[task.key] = None
                if envelope.expires_ms:
                    heapq.heappush(self._due, (envelope.expires_ms, task.key))
            case Cancel():
                self.cancel(task.key)
            case Replace() | Fail():
                task.value, is_dependent = rewritten(envelope, verdict)
                if is_dependent:
                    self._judge(task)
                else:
                    heapq.heappush(self._due, (task.due_ms, task.key))
            case Start():
                heapq.heappush(self._due, (task.due_ms, task.key))

    def make_due(self, key: int) -> bool:
        """Make a delayed task or a retry due now. Return False for any other key."""
        task, now_ms = self.unfinished.get(key), self._now_ms()
        if task is None or task.due_ms <= now_ms or self._is_taken(key):
            return False
        self._remove_due(key)
        heapq.heappush(self._due, (now_ms, key))
        task.due_ms = now_ms
        return True

    def take_due(self) -> list[int]:
        """Return the keys that have become due since the last call, earliest first."""
        now_ms, found = self._now_ms(), list[int]()
        while self._due and self._due[0][0] <= now_ms:
            _, key = heapq.heappop(self._due)
            if not (until_ms := self.paused_until_ms(key)):
                found.append(key)
            elif until_ms != FOREVER_MS:
                heapq.heappush(self._due, (until_ms, key))
        return found

    def reschedule(self) -> None:
        """Make `take_due` examine every task again, because a limit was paused or resumed."""
        self._due = sorted((task.due_ms, key) for key, task in self.unfinished.items())

    def paused_until_ms(self, key: int) -> int:
        """Return when the pauses of a task's named limits end, or 0 if there are none."""
        if not self._pauses or key not in self.unfinished:
            return 0
        envelope, now_ms = decode_envelope(self.unfinished[key].value), self._now_ms()
        declared = self._handlers[envelope.handler].limits if envelope.handler in self._handlers else ()
        needs = needs_of(envelope.handler, tenant_of(envelope.options), declared, NO_RULES, NODE)
        return max((self._pauses.until_ms(need.name, need.tenant, now_ms) for need in needs), default=0)

    def next_ms(self) -> int | None:
        """Return the earliest due time in the queue, in milliseconds, or None if the queue is empty."""
        while self._due and self._due[0][1] not in self.unfinished:
            heapq.heappop(self._due)
        return self._due[0][0] if self._due else None

    def waiting(self) -> list[int]:
        """Return the keys of the tasks that can start now."""
        return [key for key in self.unfinished if self.is_runnable(key, early=False)]

    def has(self, key: int) -> bool:
        return key in self.unfinished or self._ledger.outcome(key) is not None

    def running(self) -> set[int]:
        return set(self._deliveries)

    def is_runnable(self, key: int, *, early: bool) -> bool:
        """Return whether the task's next attempt can start now. `early` ignores its due time and paused limits."""
        task = self.unfinished.get(key)
        if task is None or (task.is_blocked and not 0 < decode_envelope(task.value).expires_ms <= self._now_ms()):
            return False
        if task.order_digest and key != next(iter(self._keys_by_order[task.order_digest])):
            return False  # an older task with the same order key is unfinished
        return not self._is_taken(key) and (early or (task.due_ms <= self._now_ms() and not self.paused_until_ms(key)))

    def handler_of(self, key: int) -> str:
        return decode_envelope(self.unfinished[key].value).handler

    def batch_of(self, key: int, others: Iterable[int]) -> list[int]:
        """Return `key` and those of `others` that run in one call with it, or [] if it has no batch handler."""
        declared = self._handlers.get(self.handler_of(key))
        if declared is None or declared.batch is None:
            return []
        batch = declared.batch

        def batch_traits(other: int) -> tuple[str, str, int]:
            """Return what the tasks of one batch must share: the handler, the kind and the largest batch size."""
            envelope = decode_envelope(self.unfinished[other].value)
            return envelope.handler, envelope.kind, size_after(batch, setbacks_of(envelope.options))

        wanted, keys = batch_traits(key), {key: None}  # the dict is an ordered set
        _, _, size_max = wanted
        for other in others:
            if len(keys) == size_max:
                break
            if self.is_runnable(other, early=False) and batch_traits(other) == wanted:
                keys[other] = None
        return list(keys)

    def begin_attempt(self, key: int) -> Task | None:
        """Start an attempt and return its first step, or None if nothing needs to run."""
        self._bursts.start(key, self.unfinished[key].value)
        delivery = self._deliveries[key] = Delivery(
            self._read(self.unfinished[key]), self._ledger, self._store_outcome, self._cancelling
        )
        return self._next_step(delivery)

    def abort_attempt(self, key: int) -> None:
        """Report that the test itself cut the run off, for example with a keyboard interrupt."""
        self._deliveries[key].abort()
        self._next_step(self._deliveries[key])

    def finish_step(self, key: int, outcome: RunOutcome) -> Task | None:
        """Report the outcome of the pending step. Return the next step of the same attempt, if any."""
        delivery = self._deliveries[key]
        self.unfinished[key].run_s = outcome.wall_s
        if delivery.is_check:
            name = delivery.record.task.handler
            checked = check_outcome(outcome, name, self._handlers[name].check_handler()).checked
            assert checked is not None, "every outcome of a check is an answer"
            delivery.finish(CheckAnswered(key=key, answer=checked.answer, why=checked.why))
        elif outcome.status is Status.DONE:
            delivery.finish(RunsSucceeded(keys=[key], results=[outcome.result] if outcome.result else ()))
        else:
            ending = Ending.FAILED if outcome.status is Status.UNKNOWN_HANDLER else ENDINGS[outcome.status]
            run_end = describe_end(ending, outcome, delivery.record, self._retry_planner)
            if run_end.retry_after_s and fault_of(outcome).after_s is None:
                # Skip the backoff. A test waits only for delays that the handler asked for.
                run_end = run_end._replace(retry_after_s=0.0)
            delivery.finish(RunsEnded(endings=[run_end]))
        return self._next_step(delivery)

    def _read(self, task: StoredTask) -> Record:
        """Read the record as a node does."""
        origin = RecordOrigin(
            QueueId(self.handler_of(task.key), priority=task.priority), topic=NODE, partition=0, assignment=0
        )
        records = RawRecords(origin, keys=[encode_key(task.key)], values=[task.value], offsets=[0])
        [event] = self._classifier.events(records, claims={})
        is_doomed = DOOMED in decode_envelope(task.value).options
        if not isinstance(event, RecordsArrived) or (event.records[0].disposal is not None and not is_doomed):
            name = self.handler_of(task.key)
            raise HandlerError(
                f"handler {name!r} was removed, or its guarantee changed, after task {task.key} was submitted"
            )
        return event.records[0]

    def _next_step(self, delivery: Delivery) -> Task | None:
        """Return the step that the delivery waits for. If there is none, the attempt is over, so drop the delivery."""
        key, task = delivery.record.task.key, delivery.pending
        if task is None:
            del self._deliveries[key]
            self._remove_if_finished(key)
            return None
        if delivery.is_check:
            return task._replace(handler=check_name(task.handler))
        if task.expires_ms and (late_ms := self._now_ms() - task.expires_ms) >= 0:
            error = f"the task was skipped because it had not begun when it expired, {late_ms / 1000:.3g} s ago"
            return self.finish_step(key, RunOutcome(key, key, Status.EXPIRED, error=error))
        return task

    def _store_outcome(self, instruction: StoreInstruction, record: Record) -> None:
        """Keep in memory what a node would store: a result, a retry, a dead letter or the reason for a doubt."""
        task = self.unfinished[record.task.key]
        match instruction:
            case StoreResults(results=[result]):
                self._results[task.key] = result
            case StoreRetry():
                envelope = decode_envelope(record.value)
                retry = retry_record(instruction, record, envelope, self._retry_planner, self._now_ms())
                delayed = decode_delayed(retry.value)
                self._record_run(task, RunState.FAILED, instruction.error, again_ms=delayed.due_ms)
                task.value, task.due_ms = delayed.value, delayed.due_ms
                self._judge(task)
            case StoreDead():
                self._dead_letters[task.key] = instruction
                envelope = decode_envelope(record.value)
                self._on_dead(task.key, dead_record(instruction, record, envelope, self._retry_planner, self._now_ms()))
                declared = self._handlers.get(envelope.handler)
                if hook := hook_envelope(declared, task.key, envelope, instruction.error, self._now_ms()):
                    self.store(self._ledger.reserve(1).start, encode_copy(hook), "normal")
            case Doubt(why=why):
                task.doubt_reason = why
                self._record_run(task, RunState.IN_DOUBT, why)

    def _remove_if_finished(self, key: int) -> None:
        if (outcome := self._ledger.outcome(key)) is not None and (task := self.unfinished.pop(key, None)) is not None:
            self._cancelling.discard(key)
            self._bursts.finish(key)
            self._record_run(
                task, RunState(outcome), self._dead_letters[key].reason if key in self._dead_letters else ""
            )
            if task.order_digest:
                self._release_successor(task)
            self.wake_dependents(key)

    def _release_successor(self, task: StoredTask) -> None:
        """Remove a finished task from its order key's queue, and let the next task there become due."""
        keys = self._keys_by_order[task.order_digest]
        del keys[task.key]
        if not keys:
            del self._keys_by_order[task.order_digest]
        else:
            first = self.unfinished[next(iter(keys))]
            heapq.heappush(self._due, (first.due_ms, first.key))

    def _is_taken(self, key: int) -> bool:
        """Return whether the task is running or in doubt."""
        claim = self._ledger.claim_of(key)
        return key in self._deliveries or (claim is not None and claim.standing())

    def _record_run(self, task: StoredTask, state: RunState, error: str, *, again_ms: int = 0) -> None:
        """Add a run to the history. `again_ms` is when its retry is due."""
        envelope, now_ms = decode_envelope(task.value), self._now_ms()
        # A retry without a delay may be due before `now_ms`, and the run must not appear to end after that.
        ended_ms, hidden = min(now_ms, again_ms or now_ms), self.known.hidden(envelope.handler)
        run = ended_run(task.key, envelope, hidden, state, envelope.after + 1, ended_ms, task.run_s, error, again_ms)
        self.ended_runs.append(run)

    def status(self, key: int, *, with_result: bool = False) -> TaskStatus:
        outcome = self._ledger.outcome(key)
        if outcome is not None:
            state = STATES.get(outcome, TaskState.DEAD)
            if state is TaskState.DEAD:
                dead_letter = self._dead_letters[key]
                return TaskStatus(
                    key=key, state=state, error=dead_letter.reason, error_classes=tuple(dead_letter.classes)
                )
            if state is not TaskState.DONE:
                return ended_status(key, state, self._ledger)
            result = self._results.get(key, ENCODED_NONE) if with_result else None
            return TaskStatus(key=key, state=state, result=result)
        task = self.unfinished.get(key)
        if task is None:
            was_issued = key in self._ledger.reserved_keys()
            return TaskStatus(key=key, state=TaskState.WAITING if was_issued else TaskState.UNKNOWN)
        waiting, claim = TaskStatus(key=key, state=TaskState.WAITING), self._ledger.claim_of(key)
        if claim is None and key in self._deliveries:
            return TaskStatus(key=key, state=TaskState.RUNNING, attempt=1, node=NODE)
        if task.due_ms > self._now_ms():
            # A task with a claim has already run, so it waits for a retry. `claimed_status` sets its state below.
            state = TaskState.DELAYED if claim is None else TaskState.WAITING
            envelope = decode_envelope(task.value)
            waiting = TaskStatus(
                key=key,
                state=state,
                due_ms=task.due_ms,
                when_due=task.when_due or "run",
                error=last_error(envelope) or None,
                traceback=last_traceback(envelope),
            )
        return (
            waiting if claim is None else claimed_status(waiting, claim, is_open=True, node=NODE, why=task.doubt_reason)
        )

    def count(self, keys: Sequence[range]) -> tuple[TaskCounts, Sequence[int]]:
        """Return the number of tasks in each state, and the keys of the unfinished ones."""
        by_outcome, unfinished_keys = self._ledger.tally(keys)
        states = Counter(self.status(key).state for key in unfinished_keys)
        return task_counts(by_outcome, len(unfinished_keys), states), unfinished_keys

    def cancel(self, key: int) -> Cancellation:
        """Cancel a task: immediately if it is not running, otherwise through its delivery."""
        before = self._ledger_facts(key)
        if key in self.unfinished:
            self._cancelling.add(key)
        if key in self._deliveries:
            self._deliveries[key].handle(CancelsChanged(keys=self._cancelling))
        started = {key: self._ledger.session} if key in self._deliveries else {}  # as a node would report it
        if can_mark_cancelled(before, started, _this_node):  # the task is not running
            if key in self.unfinished and needs_check(decode_envelope(self.unfinished[key].value)):
                self.make_due(key)
                return answer_until_checked(key, before.attempt, is_due=True)
            self._ledger.perform(operations.cancel([key]))
            self._remove_if_finished(key)
        attempt = max(before.attempt, int(key in started))
        return decide_answer(self._ledger_facts(key), started, _this_node, silent_nodes=(), attempt=attempt)

    def _ledger_facts(self, key: int) -> LedgerFacts:
        ledger = self._ledger
        return LedgerFacts(
            key=key, outcome=ledger.outcome(key), claim=ledger.claim_of(key), issued=ledger.reserved_keys()
        )


def _this_node(session: int) -> tuple[str, bool]:
    """Return the node of a ledger session and whether the session is open. Here there is one, which never ends."""
    return NODE, True
