"""From the records of one place to events: decoded, known as executed or not, asked of operators and labels, and sorted (pure).

Nearly always all records of a batch are first, undisturbed runs of at-least-once tasks; then a batch costs one pass over its columns.
What is to be claimed (`claimed_task.py` says when) is told apart; so is a record of a key that is claimed already, whatever it says
itself. A record that is no task, one of a paused or purged handler, or one in another lane than its handler's, is looked at by itself.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence, Set
from dataclasses import replace
from itertools import repeat
from typing import Any

from quorate.cluster.engine.life.claimed_task import Record, Terms, needs_claim
from quorate.cluster.engine.life.events import Arrived
from quorate.cluster.engine.life.fast_path_events import LEVELS, Bury, Delivered, Drop, Event, Forward, Undecodable, Way
from quorate.cluster.engine.life.retry_record import FAILURES, answered_of, deaths_of, released_of, to_be_claimed
from quorate.cluster.engine.life.terms import HandlerTerms
from quorate.cluster.engine.members.handler_directory import HandlerDirectory, QueuePartition
from quorate.cluster.engine.tables.operator_rules import OperatorRules, Verdict
from quorate.cluster.values.envelope import (
    CLAIMED,
    EXPIRES,
    GUARANTEE,
    HEADS_BEFORE_OPTIONS,
    RETRY_OF,
    TENANT,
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
from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.parked_record import encode_parked
from quorate.cluster.values.records import RecordPlace
from quorate.cluster.values.topics import parked_topic, task_topic
from quorate.executor import Guarantee, Handler, HandlerError, Lane, Task
from quorate.executor.handlers.parameters import misfit
from quorate.executor.payload import call_shape
from quorate.executor.retries import MISFIT

Details = tuple[int, Mapping[str, Any]]  # of a record that is not of the plain version: `after` and options
NOTHING_SAID: Details = (0, {})
PLAIN = {Guarantee.AT_LEAST_ONCE}
_new = tuple.__new__


class RecordSorter:
    """`terms`: what holds for a handler's tasks. `claimed()`: keys that the claimed way holds. `executed(keys)`: which of them stand in
    the executed set. `unwanted()`: keys that are being cancelled. `rules()`: what operators say now. `lane_of(handler, kind)`: where the
    cluster routes it now; None leaves every task in the lane in which it was found. `room(lane)`: what this node's executor takes.
    `handlers`: what can run here; `directory()`: and elsewhere."""

    def __init__(
        self,
        prefix: str,
        *,
        terms: HandlerTerms,
        claimed: Callable[[], Set[int]],
        executed: Callable[[Sequence[int]], list[bool]],
        unwanted: Callable[[], Collection[int]],
        rules: Callable[[], OperatorRules],
        lane_of: Callable[[str, str], Lane] | None,
        room: Callable[[Lane], int],
        handlers: Mapping[str, Handler],
        directory: Callable[[], HandlerDirectory],
    ) -> None:
        self._prefix, self._executed = prefix, executed
        self._terms, self._claimed, self._unwanted = terms, claimed, unwanted
        self._rules, self._lane_of, self._room = rules, lane_of, room
        self._handlers, self._directory = handlers, directory
        self.parked = 0
        self.moved = 0
        self.passed_on = 0  # to a node that has the handler

    def events(
        self,
        place: RecordPlace,
        keys: Sequence[bytes | None],
        values: Sequence[bytes | None],
        offsets: Sequence[int],
        claim_below: int = 0,
        stored_s: float = 0.0,
        assigned_s: float = 0.0,
    ) -> list[Event | Arrived]:
        """Turn a batch of records from one partition into events.

        Records below the offset `claim_below` are claimed, because the partition's previous owner may have started them. Those stored
        after `assigned_s` are claimed too, because clocks may differ, but are not charged with a node death.
        """
        numbers, columns = decode_keys(keys), decode_columns(values)
        if numbers is not None and columns is not None:
            return self._sorted(place, numbers, offsets, values, columns, None, claim_below, stored_s, assigned_s)  # type: ignore[arg-type]
        events: list[Event | Arrived] = []
        have_options = [value is not None and value.startswith(HEADS_BEFORE_OPTIONS) for value in values]
        if any(have_options) and not all(have_options):  # apart, or a few would make all others eight times as dear
            for chosen in (False, True):
                some = [at for at, has_options in enumerate(have_options) if has_options is chosen]
                some_raw = [keys[at] for at in some], [values[at] for at in some], [offsets[at] for at in some]
                events += self.events(place, *some_raw, claim_below, stored_s, assigned_s)
            return events
        good: list[tuple[int, int, bytes, tuple[str, str, bytes, int], Details]] = []
        for raw_key, value, offset in zip(keys, values, offsets, strict=True):
            try:
                key, one = decode_key(raw_key), decode_envelope(value)
            except RecordError as error:
                events.append(
                    Undecodable(
                        raw_key=raw_key or b"", value=value or b"", reason=str(error), place=place, offset=offset
                    )
                )
            else:
                row = (one.handler, one.kind, one.arguments, one.submitted_ms)
                good.append((key, offset, value or b"", row, (one.after, one.options)))
        if good:
            some_keys, some_offsets, some_values, rows, details = zip(*good, strict=True)
            some_columns = Columns(*zip(*rows, strict=True))
            events += self._sorted(
                place, some_keys, some_offsets, some_values, some_columns, details, claim_below, stored_s, assigned_s
            )
        return events

    def way_again(self, place: RecordPlace, key: int, value: bytes, envelope: Envelope) -> Way | None:
        """Of a task that the executor gave back: operators may have spoken meanwhile, or its handler may be gone. None: it runs."""
        handler, kind = envelope.handler, envelope.kind
        return self._way(self._rules(), place, key, value, handler, kind, envelope.submitted_ms)

    def _sorted(
        self,
        place: RecordPlace,
        keys: Sequence[int],
        offsets: Sequence[int],
        values: Sequence[bytes],
        columns: Columns,
        details: Sequence[Details] | None,
        claim_below: int,
        stored_s: float,
        assigned_s: float,
    ) -> list[Event | Arrived]:
        said = self._executed(keys)
        executed = {key for key, is_so in zip(keys, said, strict=True) if is_so} if any(said) else frozenset()
        ways = self._ways(place, keys, values, columns)
        if ways and len(set(keys)) < len(keys):
            # A way has the bytes of its record, and two records of a key may be of different attempts.
            apart: list[Event | Arrived] = []
            for at in range(len(keys)):
                one = slice(at, at + 1)
                some = Columns(*(column[one] for column in columns))  # type: ignore[arg-type]
                more = None if details is None else details[one]
                apart += self._sorted(
                    place, keys[one], offsets[one], values[one], some, more, claim_below, stored_s, assigned_s
                )
            return apart
        held, unwanted = self._claimed(), self._unwanted()
        terms_of = self._terms.terms_of(columns.handlers) if details is None else {}
        promised = {terms.guarantee for terms in terms_of.values()}
        if promised and not (executed or ways) and Guarantee.AT_LEAST_ONCE not in promised:
            return [Arrived(records=_records(place, keys, offsets, values, columns, terms_of, stored_s))]
        if promised == PLAIN and offsets[0] >= claim_below and held.isdisjoint(keys):
            if unwanted:
                ways |= {key: Drop() for key in keys if key in unwanted}
            return [self._delivered(place, keys, offsets, values, columns, executed, ways, stored_s)]
        claimed: list[Record] = []
        others: list[int] = []
        expires_ms: dict[int, int] = {}
        traces: dict[int, str] = {}
        metadata: dict[int, bytes] = {}
        level = LEVELS[place.priority]
        for at, (key, offset, value, handler, kind, arguments, _, (after, options)) in enumerate(
            zip(keys, offsets, values, *columns, repeat(NOTHING_SAID) if details is None else details, strict=False)
        ):
            if MISFIT in options.get(FAILURES, ()) and key not in executed and key not in ways:
                fitting = self._fitting_way(place, key, value, handler, arguments)
                if fitting is not None:
                    ways[key] = fitting
            if key in executed or (key in ways and key not in held):
                if offset < claim_below and key in ways:
                    ways[key] = self._taken_over(ways[key], place, value)
                others.append(at)
                continue
            try:
                terms = self._terms.terms(handler, options.get(GUARANTEE))
            except HandlerError as error:
                if key not in held:
                    ways[key] = Bury(reason=str(error))
                    others.append(at)
                    continue
                terms = self._terms.terms_if_any(handler)
            is_marked = CLAIMED in options or TENANT in options
            if key in held or needs_claim(terms, after=after, is_taken_over=offset < claim_below, is_marked=is_marked):
                expires, trace, meta = expiry_of(options), trace_of(options), metadata_of(options)
                answered = answered_of(options) if after else 0
                task = _new(
                    Task, (key, key, 0, handler, arguments, kind, level, 0, expires, stored_s, answered, trace, meta)
                )
                deaths, retry_of, released = (
                    (deaths_of(options), _dead_key(options), released_of(options)) if options else (0, 0, 0)
                )
                if offset < claim_below and not needs_claim(
                    terms, after=after, is_taken_over=False, is_marked=is_marked
                ):
                    # The former owner may have died of its first run, which left no claim.
                    deaths = int(stored_s <= assigned_s)
                claimed.append(_new(Record, (task, after, place, offset, terms, value, deaths, retry_of, released)))
            else:
                if key in unwanted:
                    ways[key] = Drop()
                others.append(at)
                if options and EXPIRES in options:
                    expires_ms[key] = expiry_of(options)
                if options and (trace := trace_of(options)):
                    traces[key] = trace
                if options and (meta := metadata_of(options)):
                    metadata[key] = meta
        events: list[Event | Arrived] = []
        if len(others) == len(keys):
            plain = self._delivered(place, keys, offsets, values, columns, executed, ways, stored_s)
            events.append(replace(plain, expires_ms=expires_ms, traces=traces, metadata=metadata))
        elif others:
            some = Columns(*([column[at] for at in others] for column in columns))  # type: ignore[arg-type]
            some_keys, some_values = [keys[at] for at in others], [values[at] for at in others]
            some_offsets = [offsets[at] for at in others]
            plain = self._delivered(place, some_keys, some_offsets, some_values, some, executed, ways, stored_s)
            events.append(replace(plain, expires_ms=expires_ms, traces=traces, metadata=metadata))
        if claimed:
            events.append(Arrived(records=claimed))
        return events

    def _taken_over(self, way: Way, place: RecordPlace, value: bytes) -> Way:
        """A copy of what a former owner may still run tells so to those who read it, in whatever topic."""
        if not isinstance(way, Forward):
            return way
        marked = to_be_claimed(value)
        is_parked = way.topic == parked_topic(self._prefix)
        return replace(way, value=encode_parked(place.topic, marked) if is_parked else marked)

    def _delivered(
        self,
        place: RecordPlace,
        keys: Sequence[int],
        offsets: Sequence[int],
        values: Sequence[bytes],
        columns: Columns,
        executed: Set[int],
        ways: Mapping[int, Way],
        stored_s: float,
    ) -> Delivered:
        return Delivered(
            place=place,
            keys=keys,
            offsets=offsets,
            values=values,
            columns=columns,
            executed=executed,
            ways=ways,
            stored_s=stored_s,
        )

    def _ways(
        self, place: RecordPlace, keys: Sequence[int], values: Sequence[bytes], columns: Columns
    ) -> dict[int, Way]:
        """Of records that are not simply to run; only the few pairs of handler and kind are looked at unless one of them is noted."""
        rules = self._rules()
        pairs = set(zip(columns.handlers, columns.kinds, strict=True))
        noted = {
            pair
            for pair in pairs
            if not rules.is_plain(pair[0]) or pair[0] not in self._handlers or self._elsewhere(place, *pair)
        }
        if not noted:
            return {}
        ways: dict[int, Way] = {}
        for key, value, handler, kind, _, submitted_ms in zip(keys, values, *columns, strict=True):
            if (handler, kind) in noted:
                way = self._way(rules, place, key, value, handler, kind, submitted_ms)
                if way is not None:
                    ways[key] = way
        return ways

    def _elsewhere(self, place: RecordPlace, handler: str, kind: str) -> Lane | None:
        """Its lane, if that is another one by now and this node has no room for it there."""
        lane = None if self._lane_of is None else self._lane_of(handler, kind)
        return None if lane is None or lane == place.lane or self._room(lane) > 0 else lane

    def _way(
        self,
        rules: OperatorRules,
        place: RecordPlace,
        key: int,
        value: bytes,
        handler: str,
        kind: str,
        submitted_ms: int,
    ) -> Way | None:
        match rules.judge(handler, place.lane, submitted_ms):
            case Verdict.DROP:
                return Drop()
            case Verdict.PARK:
                return self._park(place, value)
            case Verdict.RUN if handler not in self._handlers:
                return self._pass_on(place, key, value, handler)
            case Verdict.RUN if (lane := self._elsewhere(place, handler, kind)) is not None:
                self.moved += 1
                return Forward(topic=task_topic(self._prefix, lane, place.priority), value=value)
            case Verdict.RUN:
                return None

    def _park(self, place: RecordPlace, value: bytes) -> Forward:
        self.parked += 1
        return Forward(topic=parked_topic(self._prefix), value=encode_parked(place.topic, value))

    def _fitting_way(self, place: RecordPlace, key: int, value: bytes, handler: str, arguments: bytes) -> Way | None:
        """Of a call that did not fit a version of its handler: to a node whose version takes it. None: it is tried here, now or later."""
        declared, call = self._handlers.get(handler), call_shape(arguments)
        if declared is None or call is None or misfit(declared.parameters, *call) is None:
            return None
        return self._passed_on(value, self._directory().place_for(handler, f"{place.lane}.{place.priority}", key, call))

    def _pass_on(self, place: RecordPlace, key: int, value: bytes, handler: str) -> Forward:
        """To a partition that is read where the handler is; parked until there is one."""
        found = self._directory().place_for(handler, f"{place.lane}.{place.priority}", key)
        return self._passed_on(value, found) or self._park(place, value)

    def _passed_on(self, value: bytes, found: QueuePartition | None) -> Forward | None:
        if found is None:
            return None
        self.passed_on += 1
        (lane, priority), partition = found[0].split("."), found[1]
        return Forward(topic=task_topic(self._prefix, lane, priority), value=value, partition=partition)


def _records(
    place: RecordPlace,
    keys: Sequence[int],
    offsets: Sequence[int],
    values: Sequence[bytes],
    columns: Columns,
    terms_of: Mapping[str, Terms],
    stored_s: float,
) -> list[Record]:
    """All to be claimed, none with options."""
    handlers, kinds, arguments, _ = columns
    level, no = LEVELS[place.priority], repeat(0)
    fixed = repeat(level), no, no, repeat(stored_s), no, repeat(""), repeat(b"")
    rows = zip(keys, keys, no, handlers, arguments, kinds, *fixed, strict=False)
    tasks = map(_new, repeat(Task), rows)
    terms = map(terms_of.__getitem__, handlers)
    return list(map(_new, repeat(Record), zip(tasks, no, repeat(place), offsets, terms, values, no, no, no)))


def _dead_key(options: Mapping[str, Any]) -> int:
    found = options.get(RETRY_OF, 0)
    return found if type(found) is int and found > 0 else 0
