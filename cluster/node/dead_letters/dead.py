"""Lists the dead-letter queue page by page, and retries or discards its tasks in bulk.

The dead-letter queue is a Kafka topic. A dead task is *settled* by appending a record to that topic, which says that
the task was retried or discarded. A record is identified by its task's key, and also by its partition and offset, which
the API calls its `place`.

A retry is a new task with its own key. No task may be retried twice, even if the command is interrupted and run again
on another node. A retry therefore takes three steps (`docs/decisions/0012-dead-tasks-are-settled.md`):

1. Bind a new key to the dead key in the ledger (`KeyService`). The first binding wins, so a repeated command gets the
   same new key.
2. Store the new task in Kafka. Its envelope names the dead key in `retry_of`, and it takes over the alias.
3. Confirm the binding, which makes it the link that dependents follow, and then settle the dead task.

A retry with corrected arguments brings its own new key. If the binding has another key, the task may already be stored
with other arguments, so the correction is refused.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import groupby, islice
from typing import Protocol

from pyroaring import BitMap64

from quorate.cluster.clocks import seconds_left, wall_clock_ms
from quorate.cluster.kafka.queries.search import open_search, page_timeout_s, search_deadline
from quorate.cluster.kafka.queries.search_cursor import Cursor, one_by_one, parse_cursor, starting_at
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.node.dead_letters.bulk_settlement import HELD_BACK, BulkSettlement, in_order_of_death
from quorate.cluster.node.dead_letters.dead_search import (
    FINAL_FAILURES,
    DeadSearch,
    FoundDead,
    corrected,
    retry_of_dead,
    validate_request,
)
from quorate.cluster.node.dead_letters.settled_dead import Unsettled
from quorate.cluster.node.dependencies.links import Keys, link_value, retry_link
from quorate.cluster.node.dependencies.verdict import awaiting_retries
from quorate.cluster.node.limits.changes import ledger_errors
from quorate.cluster.node.members.other_nodes import OtherNodes
from quorate.cluster.node.submitting.alias_keeper import AliasKeeper
from quorate.cluster.node.submitting.aliases import AliasRow
from quorate.cluster.node.submitting.confirmed_store import ToStore, bind_and_store
from quorate.cluster.node.submitting.submits import Submits
from quorate.cluster.values.errors import Exhausted, RecordError, Refused, Unavailable
from quorate.cluster.values.formats.dead_record import Settlement, Verb, encode_settlement
from quorate.cluster.values.formats.envelope import encode_key
from quorate.cluster.values.log.records import parse_place
from quorate.cluster.values.log.topics import dead_topic
from quorate.cluster.values.settings import NodeSettings
from quorate.cluster.values.task import Submitted
from quorate.cluster.values.views import DeadFilter, DeadPage, SettledPage, SettledView
from quorate.consensus import ConsensusError, KeyService

_log = logging.getLogger(__name__)

PAGE_TASKS_MAX = 1000
SETTLED_TASKS_MAX = 4000  # per page of a retry or discard
PAGE_BYTES_MAX = 8 * 1024 * 1024  # half of the maximum message size
CATCH_UP_S = 2.0
NOT_READ = "this node has not finished reading the dead-letter queue: try again, or use another node"
NOT_RECORDED = "Kafka did not record the retry or discard ({}): run the command again"
# When counting dead tasks, up to this many are verified in the ledger. With more, a slight overcount does not matter.
COUNTED_KEYS_MAX = 1000
COUNTED_PART_KEYS = 20_000  # counted together, which holds the GIL for about a millisecond

Retries = list[tuple[FoundDead, str, bytes]]  # dead tasks, each with the topic and record of its retry


@dataclass(frozen=True, slots=True, kw_only=True)
class _ScanResult:
    found: list[FoundDead]
    cursor: str
    looked: int  # the number of records before `cursor`
    total: int  # the number of records in the topic
    omitted: int = 0  # see `DeadPage`


class DeadIndex(Protocol):
    """The part of `ResultReader` that indexes the dead-letter topic."""

    def is_settled(self, key: int, position_text: str) -> bool: ...
    def unsettled_dead(self, handler: str = "") -> Unsettled | None: ...
    def unsettled_dead_by_handler(self) -> Mapping[str, BitMap64]: ...
    def dead_positions(self, keys: Sequence[int]) -> list[tuple[int, int]]: ...
    def has_read_all_dead(self, timeout_s: float) -> bool: ...


def _has_found_all(dead_filter: DeadFilter, found: Sequence[FoundDead]) -> bool:
    """Return whether every named record was found. A settled one still needs its settlement, which comes later."""
    named = len(dead_filter.keys) + len(dead_filter.places)
    return 0 < named == len(found) and not any(one.view.settled for one in found)


class DeadTasks:
    """The dead-letter calls of the API. Thread-safe. `producer` must use `acks=all`."""

    def __init__(
        self,
        settings: NodeSettings,
        ledger: KeyService,
        results: DeadIndex,
        submits: Submits,
        producer: TaskProducer,
        others: OtherNodes,
        aliases: AliasKeeper,
    ) -> None:
        self._kafka = settings.kafka_access
        self._topic = dead_topic(settings.prefix)
        self._ledger = ledger
        self._results = results
        self._submits = submits
        self._producer = producer
        self._others = others
        self._aliases = aliases
        self._lock = threading.Lock()
        self._counters = {"dead_retried": 0, "dead_discarded": 0}

    def page(
        self, dead_filter: DeadFilter, *, cursor: str, limit: int, with_arguments: bool, newest: int, timeout_s: float
    ) -> DeadPage:
        self._prepare(dead_filter, cursor, timeout_s)
        scan = None if cursor else self._newest(dead_filter, newest, timeout_s)
        scan = scan or self._scan(dead_filter, cursor, min(limit, PAGE_TASKS_MAX), timeout_s)
        views = [one.view if with_arguments else replace(one.view, arguments=None) for one in scan.found]
        return DeadPage(
            tasks=tuple(views), cursor=scan.cursor, looked=scan.looked, total=scan.total, omitted=scan.omitted
        )

    def settle(
        self, verb: str, dead_filter: DeadFilter, *, cursor: str, limit: int, who: str, timeout_s: float
    ) -> SettledPage:
        """Retry or discard one page of dead tasks. Raises `Refused`, `Unavailable`.

        Tasks that are already settled are skipped. If the filter lists one by key or place, it is reported with an
        error. Unless they are listed, tasks submitted since the first page are skipped too, such as retries that have
        died again.
        """
        deadline = time.monotonic() + timeout_s
        bulk = BulkSettlement.from_cursor(cursor, wall_clock_ms())
        self._prepare(dead_filter, bulk.position, timeout_s, verb)
        limit = min(limit, SETTLED_TASKS_MAX)
        scan = self._scan(dead_filter, bulk.position, limit, timeout_s, submitted_before_ms=bulk.started_ms)
        views = [one.already_settled() for one in scan.found if one.view.settled]
        unsettled = [one for one in scan.found if not one.view.settled]
        if Verb(verb) is Verb.RETRY:
            named = dead_filter.keys if dead_filter == DeadFilter(keys=dead_filter.keys) else ()
            views += self._retry(unsettled, named, bulk, who, deadline)
        else:
            settled = [(one, 0) for one in unsettled]  # a discarded task has no new key
            views += self._store_settlements(Verb.DISCARD, settled, who, deadline)
        cursor = bulk.cursor_at(scan.cursor)
        return SettledPage(tasks=tuple(views), cursor=cursor, looked=scan.looked, total=scan.total)

    def retry_corrected(self, key: int, new_key: int, arguments: bytes, *, who: str, timeout_s: float) -> None:
        """Retry a dead task as `new_key`, with other arguments. Raises `Refused`, `Exhausted`, `Unavailable`."""
        deadline, value = time.monotonic() + timeout_s, link_value(key)
        found, binding = self._find(key, deadline), self._ledger.binding(value)
        if found and found[0].view.settled and binding is not None and binding.key == new_key and binding.confirmed:
            return  # a repeated request
        one, submit = corrected(found, key, arguments)
        if isinstance(refusal := self._submits.prepare(submit), Submitted):
            if refusal.retry_after_s:
                raise Exhausted(refusal.error or "", retry_after_s=refusal.retry_after_s)
            raise Refused(refusal.error)
        if isinstance(record := self._prepare_retry(one, self._dead_letters(), ()), str):
            raise Refused(record)
        left_s = max(0.1, deadline - time.monotonic())
        with ledger_errors(f"quorate dead show {key}"):
            bound = self._ledger.bind(*retry_link(key, new_key, wall_clock_ms()), timeout_s=left_s).key
        if bound != new_key:
            raise Refused(
                f"an earlier retry of task {key} has reserved the key {bound}, and may have other arguments: "
                f"finish it with `quorate dead retry {key}`"
            )
        [view] = self._store_retries([(one, *record)], [new_key], lambda _: None, who, deadline)
        if view.error:
            raise Unavailable(view.error)

    @property
    def counters(self) -> dict[str, int]:
        """`dead_open` is the number of dead tasks that were neither retried nor discarded."""
        count = self.unsettled_count()
        return {**self._counters, "dead_open": self._others.directory().dead if count is None else count}

    def unsettled_count(self) -> int | None:
        """Return the number of unsettled dead tasks, or None if this node has not read the dead-letter topic."""
        if (unsettled := self._results.unsettled_dead()) is None:
            return None
        keys = unsettled.keys
        return len(keys) if len(keys) > COUNTED_KEYS_MAX else self._count(keys, FINAL_FAILURES)

    def counts_by_handler(self) -> dict[str, int] | None:
        """Return `unsettled_count` for each handler that has dead tasks, or None as that method does."""
        if (unsettled := self._results.unsettled_dead()) is None:
            return None
        is_verified = len(unsettled.keys) <= COUNTED_KEYS_MAX
        return {
            handler: count
            for handler, keys in self._results.unsettled_dead_by_handler().items()
            if (count := self._count(keys, FINAL_FAILURES) if is_verified else len(keys))
        }

    def _count(self, keys: Iterable[int], outcomes: Sequence[str]) -> int:
        """Check the ledger, because a task can have a dead record and still have succeeded later."""
        total, remaining = 0, iter(keys)
        while part := list(islice(remaining, COUNTED_PART_KEYS)):
            total += sum(count for outcome, count in self._ledger.count_outcomes(part).items() if outcome in outcomes)
        return total

    def _search(self, dead_filter: DeadFilter, limit: int, submitted_before_ms: int | None = None) -> DeadSearch:
        return DeadSearch(
            query=dead_filter,
            limit=limit,
            outcome_of=lambda key: self._ledger.outcome(key) or "",
            is_settled=self._results.is_settled,
            submitted_before_ms=submitted_before_ms,
        )

    def _find(self, key: int, deadline: float) -> list[FoundDead]:
        """Return one task, or nothing if a complete search has not found it. Raises `Unavailable`."""
        chosen = DeadFilter(keys=(key,))
        self._prepare(chosen, "", seconds_left(deadline))
        scan = self._scan(chosen, "", 1, seconds_left(deadline))
        while scan.cursor and not scan.found:
            if time.monotonic() >= deadline:
                raise Unavailable(f"the search for task {key} in the dead-letter queue has timed out: try again")
            scan = self._scan(chosen, scan.cursor, 1, seconds_left(deadline))
        return scan.found

    def _newest(self, dead_filter: DeadFilter, limit: int, timeout_s: float) -> _ScanResult | None:
        """Read the topic backward. Return None if the index cannot count the matches, or one page is not enough."""
        unsettled, outcome = self._results.unsettled_dead(dead_filter.handler), dead_filter.outcome
        is_indexed = dead_filter == DeadFilter(handler=dead_filter.handler, outcome=outcome)
        if unsettled is None or not is_indexed or not 0 < limit <= PAGE_TASKS_MAX:
            return None
        count = self._count(unsettled.keys, [outcome] if outcome else FINAL_FAILURES)
        count += 0 if outcome else unsettled.invalid
        search, until = self._search(dead_filter, min(limit, count)), search_deadline(timeout_s / 4)
        with open_search(self._kafka, [self._topic], page_timeout_s(timeout_s)) as topic:
            cursor = Cursor(topic.bounds())
            total = cursor.unread
            for scanned, record in enumerate(topic.newest_first(cursor) if count else ()):
                search.scan(record)
                if search.size_bytes > PAGE_BYTES_MAX or (scanned > limit and time.monotonic() >= until):
                    return None
                if search.is_full:
                    break
            found = list(search.found.values())[::-1]
            omitted = count - len(found) if search.is_full else 0
            return _ScanResult(found=found, cursor="", looked=total, total=total, omitted=omitted)

    def _prepare(self, dead_filter: DeadFilter, cursor: str, timeout_s: float, verb: str = Verb.RETRY) -> None:
        """Validate a request, and catch up with the topic and the ledger. Raises `Refused`, `Unavailable`."""
        validate_request(dead_filter, verb)
        parse_cursor(cursor)  # only to validate it
        if not self._results.has_read_all_dead(min(timeout_s, CATCH_UP_S)):
            raise Unavailable(NOT_READ)
        # See every task that any node reports as dead. Without a quorum, continue with the local replica.
        with suppress(ConsensusError, TimeoutError):
            self._ledger.barrier(timeout_s=min(timeout_s, CATCH_UP_S))

    def _scan(
        self, dead_filter: DeadFilter, cursor: str, limit: int, timeout_s: float, submitted_before_ms: int | None = None
    ) -> _ScanResult:
        """Search the topic from `cursor` until the page is full or time is up. Raises `Unavailable`."""
        search = self._search(dead_filter, max(1, limit), submitted_before_ms)
        # If the filter names keys or places, start at their known offsets instead of reading everything.
        named = [*self._results.dead_positions(dead_filter.keys), *filter(None, map(parse_place, dead_filter.places))]
        with open_search(self._kafka, [self._topic], page_timeout_s(timeout_s)) as topic:
            bounds = topic.bounds()
            unread = Cursor(*one_by_one(starting_at(bounds, named) if search.names_records else bounds, cursor))
            # Connecting does not count, or a broker with slow logins would leave time for only one record per page.
            for record in topic.records(unread, search_deadline(timeout_s / 2)):
                search.scan(record)
                if search.is_full or search.size_bytes > PAGE_BYTES_MAX:
                    break
        found, total = list(search.found.values()), Cursor(bounds).unread
        if (unread.is_finished and not search.is_full) or _has_found_all(dead_filter, found):
            return _ScanResult(found=found, cursor="", looked=total, total=total)
        looked = total - Cursor(*one_by_one(bounds, unread.place)).unread
        return _ScanResult(found=found, cursor=unread.place, looked=looked, total=total)

    def _retry(
        self, found: Sequence[FoundDead], named: Sequence[int], bulk: BulkSettlement, who: str, deadline: float
    ) -> list[SettledView]:
        """Store a new task for each dead one, and then settle those whose new task was stored.

        `named` has all keys that the command retries, if it lists them. Some may be on later pages.
        """
        views: list[SettledView] = []
        retries: Retries = []
        dead_letters = self._dead_letters()
        together = {*(one.view.key for one in found), *(key for key in named if key in dead_letters)}
        for one in in_order_of_death(found):
            topic_and_record = HELD_BACK if bulk.is_held_back(one) else self._prepare_retry(one, dead_letters, together)
            if isinstance(topic_and_record, str):
                bulk.hold_back_after(one)
                views.append(one.settled_view(error=topic_and_record))
            else:
                retries.append((one, *topic_and_record))
        new_keys = self._submits.keys.issue_keys(len(retries), max(0.1, deadline - time.monotonic()))
        return views + self._store_retries(retries, new_keys, bulk.hold_back_after, who, deadline)

    def _store_retries(
        self, retries: Retries, new_keys: Iterable[int], failed: Callable[[FoundDead], None], who: str, deadline: float
    ) -> list[SettledView]:
        """Take the three steps of a retry. `failed` receives each task whose retry could not be stored."""
        tasks = [
            ToStore(*retry_link(one.view.key, key, wall_clock_ms()), topic, record, one.order)
            for key, (one, topic, record) in zip(new_keys, retries, strict=True)
        ]
        left_s = max(0.1, deadline - time.monotonic())
        stored = bind_and_store(self._ledger, self._producer, tasks, timeout_s=left_s, must_confirm=True)
        aliases = [
            AliasRow(one.alias, result.key, wall_clock_ms())
            for (one, _, _), result in zip(retries, stored, strict=True)
            if one.alias and result.error is None
        ]
        alias_error = self._aliases.assign(aliases, deadline)
        settled, views = [], []
        for (one, _, _), result in zip(retries, stored, strict=True):
            if alias_error and one.alias and result.error is None:
                views.append(one.settled_view(result.key, f"its alias was not moved ({alias_error}): retry it again"))
            elif result.error is None:
                settled.append((one, result.key))
            else:
                failed(one)
                views.append(one.settled_view(result.key, result.error))
        return views + self._store_settlements(Verb.RETRY, settled, who, deadline)

    def _dead_letters(self) -> Keys:
        """Return the keys that have an unsettled record. Raises `Unavailable`."""
        if (unsettled := self._results.unsettled_dead()) is None:
            raise Unavailable(NOT_READ)
        return unsettled.keys

    def _prepare_retry(self, one: FoundDead, dead_letters: Keys, retried_with_it: Keys) -> tuple[str, bytes] | str:
        """Return the topic and record of a task's retry, or the reason why it cannot be retried."""
        envelope = one.envelope
        if envelope is None:
            return f"the record at {one.view.place} is not a valid task, so it can only be discarded: {one.view.error}"
        envelope = replace(envelope, handler=self._submits.routes.known.resolve_rename(envelope.handler))
        envelope = awaiting_retries(envelope, self._ledger, dead_letters, retried_with_it)
        try:
            prepared = self._submits.routes.prepare_retry(
                retry_of_dead(envelope, one.view.key, wall_clock_ms()), one.priority
            )
        except RecordError as error:
            return str(error)
        return (prepared.error or prepared.code) if isinstance(prepared, Submitted) else prepared

    def _store_settlements(
        self, verb: Verb, settled: Sequence[tuple[FoundDead, int]], who: str, deadline: float
    ) -> list[SettledView]:
        """Write a settlement record for each dead task, which comes with the key of its retry or 0."""
        at_ms = wall_clock_ms()
        # A settlement must follow its dead record, whose partition does not always follow from its key.
        reasons: list[str | None] = []
        settled = sorted(settled, key=lambda pair: pair[0].partition)
        for partition, pairs in groupby(settled, key=lambda pair: pair[0].partition):
            records = []
            for one, new_key in pairs:
                settlement = Settlement(
                    verb=verb, place=one.view.place, who=who or "unknown", at_ms=at_ms, new_key=new_key
                )
                records.append(
                    (self._topic, encode_key(one.view.key) if one.view.key else b"", encode_settlement(settlement))
                )
            reasons += self._producer.produce_many(records, timeout_s=seconds_left(deadline), partition=partition)
        if verb is Verb.DISCARD:  # a retry has taken the alias over
            discarded = (one for (one, _), reason in zip(settled, reasons, strict=True) if reason is None)
            rows = [AliasRow(one.alias, one.view.key, 0) for one in discarded if one.alias and one.view.key]
            self._aliases.release(rows, deadline)
        stored_count = sum(reason is None for reason in reasons)
        with self._lock:
            self._counters["dead_retried" if verb is Verb.RETRY else "dead_discarded"] += stored_count
        if stored_count:
            keys = [one.view.key or one.view.place for one, _ in settled]
            _log.info("dead_tasks_settled verb=%s who=%s count=%d first=%s", verb.value, who, stored_count, keys[0])
        return [
            one.settled_view(new_key, "" if reason is None else NOT_RECORDED.format(reason))
            for (one, new_key), reason in zip(settled, reasons, strict=True)
        ]
