"""The state machine that takes a claimed task from record to completed offset, under all three guarantees.

A *key* is a task's integer ID. The *ledger* is the state that Raft replicates. There, a *claim* gives one *session* (a
node's leased membership) the right to run a key, and a *mark* records the key as *executed*: finished, with any
outcome. A *check* is a handler's function that reports whether an earlier attempt took effect. A record is *completed*
when its offset may be committed, and *given back* when it is to be dispatched again.

The words in capitals are the ledger's answers to a claim:

    record --> claim -> GO ------> run            exactly-once: check first, unless this is an undisturbed first run
                     -> RECOVER -> check          exactly-once: an earlier attempt may have taken effect
                                -> run            at-least-once
                                -> store as dead  at-most-once: "abandoned"
                                -> store a retry  after two node deaths, to run in isolation; dead after the third
                     -> RESOLVED -> run           an operator confirmed that no earlier attempt took effect
                     -> HELD ----> give back
                     -> STALE, EXECUTED -> complete
    check -> done -> mark;   not done -> run;   unknown -> check again, finally in doubt -> give back
    run --> succeeded -> store the result? -> mark -> complete
        --> failed ----> store the retry -> fail -> complete;   no retry left: store as dead -> mark -> complete
        --> lost ------> like failed, but uncounted;   at-most-once: store as dead -> mark "abandoned" -> complete
        --> returned --> release -> give back
        --> expired ---> mark -> complete;   after an earlier attempt: store as dead -> mark -> complete

Each step waits for the event that confirms the previous one. Wherever a node fails, either the record is delivered
again, its retry is stored, or its key is executed. A run starts only under a claim of the current session.
`_transitions` maps each state and event to a step. An event that is invalid in the current state is recorded and
ignored.

If the ledger reports that the task has lost its claim (an overtaken mark, or a refused `fail`), the key is claimed
again, and that answer decides what happens. Completing the record instead would lose the task if the other session has
since ended. A cancelled task follows the same steps, but is marked as cancelled where it would otherwise run.

Every record that arrives is either completed or given back, exactly once.

Each key has one task, and further records of the key (*duplicates*) wait for the first. If the key is executed, they
all complete with it. Otherwise only those with the same `after` do, and the next one is claimed separately, because a
retry record can arrive before the `fail` of its attempt is answered.

Undisturbed first runs of at-least-once tasks take the fast path instead (`fast_path.py`), at a third of the cost.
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
        overtaken: The number of marks that were refused because the key had been claimed again. Each is a possible
            double effect, which the ledger lists.
        stray_count: The number of ignored events.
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
            (State.SETTLING, Tick): self._check_is_due,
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
        """Return the task's recent events, each with its state at the time. A task on the batch shortcut has none."""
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
        due, until = self._store.timers.next_due(), self._store.isolation.exclusive_until
        return until if due is None else due if until is None else min(due, until)

    @property
    def is_isolating(self) -> bool:
        """Whether the node should dispatch nothing now, so that a possible node killer runs alone. Any thread."""
        return self._store.isolation.exclusive_until is not None

    def check_invariants(self) -> None:
        self._store.check_invariants()

    def handle(self, event: Event, now: float) -> list[Instruction]:
        """Apply an event, and return the instructions that follow from it.

        `Batches` advances the *undisturbed* tasks, to which nothing unusual has happened, and returns the others.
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
                self._node_events.unwanted(event.keys)
            case FastPathBusy():
                self._store.is_fast_path_busy = event.is_busy
            case _:
                assert_never(event)
        # Any event may have made room for a suspect, a task that may have killed its node.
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
                # A run without a claim has failed, and was claimed to record that.
                elif isinstance(task.pending, RunEnd):
                    ended, task.pending, task.state = task.pending, None, State.RUNNING
                    self._rules.ended(task, ended)
                elif task.record.is_suspect and task.is_recovered and not task.lost_attempts:
                    # It is not to blame, but after a release the next owner could not tell that from a death.
                    steps.store_retry(task, 0.0, SUSPECTED, rule=None, deaths=task.record.deaths)
                elif store.is_leaving(task) or not store.is_leased:
                    steps.release(task)
                else:
                    self._rules.begin(task)
            case ClaimKind.HELD if answer.session == store.session and not is_doubted:
                self._orphaned(task, answer)
            case ClaimKind.HELD:
                steps.drop(task)  # the record waits in its owner's index until the key is free
            case ClaimKind.STALE:
                steps.finish(task, is_final=False)
            case ClaimKind.EXECUTED:
                steps.finish(task, is_final=True)

    def _orphaned(self, task: ClaimedTask, answer: ClaimAnswer) -> None:
        """End this session's claim whose answer was lost. Its run never started, and no other session would end it."""
        task.attempt, task.session = answer.attempt, answer.session
        task.claims += 1
        if task.record.after >= answer.attempt:  # this record is the retry of that attempt
            self._steps.fail(task)
        else:
            self._steps.release(task)
            task.is_orphaned = task.state is State.RELEASING

    def _claimed_while_running(self, task: ClaimedTask, detail: tuple[ClaimAnswer, bool]) -> None:
        """Handle the claim of a run that started without one. It is at-least-once, so it may continue if refused."""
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
        if task.attempt:
            self._steps.fail(task)
        else:
            self._steps.finish(task, is_final=False)

    def _marked(self, task: ClaimedTask, answer: ExecuteAnswer) -> None:
        if answer is not ExecuteAnswer.OVERTAKEN:
            self._steps.finish(task, is_final=True)
            return
        self.overtaken += 1
        if task.attempt:
            self._steps.claim_again(task)
        else:  # the session was closed, but an at-least-once run can be marked under the current one
            self._steps.mark(task, task.outcome)

    def _failed(self, task: ClaimedTask, is_own: bool) -> None:
        """Finish the record if its attempt is now recorded as failed. Otherwise claim again to learn its state."""
        if is_own and task.attempt > task.record.after:
            self._steps.finish(task, is_final=False)
        else:
            self._steps.claim_again(task)

    def _released(self, task: ClaimedTask, _: None) -> None:
        # The lost answer may have been a recovery. Giving the record back would forget the node deaths before it.
        is_orphaned, task.is_orphaned = task.is_orphaned, False
        (self._steps.claim_again if is_orphaned else self._steps.requeue)(task)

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
