"""Decodes a batch of Kafka records, and sends each task to one of two state machines.

A *claim* is one node's exclusive right to run a task. It is stored under the task's integer `key` in the *ledger*, the
state that Raft replicates. Claims are expensive, so there are two state machines:

- `FastPath` runs tasks without a claim. It receives them in a `Delivered` event.
- `TaskLife` claims each task before it runs. It receives them in a `RecordsArrived` event, each as a `Record`.

A task goes to `FastPath` unless it needs a claim for any of these reasons:

- Its delivery guarantee is not at-least-once.
- It is a retry. `envelope.after` is then the number of the attempt that failed, and otherwise 0.
- It has been claimed before.
- It may have started on another node. Either its record has the option `CLAIMED`, or its offset is below
  `suspect_below`, which means that it may have been running when a previous owner of the partition died.
- The caller asks for claims on the whole batch (`must_claim`).

Tasks that must not run at all, such as those that an operator has purged, also go to `FastPath`. Each comes with a
`Disposal`, which says whether to drop it or to dead-letter it.

Usually a whole batch goes to the same state machine. It is then decoded in a single pass, into one list per field
(`Columns`). Any other batch is classified record by record.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence, Set
from dataclasses import replace
from itertools import repeat
from typing import Any

from quorate.cluster.engine.life.claimed_task import Record, Terms
from quorate.cluster.engine.life.events import RecordsArrived
from quorate.cluster.engine.life.fast_path_events import (
    LEVELS,
    DeadLetter,
    Delivered,
    Disposal,
    Drop,
    Event,
    Undecodable,
)
from quorate.cluster.engine.life.retry_record import deaths_of, ordinary_failures_of
from quorate.cluster.engine.life.terms import HandlerTerms
from quorate.cluster.engine.tables.operator_rules import OperatorRules
from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.envelope import (
    CLAIMED,
    GUARANTEE,
    RETRY_OF,
    Columns,
    Envelope,
    decode_columns,
    decode_envelope,
    decode_key,
    decode_keys,
    expiry_of,
    metadata_of,
    trace_of,
)
from quorate.cluster.values.log.records import RawRecords
from quorate.consensus import Claim
from quorate.executor import Guarantee, HandlerError, Task

_new = tuple.__new__  # builds a named tuple faster than its constructor


class RecordClassifier:
    """Turns records into events for `FastPath` and `TaskLife`.

    Args:
        terms: Looks up each handler's delivery guarantee and related settings (its `Terms`).
        claimed: A live view of the keys that `TaskLife` currently holds.
        cancelling: Returns the keys that are being cancelled.
        rules: Returns the operators' current rules, such as purges and per-tenant limits.
    """

    def __init__(
        self,
        terms: HandlerTerms,
        claimed: Set[int],
        cancelling: Callable[[], Collection[int]],
        rules: Callable[[], OperatorRules],
    ) -> None:
        self._terms = terms
        self._task_life_keys = claimed
        self._cancelling = cancelling
        self._rules = rules

    def events(self, records: RawRecords, claims: Mapping[int, Claim]) -> list[Event | RecordsArrived]:
        """Return the events for a batch. `claims` has the ledger's latest claim on each key that has one."""
        keys = decode_keys(records.keys)
        is_common_case = not claims and records.offsets[0] >= records.suspect_below
        columns = decode_columns(records.values) if is_common_case else None
        if keys is not None and columns is not None and self._none_is_dropped(records, keys, columns):
            terms = self._terms.terms_of(columns.handlers)
            # This set is {True} if all handlers are at-least-once, {False} if none is, and has both for a mixed batch.
            at_least_once = {each.guarantee is Guarantee.AT_LEAST_ONCE for each in terms.values()}
            if terms and (records.must_claim or at_least_once == {False}):
                return [RecordsArrived(records=_records_to_claim(records, keys, columns, terms))]
            if at_least_once == {True} and self._task_life_keys.isdisjoint(keys):
                return [_delivered(records, keys, columns)]
        return self._classify_individually(records, claims, None)

    def discard(self, records: RawRecords, outcome: str) -> list[Event | RecordsArrived]:
        """Return the events that give these tasks a final outcome without running them."""
        return self._classify_individually(records, {}, Drop(outcome=outcome))

    def _none_is_dropped(self, records: RawRecords, keys: Sequence[int], columns: Columns) -> bool:
        """Return whether none of these tasks is being cancelled, or was dropped by an operator's purge."""
        queue, rules, cancelling = records.origin.queue, self._rules(), self._cancelling()
        if cancelling and any(key in cancelling for key in keys):
            return False
        if rules.is_plain(queue.handler):  # no purge applies to the handler
            return True
        return not rules.is_purged(queue.handler, queue.lane, min(columns.submitted_ms))

    def _classify_individually(
        self, records: RawRecords, claims: Mapping[int, Claim], drop: Drop | None
    ) -> list[Event | RecordsArrived]:
        """Classify a batch record by record. With `drop`, the tasks are to be dropped instead of run."""
        origin, events = records.origin, list[Event | RecordsArrived]()
        claimed: list[Record] = []
        unclaimed: list[tuple[int, int, bytes, Envelope]] = []
        disposals: dict[int, Disposal] = {}
        rules, cancelling = self._rules(), self._cancelling()
        for raw_key, value, offset in zip(records.keys, records.values, records.offsets, strict=True):
            try:
                key, envelope = decode_key(raw_key), decode_envelope(value)
            except RecordError as error:
                events.append(
                    Undecodable(raw_key=raw_key, value=value, reason=str(error), origin=origin, offset=offset)
                )
                continue
            disposal: Disposal | None = drop  # what to do instead of running the task
            if rules.is_purged(envelope.handler, origin.queue.lane, envelope.submitted_ms):
                disposal = Drop()
            try:
                terms = self._terms.terms(envelope.handler, envelope.options.get(GUARANTEE))
            except HandlerError as error:
                disposal, terms = (
                    disposal or DeadLetter(reason=str(error)),
                    self._terms.terms_or_fallback(envelope.handler),
                )
            # Judging by its record alone, this is the first run of an at-least-once task.
            is_first_run = terms.guarantee is Guarantee.AT_LEAST_ONCE and not envelope.after
            is_first_run = is_first_run and CLAIMED not in envelope.options
            is_suspect = offset < records.suspect_below  # it may have been running when the previous owner died
            may_skip_claim = is_first_run and not (records.must_claim or is_suspect or key in claims)
            # A further record of a key that `TaskLife` already has must go there too.
            if key in self._task_life_keys or (disposal is None and not may_skip_claim):
                record = _record(records, key, envelope, offset, terms, value, claims.get(key))
                # A task that keeps crashing its node is detected by counting the claims that dead nodes left on it.
                # An unclaimed first run leaves no such trace, so count the previous owner's death here. Ordered tasks
                # and tasks with a per-tenant limit do not need this, because even their first runs are claimed.
                is_always_claimed = origin.queue.ordered or (
                    bool(origin.queue.tenant) and envelope.handler in rules.tenants
                )
                claimed.append(
                    record._replace(deaths=1) if is_first_run and is_suspect and not is_always_claimed else record
                )
                continue
            if disposal is not None or key in cancelling:
                disposals[key] = disposal or Drop()
            unclaimed.append((key, offset, value, envelope))
        if unclaimed:
            events.append(_delivered_with_options(records, unclaimed, disposals))
        return [*events, RecordsArrived(records=claimed)] if claimed else events


