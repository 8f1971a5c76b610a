"""The fast path: takes the first run of an at-least-once task from dispatch to a completed Kafka offset.

Each task has an integer ID, its *key*. When the task has finished, with any outcome, the node *marks* the key in the
*ledger*, the state that Raft replicates. It then *completes* the task's record, which means that its offset may be
committed. All other runs must first *claim* their key in the ledger, to get the sole right to run it (`task_life.py`).
This path is fast because it skips the claim. A task leaves it, and is claimed after all, when its run fails or when its
partition is handed over to another node while it runs.

`FastPath` performs no I/O. It receives events, shown in parentheses, and returns instructions for the caller:

    It succeeds:             (Delivered) Run -> (Done) Mark -> (Marked) Complete
    ... with a result:       (Delivered) Run -> (Done) StoreResults -> (Stored) Mark -> (Marked) Complete
    Not started, or lost:    (Delivered) Run -> (RunAborted) GiveBack, so that it is dispatched again
    It must not run:         (Delivered) Mark -> (Marked) Complete, if it is purged, cancelled or expired
    It can never run:        (Delivered) StoreDead -> (Stored) Mark -> (Marked) Complete

This order provides the guarantee: Kafka acknowledges a result or dead letter before the mark, and a quorum commits the
mark before the record is completed. After a crash in between, the record is dispatched again.

Kafka may hold several records with the same key. One that arrives while its key is in flight is a *duplicate*. It never
runs, and is completed or given back together with the first record.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import groupby, repeat
from operator import itemgetter
from typing import assert_never

from quorate.cluster.engine.life.fast_path_events import (
    LEVELS,
    Complete,
    DeadLetter,
    Delivered,
    Disposal,
    Done,
    Drop,
    Ending,
    Event,
    GiveBack,
    Instruction,
    Mark,
    Marked,
    Overtaken,
    Run,
    RunAborted,
    Stored,
    StoreDead,
    StoreResults,
    Undecodable,
)
from quorate.cluster.values.formats.envelope import Envelope, decode_envelope
from quorate.cluster.values.log.records import RecordOrigin, Source
from quorate.executor import Task

_new_tuple = tuple.__new__  # `_new_tuple(Task, fields)` is twice as fast as `Task._make(fields)`
Entry = tuple[RecordOrigin, int, bytes]  # a record's origin (its queue and partition), offset and value


class FastPath:
    """The tasks in flight on the fast path, by key. Their number is bounded by what is dispatched."""

    def __init__(self) -> None:
        self._running: dict[int, Entry] = {}  # tasks that are running or queued in the executor
        self._ended: dict[int, Entry] = {}  # tasks that wait only for a Kafka write or a mark
        self._after_store: dict[int, str] = {}  # the outcome to mark once the Kafka write is acknowledged
        self._duplicates: dict[int, list[Entry]] = {}  # further records of keys in flight, possibly of other attempts
        self.held_bytes = 0  # the total size of the records

    def __len__(self) -> int:
        return len(self._running) + len(self._ended)

    def __contains__(self, key: int) -> bool:
        return key in self._running or key in self._ended

    def is_running(self, key: int) -> bool:
        return key in self._running

    def running(self) -> list[int]:
        """Return the running and queued keys, oldest first. The copy is atomic, so any thread may call this."""
        return list(self._running)

    def record(self, key: int) -> tuple[RecordOrigin, bytes, Envelope] | None:
        """Return the origin, value and decoded value of a running or queued task, or None."""
        entry = self._running.get(key)
        if entry is None:
            return None
        origin, _, value = entry
        return origin, value, decode_envelope(value)

    def origin(self, key: int) -> RecordOrigin | None:
        entry = self._running.get(key)
        return None if entry is None else entry[0]

    def values(self, keys: Iterable[int]) -> tuple[list[int], list[bytes]]:
        """Return those of the keys that are in flight, and their record values."""
        entries = [(key, self._running.get(key) or self._ended.get(key)) for key in keys]
        found = [(key, entry[2]) for key, entry in entries if entry is not None]
        return [key for key, _ in found], [value for _, value in found]

    def keys_from(self, assignment_id: tuple[Source, int]) -> list[int]:
        """Return the keys in flight whose records came from one partition, or one batch lent by another node."""
        return [key for key, entry in (self._running | self._ended).items() if entry[0].assignment_id == assignment_id]

    def is_becoming_final(self, key: int) -> bool:
        """Return whether the task's mark is in progress, or waits only for a Kafka write."""
        return key in self._ended

    def remove_running(self, key: int) -> list[Entry]:
        """Remove a running or queued task, and return all its records to the caller. Return [] for any other key."""
        entry = self._running.pop(key, None)
        if entry is None:
            return []
        self.held_bytes -= len(entry[2])
        return [entry, *self._pop_duplicates(key)]

    def add_duplicate(self, key: int, entry: Entry) -> None:
        """Keep a further record of a key in flight."""
        self.held_bytes += len(entry[2])
        self._duplicates.setdefault(key, []).append(entry)

    def _pop_duplicates(self, key: int) -> list[Entry]:
        entries = self._duplicates.pop(key, [])
        self.held_bytes -= sum(len(entry[2]) for entry in entries)
        return entries

    def handle(self, event: Event) -> list[Instruction]:
        """Apply an event, and return the instructions that follow from it."""
        match event:
            case Delivered():
                return self._delivered(event)
            case Done():
                return self._done(event)
            case Marked():
                return self._complete(event.keys)
            case Overtaken(keys=keys, outcome=outcome):
                # The ledger refused the marks, because the session (the node's leased membership) in which they were
                # proposed had been closed. Propose them again in the current session.
                return [Mark(keys=keys, outcome=outcome)]
            case RunAborted():
                return self._aborted(event)
            case Stored():
                return self._stored(event.keys)
            case Undecodable():
                complete = Complete(origin=event.origin, offsets=[event.offset])
                return [
                    StoreDead(
                        key=None, raw_key=event.raw_key, value=event.value, reason=event.reason, complete=complete
                    )
                ]
            case _:
                assert_never(event)

    def _delivered(self, event: Delivered) -> list[Instruction]:
        """Run the delivered tasks, except duplicates and those that `event.disposals` says to drop or dead-letter."""
        keys = event.keys
        entries = zip(repeat(event.origin), event.offsets, event.values)
        handlers, kinds, arguments, _ = event.columns
        level = LEVELS[event.origin.queue.priority]
        expires_ms = map(event.expires_ms.get, keys, repeat(0)) if event.expires_ms else repeat(0)
        traces = map(event.traces.get, keys, repeat("")) if event.traces else repeat("")
        metadata = map(event.metadata.get, keys, repeat(b"")) if event.metadata else repeat(b"")
        rows = zip(  # each row has the fields of one `Task`
            keys,  # seq
            keys,  # key
            repeat(1),  # attempt
            handlers,
            arguments,
            kinds,
            repeat(level),
            repeat(0),  # lease
            expires_ms,
            repeat(event.stored_s),
            repeat(0),  # answered
            traces,
            metadata,
        )
        if not event.disposals and self._are_new(keys):  # the usual case, which needs no Python loop
            self._running.update(zip(keys, entries, strict=True))
            self.held_bytes += sum(map(len, event.values))
            return [Run(tasks=list(map(_new_tuple, repeat(Task), rows)))]
        tasks: list[Task] = []
        instructions: list[Instruction] = []
        for key, entry, row in zip(keys, entries, rows, strict=True):
            if key in self._running or key in self._ended:
                self.add_duplicate(key, entry)
            elif (disposal := event.disposals.get(key)) is not None:
                self.held_bytes += len(entry[2])
                instructions.append(self._dispose(key, entry, disposal))
            else:
                self.held_bytes += len(entry[2])
                self._running[key] = entry
                tasks.append(_new_tuple(Task, row))
        return [*instructions, Run(tasks=tasks)] if tasks else instructions

    def _are_new(self, keys: Sequence[int]) -> bool:
        return (
            self._running.keys().isdisjoint(keys)
            and self._ended.keys().isdisjoint(keys)
            and len(set(keys)) == len(keys)
        )

    def _dispose(self, key: int, entry: Entry, disposal: Disposal) -> Instruction:
        """End a task without running it: mark it, or dead-letter it first."""
        self._ended[key] = entry
        match disposal:
            case Drop():
                return Mark(keys=[key], outcome=disposal.outcome)
            case DeadLetter():
                self._after_store[key] = "dead"
                return StoreDead(key=key, raw_key=b"", value=entry[2], reason=disposal.reason, queue=entry[0].queue)
            case _:
                assert_never(disposal)

    def _done(self, event: Done) -> list[Instruction]:
        """Mark successful runs, or first store their results. `results` has one item per key, or is empty."""
        keys, results = event.keys, event.results
        entries = list(map(self._running.pop, keys, repeat(None)))
        if None in entries:  # ignore a second outcome for a run that has already ended
            indexes = [index for index, entry in enumerate(entries) if entry is not None]
            keys, results = [keys[index] for index in indexes], [results[index] for index in indexes if results]
            entries = [entries[index] for index in indexes]
            if not keys:
                return []
        self._ended.update(zip(keys, entries, strict=True))  # type: ignore[arg-type]
        if not results:
            return [Mark(keys=keys, outcome="done")]
        self._after_store.update(zip(keys, repeat("done")))
        return [StoreResults(keys=keys, results=results)]

    def _aborted(self, event: RunAborted) -> list[Instruction]:
        """Handle a run that neither succeeded nor failed. The caller must move a failed run off the fast path."""
        key = event.key
        entry = self._running.get(key)
        if entry is None:
            return []
        match event.ending:
            case Ending.CANCELLED:
                del self._running[key]
                return [self._dispose(key, entry, Drop())]
            case Ending.EXPIRED:
                del self._running[key]
                return [self._dispose(key, entry, Drop(outcome="expired"))]
            case Ending.RETURNED | Ending.LOST:
                return [GiveBack(origin=origin, offsets=[offset]) for origin, offset, _ in self.remove_running(key)]
            case Ending.FAILED | Ending.DIED | Ending.MISSING:
                raise ValueError(f"key {key} ended as {event.ending.value}: it is to be claimed first")
            case _:
                assert_never(event.ending)

    def _stored(self, keys: Iterable[int]) -> list[Instruction]:
        """Mark the tasks whose results or dead letters Kafka has acknowledged, with one `Mark` per outcome."""
        marks: dict[str, list[int]] = {}
        for key in keys:
            if key in self._after_store:
                marks.setdefault(self._after_store.pop(key), []).append(key)
        return [Mark(keys=keys, outcome=outcome) for outcome, keys in marks.items()]

    def _complete(self, keys: Sequence[int]) -> list[Instruction]:
        """Forget marked tasks, and complete the offsets of all their records."""
        entries = [entry for entry in map(self._ended.pop, keys, repeat(None)) if entry is not None]
        self.held_bytes -= sum(len(entry[2]) for entry in entries)
        instructions: list[Instruction] = [
            Complete(origin=origin, offsets=[entry[1] for entry in group])
            for origin, group in groupby(entries, itemgetter(0))
        ]
        if self._duplicates:
            for key in keys:
                for origin, offset, _ in self._pop_duplicates(key):
                    instructions.append(Complete(origin=origin, offsets=[offset]))
        return instructions
