"""Searches Kafka for tasks in any state: the unfinished ones, then the dead-letter queue, then the history.

There is no index. A request reads on from its cursor until the page is full, or briefly if it has any match, so that a
caller sees the first matches early.
"""

from __future__ import annotations

import time
from contextlib import suppress

from quorate.cluster.clocks import wall_clock_ms
from quorate.cluster.kafka.queries.open_records import OpenRecords
from quorate.cluster.kafka.queries.search import Search, open_search, page_timeout_s, search_deadline
from quorate.cluster.kafka.queries.search_cursor import Cursor
from quorate.cluster.node.delays.delay_lookup import is_record_replaced
from quorate.cluster.node.flow.node_state import NodeContext
from quorate.cluster.node.queues.peer_queries import PeerQueries
from quorate.cluster.node.queues.queue_messages import STORE_HISTORY_S, StoreHistory
from quorate.cluster.node.search.matches import FINISHED, PAGE_TASKS_MAX, UNFINISHED, Matches
from quorate.cluster.node.search.position import Position, Stage
from quorate.cluster.node.task_status.tasks import NodeTasks
from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats import delayed_record
from quorate.cluster.values.formats.envelope import decode_envelope, decode_key
from quorate.cluster.values.formats.log_record import decode_logged
from quorate.cluster.values.log.records import Span
from quorate.cluster.values.log.topics import dead_topic, delay_group, delay_topics, history_topic, tasks_topic
from quorate.cluster.values.task import TaskState
from quorate.cluster.values.views import SearchPage, TaskQuery
from quorate.consensus import ConsensusError

WITH_MATCHES_S = 0.5  # how long a request goes on if it has a match
CATCH_UP_S = 0.5


class _Page:
    """The matches of one request, and its deadlines."""

    def __init__(self, matches: Matches, timeout_s: float) -> None:
        self.matches = matches
        self._deadline = search_deadline(timeout_s)
        self._with_matches = min(self._deadline, time.monotonic() + WITH_MATCHES_S)

    @property
    def is_over(self) -> bool:
        return self.matches.is_full or time.monotonic() >= (self._with_matches if self.matches else self._deadline)


class TaskSearch:
    """Implements the search call. Thread-safe, because no state is kept between requests."""

    def __init__(self, context: NodeContext, tasks: NodeTasks, peers: PeerQueries) -> None:
        self._settings = context.settings
        self._ledger = context.ledger
        self._bursts = context.orders.bursts
        self._tasks = tasks
        self._peers = peers

    def page(self, query: TaskQuery, *, cursor: str, limit: int, timeout_s: float) -> SearchPage:
        """Return the matches after `cursor`. Raises `Refused`, `Unavailable`."""
        matches = Matches(
            query, min(limit, PAGE_TASKS_MAX), self._ledger, self._tasks.unfinished_states(), wall_clock_ms()
        )
        position, page, prefix = Position.parse(cursor), _Page(matches, timeout_s / 2), self._settings.prefix
        is_kept = self._settings.history_mb > 0
        with suppress(ConsensusError, TimeoutError):  # without a quorum, continue with the local replica
            self._ledger.barrier(timeout_s=CATCH_UP_S)
        topics = [tasks_topic(prefix), *delay_topics(prefix), dead_topic(prefix), *[history_topic(prefix)] * is_kept]
        with open_search(self._settings.kafka_access, topics, page_timeout_s(timeout_s), group=topics[0]) as search:
            while position.stage is not Stage.END:
                if position.stage is Stage.UNFINISHED and matches.wants(UNFINISHED):
                    position = self._unfinished(search, position, page)
                elif position.stage is Stage.DEAD and matches.wants([TaskState.DEAD]):
                    position = self._dead(search, position, page)
                elif position.stage is Stage.HISTORY and matches.wants(FINISHED) and is_kept:
                    position = self._history(search, position, page)
                else:
                    position = position.next_stage()
                    continue
                if page.is_over:
                    break
        return matches.page(position.cursor, is_kept=is_kept)

    def _unfinished(self, search: Search, position: Position, page: _Page) -> Position:
        """Read the delay tiers before the task topic, which may still have the record of an earlier attempt."""
        if (unread := position.unread(search.partitions)) is None:
            prefix = self._settings.prefix
            tiers, tasks = list(delay_topics(prefix)), [tasks_topic(prefix)]
            spans = OpenRecords(
                self._settings.kafka_access, search.only([*tiers, *tasks]), {delay_group(prefix): tiers}
            ).spans
            unread = Cursor(*({one: spans[one] for one in spans if one[0] in part} for part in (tiers, tasks)))
        for partition, messages, span in search.batches(unread):
            keys, values = [one.key() or b"" for one in messages], [one.value() or b"" for one in messages]
            for message in messages if page.matches.may_match_any(keys, values) else ():
                if page.matches.is_full:
                    unread.restore(partition, Span(message.offset() or 0, span.stop))
                    break
                with suppress(RecordError):  # such as a checkpoint
                    self._examine(decode_key(message.key()), message.value() or b"", page.matches)
            if page.is_over:
                break
        return position.at(unread)

    def _examine(self, key: int, value: bytes, matches: Matches) -> None:
        if self._ledger.outcome(key) is not None:
            return
        if not value.startswith(delayed_record.MAGIC):
            queue, envelope = decode_logged(value)
            matches.add_unfinished(key, decode_envelope(envelope), queue.priority)
            return
        delayed = delayed_record.decode_delayed(value)
        if not is_record_replaced(self._ledger, self._bursts, delayed_record.record_id(key, delayed)):
            matches.add_unfinished(key, decode_envelope(delayed.value), delayed.queue, delayed.due_ms)

    def _dead(self, search: Search, position: Position, page: _Page) -> Position:
        search = search.only([dead_topic(self._settings.prefix)])
        unread = position.unread(search.partitions) or Cursor(search.bounds())
        for record in search.newest_first(unread):
            if page.matches.is_too_old(record):
                return position.next_stage()
            page.matches.add_dead(record)
            if page.is_over:
                break
        return position.at(unread)

    def _history(self, search: Search, position: Position, page: _Page) -> Position:
        search, rows = search.only([history_topic(self._settings.prefix)]), position.rows
        if (unread := position.unread(search.partitions)) is None:
            self._peers.ask(StoreHistory(), STORE_HISTORY_S)  # the runs of the last second are still in memory
            unread = Cursor(search.bounds())
        for record in search.newest_first(unread):
            if page.matches.is_too_old(record):
                return position.next_stage()
            if rows := page.matches.add_block(record, rows) or None:
                unread.restore((record.topic, record.partition), Span(record.offset, record.offset + 1))
            if page.is_over:
                break
        return position.at(unread, rows)