def _delivered(records: RawRecords, keys: Sequence[int], columns: Columns) -> Delivered:
    """Return the `FastPath` event for these records, without their options or disposals."""
    origin, _, values, offsets, _, _, stored_s = records
    return Delivered(origin=origin, keys=keys, offsets=offsets, values=values, columns=columns, stored_s=stored_s)


def _delivered_with_options(
    records: RawRecords, rows: Sequence[tuple[int, int, bytes, Envelope]], disposals: Mapping[int, Disposal]
) -> Delivered:
    """Return the `FastPath` event for rows of key, offset, value and envelope."""
    keys, offsets, values, envelopes = zip(*rows, strict=True)
    fields = ((envelope.handler, envelope.kind, envelope.arguments, envelope.submitted_ms) for envelope in envelopes)
    delivered = _delivered(records._replace(offsets=offsets, values=values), keys, Columns(*zip(*fields, strict=True)))
    options = [(key, envelope.options) for key, envelope in zip(keys, envelopes, strict=True) if envelope.options]
    return replace(
        delivered,
        disposals=disposals,
        expires_ms={key: found for key, each in options if (found := expiry_of(each))},
        traces={key: trace for key, each in options if (trace := trace_of(each))},
        metadata={key: data for key, each in options if (data := metadata_of(each))},
    )


