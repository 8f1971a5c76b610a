"""Performs the I/O of `TaskLife`: feeds it events, and carries out its instructions.

Ledger calls go through `LedgerCalls`, Kafka writes through `ReliableStore`, and checks and runs to the executor.

Claims are valid only while the node renews its lease in the ledger. If it cannot, nothing more starts, and the runs that
need the lease are interrupted two seconds before it ends. The executor also knows when that is, in case this process is
suspended.

Only the node's flow thread uses this object. In each turn, it calls `receive` before it dispatches, and `send` after.
"""

from __future__ import annotations

import math
import time
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from itertools import repeat
from operator import attrgetter
from typing import assert_never

from quorate.cluster.kafka.writing.reliable_store import ReliableStore
from quorate.cluster.node.dependencies.dead_hooks import Hook, HookKeys, hook_envelope
from quorate.cluster.node.history.history_buffer import LONG_S, NO_TIMES, HistoryBuffer
from quorate.cluster.node.interfaces import AnyExecutor, SessionLedger
from quorate.cluster.node.lifecycle.events import (
    CheckAnswered,
    ClaimAnswered,
    DoubtAnswered,
    Event,
    LeaseChanged,
    MarkAnswered,
    RunsEnded,
    RunsSucceeded,
    SessionOpened,
    Tick,
    WriteAcked,
)
from quorate.cluster.node.lifecycle.failed_runs import ENDINGS, dead_record, describe_end, retry_record
from quorate.cluster.node.lifecycle.instructions import (
    Acknowledge,
    AwaitPermits,
    Check,
    Claim,
    Clear,
    Complete,
    Doubt,
    Fail,
    GiveBack,
    Instruction,
    MarkClaimed,
    MarkUnclaimed,
    Pair,
    Release,
    ReturnPermits,
    Run,
    Stop,
    StoreDead,
    StoreResults,
    StoreRetry,
)
from quorate.cluster.node.lifecycle.ledger_calls import LedgerCalls
from quorate.cluster.node.lifecycle.live_task import Ending, Record, RunEnd, State
from quorate.cluster.node.lifecycle.record_classifier import Undecodable
from quorate.cluster.node.lifecycle.task_life import TaskLife
from quorate.cluster.node.retries.failure_batches import FailureBatches, Failures
from quorate.cluster.node.retries.failure_log import FailureLog
from quorate.cluster.node.retries.retry_record import RetryPlanner, encode_copy
from quorate.cluster.values.formats.dead_record import ORDERED_PARTITION, encode_dead
from quorate.cluster.values.formats.envelope import Envelope, decode_envelope, encode_key
from quorate.cluster.values.formats.history_block import RunState
from quorate.cluster.values.formats.log_record import header_of
from quorate.cluster.values.formats.lost_result import NONE_RESULT
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.topics import dead_topic, results_topic, tasks_topic
from quorate.cluster.values.timings import KILL_AFTER_S, LEASE_MARGIN_S
from quorate.consensus import TAKEN, ClaimKind, ExecuteAnswer
from quorate.executor import Answer, ExecutorFull, ExecutorStopped, Lane, Outcome, Status, Task

FEW_RESULTS = 16  # more that end together belong to a bulk submit, whose caller reads them from Kafka
ToStore = StoreResults | Failures | Undecodable | Hook


