"""Filters the records of the dead-letter topic for an operator's query.

A *key* is a task's integer ID. The *ledger*, the state that Raft replicates, *marks* each finished key with its
outcome. An *envelope* is the content of a task's Kafka record.

A record counts only if the ledger has marked its key as dead or abandoned. This excludes a task whose node died between
the record and the mark, and that later succeeded. A record that is not a task has no mark, and is identified by its
*place* (partition and offset). *Settled* records, which an operator has retried or discarded, are skipped unless the
query names their key or place. Each key is returned at most once.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace

from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.dead_record import Attempt, DeadRecord, Settlement, decode_dead, read_attempts
from quorate.cluster.values.formats.envelope import (
    ASKED,
    EXPIRES,
    GUARANTEE,
    RETRY_OF,
    Envelope,
    decode_envelope,
    decode_key,
)
from quorate.cluster.values.log.records import StoredRecord
from quorate.cluster.values.log.topics import PRIORITIES
from quorate.cluster.values.views import AttemptView, DeadFilter, DeadView

HISTORY = "history"  # the envelope option that lists the attempts before the last one
DEFAULT_PRIORITY = "normal"
FINAL_FAILURES = ("dead", "abandoned")  # outcomes in the ledger
SETTLED_BEFORE = "settled"  # shown if the kind of settlement is not needed
# Envelope options that earlier attempts have added.
PAST_RUNS = (HISTORY, "traceback", "failures", "uncounted", "node_deaths", "claimed", "promised", "due_ms")
PAST_OPTIONS = (*PAST_RUNS, ASKED, EXPIRES, RETRY_OF)  # not copied from a dead task to its retry


@dataclass(frozen=True, slots=True, kw_only=True)
class FoundDead:
    """A matching record. `envelope` is None if it is not a task, and `priority` is that of its original topic."""

    view: DeadView
    envelope: Envelope | None
    priority: str = DEFAULT_PRIORITY


@dataclass(slots=True, kw_only=True)
class DeadSearch:
    """The state of one search.

    Attributes:
        chosen: The query.
        outcome_of: Returns the outcome with which a key was marked, or "".
        is_settled: Returns whether a key or place is known to be settled, apart from the searched records.
        submitted_before_ms: Tasks submitted at or after this time are skipped, unless the query names them.
    """

    chosen: DeadFilter
    limit: int
    outcome_of: Callable[[int], str]
    is_settled: Callable[[int, str], bool]
    submitted_before_ms: int | None = None
    found: dict[int | str, FoundDead] = field(default_factory=dict)  # by key, or place

    @property
    def is_full(self) -> bool:
        return len(self.found) >= self.limit

    @property
    def is_by_name(self) -> bool:
        """Whether the query names specific keys or places."""
        return bool(self.chosen.keys or self.chosen.places)

    def scan(self, record: StoredRecord) -> None:
        """Examine the next record of the topic."""
        match decode_dead(record.value):
            case Settlement() as settlement:
                self._settled(record, settlement)
            case DeadRecord() as dead:
                self._dead(record, dead)

    def _settled(self, record: StoredRecord, settlement: Settlement) -> None:
        """Apply a settlement. It follows its dead record in the topic, so that record may already have been found."""
        for name in (_key(record), settlement.place):
            if name in self.found:
                one = self.found[name]
                view = replace(one.view, settled=settlement.sentence(), retried_as=settlement.new_key)
                self.found[name] = replace(one, view=view)

    def _dead(self, record: StoredRecord, dead: DeadRecord) -> None:
        """Add a dead record to `found` if it passes every filter."""
        chosen = self.chosen
        key, envelope = _task(record, dead)
        if self.is_by_name and key not in chosen.keys and record.place not in chosen.places:
            return
        if record.stored_ms < chosen.since_ms or chosen.error.casefold() not in dead.reason.casefold():
            return
        before_ms = self.submitted_before_ms
        if not self.is_by_name and envelope and before_ms is not None and envelope.submitted_ms >= before_ms:
            return
        if chosen.handler and (envelope is None or envelope.handler != chosen.handler):
            return
        outcome = self.outcome_of(key) if key else ""
        if key and outcome not in FINAL_FAILURES:
            return
        if chosen.outcome and outcome != chosen.outcome:
            return
        is_settled = self.is_settled(key, record.place)
        if is_settled and not self.is_by_name:
            return
        name: int | str = key or record.place
        if name in self.found:
            return
        view = replace(
            _view(key, record, dead, envelope), outcome=outcome, settled=SETTLED_BEFORE if is_settled else ""
        )
        priority = dead.topic.rpartition(".")[2]
        self.found[name] = FoundDead(
            view=view, envelope=envelope, priority=priority if priority in PRIORITIES else DEFAULT_PRIORITY
        )


def is_task(key: bytes, dead: DeadRecord) -> int:
    """Return the task key of a dead record, or 0 if the record is not a task."""
    return _task(StoredRecord(0, 0, 0, key, b""), dead)[0]


def retry_of_dead(envelope: Envelope, key: int, now_ms: int) -> Envelope:
    """Return the envelope of a new task that retries the dead task `key`."""
    options = {name: value for name, value in envelope.options.items() if name not in PAST_OPTIONS}
    # A rename of the handler has overwritten the guarantee. Restore the one that the submit asked for, if any.
    if ASKED in envelope.options:
        options = {name: value for name, value in options.items() if name != GUARANTEE}
        options |= {GUARANTEE: envelope.options[ASKED]} if envelope.options[ASKED] else {}
    return Envelope(
        handler=envelope.handler,
        kind=envelope.kind,
        arguments=envelope.arguments,
        submitted_ms=now_ms,
        options={**options, RETRY_OF: key},
    )


def starts(places: Mapping[int, tuple[int, int] | None], named: list[tuple[int, int]]) -> dict[int, int] | None:
    """Return the offset at which to start the search in each partition, or None if all records must be searched.

    `places` has the partition and offset of each requested key, where known. `named` are the requested places.
    """
    first: dict[int, int] = {}
    for place in (*places.values(), *named):
        if place is None:
            return None
        partition, offset = place
        first[partition] = min(first.get(partition, offset), offset)
    return first


def _key(record: StoredRecord) -> int:
    try:
        return decode_key(record.key)
    except RecordError:
        return 0


def _task(record: StoredRecord, dead: DeadRecord) -> tuple[int, Envelope | None]:
    """Return the key and envelope of a dead record, or `(0, None)` if it is not a task."""
    try:
        return decode_key(record.key), decode_envelope(dead.value)
    except RecordError:
        return 0, None


def _view(key: int, record: StoredRecord, dead: DeadRecord, envelope: Envelope | None) -> DeadView:
    if envelope is None:
        return DeadView(
            key=0,
            place=record.place,
            handler="",
            kind="",
            submitted_ms=0,
            died_ms=record.stored_ms,
            error=dead.reason,
            attempts=attempt_views(dead.attempts),
        )
    retry_of = envelope.options.get(RETRY_OF, 0)
    return DeadView(
        key=key,
        place=record.place,
        handler=envelope.handler,
        kind=envelope.kind,
        submitted_ms=envelope.submitted_ms,
        died_ms=record.stored_ms,
        error=dead.reason,
        retry_of=retry_of if isinstance(retry_of, int) else 0,
        attempts=attempt_views(dead.attempts or read_attempts(envelope.options.get(HISTORY))),
        arguments=envelope.arguments,
    )


def attempt_views(attempts: tuple[Attempt, ...]) -> tuple[AttemptView, ...]:
    return tuple(AttemptView(**one._asdict()) for one in attempts)
