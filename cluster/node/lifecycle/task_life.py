"""The state machine that takes every task from its Kafka record to a completed offset.

A task normally takes one of these paths:

    succeeded           claim -> run -> store the result, if any -> mark -> complete
    will be retried     claim -> run -> store a retry record -> end the claim as failed -> complete
    failed permanently  claim -> run -> store a dead-letter record -> mark -> complete
    never started       claim -> release the claim -> give back

The first run of an at-least-once task usually skips the claim (`record_classifier.py` has the rules). It is claimed
afterward if it must be retried, and during its run if this node loses its partition, or if it lasts on a worker.

Every record is either completed or given back, exactly once. Each step waits for the event that confirms the previous
one, so a crash cannot lose a task: its record is delivered again unless its retry is stored or its key is marked.

A task may lose its claim at any step. Completing the record would then be unsafe, because a node that takes over the
key may die before it finishes the task. This node asks for a claim again, and the answer decides what happens.

`TaskLife._transitions` maps each event and state to the next step. `Steps` carries out the steps, and `RunRules`
chooses those before and after a run.
"""

from __future__ import annotations

import math
from collections import Counter, deque
from collections.abc import Callable, Iterable, Mapping, Sequence, Set
from itertools import repeat
from typing import Any, NamedTuple, assert_never

from quorate.cluster.node.lifecycle.events import (
    CancelsChanged,
    CheckAnswered,
    ClaimAnswered,
    Cleared,
    DoubtAnswered,
    Event,
    FailAnswered,
    LeaseChanged,
    MarkAnswered,
    PermitsGranted,
    RecordsArrived,
    ReleaseAnswered,
    Revoked,
    RunAdopted,
    RunsAcknowledged,
    RunsEnded,
    RunsLasted,
    RunsSucceeded,
    SessionOpened,
    Stopping,
    Tick,
    WorkerHeard,
    WriteAcked,
)
from quorate.cluster.node.lifecycle.instructions import Instruction, InstructionBuffer, size_of
from quorate.cluster.node.lifecycle.live_task import IN_EXECUTOR, LiveTask, Record, RunEnd, State
from quorate.cluster.node.lifecycle.node_events import NodeEvents
from quorate.cluster.node.lifecycle.run_rules import RunRules
from quorate.cluster.node.lifecycle.steps import Steps
from quorate.cluster.node.lifecycle.task_store import Permits, TaskStore
from quorate.cluster.values.formats.owner_record import LedgerLoss
from quorate.cluster.values.timings import DEFAULT_TIMINGS, Timings
from quorate.consensus import TAKEN, ClaimAnswer, ClaimKind, ExecuteAnswer, Outcome

STRAYS_KEPT = 100
_OVERTAKEN = ExecuteAnswer.OVERTAKEN  # every task needs it, and a member of an enum is slow to look up


class Stray(NamedTuple):
    """An event that was invalid in its task's state. `state` is None if the task was gone."""

    key: int
    state: State | None
    event: str