class LifeDriver:
    """Connects `life` to the ledger, Kafka and the executor.

    The caller empties five lists. `runs` and `unclaimed_runs` have the tasks that are ready for the executor, with and
    without a lease. `settled` has the records that were completed or given back, `permit_changes` the instructions
    about permits, and `marking` the claimed tasks whose marks the next `send` may include.

    `starting` counts the tasks that will need a worker slot once their claim or check is answered. It is keyed by
    handler and kind.

    Args:
        ledger: The ledger's API.
        executor: Runs handlers and checks.
        life: The state machine.
        retrying: Decides whether and when a failed task is retried.
        store: Writes results, retries and dead-letter records to Kafka.
        history_buffer: Records runs in the run history.
        wake: Wakes the flow thread when the ledger has answered.
        result_floor: Returns the key below which a missing result may count as gone.
        on_results: Gets the keys and results of a few successes, once Kafka has those that need storing.
        lane_of: Returns the lane in which a queue's tasks would run now.
    """

    def __init__(
        self,
        ledger: SessionLedger,
        executor: AnyExecutor,
        life: TaskLife,
        retrying: RetryPlanner,
        store: ReliableStore[ToStore],
        history_buffer: HistoryBuffer,
        *,
        wake: Callable[[], None],
        result_floor: Callable[[], int],
        on_results: Callable[[Sequence[int], Iterable[bytes], float], None] = lambda *_: None,
        lane_of: Callable[[QueueId], str] = attrgetter("lane"),
    ) -> None:
        self._hook_keys = HookKeys(ledger, wake)
        self._result_floor = result_floor
        self._lane_of = lane_of
        self._on_results = on_results
        self._prefix = retrying.prefix
        self._ledger = ledger
        self._executor = executor
        self._retry_planner = retrying
        self.store = store
        self._history_buffer = history_buffer
        self._ledger_calls = LedgerCalls(ledger, wake)
        self.failures = FailureLog()
        self._unstored = FailureBatches()
        self._checks: list[Task] = []
        self._starting_by_key: dict[int, tuple[str, str]] = {}  # the handler and kind of each task in `starting`
        self.session = 0  # the ID under which this node holds its lease, or 0 before it has one
        self._has_lease = True
        self._lease_in_executor = (0, 0.0)  # the session and expiry time that were last passed to the executor
        self.life = life
        self.runs: list[Task] = []
        self.unclaimed_runs: list[Task] = []
        self.settled: list[Complete | GiveBack] = []
        self.permit_changes: list[AwaitPermits | ReturnPermits] = []
        self.marking: list[Pair] = []
        self.starting: Counter[tuple[str, str]] = Counter()
        steps = ("claimed", "recovered", "checked", "retried", "doubted", "marked", "died", "lost")
        outcomes = ("done", "dead", "cancelled", "expired", "abandoned", "overtaken")
        self.counters = dict.fromkeys((*steps, *outcomes), 0)

    def handle(self, event: Event, now: float) -> None:
        """Pass an event to `TaskLife`, and carry out the instructions that it returns."""
        for instruction in self.life.handle(event, now):
            self._execute(instruction)

    def dead_letter(self, record: Undecodable) -> None:
        """Write a record that is not a task to the dead-letter topic, and then complete it."""
        self.store.store(record, dead_topic(self._prefix), [(record.raw_key, encode_dead(record.reason, record.value))])

    def succeeded(
        self, keys: Sequence[int], run_s: Mapping[int, float], now: float, results: Sequence[bytes] = ()
    ) -> None:
        """Report successful runs. `run_s` has the run times of those that took at least `LONG_S`."""
        self._record_runs(keys, RunState.DONE, run_s)
        if keys and not results and min(keys) < self._result_floor():
            results = [NONE_RESULT] * len(keys)  # without a record, readers could not tell None from an expired result
        if not results and len(keys) <= FEW_RESULTS:
            self._on_results(keys, repeat(NONE_RESULT), now)
        self.handle(RunsSucceeded(keys=keys, results=results), now)

    def ended(self, outcomes: Sequence[Outcome], now: float) -> None:
        """Turn the executor's outcomes of finished runs and checks into events for `TaskLife`."""
        without_results: list[int] = []
        results: dict[int, bytes] = {}
        endings: list[RunEnd] = []
        done = Status.DONE
        for outcome in outcomes:
            if outcome.checked is not None and outcome.status is Status.RETURNED:
                self._release_slots([outcome.seq])
                endings.append(RunEnd(outcome.seq, Ending.RETURNED))
            elif outcome.checked is not None:
                self._checked(outcome.seq, *outcome.checked, now)
            elif outcome.status is not done:
                if (record := self.life.record(outcome.key)) is not None:
                    endings.append(self._ending(outcome, record))
            elif outcome.result is None:
                without_results.append(outcome.key)
            else:
                results[outcome.key] = outcome.result
        run_s = {outcome.key: outcome.wall_s for outcome in outcomes if outcome.wall_s >= LONG_S}
        if without_results:
            self.succeeded(without_results, run_s, now)
        if results:
            self.succeeded(list(results), run_s, now, list(results.values()))
        if endings:
            self.handle(RunsEnded(endings=endings), now)

    def _checked(self, key: int, answer: Answer, why: str, now: float) -> None:
        self.counters["checked"] += 1
        self._release_slots([key])
        if answer is Answer.DONE:
            error = f"not run: the check reported that the task had already taken effect ({why})"
            self._record_run(key, RunState.DONE, error=error)
        self.handle(CheckAnswered(key=key, answer=answer, why=why), now)

    def receive(self, now: float) -> None:
        """Process the answers of Kafka and the ledger, follow the lease, and run the timers."""
        for request, positions in self.store.stored(now):
            if isinstance(request, Undecodable):
                self.settled.append(Complete(origin=request.origin, offsets=[request.offset]))
            elif isinstance(request, Hook):
                self._unstored.add(
                    dead_topic(self._prefix), request.dead_partition, request.dead_key, request.dead_record
                )
            else:
                keys = [request.keys[at] for at in positions]
                if isinstance(request, StoreResults) and len(keys) <= FEW_RESULTS:
                    self._on_results(keys, [request.results[at] for at in positions], now)
                self.handle(WriteAcked(keys=keys), now)
        self.store.send_again(now)
        for event in self._ledger_calls.events(now):
            self._count_answer(event)
            self.handle(event, now)
        self._check_lease(now)
        due = self.life.next_due()
        if due is not None and due <= now:
            self.handle(Tick(), now)

    def send(self, now: float, *, has_mark_waiters: bool) -> None:
        """Send the checks, writes and ledger calls that are due. `has_mark_waiters` is as in `LedgerCalls`."""
        self._ledger_calls.has_mark_waiters = has_mark_waiters
        if self._checks:
            self._send_checks()
        for hook, key in self._hook_keys.turn(now):
            self.store.store(hook, tasks_topic(self._prefix), [(encode_key(key), hook.record)])
        for failures in self._unstored.take_due(now):
            records = list(zip(map(encode_key, failures.keys), failures.values, strict=True))
            self.store.store(failures, failures.topic, records, partition=failures.partition)
        self._ledger_calls.send(now)

    def wait_s(self, now: float, longest_s: float) -> float:
        """Return how long the flow thread may sleep before its next turn, at most `longest_s`."""
        due = self.life.next_due()
        if due is not None:
            longest_s = min(longest_s, max(0.0, due - now))
        return self._ledger_calls.wait_s(now, self._unstored.wait_s(now, longest_s))

    @property
    def ledger_retries(self) -> int:
        return self._ledger_calls.repeats

    def _check_lease(self, now: float) -> None:
        """Pass the lease to the executor, and notify `TaskLife` of a new session or a lost or regained lease."""
        session, until = self._ledger.lease()
        if (session, until) != self._lease_in_executor:
            self._lease_in_executor = session, until
            self._executor.hold(session, until)  # this session's tasks may run until then
        if not session:
            return
        if session != self.session:
            self.session, self._has_lease = session, True
            self.handle(SessionOpened(session=session), now)
        is_held = until - LEASE_MARGIN_S > now
        if is_held != self._has_lease:
            self._has_lease = is_held
            self.handle(LeaseChanged(is_held=is_held), now)
            if not is_held:
                with suppress(ExecutorStopped):
                    self._executor.return_queued(lanes=list(Lane))

    def _ending(self, outcome: Outcome, record: Record) -> RunEnd:
        """Describe an unsuccessful run for `TaskLife`."""
        key, ending = outcome.key, ENDINGS[outcome.status]
        if ending is Ending.MISSING and record.task.handler in self._executor.handlers:
            ending = Ending.FAILED  # only some of the workers have the handler
        if ending in (Ending.FAILED, Ending.DIED, Ending.CANCELLED):
            self._history_buffer.save_failure_timing(key, outcome.wall_s)
        if ending in (Ending.DIED, Ending.LOST):
            self.counters[ending.value] += 1
        return describe_end(ending, outcome, record, self._retry_planner)

    def _record_runs(self, keys: Sequence[int], state: RunState, run_s: Mapping[int, float] = NO_TIMES) -> None:
        """Add these tasks, which ended without an error, to the history."""
        if self._history_buffer.is_enabled and (tasks := self.life.in_flight(keys)):
            attempts = [task.attempt or 1 for task in tasks]
            self._history_buffer.record_batch([task.record for task in tasks], attempts, state, run_s)

    def _record_run(self, key: int, state: RunState, *, run_s: float = 0.0, error: str = "") -> None:
        """Record a run in the history. A run without a claim counts as the first attempt."""
        record = self.life.record(key)
        if record is not None:
            attempt, _session = self.life.claim_of(key)  # the attempt is 0 without a claim
            envelope = decode_envelope(record.value)
            self._history_buffer.record(key, envelope, state, attempt=attempt or 1, run_s=run_s, error=error)

    def _send_checks(self) -> None:
        try:
            self._executor.check(self._checks)
        except ExecutorFull:
            return  # retried in the next turn
        except ExecutorStopped:
            pass  # the node is stopping, and the next owner recovers the unchecked tasks
        self._checks = []

    def _count_answer(self, event: Event) -> None:
        """Update the counters, the reserved slots and the history for an answer of the ledger.

        A mark is *overtaken* if another node has taken over the task.
        """
        counters = self.counters
        match event:
            case ClaimAnswered():
                self._release_slots(event.keys)
                kinds = Counter([answer.kind for answer in event.answers])
                counters["claimed"] += sum(kinds[kind] for kind in TAKEN)
                counters["recovered"] += kinds[ClaimKind.RECOVER] + kinds[ClaimKind.ACKNOWLEDGED]
            case MarkAnswered():
                overtaken = event.answers.count(ExecuteAnswer.OVERTAKEN)
                counters["overtaken"] += overtaken
                counters[event.outcome] += len(event.keys) - overtaken
                counters["marked"] += len(event.keys) - overtaken
                if event.outcome in (RunState.CANCELLED, RunState.EXPIRED):
                    self._record_runs(event.keys, RunState(event.outcome))
            case DoubtAnswered():
                counters["doubted"] += len(event.doubted)
            case _:
                pass

    def _reserve_slots(self, tasks: Iterable[Task]) -> None:
        """Count these tasks in `starting`."""
        # `seq` is the task's key, also if the `Task` stands for its check.
        added = {task.seq: (task.handler, task.kind) for task in tasks}
        self._starting_by_key |= added
        self.starting.update(added.values())

    def _release_slots(self, keys: Iterable[int]) -> None:
        """Stop counting these keys in `starting`. Keys that were not counted are ignored."""
        removed = map(self._starting_by_key.pop, keys, repeat(None))  # `pop(key, None)` for each key
        self.starting -= Counter(filter(None, removed))

    def _execute(self, instruction: Instruction) -> None:
        match instruction:
            case Claim(pairs=pairs):
                unstarted = (key for key, _ in pairs if self.life.state(key) is not State.CLAIMING_RUN)
                self._reserve_slots(record.task for record in self.life.records(unstarted))
                self._ledger_calls.add(instruction)
            case Doubt(key=key, why=why):
                self._record_run(key, RunState.IN_DOUBT, error=why)
                self._ledger_calls.add(instruction)
            case MarkClaimed(pairs=pairs):
                self.marking += pairs
                self._ledger_calls.add(instruction)
            case Release() | Fail() | MarkUnclaimed() | Clear() | Acknowledge():
                self._ledger_calls.add(instruction)
            case Run(tasks=tasks, session=0):
                self.unclaimed_runs += tasks
            case Run(tasks=tasks):
                self.runs += tasks
            case Check(tasks=tasks):
                self._checks += tasks
                self._reserve_slots(tasks)
            case AwaitPermits() | ReturnPermits():
                self.permit_changes.append(instruction)
            case Stop(keys=keys):
                self._executor.return_or_interrupt(keys, kill_after_s=KILL_AFTER_S)
            case StoreResults(keys=keys, results=results):
                records = list(zip(map(encode_key, keys), results, strict=True))
                self.store.store(instruction, results_topic(self._prefix), records)
            case StoreRetry() | StoreDead():
                self._store_failure(instruction)
            case Complete() | GiveBack():
                self.settled.append(instruction)
            case _:
                assert_never(instruction)

    def _store_failure(self, instruction: StoreRetry | StoreDead) -> None:
        """Log a failure, add it to the history, and queue the task's retry or dead-letter record for Kafka."""
        key, attempt = instruction.key, instruction.attempt
        record = self.life.record(key)
        assert record is not None, "a copy of a task that is not here"
        envelope, now_ms = decode_envelope(record.value), math.ceil(time.time() * 1000)
        partition = None
        match instruction:
            case StoreRetry():
                self.counters["retried"] += instruction.is_counted
                self.failures.retrying(envelope.handler, key, attempt, instruction.after_s, instruction.error)
                self._history_buffer.record(
                    key,
                    envelope,
                    RunState.FAILED,
                    attempt=attempt,
                    error=instruction.error,
                    after_s=instruction.after_s,
                )
                topic, value = retry_record(instruction, record, envelope, self._retry_planner, now_ms)
            case StoreDead():
                self.failures.died(envelope.handler, key, attempt, instruction.reason)
                self._history_buffer.record(
                    key, envelope, RunState(instruction.outcome), attempt=attempt, error=instruction.reason
                )
                topic = dead_topic(self._prefix)
                value = dead_record(instruction, record, envelope, self._retry_planner, now_ms)
                partition = ORDERED_PARTITION if envelope.order else None
                declared = self._executor.handlers.get(envelope.handler)
                if hook := hook_envelope(declared, key, envelope, instruction.error, now_ms):
                    hook_record = self._hook_record(hook, record.origin.queue.tenant)
                    self._hook_keys.add(Hook(key, hook_record, now_ms, partition, value))
                    return
            case _:
                assert_never(instruction)
        self._unstored.add(topic, partition, key, value)

    def _hook_record(self, hook: Envelope, tenant: str) -> bytes:
        queue = QueueId(hook.handler, tenant=tenant, dependent=True)
        return header_of(queue._replace(lane=self._lane_of(queue))) + encode_copy(hook)
