"""Rebuilds a new or restored ledger from what Kafka still has, before the cluster reads its first task.

The ledger issues keys and marks each finished task with its outcome. If it is lost while the Kafka topics survive, the
cluster would issue old keys again and rerun finished tasks.

The rebuild therefore skips every key below the key ceiling, and marks the tasks whose outcome it finds in:

- the results topic, for tasks that succeeded;
- the dead-letter topic, for tasks that failed permanently;
- the history topic, which also covers cancelled tasks, expired tasks, and successes without a result.

The dead-letter topic also has the links from dead tasks to their retries.

Each step is safe to repeat, and several nodes may rebuild concurrently.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from heapq import nlargest
from itertools import chain, islice, pairwise

from pyroaring import BitMap64

from quorate.cluster.kafka.queries.open_records import OpenRecords, dependents_in
from quorate.cluster.kafka.queries.record_keys import record_keys
from quorate.cluster.kafka.queries.search import read_topic
from quorate.cluster.node.dead_letters.dead_search import decode_task
from quorate.cluster.node.dependencies.job_graph import packed_dependencies
from quorate.cluster.node.dependencies.links import Link, recorded_link
from quorate.cluster.node.lifecycle.run_rules import ABANDONED
from quorate.cluster.node.ordering.task_order import PAIRS_MAX, OrderTable, remove
from quorate.cluster.node.recovery.key_ceiling import KEYS_END, first_key_after_loss
from quorate.cluster.node.recovery.lost_bursts import rebuild_bursts
from quorate.cluster.node.submitting.confirmed_store import store_links
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.dependencies import highest_key
from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.dead_record import DeadRecord, Settlement, decode_dead
from quorate.cluster.values.formats.delayed_record import decode_delayed
from quorate.cluster.values.formats.history_block import EndedRun, HistoryBlock, decode_block
from quorate.cluster.values.formats.owner_record import LedgerLoss
from quorate.cluster.values.log.records import StoredRecord
from quorate.cluster.values.log.topics import (
    dead_topic,
    delay_topics,
    history_topic,
    keyed_topics,
    legacy_topics,
    results_topic,
)
from quorate.consensus import KeyService, Outcome

KAFKA_TIMEOUT_S = 8.0
KEYS_PER_MARK = 4096
LINKS_PER_CALL = 1000
RANGES_MAX = 2000  # bounds the ranges of queued keys in a `LedgerLoss`, which is stored in one Kafka record
KEY_BYTES = 8

_log = logging.getLogger(__name__)


class LedgerRebuild:
    """Rebuilds the ledger from Kafka. It is not thread-safe.

    Its methods raise `Unavailable`, `ConsensusError` or `TimeoutError`, after which the caller starts again.
    """

    def __init__(self, kafka: KafkaAccess | str, prefix: str, ledger: KeyService, orders: OrderTable) -> None:
        self._kafka = kafka
        self._prefix = prefix
        self._ledger = ledger
        self._orders = orders

    def newest_key(self, below: int = KEYS_END) -> int:
        """Return the highest key that Kafka knows of, or 0. This reads all topics.

        Keys from `below` upward are ignored, because another program can write records with any key.
        """
        in_history = (block.key_max for block in self._history())
        topics = [*keyed_topics(self._prefix), *legacy_topics(self._prefix)]
        keys = chain(in_history, record_keys(self._kafka, topics, KAFKA_TIMEOUT_S))
        return max(filter(below.__gt__, keys), default=0)

    def run(self, now_ms: int, unique_since_ms: int, ceiling: int) -> LedgerLoss:
        """Reserve all old keys, and mark those whose outcome Kafka knows.

        The returned `LedgerLoss` says which keys the earlier ledger issued, and which of those tasks are still queued.

        `unique_since_ms` is the last time that a cluster of version 0.2 took over the topics, or 0 if none did. That
        version could issue old keys again, so earlier history may be about other tasks and is ignored.
        """
        # The ledger is read before Kafka, because a node that finishes its rebuild sooner accepts new tasks.
        # A negative key stands for a submit that may not have reached Kafka yet, and is left alone.
        listed = [(order, key) for order, order_keys in self._orders.items() for key in order_keys if key > 0]
        restored_below = self._ledger.high_water()

        # A dependent or a link may name a task of which Kafka has nothing else.
        links = list(links_in(self._records(dead_topic(self._prefix))))
        queued, due, newest_dependency = self._queued(now_ms)
        newest_key = max(self.newest_key(), newest_dependency, *(link.key for link in links))
        if not ceiling:  # Kafka may have lost the tasks too
            newest_key = max(newest_key, restored_below)
        first_new_key = max(restored_below, first_key_after_loss(ceiling, newest_key))
        self._ledger.skip_keys(1, first_new_key, unless_above=KEYS_END)  # the earlier ledger's base is unknown

        # The ledger's order table has lists of tasks that must run one after another. In a restored ledger, the lists
        # include tasks that have finished since, which would hold back their successors forever. Remove those tasks.
        finished = ((order, key) for order, key in listed if key not in queued)
        while pairs := list(islice(finished, PAIRS_MAX)):
            self._ledger.command(remove(pairs))

        keys_by_outcome = self._read_outcomes(queued, unique_since_ms)
        for outcome, keys in keys_by_outcome.items():
            reserved_keys = (key for key in keys if 0 < key < first_new_key)
            while batch := list(islice(reserved_keys, KEYS_PER_MARK)):
                self._ledger.execute(batch, outcome=outcome)  # marks the keys, and runs nothing
            queued -= keys
        for first in range(0, len(links), LINKS_PER_CALL):
            store_links(self._ledger, links[first : first + LINKS_PER_CALL], KAFKA_TIMEOUT_S)
        rebuild_bursts(self._kafka, self._prefix, self._ledger, self._orders.bursts, now_ms)
        counts = " ".join(f"{outcome}={len(keys)}" for outcome, keys in keys_by_outcome.items())
        _log.info("ledger_rebuilt %s queued=%d", counts, len(queued))
        return LedgerLoss(
            now_ms, first_new_key, covering_ranges(queued, RANGES_MAX), covering_ranges(due & queued, RANGES_MAX)
        )

    def _read_outcomes(self, queued: BitMap64, unique_since_ms: int) -> dict[Outcome, BitMap64]:
        """Return the keys of finished tasks by outcome, from the results, dead-letter and history topics.

        A key can appear under several outcomes: a task can have a dead-letter record and still have succeeded later.
        The ledger keeps only the first mark of a key, so the order of the dict matters. It follows the declaration of
        `Outcome`, which puts DONE first, and DEAD before CANCELLED.
        """
        ended = {outcome: BitMap64() for outcome in Outcome}
        ended[Outcome.DONE].update(_decode_keys(record.key for record in self._records(results_topic(self._prefix))))
        for record in self._records(dead_topic(self._prefix)):
            if isinstance(dead := decode_dead(record.value), DeadRecord) and (key := decode_task(record.key, dead)[0]):
                # An abandoned task is an at-most-once task that may have started, and so is not run again.
                outcome = Outcome.ABANDONED if dead.reason.startswith(ABANDONED) else Outcome.DEAD
                ended[outcome].add(key)
        for run in self._runs(unique_since_ms):
            # The history alone must not mark a queued task as dead. Without a record in the dead-letter topic, an
            # operator could not retry the task, so it is left to run again.
            is_dead_but_queued = run.state in (Outcome.DEAD, Outcome.ABANDONED) and run.key in queued
            if run.state in ended and run.key > 0 and not is_dead_but_queued:
                ended[Outcome(run.state)].add(run.key)
        return ended

    def _queued(self, now_ms: int) -> tuple[BitMap64, BitMap64, int]:
        """Return the keys of the unfinished tasks in Kafka, those of them that are due, and their highest dependency."""
        keys, due, highest = BitMap64(), BitMap64(), 0
        tiers = set(delay_topics(self._prefix))
        with OpenRecords.of_cluster(self._kafka, self._prefix, KAFKA_TIMEOUT_S, delayed=True) as records:
            for topic, messages in records.batches():
                keys.update(_decode_keys(message.key() for message in messages))
                ready = (one for one in messages if topic not in tiers or _is_due(one.value() or b"", now_ms))
                due.update(_decode_keys(message.key() for message in ready))
                for _, envelope in dependents_in(messages):
                    highest = max(highest, highest_key(packed_dependencies(envelope)))
        return keys, due, highest

    def _runs(self, since_ms: int) -> Iterator[EndedRun]:
        for block in self._history():
            if block.first_ms >= since_ms:
                with suppress(RecordError):
                    yield from block.runs()

    def _history(self) -> Iterator[HistoryBlock]:
        for record in self._records(history_topic(self._prefix)):
            with suppress(RecordError):
                yield decode_block(record.value)

    def _records(self, topic: str) -> Iterator[StoredRecord]:
        return read_topic(self._kafka, topic, KAFKA_TIMEOUT_S)


def links_in(dead_topic_records: Iterable[StoredRecord]) -> Iterator[Link]:
    """Yield the links of the retries that the dead-letter topic records."""
    for record in dead_topic_records:
        if isinstance(settlement := decode_dead(record.value), Settlement):
            yield from filter(None, (recorded_link(key, settlement) for key in _decode_keys([record.key])))


def _is_due(delayed: bytes, now_ms: int) -> bool:
    try:
        return decode_delayed(delayed).due_ms <= now_ms
    except RecordError:
        return False  # it cannot run


def _decode_keys(raw_keys: Iterable[bytes | None]) -> Iterator[int]:
    return (int.from_bytes(raw, "big") for raw in raw_keys if raw is not None and len(raw) == KEY_BYTES)


def covering_ranges(keys: Sequence[int] | BitMap64, ranges_max: int) -> tuple[int, ...]:
    """Return the bounds of at most `ranges_max` half-open ranges that cover the ascending `keys` most tightly.

    For example, two ranges cover the keys 1, 2, 4 and 9 as `(1, 5, 9, 10)`.
    """
    if not keys:
        return ()
    # Leave out only the widest gaps between keys.
    gaps = ((left + 1, right) for left, right in pairwise(keys) if right > left + 1)
    widest = sorted(nlargest(ranges_max - 1, gaps, key=lambda gap: gap[1] - gap[0]))
    return (min(keys), *(bound for gap in widest for bound in gap), max(keys) + 1)
