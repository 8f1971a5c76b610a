"""Advances undisturbed claimed tasks (see `task_store.py`) a whole batch at a time (pure).

Each step handles the undisturbed tasks of a batch and returns the rest, which go through the transition table in
`task_life.py`.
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

_new = tuple.__new__  # five times as fast as `Task._replace`


class Batches:
    def __init__(self, store: TaskStore, steps: Steps) -> None:
        self._store, self._steps = store, steps

    def arrived(self, records: Sequence[Record]) -> Sequence[Record]:
        store = self._store
        if store.is_stopping:
            return records
        known, unwanted, lost_below = store.records, store.unwanted, store.lost_below
        others: list[Record] = []
        keys: list[int] = []
        for record in records:
            key = record.task.key
            is_disturbed = record.after or record.retry_of or record.terms.is_always_checked
            if is_disturbed or key < lost_below or key in known or key in unwanted:
                others.append(record)
            else:
                known[key] = record
                keys.append(key)
                store.held_bytes += len(record.value)
        store.undisturbed.update(zip(keys, repeat(State.CLAIMING)))
        self._steps.out.claims += zip(keys, repeat(0))
        return others

    def claimed(self, keys: Sequence[int], answers: Sequence[ClaimAnswer]) -> list[tuple[int, ClaimAnswer]]:
        """Run the tasks whose first claim succeeded, and return the others. Such tasks usually share one answer."""
        store = self._store
        session, undisturbed = store.session, store.undisturbed
        clean: set[int] = set()
        if store.is_leased and not store.is_stopping:
            clean = {
                number
                for number, each in distinct(answers).items()
                if each.kind is ClaimKind.GO and each.session == session and each.attempt == 1
            }
        begun: list[int] = []
        others: list[tuple[int, ClaimAnswer]] = []
        for key, answer in zip(keys, answers, strict=True):
            if id(answer) in clean and undisturbed.get(key) is State.CLAIMING:
                undisturbed[key] = State.RUNNING
                begun.append(key)
            else:
                others.append((key, answer))
        tasks = [store.records[key].task for key in begun]
        self._steps.out.runs += [
            _new(
                Task,
                (seq, key, 1, handler, arguments, kind, level, session, expires_ms, stored_s, answered, trace, meta),
            )
            for seq, key, _, handler, arguments, kind, level, _, expires_ms, stored_s, answered, trace, meta in tasks
        ]
        return others

    def succeeded(self, keys: Sequence[int], results: Sequence[bytes]) -> list[tuple[int, bytes | None]]:
        done, others = self._sort(keys, State.RUNNING)
        if not results:
            self.mark(done)
            return [(key, None) for key in others]
        by_key = dict(zip(keys, results, strict=True))
        self._store.undisturbed.update(zip(done, repeat(State.STORING_RESULT)))
        self._steps.out.results += [(key, by_key[key]) for key in done]
        return [(key, by_key[key]) for key in others]

    def kept(self, keys: Sequence[int]) -> Sequence[int]:
        stored, others = self._sort(keys, State.STORING_RESULT)
        self.mark(stored)
        return others

    def mark(self, keys: Sequence[int]) -> None:
        if keys:
            self._store.undisturbed.update(zip(keys, repeat(State.MARKING)))
            self._steps.out.executes.setdefault(Outcome.DONE, []).extend(zip(keys, repeat(1)))

    def executed(self, keys: Sequence[int], answers: Sequence[ExecuteAnswer]) -> list[tuple[int, ExecuteAnswer]]:
        if ExecuteAnswer.OVERTAKEN in answers:
            return list(zip(keys, answers, strict=True))
        store = self._store
        marked, others = self._sort(keys, State.MARKING)
        for key in marked:
            del store.undisturbed[key]
        records = list(map(store.records.pop, marked))
        store.held_bytes -= sum([len(record.value) for record in records])
        for place, group in groupby(records, attrgetter("place")):
            self._steps.out.completed.setdefault(place, []).extend([record.offset for record in group])
        if not others:
            return []
        wanted = set(others)
        return [pair for pair in zip(keys, answers, strict=True) if pair[0] in wanted]

    def _sort(self, keys: Sequence[int], state: State) -> tuple[list[int], list[int]]:
        """Split the keys, without duplicates, into the undisturbed ones in `state` and the others."""
        states = dict(zip(keys, map(self._store.undisturbed.get, keys), strict=True))
        others = [key for key, each in states.items() if each is not state]
        return [key for key, each in states.items() if each is state] if others else list(states), others


def distinct(answers: Sequence[ClaimAnswer]) -> dict[int, ClaimAnswer]:
    """Return the distinct answers by `id`, so that an answer that many keys share is examined only once."""
    return {id(answer): answer for answer in answers}
