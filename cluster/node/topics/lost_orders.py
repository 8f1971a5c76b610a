"""Removes from the order table the tasks whose records were deleted together with their topic.

Tasks with the same order key run one at a time, as the ledger lists them (`node/ordering/task_order.py`). A listed task
that Kafka no longer has would hold back all later tasks of its order key forever.

The search for such tasks reads all task and delay topics, so it runs only if the ID of one of them has changed. The IDs
are kept in the data directory, because the topics may be replaced while the node is stopped.
"""

from __future__ import annotations

import json
import logging
import time

from quorate.cluster.atomic_files import replace_file
from quorate.cluster.kafka.queries.record_keys import record_keys
from quorate.cluster.kafka.topics.topic_watch import TopicWatch
from quorate.cluster.node.dispatch.parked import blocked_keys
from quorate.cluster.node.ordering.task_order import PAIRS_MAX, OrderTable, remove
from quorate.cluster.node.recovery.lost_bursts import drop_lost_bursts
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.log.topics import delay_topics, tasks_topic
from quorate.cluster.values.settings import NodeSettings
from quorate.consensus import ConsensusError, KeyService

FILE_NAME = "topic-stamps.json"
RETRY_S = 30.0
KAFKA_TIMEOUT_S = 8.0
SEARCHES = 2  # one search can miss a record that moves to another topic in the meantime

_log = logging.getLogger(__name__)


class LostOrders:
    """Calls `remove_lost_tasks` after a task or delay topic was replaced. For one thread."""

    def __init__(self, settings: NodeSettings, ledger: KeyService, orders: OrderTable, watch: TopicWatch) -> None:
        self._settings = settings
        self._ledger = ledger
        self._orders = orders
        self._watch = watch
        self._topics = [tasks_topic(settings.prefix), *delay_topics(settings.prefix)]
        self._path = settings.data_dir / FILE_NAME
        self._retry_at = 0.0
        self._checked_stamps: object = None  # by topic, as of the last complete search; None before the first start
        self._checked_replacements = 0
        try:
            self._checked_stamps = json.loads(self._path.read_bytes())
        except FileNotFoundError:
            pass
        except (OSError, ValueError):
            self._checked_stamps = {}  # differs from any stamps, and so causes a search

    def check(self) -> None:
        """Search for lost tasks if that is needed. Call this periodically. It may wait for Kafka and the ledger."""
        identities = self._watch.identities
        if time.monotonic() < self._retry_at or not all(topic in identities for topic in self._topics):
            return
        stamps = {topic: identities[topic].stamp for topic in self._topics}
        replacements = sum(identities[topic].replacements for topic in self._topics)
        is_replaced = self._checked_stamps not in (None, stamps) or replacements != self._checked_replacements
        if is_replaced and not self._search():
            self._retry_at = time.monotonic() + RETRY_S
            return
        if stamps != self._checked_stamps:
            self._store(stamps)
        self._checked_stamps, self._checked_replacements = stamps, replacements

    def _search(self) -> bool:
        kafka, prefix = self._settings.kafka_access, self._settings.prefix
        try:
            are_orders_settled = remove_lost_tasks(kafka, prefix, self._ledger, self._orders)
            return drop_lost_bursts(kafka, prefix, self._ledger, self._orders.bursts) and are_orders_settled
        except (Unavailable, ConsensusError, TimeoutError) as error:
            _log.warning("orders_not_checked why=%s: retrying", error)
            return False

    def _store(self, stamps: dict[str, int | None]) -> None:
        try:
            replace_file(self._path, json.dumps(stamps).encode())
        except OSError as error:
            _log.warning("topic_stamps_not_stored path=%s why=%s", self._path, error)


def remove_lost_tasks(kafka: KafkaAccess | str, prefix: str, ledger: KeyService, orders: OrderTable) -> bool:
    """Remove the listed tasks that have no record. Raises `Unavailable`, `ConsensusError` or `TimeoutError`.

    A task that is running or in doubt keeps its position. The result is False if such a task has no record, because it
    may yet end without one. The caller must then call again later.
    """
    ledger.barrier()
    # A negative key stands for a submit that may not have reached Kafka yet.
    lost = {key: order for order, keys in orders.items() for key in keys if key > 0}
    claimed: set[int] = set()
    topics = [tasks_topic(prefix), *delay_topics(prefix)]
    for _ in range(SEARCHES):
        keys = list(lost)
        lost = {key: lost[key] for key, is_executed in zip(keys, ledger.executed(keys), strict=True) if not is_executed}
        if not lost:
            return True
        claimed |= blocked_keys(ledger.claims_among(list(lost)), ledger, own_is_free=False)
        for key in record_keys(kafka, topics, KAFKA_TIMEOUT_S):
            lost.pop(key, None)
    if pairs := [(order, key) for key, order in lost.items() if key not in claimed]:
        for first in range(0, len(pairs), PAIRS_MAX):
            ledger.command(remove(pairs[first : first + PAIRS_MAX]))
        _log.warning("ordered_tasks_lost tasks=%d: their topic was deleted, so their successors run now", len(pairs))
    return claimed.isdisjoint(lost)