def _record(
    records: RawRecords, key: int, envelope: Envelope, offset: int, terms: Terms, value: bytes, claim: Claim | None
) -> Record:
    """Return the `Record` of a task that is to be claimed. `claim` is the latest claim of its key, if any."""
    task = task_of(key, envelope, records.origin.queue.priority, records.stored_s)
    # Attempts after `last_harmless_attempt` count as having killed their node. For example, if the claim of attempt 5
    # was never ended and no earlier attempt may have run, only attempt 5 counts, and the last harmless one is 4.
    last_harmless_attempt = 0
    if claim is not None and claim.after == envelope.after:  # the claim was made for this same record
        latest_never_ended = claim.standing()
        earlier_may_have_run = claim.disturbed
        last_harmless_attempt = claim.attempt - (latest_never_ended + earlier_may_have_run)
    deaths = deaths_of(envelope.options)
    retry_of = _retried_key(envelope.options)
    return Record(task, envelope.after, records.origin, offset, terms, value, deaths, retry_of, last_harmless_attempt)


def task_of(key: int, envelope: Envelope, priority: str, stored_s: float = 0.0) -> Task:
    """Return the `Task` that the executor runs for this record. Its attempt number and lease are still 0."""
    options = envelope.options
    # A failure is ordinary unless the worker process died or the task's whole batch failed.
    ordinary_failures = ordinary_failures_of(options) if envelope.after else 0
    return _new(
        Task,
        (
            key,  # seq
            key,
            0,  # attempt
            envelope.handler,
            envelope.arguments,
            envelope.kind,
            LEVELS[priority],
            0,  # lease
            expiry_of(options),
            stored_s,
            ordinary_failures,  # `Task.answered`
            trace_of(options),
            metadata_of(options),
        ),
    )


def _records_to_claim(
    records: RawRecords, keys: Sequence[int], columns: Columns, terms: Mapping[str, Terms]
) -> list[Record]:
    """Return a `Record` for each task of a batch that was decoded into columns, and thus has no retries or options."""
    handlers, kinds, arguments, _ = columns
    zeros = repeat(0)
    # For speed, the tuples are built by zipping one iterable per field.
    task_rows = zip(
        keys,  # seq
        keys,
        zeros,  # attempt
        handlers,
        arguments,
        kinds,
        repeat(LEVELS[records.origin.queue.priority]),
        zeros,  # lease
        zeros,  # expires_ms
        repeat(records.stored_s),
        zeros,  # answered
        repeat(""),  # trace
        repeat(b""),  # metadata
        strict=False,
    )
    record_rows = zip(
        map(_new, repeat(Task), task_rows),
        zeros,  # failed_attempt
        repeat(records.origin),
        records.offsets,
        map(terms.__getitem__, handlers),
        records.values,
        zeros,  # deaths
        zeros,  # retry_of
        zeros,  # last_harmless_attempt
        strict=False,
    )
    return list(map(_new, repeat(Record), record_rows))


def _retried_key(options: Mapping[str, Any]) -> int:
    """Return the key of the dead task that an operator retried as this one, or 0."""
    found = options.get(RETRY_OF, 0)
    return found if type(found) is int and found > 0 else 0
