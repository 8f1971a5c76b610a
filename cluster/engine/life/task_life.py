"""The state machine that takes a claimed task from its Kafka record to a completed offset.

A task's *key* is its integer ID. Before the task runs, the node *claims* the key in the *ledger*, the state that Raft
replicates. The claim gives the node's *session*, its leased membership, the right to run one attempt. When the task has
finished, with any outcome, the node *marks* the key as executed. The normal sequence is:

    record arrives -> claim -> run -> store the result, if any -> mark -> complete

Every record leaves in one of two ways, exactly once. It is *completed*, so that its offset may be committed, or it is
*given back* to be dispatched again. Each step waits for the event that confirms the previous one. So wherever a node
fails, either the record is delivered again, its retry is stored, or its key is marked. `TaskLife._transitions` maps
each state and event to the next step.

The ledger answers a claim in one of these ways:

    GO        Granted. Run the task.
    RECOVER   Granted, but an earlier attempt may have taken effect. An at-least-once task runs again, an at-most-once
              task is dead-lettered, and an exactly-once task is checked first (see below).
    RESOLVED  Granted, and an operator has confirmed that no earlier attempt took effect. Run the task.
    HELD      Refused, because an open session holds the key or an operator must decide. Give the record back.
    STALE     Refused, because the key has moved on to a later attempt. Complete the record.
    EXECUTED  Refused, because the key is already marked. Complete the record.

A *check* is a handler's function that reports whether an earlier attempt took effect. If it did, the key is marked, and
if it did not, the task runs. If the check keeps answering "unknown", the task is *in doubt*: its record is given back
until an operator decides.

`run_rules.py` chooses the steps after an unsuccessful run. These are the main cases:

    failed, will be retried   store a retry record -> end the claim as failed (`Steps.fail`) -> complete
    failed permanently        store a dead-letter record -> mark -> complete
    never started             release the claim -> give back

Some tasks deviate from these sequences:

- If the ledger reports that a task has lost its claim, the key is claimed again, and that answer decides what happens.
  Completing the record instead would lose the task if the session that took over the key has since ended.
- A cancelled task is marked as cancelled where it would otherwise run.
- A task that was in flight during two node deaths is a *suspect*: it may have caused them. It waits for its turn before
  it is claimed (`isolation.py`).
- The first run of an at-least-once task normally needs no claim, and takes a third of the cost in `fast_path.py`. The
  task moves here if that run fails or its partition is handed over. Until it gets a claim, its `attempt` is 0.

Each key has one task here, and further records of the key (*duplicates*) wait for the first. If the key is executed,
they all complete with it. Otherwise only the records for the same attempt do, and the next record is claimed
separately. That record may be the task's retry, which can arrive before the ledger has answered `Steps.fail`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Mapping, Set
from typing import Any, NamedTuple, assert_never

from quorate.cluster.engine.life.batches import Batches, distinct
from quorate.cluster.engine.life.claimed_task import ClaimedTask, Record, RunEnd, State
from quorate.cluster.engine.life.events import (
    CancelsChanged,
    CheckAnswered,
    ClaimAnswered,
    DoubtAnswered,
    Event,
    FailAnswered,
    FastPathBusy,
    LeaseChanged,
    MarkAnswered,
    RecordsArrived,
    ReleaseAnswered,
    Revoked,
    RunsAdopted,
    RunsEnded,
    RunsSucceeded,
    SessionOpened,
    Stopping,
    Tick,
    WriteAcked,
)
from quorate.cluster.engine.life.instructions import Instruction, InstructionBuffer
from quorate.cluster.engine.life.node_events import NodeEvents
from quorate.cluster.engine.life.run_rules import SUSPECTED, RunRules
from quorate.cluster.engine.life.steps import Steps
from quorate.cluster.engine.life.task_store import TaskStore
from quorate.consensus import TAKEN, ClaimAnswer, ClaimKind, ExecuteAnswer, Outcome

STRAYS_KEPT = 100


class Stray(NamedTuple):
    """An event that was invalid in its task's state. `state` is None if the task was gone."""

    key: int
    state: State | None
    event: str


