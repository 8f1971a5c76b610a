"""Tasks as one process keeps them, from the submit to the mark (pure): what Kafka, the ledger and a node do with them on a cluster.

Refusals, records, retries and cancellations are decided by the same functions as there. What is left out: lanes, limits, nodes that die.
"""

from __future__ import annotations

import heapq
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from quorate.cluster.engine.cancels.cancel_answer import Known, verdict
from quorate.cluster.engine.life.retry_record import Retrying, answered_of, last_error
from quorate.cluster.engine.life.terms import HandlerTerms
from quorate.cluster.engine.members.call_check import refuse_call
from quorate.cluster.engine.outcomes.claim_status import claimed_status
from quorate.cluster.values.delayed_record import decode_delayed
from quorate.cluster.values.envelope import GUARANTEE, Envelope, decode_envelope
from quorate.cluster.values.errors import RecordError, Refused
from quorate.cluster.values.guarantees import guarantee_options
from quorate.cluster.values.history_block import EndedRun, RunState
from quorate.cluster.values.refusals import encode_new_task, refuse_key, refuse_names, refuse_options, still_unique
from quorate.cluster.values.task import Cancellation, NewTask, Submitted, TaskCounts, TaskState, TaskStatus
from quorate.cluster.values.timing import times_of
from quorate.consensus import Claim, ClaimState, Outcome, SingleLedger
from quorate.executor import Answer, Guarantee, Handler, HandlerError, Status, Task, encode_value, fault_of
from quorate.executor import Outcome as RunOutcome
from quorate.executor.engine.check_outcome import check_outcome
from quorate.executor.handlers.guarantee import check_name
from quorate.executor.payload import CallShape, call_shape

NODE, SESSION = "memory", 1  # the one that has everything in hand
NOTHING = encode_value(None)
STATES = {Outcome.DONE: TaskState.DONE, Outcome.CANCELLED: TaskState.CANCELLED, Outcome.EXPIRED: TaskState.EXPIRED}


@dataclass(slots=True, kw_only=True)
class StoredTask:
    """One that is not executed. `due_ms`: no run begins before. `is_checked`: its check has said that no attempt had its effect. `why`:
    it is in doubt."""

    key: int
    envelope: Envelope
    priority: str
    when_due: str
    due_ms: int
    claim: Claim | None = None
    is_checked: bool = False
    is_unwanted: bool = False
    why: str = ""
    run_s: float = 0.0  # of its last run


@dataclass(frozen=True, slots=True, kw_only=True)
class Death:
    """`error`: of the last attempt. `classes`: of what was raised."""

    task: StoredTask
    reason: str
    error: str
    classes: Sequence[str] = ()
    outcome: Outcome = Outcome.DEAD


