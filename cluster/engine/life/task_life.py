"""The state machine that takes a claimed task from its Kafka record to a completed offset.

Before a task runs, the node *claims* its key (its integer ID) in the *ledger*, the state that Raft replicates. The
claim is the right to run one attempt, and belongs to the node's session, a lease that the ledger grants. When the task
has finished, with any outcome, the node *marks* the key as executed. A task normally takes one of these paths:

    succeeded           claim -> run -> store the result, if any -> mark -> complete
    will be retried     claim -> run -> store a retry record -> end the claim as failed -> complete
    failed permanently  claim -> run -> store a dead-letter record -> mark -> complete
    never started       claim -> release the claim -> give back

To complete a record lets its offset be committed. To give it back lets it be dispatched again. Exactly one of the two
happens to every record. Each step waits for the event that confirms the previous one, so a crash cannot lose a task:
its record is delivered again unless its retry is stored or its key is marked.

`TaskLife._transitions` maps each state and event to the next step. `Steps` carries out the steps, and `RunRules`
chooses those before and after a run. `Steps.finish` completes a task's record, and `Steps.drop` gives it back. Two
situations complicate the paths above:

- The task may lose its claim. Completing the record would be unsafe, because a node that takes over the key may die
  before it finishes the task. This node asks for a claim again, and the answer decides what happens.
- The task may arrive without a claim (`attempt` is 0). The first run of an at-least-once task normally needs none, and
  is handled more cheaply by `fast_path.py`. The task moves here if that run fails or its partition is handed over.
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

    Most tasks are *undisturbed*: nothing unusual has happened to them. `Batches` advances these together, and they have
    only a state. Every other task has a `ClaimedTask`, and goes through the transition table on its own.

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
        """Record that an earlier ledger was lost, along with any claims on its keys: those smaller than `below`."""
        self._store.lost_below = below

    def state(self, key: int) -> State | None:
        """Return the task's state, or None if the task is not in flight here."""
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
        next_timer = self._store.timers.next_due()
        isolation_end = self._store.isolation.exclusive_until
        if next_timer is None:
            return isolation_end
        return next_timer if isolation_end is None else min(next_timer, isolation_end)

    @property
    def is_isolating(self) -> bool:
        """Whether the node should dispatch nothing now, so that a suspect runs alone. Safe to read from any thread.

        A *suspect* is a task that was in flight during two node deaths, and may have caused them (`isolation.py`).
        """
        return self._store.isolation.exclusive_until is not None

    def check_invariants(self) -> None:
        self._store.check_invariants()

    def handle(self, event: Event, now: float) -> list[Instruction]:
        """Apply an event, and return the instructions that follow from it.

        Each call to `Batches` advances the undisturbed tasks, and returns the other tasks.
        """
        self._store.now, self._steps.out = now, InstructionBuffer()
        match event:
            case RecordsArrived():
                self._arrived(event)
            case ClaimAnswered():
                self._claim_batch_answered(event)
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
        """Claim new records. A record whose key is already in flight waits until the earlier record has left.

        Such a duplicate may be the task's own retry, which can arrive before the failed attempt's claim has ended.
        """
        for record in self._batches.arrived(event.records):
            if (task := self._store.get(record.task.key)) is not None:
                task.duplicates.append(record)
            elif self._store.is_stopping:
                self._steps.give_back(record)
            else:
                task = ClaimedTask(record=record)
                self._store.add(task)
                self._steps.claim(task)

    def _claim_batch_answered(self, event: ClaimAnswered) -> None:
        # A granted claim names this node's session, and may arrive before the `SessionOpened` event for that session.
        own_sessions = [answer.session for answer in distinct(event.answers).values() if answer.kind in TAKEN]
        self._node_events.session_opened(max(own_sessions, default=0))
        others = self._batches.claimed(event.keys, event.answers)
        self._apply(ClaimAnswered, ((key, (answer, key in event.doubted)) for key, answer in others))

    def _claim_answered(self, task: ClaimedTask, detail: tuple[ClaimAnswer, bool]) -> None:
        """Act on the answer to one claim. `detail` is the answer, and whether the key is in doubt.

        GO        Granted. Run the task.
        RECOVER   Granted, but an earlier attempt may have taken effect. An at-least-once task runs again, and an
                  at-most-once task is dead-lettered. An exactly-once task first runs its handler's *check*, which
                  reports whether the effect happened. If the check cannot tell, the key is *in doubt* until an
                  operator decides.
        RESOLVED  Granted, and an operator has confirmed that no earlier attempt took effect. Run the task.
        HELD      Refused, because an open session holds the key or the key is in doubt.
        STALE     Refused, because the key has moved on to a later attempt.
        EXECUTED  Refused, because the key is already marked.
        """
        answer, is_doubted = detail
        store, steps = self._store, self._steps
        match answer.kind:
            case ClaimKind.GO | ClaimKind.RECOVER | ClaimKind.RESOLVED:
                task.attempt, task.session = answer.attempt, answer.session
                task.unknown_answers = 0
                task.claims += 1
                task.is_recovered = answer.kind is ClaimKind.RECOVER
                task.is_resolved = answer.kind is ClaimKind.RESOLVED
                if answer.session != store.session:
                    steps.claim_again(task)  # the claim was lost with its session, and the next claim recovers it
                elif isinstance(task.pending, RunEnd):
                    # The task failed on the fast path, and was claimed only so that the failure can be recorded.
                    failure = task.pending
                    task.pending = None
                    task.state = State.RUNNING
                    self._rules.ended(task, failure)
                elif task.record.is_suspect and task.is_recovered and not task.lost_attempts:
                    # The task is suspected of killing nodes, but no node died during its previous claim. If this claim
                    # were released, the next owner would count a death. A retry record preserves the true count.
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
        answer, is_doubted = detail
        store = self._store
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

    def _released(self, task: ClaimedTask, _: None) -> None:
        if task.is_orphaned:
            # The lost answer may have been RECOVER, a sign that a node died with this task. Giving the record back
            # would lose count of such deaths, so the task stays here.
            task.is_orphaned = False
            self._steps.claim_again(task)
        else:
            self._steps.requeue(task)

    def _doubted(self, task: ClaimedTask, is_doubted: bool) -> None:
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
        self._apply(Tick, ((key, None) for key in due if self.state(key) is State.SETTLING))

    def _check_is_due(self, task: ClaimedTask, _: None) -> None:
        if task.session == self._store.session:
            self._steps.check(task)
        else:
            self._steps.claim_again(task)
