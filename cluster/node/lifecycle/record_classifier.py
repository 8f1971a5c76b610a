"""Decodes dispatched Kafka records, and decides which of their tasks need a claim or must not run.

A claim costs a round trip to a quorum, so the first run of an at-least-once task has none. A task needs a claim for any
of these reasons:

- Its delivery guarantee is not at-least-once.
- It is a retry. `envelope.after` is then the number of the attempt that failed, and otherwise 0.
- It has been claimed before.
- It may have started on another node. Either its record has the option `CLAIMED`, or its offset is below
  `suspect_below`, which means that it may have been running when a previous owner of the partition died.
- The caller asks for claims on the whole batch (`must_claim`).

A task that must not run, such as one that an operator has purged, gets a `Disposal` instead.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import chain, groupby, repeat, starmap
from operator import attrgetter
from typing import Any, NamedTuple

from quorate.cluster.node.lifecycle.events import RecordsArrived
from quorate.cluster.node.lifecycle.live_task import NO_OPTIONS, Disposal, Record, Terms
from quorate.cluster.node.lifecycle.suspects import NO_INTERRUPTION, Evidence, LedgerReads
from quorate.cluster.node.lifecycle.terms import HandlerTerms
from quorate.cluster.node.limits.operator_rules import OperatorRules
from quorate.cluster.node.retries.retry_record import (
    NO_SUSPICION,
    failures_of,
    ordinary_failures_of,
    setbacks_of,
    suspicion_of,
)
from quorate.cluster.values.dependencies import dependencies_of
from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.envelope import (
    CLAIMED,
    DEPENDENCIES,
    DOOMED,
    GUARANTEE,
    Columns,
    Envelope,
    decode_columns,
    decode_envelope,
    decode_key,
    decode_keys,
    expiry_of,
    metadata_of,
    retried_keys_of,
    tags_of,
    tenant_id_of,
    trace_of,
)
from quorate.cluster.values.log.records import RawRecords, RecordOrigin
from quorate.cluster.values.log.topics import QUEUES
from quorate.consensus import Claim, Outcome
from quorate.executor import Guarantee, HandlerError, Level, Task

LEVELS = dict(zip(QUEUES, map(int, Level), strict=True))  # the executor's level for each priority name
DEFAULT_RULE = ""  # the name under which failures without a retry rule of their own are counted
PURGED = Disposal(Outcome.CANCELLED)
_new = tuple.__new__  # builds a named tuple faster than its constructor
_HANDLER_AND_TENANT = attrgetter("origin.queue.handler", "origin.queue.tenant")


class Undecodable(NamedTuple):
    """A record that is not a valid task. It is dead-lettered without a mark, as its key may belong to another task."""

    raw_key: bytes
    value: bytes
    reason: str
    origin: RecordOrigin
    offset: int


Arrival = RecordsArrived | Undecodable


class RecordClassifier:
    """Turns records into events for `TaskLife`.

    Args:
        terms: Looks up each handler's delivery guarantee and related settings (its `Terms`).
        ledger: The local replica, which shows the attempts that a node's death has interrupted.
        rules: Returns the operators' current rules, such as purges.
    """

    def __init__(self, terms: HandlerTerms, ledger: LedgerReads, rules: Callable[[], OperatorRules]) -> None:
        self._terms = terms
        self._ledger = ledger
        self._rules = rules

    def events_of(self, batches: Iterable[tuple[RawRecords, Mapping[int, Claim]]]) -> list[Arrival]:
        """Return the `events` of several batches. Similar neighbors, such as those of small tenants, share an event."""
        found: list[Arrival] = []
        for _, similar in groupby(batches, _similarity):
            neighbors = list(similar)
            joined = self._plain_event(neighbors) if len(neighbors) > 1 else None
            found += [joined] if joined else chain.from_iterable(starmap(self.events, neighbors))
        return found

    def events(self, records: RawRecords, claims: Mapping[int, Claim]) -> list[Arrival]:
        """Return the events for a batch. `claims` has the ledger's latest claim on each key that has one."""
        event = self._plain_event([(records, claims)])
        return [event] if event else self._classify_individually(records, claims, None)

    def discard(self, records: RawRecords, outcome: str, reason: str = "") -> list[Arrival]:
        """Return the events that give these tasks a final outcome without running them."""
        return self._classify_individually(records, {}, Disposal(Outcome(outcome), reason))

    def _plain_event(self, similar: Sequence[tuple[RawRecords, Mapping[int, Claim]]]) -> RecordsArrived | None:
        """Decode batches in a single pass. Return None in the unusual case that a record needs a look of its own."""
        if any(claims or records.offsets[0] < records.suspect_below for records, claims in similar):
            return None
        batches = [records for records, _ in similar]
        keys = decode_keys(list(chain.from_iterable(records.keys for records in batches)))
        columns = decode_columns(list(chain.from_iterable(records.values for records in batches)))
        if keys is None or columns is None or self._may_be_purged(batches, columns):
            return None
        terms = self._terms.terms_of(columns.handlers)
        return RecordsArrived(records=_plain_records(batches, keys, columns, terms)) if terms else None

    def _may_be_purged(self, batches: Iterable[RawRecords], columns: Columns) -> bool:
        rules = self._rules()
        named = [each.origin.queue for each in batches if not rules.is_plain(*_HANDLER_AND_TENANT(each))]
        oldest_ms = min(columns.submitted_ms) if named else 0
        return any(rules.is_purged(queue.handler, queue.lane, oldest_ms, queue.tenant) for queue in named)

    def _classify_individually(
        self, records: RawRecords, claims: Mapping[int, Claim], disposal_of_all: Disposal | None
    ) -> list[Arrival]:
        origin, rules = records.origin, self._rules()
        evidence = Evidence(self._ledger) if claims else None
        undecodable: list[Arrival] = []
        decoded: list[Record] = []
        for raw_key, value, offset in zip(records.keys, records.values, records.offsets, strict=True):
            try:
                key, envelope = decode_key(raw_key), decode_envelope(value)
            except RecordError as error:
                undecodable.append(Undecodable(raw_key, value, str(error), origin, offset))
                continue
            options, disposal = envelope.options, disposal_of_all
            if DOOMED in options:
                disposal = disposal or Disposal(Outcome.DEAD, str(options[DOOMED]))
            if rules.is_purged(envelope.handler, origin.queue.lane, envelope.submitted_ms, origin.queue.tenant):
                disposal = PURGED
            try:
                terms = self._terms.terms(envelope.handler, options.get(GUARANTEE))
            except HandlerError as error:
                disposal = disposal or Disposal(Outcome.DEAD, str(error))
                terms = self._terms.terms_or_fallback(envelope.handler)
            claim = claims.get(key)
            is_first_run = not (envelope.after or CLAIMED in options or claim or offset < records.suspect_below)
            may_skip_claim = is_first_run and terms.guarantee is Guarantee.AT_LEAST_ONCE and not records.must_claim
            suspicion = suspicion_of(options) if envelope.after else NO_SUSPICION
            interruption = NO_INTERRUPTION
            if evidence is not None and claim is not None and claim.after == envelope.after:  # a claim on this record
                interruption = evidence.interruption(claim, suspicion)
            task = _task(key, envelope, origin.queue.priority, records.stored_s)
            needs_claim, retry_of = disposal is None and not may_skip_claim, retried_keys_of(options)
            # A record that cannot run may be stale, and must then not dead-letter a task whose retry is pending.
            needs_claim |= disposal is not None and disposal.outcome is Outcome.DEAD
            fields = task, envelope.after, origin, offset, terms, value, needs_claim, disposal, retry_of
            decoded.append(_new(Record, (*fields, suspicion, interruption, envelope.submitted_ms, options)))
        return [*undecodable, RecordsArrived(records=decoded)] if decoded else undecodable