class TaskLife:
    """The claimed tasks in flight on this node, by key.

    Attributes:
        overtaken: The number of marks that were refused because the key had been claimed again. Each of these tasks
            may have taken effect twice, and the ledger lists them.
        stray_count: The number of events that were ignored because they were invalid in their task's state.
        strays: The most recent ignored events.
    """

    def __init__(self) -> None:
        self._store = TaskStore()
        self._steps = Steps(self._store)
        self._rules = RunRules(self._store, self._steps)
        self._batches = Batches(self._store, self._steps)
        self._node_events = NodeEvents(self._store, self._steps)
        self.overtaken = 0
        self.stray_count = 0
        self.strays: deque[Stray] = deque(maxlen=STRAYS_KEPT)
        self._transitions: Mapping[tuple[State, type], Callable[[ClaimedTask, Any], None]] = {
            (State.CLAIMING, ClaimAnswered): self._claim_answered,
            (State.SETTLING, Tick): self._check_is_due,  # a settling task is waiting for the time of its check
            (State.CHECKING, CheckAnswered): self._rules.checked,
            (State.RUNNING, ClaimAnswered): self._claimed_while_running,
            (State.RUNNING, RunsSucceeded): self._rules.succeeded,
            (State.RUNNING, RunsEnded): self._rules.ended,
            (State.STORING_RESULT, WriteAcked): self._result_stored,
            (State.STORING_RETRY, WriteAcked): self._retry_stored,
            (State.STORING_DEAD, WriteAcked): self._dead_stored,
            (State.MARKING, MarkAnswered): self._marked,
            (State.FAILING, FailAnswered): self._failed,
            (State.RELEASING, ReleaseAnswered): self._released,
            (State.DOUBTING, DoubtAnswered): self._doubted,
        }

    def __len__(self) -> int:
        return len(self._store.records)

    def __contains__(self, key: int) -> bool:
        """Return whether the key is in flight here. If so, report the end of its run with `RunsSucceeded` or `RunsEnded`."""
        return key in self._store.records

    @property
    def held_bytes(self) -> int:
        """The total size of the tasks' records."""
        return self._store.held_bytes

    def lose_ledger(self, below: int) -> None:
        """Record that keys under `below` were issued by a lost ledger, so their earlier claims are unknown."""
        self._store.lost_below = below

    def state(self, key: int) -> State | None:
        task = self._store.tasks.get(key)
        return self._store.undisturbed.get(key) if task is None else task.state

    def history(self, key: int) -> tuple[str, ...]:
        """Return the task's recent events, each with its state at the time. Events handled by `Batches` are omitted."""
        task = self._store.tasks.get(key)
        return () if task is None else tuple(f"{state.value}: {event}" for state, event in task.history)

    def holds(self, key: int) -> tuple[int, int]:
        """Return the attempt and session of the task's current or last claim, or (0, 0) if there is none."""
        task = self._store.tasks.get(key)
        if task is not None:
            return task.attempt, task.session
        is_claimed = self._store.undisturbed.get(key) not in (None, State.CLAIMING)
        return (1, self._store.session) if is_claimed else (0, 0)

    def record(self, key: int) -> Record | None:
        """Return the record of a task in flight, from which its copies, retries and dead records are made."""
        return self._store.records.get(key)

    def records(self, keys: Iterable[int]) -> list[Record]:
        """Return the records of these keys, which must all be in flight."""
        return [self._store.records[key] for key in keys]

    def keys(self) -> Set[int]:
        return self._store.records.keys()

    def next_due(self) -> float | None:
        """Return when to send the next `Tick`."""
        next_timer, isolation_end = self._store.timers.next_due(), self._store.isolation.exclusive_until
        if next_timer is None:
            return isolation_end
        return next_timer if isolation_end is None else min(next_timer, isolation_end)

    @property
    def is_isolating(self) -> bool:
        """Whether the node should dispatch nothing now, so that a suspect runs alone. Safe to read from any thread."""
        return self._store.isolation.exclusive_until is not None

    def check_invariants(self) -> None:
        self._store.check_invariants()

    def handle(self, event: Event, now: float) -> list[Instruction]:
        """Apply an event, and return the instructions that follow from it.

        Most tasks are *undisturbed*: they follow the normal sequence. `Batches` advances those together, and returns
        the others, which go through the transition table one by one.
        """
        self._store.now, self._steps.out = now, InstructionBuffer()
        match event:
            case RecordsArrived():
                self._arrived(event)
            case ClaimAnswered():
                self._claimed(event)
            case RunsSucceeded():
                self._apply(RunsSucceeded, self._batches.succeeded(event.keys, event.results))
            case MarkAnswered():
                self._apply(MarkAnswered, self._batches.marked(event.keys, event.answers))
            case WriteAcked():
                self._apply(WriteAcked, ((key, None) for key in self._batches.results_stored(event.keys)))
            case RunsEnded():
                self._apply(RunsEnded, ((ended.key, ended) for ended in event.endings))
            case CheckAnswered():
                self._apply(CheckAnswered, [(event.key, event)])
            case FailAnswered():
                self._apply(FailAnswered, zip(event.keys, event.owns, strict=True))
            case ReleaseAnswered():
                self._apply(ReleaseAnswered, ((key, None) for key in event.keys))
            case DoubtAnswered():
                self._apply(DoubtAnswered, ((key, key in event.doubted) for key in event.keys))
            case Tick():
                self._tick()
            case RunsAdopted():
                self._node_events.adopted(event)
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
            case FastPathBusy():
                self._store.is_fast_path_busy = event.is_busy
            case _:
                assert_never(event)
        # Any event may have made room for a waiting suspect.
        while (suspect := self._store.isolation.admit(now, self._store.is_busy)) is not None:
            self._steps.claim(self._store.tasks[suspect])
        return self._steps.out.instructions(self._store.session)

    def _apply(self, kind: type, details: Iterable[tuple[int, Any]]) -> None:
        """Apply an event to each of its tasks through the transition table."""
        for key, detail in details:
            task = self._store.get(key)
            step = None if task is None else self._transitions.get((task.state, kind))
            if task is None or step is None:
                self.stray_count += 1
                self.strays.append(Stray(key, None if task is None else task.state, kind.__name__))
            else:
                task.history.append((task.state, kind.__name__))
                step(task, detail)

    # -- records and claims

    def _arrived(self, event: RecordsArrived) -> None:
        for record in self._batches.arrived(event.records):
            if (task := self._store.get(record.task.key)) is not None:
                task.duplicates.append(record)
            elif self._store.is_stopping:
                self._steps.give_back(record)
            else:
                task = ClaimedTask(record=record)
                self._store.add(task)
                self._steps.claim(task)

    def _claimed(self, event: ClaimAnswered) -> None:
        """Handle a batch of answers to claims."""
        own_sessions = [each.session for each in distinct(event.answers).values() if each.kind in TAKEN]
        self._node_events.session_opened(max(own_sessions, default=0))  # the answer may arrive before `SessionOpened`
        others = self._batches.claimed(event.keys, event.answers)
        self._apply(ClaimAnswered, ((key, (answer, key in event.doubted)) for key, answer in others))

    def _claim_answered(self, task: ClaimedTask, detail: tuple[ClaimAnswer, bool]) -> None:
        """Act on the answer to one claim. `detail` is the answer, and whether the key is in doubt."""
        (answer, is_doubted), store, steps = detail, self._store, self._steps
        match answer.kind:
            case ClaimKind.GO | ClaimKind.RECOVER | ClaimKind.RESOLVED:
                task.attempt, task.session, task.unknown_answers = answer.attempt, answer.session, 0
                task.claims += 1
                task.is_recovered = answer.kind is ClaimKind.RECOVER
                task.is_resolved = answer.kind is ClaimKind.RESOLVED
                if answer.session != store.session:
                    steps.claim_again(task)  # the claim was lost with its session, and the next claim recovers it
                elif isinstance(task.pending, RunEnd):
                    # The task failed on the fast path, and was claimed only so that the failure can be recorded.
                    ended, task.pending, task.state = task.pending, None, State.RUNNING
                    self._rules.ended(task, ended)
                elif task.record.is_suspect and task.is_recovered and not task.lost_attempts:
                    # The suspect's previous claim ended without a node death. If this claim were released, the next
                    # owner would count that as a death, so store a retry that records the unchanged number of deaths.
                    steps.store_retry(task, 0.0, SUSPECTED, rule=None, deaths=task.record.deaths)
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

    def _orphaned(self, task: ClaimedTask, answer: ClaimAnswer) -> None:
        """End an orphaned claim: one that this session was granted earlier, but whose answer was lost.

        No run started under that claim, and no other session would ever end it.
        """
        task.attempt, task.session = answer.attempt, answer.session
        task.claims += 1
        if task.record.failed_attempt >= answer.attempt:  # this record is the retry of the orphaned attempt
            self._steps.fail(task)
        else:
            self._steps.release(task)
            task.is_orphaned = task.state is State.RELEASING

    def _claimed_while_running(self, task: ClaimedTask, detail: tuple[ClaimAnswer, bool]) -> None:
        """Handle the answer to a claim for a run that started on the fast path, without a claim.

        The task is at-least-once, so its run may continue even if the claim is refused.
        """
        (answer, is_doubted), store = detail, self._store
        if not task.is_claiming:
            return
        task.is_claiming = False
        match answer.kind:
            case ClaimKind.GO | ClaimKind.RECOVER | ClaimKind.RESOLVED:
                task.attempt, task.session = answer.attempt, answer.session
                if answer.session != store.session or not store.is_leased:
                    self._steps.stop(task)
            case ClaimKind.HELD if answer.session == store.session and not is_doubted:
                task.attempt, task.session = answer.attempt, answer.session  # the answer to an earlier claim was lost
            case ClaimKind.HELD | ClaimKind.STALE | ClaimKind.EXECUTED:
                task.is_superseded = True
        # If the run ended while the claim was unanswered, handle its failure or result now.
        pending, task.pending = task.pending, None
        match pending:
            case RunEnd():
                self._rules.ended(task, pending)
            case bytes():
                self._rules.succeeded(task, pending or None)

    # -- answers from Kafka and the ledger

    def _result_stored(self, task: ClaimedTask, _: None) -> None:
        self._steps.mark(task, Outcome.DONE)

    def _dead_stored(self, task: ClaimedTask, _: None) -> None:
        self._steps.mark(task, task.outcome)

    def _retry_stored(self, task: ClaimedTask, _: None) -> None:
        if task.attempt:  # the task has a claim, which must end before the retry can be claimed
            self._steps.fail(task)
        else:
            self._steps.finish(task, is_final=False)

    def _marked(self, task: ClaimedTask, answer: ExecuteAnswer) -> None:
        """Complete the task's records, unless the ledger refused the mark as `OVERTAKEN`."""
        if answer is not ExecuteAnswer.OVERTAKEN:
            self._steps.finish(task, is_final=True)
            return
        self.overtaken += 1
        if task.attempt:
            self._steps.claim_again(task)
        else:  # the session was closed, but a run without a claim can be marked under the current session
            self._steps.mark(task, task.outcome)

    def _failed(self, task: ClaimedTask, is_own: bool) -> None:
        """Complete the record if its attempt is now recorded as failed. Otherwise claim again to learn the key's state.

        `is_own` means that this session still held the claim that it asked to end.
        """
        if is_own and task.attempt > task.record.failed_attempt:
            self._steps.finish(task, is_final=False)
        else:
            self._steps.claim_again(task)

    def _released(self, task: ClaimedTask, _: None) -> None:
        if task.is_orphaned:
            # The orphaned claim's lost answer may have been RECOVER. Keep the task here, because giving its record
            # back would lose count of the node deaths before that claim.
            task.is_orphaned = False
            self._steps.claim_again(task)
        else:
            self._steps.requeue(task)

    def _doubted(self, task: ClaimedTask, is_doubted: bool) -> None:
        if is_doubted:
            self._steps.drop(task)
        else:
            self._steps.claim_again(task)

    # -- timers

    def _tick(self) -> None:
        expired = self._store.timers.pop(self._store.now)
        # Timers are never cancelled, so ignore those that their task no longer waits for.
        due = [key for at, key in expired if (task := self._store.tasks.get(key)) and task.due == at]
        self._apply(Tick, ((key, None) for key in due if self.state(key) is State.SETTLING))

    def _check_is_due(self, task: ClaimedTask, _: None) -> None:
        if task.session == self._store.session:
            self._steps.check(task)
        else:
            self._steps.claim_again(task)
