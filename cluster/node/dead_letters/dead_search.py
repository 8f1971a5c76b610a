"""Searches the dead-letter topic for the records that match an operator's query.

The caller passes the topic's records to `DeadSearch.scan` in order. They are of two types. A *dead record* holds a task
that failed permanently, or a Kafka record that could not be decoded as a task. A *settlement* says that an operator has
retried or discarded an earlier dead record.

A task is identified by its key, and is returned at most once. An undecodable record has no key, so it is identified by
its *place* in the topic, the string "PARTITION:OFFSET". Settled records are skipped, unless the query names their key
or place.

A dead record alone does not prove that its task is dead: the node may have died right after writing it, and the task
may have succeeded later. So a task is returned only if the ledger has its outcome as dead or abandoned.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace

from quorate.cluster.node.descriptions import describe_dead
from quorate.cluster.node.retries.retry_record import HISTORY, history_of
from quorate.cluster.values.errors import RecordError, Refused
from quorate.cluster.values.formats.dead_record import Attempt, DeadRecord, Settlement, Verb, decode_dead
from quorate.cluster.values.formats.envelope import (
    DOOMED,
    EARLIER_RETRY_OF,
    EXPIRES,
    GUARANTEE,
    ORIGINAL_GUARANTEE,
    REJECTED_BY,
    RETRY_OF,
    REVISION,
    Envelope,
    alias_of,
    decode_envelope,
    decode_key,
    retried_keys_of,
    tenant_id_of,
    tenant_of,
)
from quorate.cluster.values.log.records import StoredRecord, parse_place
from quorate.cluster.values.refusals import tenant_digest
from quorate.cluster.values.task import NewTask
from quorate.cluster.values.views import AttemptView, DeadFilter, DeadView, SettledView
from quorate.executor import PayloadError, decode_arguments
from quorate.executor.internal_api import with_keyword

# In formats 2 to 7, the imitation of Celery stored in these keywords how to read the others. A correction keeps them.
KEPT_KEYWORDS = frozenset({"celery:input", "celery:starmap", "celery:tagged"})
FINAL_FAILURES = ("dead", "abandoned")  # outcomes in the ledger
# The text shown for a settled record until the scan reaches its settlement, which has the details.
SETTLED_PLACEHOLDER = "settled"
# The options that failed attempts have added to a task's envelope.
ATTEMPT_OPTIONS = (
    HISTORY,
    "traceback",
    "failures",
    "uncounted",
    "node_deaths",
    "suspect",
    "claimed",
    "promised",
    "due_ms",
    REJECTED_BY,
)
# These are not copied from a dead task to its retry.
OPTIONS_NOT_RETRIED = (*ATTEMPT_OPTIONS, ORIGINAL_GUARANTEE, EXPIRES, RETRY_OF, EARLIER_RETRY_OF, REVISION, DOOMED)
# A retry names at most this many of the dead tasks before it. Each costs an exactly-once task one call of its check.
RETRIED_KEYS_MAX = 100


@dataclass(frozen=True, slots=True, kw_only=True)
class FoundDead:
    """A matching record. `envelope` is None if it is not a task, and `priority` is that of its original topic."""

    view: DeadView
    envelope: Envelope | None
    priority: str = "normal"
    partition: int = 0  # in the dead-letter topic

    @property
    def order(self) -> int:
        """The digest of the task's order key, or 0."""
        return 0 if self.envelope is None else self.envelope.order

    @property
    def alias(self) -> str:
        return "" if self.envelope is None else alias_of(self.envelope.options)

    def settled_view(self, new_key: int = 0, error: str = "") -> SettledView:
        return SettledView(key=self.view.key, place=self.view.place, new_key=new_key, error=error)

    def already_settled(self) -> SettledView:
        return self.settled_view(error=f"already resolved: {self.view.settled}")


@dataclass(slots=True, kw_only=True)
class DeadSearch:
    """The state of one search.

    Attributes:
        query: The filters that a record must pass.
        outcome_of: Returns the ledger's outcome for a key, or "".
        is_settled: Returns whether a key or place is already known to be settled, before the scan finds its settlement.
        submitted_before_ms: Tasks submitted at or after this time are skipped, unless the query names them. A bulk
            retry passes its start time, so that it does not pick up its own retries if they fail again.
        found: The matches so far, by key, or by place if they have no key.
        size_bytes: The size of their records.
    """

    query: DeadFilter
    limit: int
    outcome_of: Callable[[int], str]
    is_settled: Callable[[int, str], bool]
    submitted_before_ms: int | None = None
    found: dict[int | str, FoundDead] = field(default_factory=dict)
    size_bytes: int = 0

    @property
    def is_full(self) -> bool:
        return len(self.found) >= self.limit

    @property
    def names_records(self) -> bool:
        """Whether the query names specific keys or places."""
        return bool(self.query.keys or self.query.places)

    def scan(self, record: StoredRecord) -> None:
        """Examine the next record of the topic."""
        if self.query.keys and not self.query.places and _key_or_zero(record) not in self.query.keys:
            return
        match decode_dead(record.value):
            case Settlement() as settlement:
                self._apply_settlement(record, settlement)
            case DeadRecord() as dead:
                self._add_if_matching(record, dead)

    def _apply_settlement(self, record: StoredRecord, settlement: Settlement) -> None:
        """Apply a settlement. It follows its dead record in the topic, so that record may already have been found."""
        for identity in (_key_or_zero(record), settlement.place):
            if identity in self.found:
                one = self.found[identity]
                view = replace(one.view, settled=settlement.sentence(), retried_as=settlement.new_key)
                self.found[identity] = replace(one, view=view)

    def _add_if_matching(self, record: StoredRecord, dead: DeadRecord) -> None:
        """Add a dead record to `found` if it passes every filter."""
        query = self.query
        key, envelope = decode_task(record.key, dead)
        if self.names_records and key not in query.keys and record.place not in query.places:
            return
        if record.stored_ms < query.since_ms or query.error.casefold() not in dead.reason.casefold():
            return
        before_ms = self.submitted_before_ms
        if not self.names_records and envelope and before_ms is not None and envelope.submitted_ms >= before_ms:
            return
        if query.handler and (envelope is None or not query.selects_handler(envelope.handler)):
            return
        if query.tenant and (envelope is None or not _has_tenant(envelope, query.tenant)):
            return
        outcome = self.outcome_of(key) if key else ""
        if key and outcome not in FINAL_FAILURES:
            return
        if query.outcome and outcome != query.outcome:
            return
        is_settled = self.is_settled(key, record.place)
        if is_settled and not self.names_records:
            return
        identity: int | str = key or record.place
        if identity in self.found:
            return
        view = replace(
            _view(key, record, dead, envelope), outcome=outcome, settled=SETTLED_PLACEHOLDER if is_settled else ""
        )
        self.size_bytes += len(record.value)
        self.found[identity] = FoundDead(
            view=view, envelope=envelope, priority=dead.priority, partition=record.partition
        )