def _similarity(batch: tuple[RawRecords, object]) -> tuple[str, str, bool]:
    """Return what batches must have in common to be decoded together."""
    records, _ = batch
    return records.origin.queue.handler, records.origin.queue.priority, records.must_claim


def _task(key: int, envelope: Envelope, priority: str, stored_s: float) -> Task:
    options, is_retry = envelope.options, envelope.after > 0
    return _new(
        Task,
        (
            key,  # seq
            key,
            1,  # attempt
            envelope.handler,
            envelope.arguments,
            envelope.kind,
            LEVELS[priority],
            0,  # lease
            expiry_of(options),
            stored_s,
            ordinary_failures_of(options) if is_retry else 0,  # answered
            trace_of(options),
            metadata_of(options),
            setbacks_of(options) if is_retry else 0,
            tenant_id_of(options),
            failures_of(envelope).get(DEFAULT_RULE, 0) if is_retry else 0,
            found.keys if DEPENDENCIES in options and (found := dependencies_of(options)) else b"",
            tags_of(options),
        ),
    )


def _plain_records(
    batches: Sequence[RawRecords], keys: Sequence[int], columns: Columns, terms: Mapping[str, Terms]
) -> list[Record]:
    """Return a `Record` for each task of similar batches. They were decoded into columns, so none has options."""
    handlers, kinds, arguments, submitted_ms = columns
    origins, _, values, offsets, (must_claim, *_), _, stored_s = zip(*batches, strict=True)
    sizes = list(map(len, offsets))
    needs_claim = {name: must_claim or each.guarantee is not Guarantee.AT_LEAST_ONCE for name, each in terms.items()}
    zeros = repeat(0)
    # For speed, the tuples are built by zipping one iterable per field.
    task_columns: tuple[Iterable[Any], ...] = (
        keys,  # seq
        keys,
        repeat(1),  # attempt
        handlers,
        arguments,
        kinds,
        repeat(LEVELS[origins[0].queue.priority]),
        zeros,  # lease
        zeros,  # expires_ms
        chain.from_iterable(map(repeat, stored_s, sizes)),
        zeros,  # answered
        repeat(""),  # trace
        repeat(b""),  # metadata
        zeros,  # setbacks
        repeat(""),  # tenant
        zeros,  # failures
        repeat(b""),  # after
        repeat(()),  # tags
    )
    record_columns: tuple[Iterable[Any], ...] = (
        map(_new, repeat(Task), zip(*task_columns, strict=False)),
        zeros,  # failed_attempt
        chain.from_iterable(map(repeat, origins, sizes)),
        chain.from_iterable(offsets),
        map(terms.__getitem__, handlers),
        chain.from_iterable(values),
        map(needs_claim.__getitem__, handlers),
        repeat(None),  # disposal
        repeat(()),  # retry_of
        repeat(NO_SUSPICION),
        repeat(NO_INTERRUPTION),
        submitted_ms,
        repeat(NO_OPTIONS),
    )
    return list(map(_new, repeat(Record), zip(*record_columns, strict=False)))