class MemoryTasks:
    """`now_ms`: the wall clock, rounded up. `died` hears of tasks that failed for good. One thread at a time."""

    def __init__(
        self,
        ledger: SingleLedger,
        handlers: Mapping[str, Handler],
        *,
        now_ms: Callable[[], int],
        died: Callable[[Death], None],
    ) -> None:
        self._ledger, self._handlers, self._now_ms, self._died = ledger, handlers, now_ms, died
        self._terms = HandlerTerms(handlers)
        self.retrying = Retrying(NODE, handlers=handlers, node=NODE, random=lambda: 0.0)
        self._open: dict[int, StoredTask] = {}
        self._due: list[tuple[int, int]] = []  # a heap of times and keys; some are executed meanwhile
        self.results: dict[int, bytes] = {}
        self._deaths: dict[int, Death] = {}
        self.runs: list[EndedRun] = []  # in the order in which they ended

    def check(self, handler: str, call: CallShape | None, priority: str, guarantee: str) -> None:
        """Raises `Refused` for tasks that are not taken at any time."""
        refused = self._refusal(handler, call, priority)
        if refused is not None:
            raise Refused(refused.error or refused.code)
        guarantee_options(self._handlers[handler], Guarantee.AT_LEAST_ONCE, guarantee)

    def _refusal(
        self, handler: str, call: CallShape | None, priority: str, unsure: Sequence[str] = ()
    ) -> Submitted | None:
        refused = refuse_names(handler, priority, self._handlers.keys())
        if refused is not None or call is None:
            return refused
        misfit = refuse_call(handler, {self._handlers[handler].parameters}, call, unsure)
        return None if misfit is None else Submitted(key=0, error=misfit, code="invalid")

    def submit(self, task: NewTask) -> Submitted:
        now_ms = self._now_ms()
        refused = self._refusal(task.handler, call_shape(task.arguments), task.priority, task.unsure)
        if refused is not None:
            return Submitted(key=task.key, error=refused.error, code=refused.code)
        try:
            options = guarantee_options(self._handlers[task.handler], Guarantee.AT_LEAST_ONCE, task.guarantee)
        except Refused as error:
            return Submitted(key=task.key, error=str(error), code="invalid")
        refused = refuse_options(task, now_ms) or refuse_key(task.key, self._ledger.high_water())
        if refused is not None:
            return refused
        key = task.key or self._ledger.reserve(1).start
        try:
            due_ms, expires_ms = times_of(task, now_ms)
            envelope = decode_envelope(encode_new_task(task, options, now_ms, expires_ms))
        except RecordError as error:
            return Submitted(key=key, error=str(error), code="too-large")
        if task.unique:
            until_ms = (due_ms or now_ms) + int(task.unique_for_s * 1000)
            winner = self._ledger.bind(task.unique, key, until_ms, now_ms=now_ms)
            if winner != key:
                return Submitted(key=winner, was_bound=True)
        if key not in self._open and self._ledger.outcome(key) is None:  # a repeated submit is the same task
            self.store(key, envelope, task.priority, task.when_due, due_ms)
        return Submitted(key=key)

    def free_unique(self, value: str) -> int:
        key, is_free = self._ledger.unbind(value, now_ms=self._now_ms())
        if not is_free:
            raise Refused(still_unique(value, key))
        return key

    def store(self, key: int, envelope: Envelope, priority: str, when_due: str = "", due_ms: int | None = None) -> None:
        stored = StoredTask(
            key=key,
            envelope=envelope,
            priority=priority,
            when_due=when_due,
            due_ms=self._now_ms() if due_ms is None else due_ms,
        )
        self._open[key] = stored
        heapq.heappush(self._due, (stored.due_ms, key))

    def take_due(self) -> list[int]:
        """Keys whose time has come since the last call, the longest due first."""
        now_ms, found = self._now_ms(), list[int]()
        while self._due and self._due[0][0] <= now_ms:
            found.append(heapq.heappop(self._due)[1])
        return found

    def next_ms(self) -> int | None:
        """When the next one that still waits is due."""
        while self._due and self._due[0][1] not in self._open:
            heapq.heappop(self._due)
        return self._due[0][0] if self._due else None

    def waiting(self) -> list[int]:
        """Those that are due and have not begun."""
        now_ms = self._now_ms()
        return [key for key, task in self._open.items() if task.due_ms <= now_ms and not _is_held(task)]

    def has(self, key: int) -> bool:
        return key in self._open or self._ledger.outcome(key) is not None

    def running(self) -> set[int]:
        return {
            key for key, task in self._open.items() if task.claim is not None and task.claim.state is ClaimState.HELD
        }

    def begin(self, key: int, *, early: bool = False) -> Task | None:
        """Its next run, or the question to its check; to be ended by `ended`. None: it does not run now. `early`: also before it is due."""
        task, now_ms = self._open.get(key), self._now_ms()
        if task is None or _is_held(task) or (task.due_ms > now_ms and not early):
            return None
        envelope, after = task.envelope, task.envelope.after
        if 0 < envelope.expires_ms <= now_ms:
            error = f"it had not begun when it expired, {(now_ms - envelope.expires_ms) / 1000:.3g} s ago"
            self._expire(task, error)
            return None
        try:
            terms = self._terms.terms(envelope.handler, envelope.options.get(GUARANTEE))
        except HandlerError as wrong:
            self._die(Death(task=task, reason=str(wrong), error=str(wrong)))
            return None
        task.claim = _claim(task, ClaimState.HELD)
        is_question = terms.guarantee is Guarantee.EXACTLY_ONCE and not task.is_checked
        is_question = is_question and (after > 0 or terms.is_always_checked)
        handler = check_name(envelope.handler) if is_question else envelope.handler
        return Task(
            key,
            key,
            after + 1,
            handler,
            envelope.arguments,
            envelope.kind,
            answered=answered_of(envelope.options),
            trace=envelope.trace,
        )

    def put_back(self, key: int) -> None:
        """The run was cut off, by an interrupt of the test itself, say."""
        if (task := self._open.get(key)) is not None:
            task.claim = None

    def ended(self, run: Task, outcome: RunOutcome) -> None:
        task = self._open[run.key]
        task.run_s = outcome.wall_s
        if run.handler != task.envelope.handler:
            self._answered(task, outcome)
        elif outcome.status is Status.DONE:
            self.results[task.key] = outcome.result or NOTHING
            self._execute(task, Outcome.DONE)
        elif task.is_unwanted:
            self._execute(task, Outcome.CANCELLED)
        else:
            self._failed(task, outcome)

    def _answered(self, task: StoredTask, outcome: RunOutcome) -> None:
        """By its check."""
        name = task.envelope.handler
        checked = check_outcome(outcome, name, self._handlers[name].check_handler()).checked
        match checked:
            case (Answer.DONE, _):
                self.results[task.key] = NOTHING
                self._execute(task, Outcome.DONE)
            case (Answer.NOT_DONE, _):
                task.claim, task.is_checked = None, True
            case _:
                task.claim = _claim(task, ClaimState.IN_DOUBT)
                task.why = (checked.why if checked else "") or "its check could not tell"
                self._note(task, RunState.IN_DOUBT, task.why)

    def _failed(self, task: StoredTask, outcome: RunOutcome) -> None:
        envelope, error = task.envelope, outcome.error or ""
        if outcome.traceback:
            error = f"{error}\n{outcome.traceback}"
        fault = fault_of(outcome)
        verdict = self.retrying.judge(envelope, fault, error)
        guarantee = self._terms.terms(envelope.handler, envelope.options.get(GUARANTEE)).guarantee
        if verdict.after_s is None or guarantee is Guarantee.AT_MOST_ONCE:
            self._die(Death(task=task, reason=verdict.reason or error, error=error, classes=fault.classes))
            return
        now_ms, attempt = self._now_ms(), envelope.after + 1
        # Only what the handler itself asked for is waited for: a test of a failure should not have to move the clock
        after_s = 0.0 if fault.after_s is None else verdict.after_s
        forward = self.retrying.retry(
            envelope,
            task.priority,
            attempt=attempt,
            after_s=after_s,
            rule=verdict.rule,
            error=error,
            now_ms=now_ms,
            next_arguments=fault.next_arguments,
        )
        delayed = decode_delayed(forward.value)
        self._note(task, RunState.FAILED, error, again_ms=delayed.due_ms)
        task.envelope, task.due_ms, task.is_checked = decode_envelope(delayed.value), delayed.due_ms, False
        task.claim = _claim(task, ClaimState.ENDED)
        heapq.heappush(self._due, (task.due_ms, task.key))

    def _expire(self, task: StoredTask, error: str) -> None:
        """ "Expired" says that it never ran."""
        if task.envelope.after:
            reason = f"attempt {task.envelope.after + 1} expired: {error}"
            self._die(Death(task=task, reason=reason, error=error))
        else:
            self._execute(task, Outcome.EXPIRED)

    def _die(self, death: Death) -> None:
        self._deaths[death.task.key] = death
        self._died(death)
        self._execute(death.task, death.outcome)

    def _execute(self, task: StoredTask, outcome: Outcome) -> None:
        self._ledger.execute(task.key, outcome)
        death = self._deaths.get(task.key)
        self._note(task, RunState(outcome), "" if death is None else death.reason)
        del self._open[task.key]

    def _note(self, task: StoredTask, state: RunState, error: str, *, again_ms: int = 0) -> None:
        one, now_ms = task.envelope, self._now_ms()
        self.runs.append(
            EndedRun(
                key=task.key,
                handler=one.handler,
                kind=one.kind,
                state=state,
                attempt=one.after + 1,
                submitted_ms=one.submitted_ms,
                ended_ms=min(now_ms, again_ms or now_ms),  # the clock went on since the retry was planned
                run_ms=round(1000 * task.run_s),
                error=error.partition("\n")[0],
                again_ms=again_ms,
            )
        )

    def status(self, key: int, *, with_result: bool = False) -> TaskStatus:
        outcome = self._ledger.outcome(key)
        if outcome is not None:
            state = STATES.get(outcome, TaskState.DEAD)
            if state is TaskState.DEAD:
                death = self._deaths[key]
                return TaskStatus(key=key, state=state, error=death.reason, error_classes=tuple(death.classes))
            result = self.results.get(key, NOTHING) if with_result and state is TaskState.DONE else None
            return TaskStatus(key=key, state=state, result=result)
        task = self._open.get(key)
        if task is None:
            is_unknown = key >= self._ledger.high_water()
            return TaskStatus(key=key, state=TaskState.UNKNOWN if is_unknown else TaskState.WAITING)
        waiting = TaskStatus(key=key, state=TaskState.WAITING)
        if task.due_ms > self._now_ms():
            state = TaskState.DELAYED if task.claim is None else TaskState.WAITING
            error = last_error(task.envelope) or None
            waiting = TaskStatus(key=key, state=state, due_ms=task.due_ms, when_due=task.when_due or "run", error=error)
        if task.claim is None:
            return waiting
        return claimed_status(waiting, task.claim, is_open=True, node=NODE, why=task.why)

    def count(self, keys: Sequence[range]) -> tuple[TaskCounts, Sequence[int]]:
        ended, open_keys = self._ledger.tally(keys)
        states = Counter(self.status(key).state for key in open_keys)
        known = states[TaskState.IN_DOUBT], states[TaskState.RETRYING], states[TaskState.RUNNING]
        counts = TaskCounts(
            done=ended[Outcome.DONE],
            dead=ended[Outcome.DEAD] + ended[Outcome.ABANDONED],
            cancelled=ended[Outcome.CANCELLED],
            expired=ended[Outcome.EXPIRED],
            in_doubt=known[0],
            retrying=known[1],
            running=known[2],
            waiting=len(open_keys) - sum(known),
        )
        return counts, open_keys

    def cancel(self, key: int) -> Cancellation:
        task, outcome = self._open.get(key), self._ledger.outcome(key)
        claim = None if task is None else task.claim
        if task is not None:
            task.is_unwanted = True
        if outcome is None and key < self._ledger.high_water() and not (claim and claim.standing()):
            outcome = Outcome.CANCELLED
            if task is None:
                self._ledger.execute(key, outcome)
            else:
                self._execute(task, outcome)
        known = Known(key=key, outcome=outcome, claim=claim, high_water=self._ledger.high_water())
        return verdict(known, {}, lambda _: (NODE, True), silent_nodes=(), attempt=known.attempt)


def _claim(task: StoredTask, state: ClaimState) -> Claim:
    """The entry of the ledger that a task in this state would have. One that has failed has its next record already."""
    after = task.envelope.after
    attempt = after if state is ClaimState.ENDED else after + 1
    return Claim(task.key, after, attempt, SESSION, state, disturbed=after > 0)


def _is_held(task: StoredTask) -> bool:
    return task.claim is not None and task.claim.standing()