def validate_request(chosen: DeadFilter, verb: str = Verb.RETRY) -> None:
    """Raise `Refused` if the filter or the action is invalid."""
    if verb not in tuple(Verb):
        raise Refused(f"unknown dead-letter queue action {verb[:20]!r}: use one of {', '.join(Verb)}")
    if chosen.outcome not in ("", *FINAL_FAILURES):
        raise Refused(f"unknown outcome {chosen.outcome[:20]!r}: use one of {', '.join(FINAL_FAILURES)}")
    if not all(map(parse_place, chosen.places)):
        raise Refused("a position in the dead-letter queue must have the form PARTITION:OFFSET")


def corrected(found: Sequence[FoundDead], key: int, arguments: bytes) -> tuple[FoundDead, NewTask]:
    """Return the dead task with other arguments, and the submit that validates them. Raises `Refused`."""
    if not found or found[0].envelope is None:
        raise Refused(f"task {key} is not in the dead-letter queue")
    if found[0].view.settled:
        raise Refused(f"task {key} was already retried or discarded: see `quorate dead show {key}`")
    with suppress(PayloadError):  # the old arguments may be the fault, and the submit validates the new ones
        _, old = decode_arguments(found[0].envelope.arguments)
        for name in sorted(KEPT_KEYWORDS & old.keys()):
            arguments = with_keyword(arguments, name, old[name])
    envelope = replace(found[0].envelope, arguments=arguments)
    return replace(found[0], envelope=envelope), NewTask(handler=envelope.handler, arguments=arguments)


def _has_tenant(envelope: Envelope, tenant: str) -> bool:
    """Return whether the task belongs to a tenant. Before 0.5, records had only the digest of its ID."""
    return tenant_id_of(envelope.options) == tenant or tenant_of(envelope.options) == tenant_digest(tenant)


def retry_of_dead(envelope: Envelope, key: int, now_ms: int) -> Envelope:
    """Return the envelope of a new task that retries the dead task `key`."""
    options = {name: value for name, value in envelope.options.items() if name not in OPTIONS_NOT_RETRIED}
    # If renaming the handler has overwritten the delivery guarantee, restore the submit's own.
    if ORIGINAL_GUARANTEE in envelope.options:
        options = {name: value for name, value in options.items() if name != GUARANTEE}
        options |= {GUARANTEE: envelope.options[ORIGINAL_GUARANTEE]} if envelope.options[ORIGINAL_GUARANTEE] else {}
    if earlier := retried_keys_of(envelope.options):
        options[EARLIER_RETRY_OF] = list(earlier[: RETRIED_KEYS_MAX - 1])
    return Envelope(
        handler=envelope.handler,
        kind=envelope.kind,
        arguments=envelope.arguments,
        submitted_ms=now_ms,
        options={**options, RETRY_OF: key},
    )


def _key_or_zero(record: StoredRecord) -> int:
    try:
        return decode_key(record.key)
    except RecordError:
        return 0


def decode_task(key: bytes, dead: DeadRecord) -> tuple[int, Envelope | None]:
    """Return the key and envelope of a dead record, or `(0, None)` if it is not a task."""
    try:
        return decode_key(key), decode_envelope(dead.value)
    except RecordError:
        return 0, None


def _view(key: int, record: StoredRecord, dead: DeadRecord, envelope: Envelope | None) -> DeadView:
    task = envelope or Envelope(handler="", arguments=b"")
    retry_of = task.options.get(RETRY_OF, 0)
    return DeadView(
        key=key,
        place=record.place,
        handler=task.handler,
        kind=task.kind,
        submitted_ms=task.submitted_ms,
        died_ms=record.stored_ms,
        error=dead.reason,
        retry_of=retry_of if isinstance(retry_of, int) else 0,
        attempts=attempt_views(dead.attempts or history_of(task)),
        arguments=None if envelope is None else envelope.arguments,
        description=None if envelope is None else describe_dead(envelope, dead),
    )


def attempt_views(attempts: tuple[Attempt, ...]) -> tuple[AttemptView, ...]:
    return tuple(AttemptView(**one._asdict()) for one in attempts)
