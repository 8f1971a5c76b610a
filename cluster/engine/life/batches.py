"""Advances many tasks together through their normal steps, as a shortcut for the state machine `TaskLife`.

`TaskLife` handles the tasks that need permission to run from the *ledger*, the state that Raft replicates. The ledger
identifies a task by its *key*, an integer ID. Nearly all of these tasks take the same steps:

1. CLAIMING: the node asks for a *claim*, the exclusive right to run the key.
2. RUNNING: the executor runs the task.
3. STORING_RESULT: the result, if there is one, is written to Kafka.
4. MARKING: the node asks the ledger to *mark* the key as executed. Then the record's Kafka offset may be committed.

A task is *undisturbed* as long as it needs no special handling and each step succeeds at the first attempt.
`TaskStore.undisturbed` maps the key of each such task to its current step.

`TaskLife` passes each batch of events to a method here. The method advances the undisturbed tasks and returns the
*other* tasks, which then go through the transition table in `task_life.py` one by one.

Nothing here does I/O. The methods add their requests to the buffer `Steps.out`, to be carried out later.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import groupby, repeat
from operator import attrgetter

from quorate.cluster.engine.life.claimed_task import Record, State
from quorate.cluster.engine.life.steps import Steps
from quorate.cluster.engine.life.task_store import TaskStore
from quorate.consensus import ClaimAnswer, ClaimKind, ExecuteAnswer, Outcome
from quorate.executor import Task

_new_tuple = tuple.__new__  # builds a `Task` five times as fast as `Task._replace` does


class Batches:
    """Advances undisturbed tasks through CLAIMING, RUNNING, STORING_RESULT and MARKING."""

    def __init__(self, store: TaskStore, steps: Steps) -> None:
        self._store, self._steps = store, steps

    def arrived(self, records: Sequence[Record]) -> Sequence[Record]:
        """Request claims for the new tasks that need no special handling, and return the other records."""
        store = self._store
        if store.is_stopping:
            return records
        in_flight, cancelling, lost_below = store.records, store.cancelling, store.lost_below
        others: list[Record] = []
        keys: list[int] = []
        for record in records:
            key = record.task.key
            if (
                record.failed_attempt  # an automatic retry
                or record.retry_of  # an operator's retry of a dead-lettered task
                or record.terms.is_always_checked  # it must first be checked whether its effect has already happened
                or key < lost_below  # issued by an earlier ledger that was lost, along with any claims on the key
                or key in in_flight
                or key in cancelling
            ):
                others.append(record)
            else:
                in_flight[key] = record
                keys.append(key)
                store.held_bytes += len(record.value)
        store.undisturbed.update(zip(keys, repeat(State.CLAIMING)))
        self._steps.out.claims += zip(keys, repeat(0))  # 0: no failed attempt precedes these claims
        return others

    def claimed(self, keys: Sequence[int], answers: Sequence[ClaimAnswer]) -> list[tuple[int, ClaimAnswer]]:
        """Run the tasks whose first claim was granted, and return the other keys with their answers."""
        store = self._store
        session, undisturbed = store.session, store.undisturbed
        # A claim is valid only for the *session* that received it: the node's membership in the ledger, which lasts
        # while the node renews its lease.
        granting_ids: set[int] = set()  # the `id()` of each answer that grants a claim; many keys share one answer
        if store.is_leased and not store.is_stopping:
            granting_ids = {
                answer_id
                for answer_id, answer in distinct(answers).items()
                if answer.kind is ClaimKind.GO and answer.session == session and answer.attempt == 1
            }
        granted: list[int] = []
        others: list[tuple[int, ClaimAnswer]] = []
        for key, answer in zip(keys, answers, strict=True):
            if id(answer) in granting_ids and undisturbed.get(key) is State.CLAIMING:
                undisturbed[key] = State.RUNNING
                granted.append(key)
            else:
                others.append((key, answer))
        tasks = [store.records[key].task for key in granted]
        # Copy each task, setting `attempt` to 1 and `lease` to the session. The executor runs the task only while that
        # lease is current.
        self._steps.out.runs += [
            _new_tuple(
                Task,
                (seq, key, 1, handler, arguments, kind, level, session, expires_ms, stored_s, answered, trace, meta),
            )
            for seq, key, _, handler, arguments, kind, level, _, expires_ms, stored_s, answered, trace, meta in tasks
        ]
        return others

    def succeeded(self, keys: Sequence[int], results: Sequence[bytes]) -> list[tuple[int, bytes | None]]:
        """Store the tasks' results, or mark the tasks if `results` is empty. Return the other keys and results."""
        done, others = self._split_by_state(keys, State.RUNNING)
        if not results:
            self.mark(done)
            return [(key, None) for key in others]
        by_key = dict(zip(keys, results, strict=True))
        self._store.undisturbed.update(zip(done, repeat(State.STORING_RESULT)))
        self._steps.out.results += [(key, by_key[key]) for key in done]
        return [(key, by_key[key]) for key in others]

    def results_stored(self, keys: Sequence[int]) -> Sequence[int]:
        """Mark the tasks whose results Kafka has acknowledged, and return the other keys."""
        stored, others = self._split_by_state(keys, State.STORING_RESULT)
        self.mark(stored)
        return others

    def mark(self, keys: Sequence[int]) -> None:
        """Ask the ledger to mark attempt 1 of these keys as done."""
        if keys:
            self._store.undisturbed.update(zip(keys, repeat(State.MARKING)))
            self._steps.out.claimed_marks.setdefault(Outcome.DONE, []).extend(zip(keys, repeat(1)))

    def marked(self, keys: Sequence[int], answers: Sequence[ExecuteAnswer]) -> list[tuple[int, ExecuteAnswer]]:
        """Forget the marked tasks and allow their offsets to be committed. Return the other keys and answers."""
        # OVERTAKEN means that a mark was refused, because the key has been claimed again. In that case the whole batch
        # is left to the transition table.
        if ExecuteAnswer.OVERTAKEN in answers:
            return list(zip(keys, answers, strict=True))
        store = self._store
        marked, others = self._split_by_state(keys, State.MARKING)
        for key in marked:
            del store.undisturbed[key]
        records = list(map(store.records.pop, marked))
        store.held_bytes -= sum([len(record.value) for record in records])
        for origin, group in groupby(records, attrgetter("origin")):  # the queue and partition of the records
            self._steps.out.completed.setdefault(origin, []).extend([record.offset for record in group])
        if not others:
            return []
        remaining = set(others)
        return [pair for pair in zip(keys, answers, strict=True) if pair[0] in remaining]

    def _split_by_state(self, keys: Sequence[int], state: State) -> tuple[list[int], list[int]]:
        """Split the keys, without duplicates, into the undisturbed ones in `state` and the others."""
        states = dict(zip(keys, map(self._store.undisturbed.get, keys), strict=True))
        others = [key for key, each in states.items() if each is not state]
        matching = [key for key, each in states.items() if each is state] if others else list(states)
        return matching, others


def distinct(answers: Sequence[ClaimAnswer]) -> dict[int, ClaimAnswer]:
    """Return the distinct answers by `id`, so that an answer that many keys share is examined only once."""
    return {id(answer): answer for answer in answers}