class TaskLife:
    """The tasks in flight on this node, by key.

    Attributes:
        in_flight_bytes: The total size of each handler's records.
        overtaken: The number of marks that were refused because the key had been claimed again. Each of these tasks
            may have taken effect twice, and the ledger lists them.
        stray_count: The number of events that were ignored because they were invalid in their task's state.
        strays: The most recent ignored events.
    """

    def __init__(self, permits: Permits | None = None, timings: Timings = DEFAULT_TIMINGS) -> None:
        self._store = TaskStore(permits)
        self._steps = Steps(self._store)
        self._rules = RunRules(self._store, self._steps, timings)
        self._node_events = NodeEvents(self._store, self._steps)
        self.in_flight_bytes: Counter[str] = Counter()
        self.overtaken = 0
        self.stray_count = 0
        self.strays: deque[Stray] = deque(maxlen=STRAYS_KEPT)
        self._heard_s = math.inf  # a node knows that it is alive
        self._unproven: dict[int, tuple[int, float]] = {}  # by key, the attempt and the end of its probation
        rules = self._rules
        self._transitions: Mapping[type, Mapping[State, Callable[[LiveTask, Any], None]]] = {
            ClaimAnswered: {State.CLAIMING: self._claim_answered, State.CLAIMING_RUN: self._run_claimed},
            Tick: {State.SETTLING: self._check_is_due, State.RUNNING: self._probation_is_over},
            CheckAnswered: {State.CHECKING: rules.checked},
            PermitsGranted: {State.AWAITING_PERMIT: rules.permitted},
            RunsAcknowledged: dict.fromkeys(IN_EXECUTOR, self._steps.acknowledge),
            RunsSucceeded: {
                State.RUNNING: rules.succeeded,
                State.RUNNING_UNCLAIMED: rules.succeeded,
                State.CLAIMING_RUN: self._ended_before_claim,
            },
            RunsEnded: {
                State.RUNNING: rules.ended,
                State.CHECKING: rules.ended,  # the executor has returned the check, which another node may run
                State.AWAITING_PERMIT: rules.ended,
                State.RUNNING_UNCLAIMED: rules.ended_without_claim,
                State.CLAIMING_RUN: self._ended_before_claim,
            },
            WriteAcked: {
                State.STORING_RESULT: self._result_stored,
                State.STORING_RETRY: self._retry_stored,
                State.STORING_DEAD: self._dead_stored,
            },
            MarkAnswered: {State.MARKING: self._marked},
            FailAnswered: {State.FAILING: self._failed},
            ReleaseAnswered: {State.RELEASING: self._released},
            DoubtAnswered: {State.DOUBTING: self._doubted},
        }

    def __len__(self) -> int:
        return len(self._store.tasks)

    def __contains__(self, key: object) -> bool:
        return key in self._store.tasks

    def lose_ledger(self, loss: LedgerLoss) -> None:
        """Note that an earlier ledger was lost, together with its claims."""
        self._store.loss = loss

    def state(self, key: int) -> State | None:
        """Return the task's state, or None if the task is not in flight here."""
        task = self._store.tasks.get(key)
        return None if task is None else task.state

    def unrecorded(self) -> list[int]:
        """Return the keys of the tasks whose runs have ended, and whose outcomes the ledger does not have yet."""
        return [task.key for task in tuple(self._store.tasks.values()) if task.is_unrecorded]  # the copy is atomic

    def claim_of(self, key: int) -> tuple[int, int]:
        """Return the attempt and session of the task's current or last claim, or (0, 0) if there is none."""
        task = self._store.tasks.get(key)
        return (0, 0) if task is None else (task.attempt, task.session)

    def record(self, key: int) -> Record | None:
        """Return the record of a task in flight, from which its copies, retries and dead records are made."""
        task = self._store.tasks.get(key)
        return None if task is None else task.record

    def records(self, keys: Iterable[int]) -> list[Record]:
        """Return the records of these keys, which must all be in flight."""
        return [self._store.tasks[key].record for key in keys]

    def in_flight(self, keys: Iterable[int]) -> list[LiveTask]:
        """Return those of these tasks that are in flight. The caller must not change them."""
        return list(filter(None, map(self._store.tasks.get, keys)))

    def keys(self) -> Set[int]:
        """Return a live view of the keys, oldest first."""
        return self._store.tasks.keys()

    def in_states(self, *states: State) -> list[LiveTask]:
        """Return the tasks that are in one of these states. The caller must not change them."""
        return [task for task in self._store.tasks.values() if task.state in states]

    def next_due(self) -> float | None:
        """Return when to send the next `Tick`."""
        return self._store.timers.next_due()

    def handle(self, event: Event, now: float) -> list[Instruction]:
        """Apply an event, and return the instructions that follow from it."""
        self._store.now, out = now, InstructionBuffer()
        self._steps.out = out
        match event:
            case RecordsArrived():
                self._arrived(event.records)
            case RunsSucceeded():
                self._apply(RunsSucceeded, event.keys, event.results or repeat(None))
            case MarkAnswered():
                self._apply(MarkAnswered, event.keys, event.answers)
            case ClaimAnswered():
                self._claims_answered(event)
            case WriteAcked() | ReleaseAnswered() | PermitsGranted() | RunsAcknowledged():
                self._apply(type(event), event.keys, repeat(None))
            case RunsLasted():
                for task in filter(None, map(self._store.tasks.get, event.keys)):
                    self._steps.claim_run(task)
            case RunsEnded():
                self._apply(RunsEnded, [ended.key for ended in event.endings], event.endings)
            case CheckAnswered():
                self._apply(CheckAnswered, [event.key], [event])
            case FailAnswered():
                self._apply(FailAnswered, event.keys, event.owns)
            case DoubtAnswered():
                self._apply(DoubtAnswered, event.keys, (key in event.doubted for key in event.keys))
            case RunAdopted():
                self.in_flight_bytes[event.record.origin.queue.handler] += len(event.record.value)
                self._steps.adopt(event)
            case Tick():
                self._tick()
            case WorkerHeard():
                self._heard_s = event.at_s
                self._clear_survivors()
            case Cleared():
                if self.claim_of(event.key)[0] == event.attempt and self.state(event.key) is State.RUNNING:
                    self._store.probation.remove(event.key)
            case Revoked():
                self._node_events.revoked(event.assignment_id)
            case SessionOpened():
                self._node_events.session_opened(event.session)
            case LeaseChanged():
                self._node_events.lease(is_held=event.is_held)
            case Stopping():
                self._node_events.stopping()
            case CancelsChanged():
                self._node_events.cancels_changed(event.keys)
            case _:
                assert_never(event)
        # Any event may have made room for a waiting suspect.
        while (suspect := self._store.probation.admit()) is not None:
            self._steps.claim(self._store.tasks[suspect])
        return out.instructions(self._store.session, self.in_flight_bytes)

    def _apply(self, kind: type, keys: Iterable[int], details: Iterable[Any]) -> None:
        """Apply an event to each of its tasks through the transition table. Each key has one of `details`."""
        tasks, steps = self._store.tasks, self._transitions[kind]
        for key, detail in zip(keys, details, strict=False):
            try:
                task = tasks[key]
                step = steps[task.state]
            except KeyError:
                self.stray_count += 1
                self.strays.append(Stray(key, self.state(key), kind.__name__))
            else:
                step(task, detail)

    # -- records and claims

    def _arrived(self, records: Sequence[Record]) -> None:
        self.in_flight_bytes[records[0].origin.queue.handler] += size_of(records)
        if self._store.is_stopping:
            self._steps.out.given_back += records
        else:
            self._steps.begin(records)

    def _claims_answered(self, event: ClaimAnswered) -> None:
        # A granted claim names this node's session, and may arrive before the `SessionOpened` event for that session.
        own_sessions = [answer.session for answer in event.answers if answer.kind in TAKEN]
        self._node_events.session_opened(max(own_sessions, default=0))
        are_doubted = map(event.doubted.__contains__, event.keys)
        self._apply(ClaimAnswered, event.keys, zip(event.answers, are_doubted, strict=True))

    def _claim_answered(self, task: LiveTask, detail: tuple[ClaimAnswer, bool]) -> None:
        """Act on the answer to one claim. `detail` is the answer, and whether the key is in doubt.

        GO        Granted. Run the task.
        RECOVER   Granted, but an earlier attempt may have taken effect. `RunRules.begin` decides what follows.
        RESOLVED  Granted, and an operator has confirmed that no earlier attempt took effect. Run the task.
        HELD      Refused, because an open session holds the key or the key is in doubt.
        STALE     Refused, because the key has moved on to a later attempt.
        EXECUTED  Refused, because the key is already marked.

        ACKNOWLEDGED is like RECOVER, but the earlier attempt must not be repeated.
        """
        answer, is_doubted = detail
        store, steps = self._store, self._steps
        match answer.kind:
            case ClaimKind.GO | ClaimKind.RECOVER | ClaimKind.RESOLVED | ClaimKind.ACKNOWLEDGED:
                task.attempt, task.session = answer.attempt, answer.session
                task.is_recovered = answer.kind in (ClaimKind.RECOVER, ClaimKind.ACKNOWLEDGED)
                task.is_acknowledged |= answer.kind is ClaimKind.ACKNOWLEDGED
                task.is_resolved = answer.kind is ClaimKind.RESOLVED
                if answer.session != store.session:
                    steps.claim_again(task)  # the claim was lost with its session, and the next claim recovers it
                elif isinstance(task.pending, RunEnd):
                    # The task failed without a claim, and was claimed only so that the failure can be recorded.
                    failure = task.pending
                    task.pending = None
                    task.state = State.RUNNING
                    self._rules.ended(task, failure)
                elif store.is_leaving(task) or not store.is_leased:
                    steps.release(task)
                else:
                    self._rules.begin(task)
            case ClaimKind.HELD if answer.session == store.session and not is_doubted:
                self._orphaned(task, answer)
            case ClaimKind.HELD:
                steps.drop(task)  # give the record back; the partition's owner keeps it until the key is free
            case ClaimKind.STALE:
                steps.finish(task, is_final=False)  # complete only the records for this attempt
            case ClaimKind.EXECUTED:
                steps.finish(task, is_final=True)  # complete all records of the key

    def _orphaned(self, task: LiveTask, answer: ClaimAnswer) -> None:
        """End an orphaned claim: one that this session was granted earlier, but whose answer was lost.

        No run started under that claim, and no other session would ever end it.
        """
        task.attempt, task.session = answer.attempt, answer.session
        if task.record.failed_attempt >= answer.attempt:  # this record is the retry of the orphaned attempt
            self._steps.fail(task)
        else:
            self._steps.release(task)
            task.is_orphaned = True

    def _ended_before_claim(self, task: LiveTask, end: RunEnd | bytes | None) -> None:
        """Keep the failure or result of a run until the ledger has answered the claim that was requested during it."""
        task.pending = end or b""

    def _run_claimed(self, task: LiveTask, detail: tuple[ClaimAnswer, bool]) -> None:
        """Handle the answer to a claim for a run that started without one.

        The task is at-least-once, so its run may continue even if the claim is refused.
        """
        answer, is_doubted = detail
        store = self._store
        # HELD by this session means that the answer to an earlier claim was lost.
        is_own = answer.kind is ClaimKind.HELD and answer.session == store.session and not is_doubted
        if answer.kind in TAKEN or is_own:
            task.state, task.attempt, task.session = State.RUNNING, answer.attempt, answer.session
            if task.is_acknowledged:
                self._steps.acknowledge(task, None)
            if task.needs_lease and (answer.session != store.session or not store.is_leased):
                self._steps.stop(task)
        else:
            task.state, task.is_superseded = State.RUNNING_UNCLAIMED, True
        pending, task.pending = task.pending, None
        match pending:
            case RunEnd():
                self._apply(RunsEnded, [task.key], [pending])
            case bytes():
                self._apply(RunsSucceeded, [task.key], [pending or None])

    # -- answers from Kafka and the ledger

    def _result_stored(self, task: LiveTask, _: None) -> None:
        self._steps.mark(task, Outcome.DONE)

    def _dead_stored(self, task: LiveTask, _: None) -> None:
        self._steps.mark(task, task.outcome)

    def _retry_stored(self, task: LiveTask, _: None) -> None:
        self._steps.fail(task)  # the claim must end before the retry can be claimed

    def _marked(self, task: LiveTask, answer: ExecuteAnswer) -> None:
        """Complete the task's records, unless the ledger refused the mark as `OVERTAKEN`."""
        if answer is not _OVERTAKEN:
            self._steps.finish(task, is_final=True)
            return
        self.overtaken += 1
        if task.attempt:
            self._steps.claim_again(task)
        else:  # the session was closed, but a run without a claim can be marked under the current session
            self._steps.mark(task, task.outcome)

    def _failed(self, task: LiveTask, is_own: bool) -> None:
        """Handle the ledger's answer to ending a claim as failed.

        Normally the record has had its attempt, and is completed. In two cases, the key is claimed again instead:

        - This session no longer held the claim (`is_own` is false), so the key's state is unknown.
        - The claim was for an earlier attempt. For example, the record is the retry of attempt 2 (`failed_attempt`),
          and the claim that ended was the orphaned one of attempt 2. The record itself has yet to run.
        """
        if is_own and task.attempt > task.record.failed_attempt:
            self._steps.finish(task, is_final=False)
        else:
            self._steps.claim_again(task)

    def _released(self, task: LiveTask, _: None) -> None:
        if task.is_orphaned:
            # The record has the facts about earlier node deaths, which the orphaned claim has replaced in the ledger.
            task.is_orphaned = False
            self._steps.claim_again(task)
        else:
            self._steps.requeue(task)

    def _doubted(self, task: LiveTask, is_doubted: bool) -> None:
        """Give the record back if the ledger has put the key in doubt as requested. Otherwise claim the key again."""
        if is_doubted:
            self._steps.drop(task)
        else:
            self._steps.claim_again(task)

    # -- timers

    def _tick(self) -> None:
        expired = self._store.timers.pop(self._store.now)
        # Timers are never cancelled, so ignore those that their task no longer waits for.
        due = [key for at, key in expired if (task := self._store.tasks.get(key)) and task.due == at]
        self._apply(Tick, [key for key in due if self.state(key) in self._transitions[Tick]], repeat(None))

    def _probation_is_over(self, task: LiveTask, _: None) -> None:
        self._unproven[task.key] = task.attempt, self._store.now if task.due is None else task.due
        self._clear_survivors()

    def _clear_survivors(self) -> None:
        """Clear the suspects whose worker has outlived their probation. The host does not die with that worker."""
        for key, (attempt, due) in list(self._unproven.items()):
            if due <= self._heard_s:
                del self._unproven[key]
                if self.claim_of(key)[0] == attempt and self.state(key) is State.RUNNING:
                    self._steps.clear(self._store.tasks[key])

    def _check_is_due(self, task: LiveTask, _: None) -> None:
        if task.session == self._store.session:
            self._steps.check(task)
        else:
            self._steps.claim_again(task)
