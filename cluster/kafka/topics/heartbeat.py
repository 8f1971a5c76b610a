"""Shows other clusters that nodes are running on a topic prefix, so that they do not take over its topics.

Heartbeats write no records. They are stored in the metadata of a committed offset. The offset is that of the *owner
topic*, which records which cluster uses the prefix, and the consumer group has the same name as that topic.

The metadata is a list with one *entry* per running node, of the form `ID:BEAT`. Every second, a node reads the list,
gives its own entry a new random `BEAT`, and commits the list again. It leaves out the entries that it has not seen
change for `SILENCE_S`, so no clocks are compared. A node that stops removes its own entry. One more word has
the ledger's progress (`ledger_progress.py`), and stays when all nodes have stopped.

Concurrent commits can undo each other's change. The next heartbeat repairs that. If a removal is undone, a cluster that
wants to take over merely has to wait for `SILENCE_S`.
"""

from __future__ import annotations

import logging
import secrets
import time
import zlib
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial

from confluent_kafka import Consumer, KafkaException, TopicPartition

from quorate.cluster.kafka.access.clients import new_consumer, reading
from quorate.cluster.kafka.access.problems import Action, KafkaProblems
from quorate.cluster.kafka.access.shared_consumer import SharedConsumer
from quorate.cluster.kafka.queries.group_offsets import committed_offsets, raise_partition_errors
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.formats.ledger_progress import WORD_PREFIX, LedgerProgress, progress_in, progress_word
from quorate.cluster.values.log.topics import owner_topic, tasks_topic
from quorate.cluster.watched_thread import Failed, WatchedThread

PARTITION = 0  # the owner topic has only one
BEAT_EVERY_S = 1.0
SILENCE_S = 6.0  # after this long without a heartbeat, a node counts as dead
POLL_S = 0.25
REQUEST_TIMEOUT_S = 2.0
ENTRIES_MAX = 100  # Kafka accepts 4,096 bytes of metadata by default

_log = logging.getLogger(__name__)


class Heartbeat(WatchedThread):
    """The heartbeat of one node. `node` identifies it across restarts. Failures are reported to `problems`.

    Attributes:
        client: The heartbeat's client. Other threads may use it for requests that time out within about a second.
    """

    def __init__(
        self, kafka: KafkaAccess | str, prefix: str, node: str, failed: Failed, problems: KafkaProblems | None = None
    ) -> None:
        self._problems = problems or KafkaProblems(kafka)
        self._group = owner_topic(prefix)
        self._id = f"{zlib.crc32(node.encode()):08x}"
        self.client = SharedConsumer(partial(_client, kafka, self._group))
        self._first_seen: dict[str, float] = {}  # when each of the other nodes' entries was first read
        super().__init__("heartbeat", self._run, failed, stop_s=REQUEST_TIMEOUT_S)
        self._topic = self._group
        self.offset = 0  # the caller sets this to the end of the owner topic, so that monitoring shows no lag
        self._cluster = ""
        self._progress: Callable[[], LedgerProgress] | None = None

    def report_progress(self, cluster: str, progress: Callable[[], LedgerProgress]) -> None:
        """Include the result of `progress` in every further heartbeat."""
        self._cluster = cluster
        self._progress = progress

    def reported_progress(self, cluster: str) -> LedgerProgress:
        """Return the latest progress that a node of this cluster has reported. Raises `Unavailable`."""
        with reading(f"the heartbeats in group {self._group}"), self.client.use(SILENCE_S) as client:
            _, _, progress_words = _read(client, [self._topic], SILENCE_S)
        return progress_in(progress_words, cluster)

    def _run(self) -> None:
        with closing(self.client):
            failures = 0
            while not self.stopping.is_set():
                try:
                    with self.client.use(REQUEST_TIMEOUT_S) as client:
                        self._commit(client, [f"{self._id}:{secrets.token_hex(4)}"])
                    failures = 0
                    self._problems.resolve(Action.COMMIT, self._group)
                except KafkaException as error:
                    failures += 1
                    self._problems.report_error(Action.COMMIT, self._group, error.args[0])
                    # Warn once, when this node has been silent for long enough to count as dead.
                    if failures == SILENCE_S // BEAT_EVERY_S:
                        _log.warning("heartbeat_not_stored group=%s why=%s", self._group, error.args[0].str())
                self.stopping.wait(BEAT_EVERY_S)
            with suppress(KafkaException), self.client.use(REQUEST_TIMEOUT_S) as client:
                self._commit(client, [])

    def _commit(self, client: Consumer, own: list[str]) -> None:
        """Commit `own`, which is this node's entry or nothing, with the other nodes' entries that changed recently."""
        progress = None if self._progress is None else self._progress()
        offset, entries, progress_words = _read(client, [self._topic], REQUEST_TIMEOUT_S)
        if progress is not None:
            progress_words = [progress_word(self._cluster, progress.merged(progress_in(progress_words, self._cluster)))]
        now = time.monotonic()
        self._first_seen = {one: self._first_seen.get(one, now) for one in entries if not one.startswith(self._id)}
        others = [entry for entry, seen in self._first_seen.items() if now - seen < SILENCE_S]
        metadata = " ".join([*progress_words, *own, *others][:ENTRIES_MAX])
        commit = TopicPartition(self._topic, PARTITION, max(offset, self.offset), metadata)
        raise_partition_errors(client.commit(offsets=[commit], asynchronous=False))


def has_heartbeat(kafka: KafkaAccess | str, prefix: str, within_s: float) -> bool:
    """Return whether a node is still running after `within_s`, which must exceed `SILENCE_S`. Raises `Unavailable`.

    It watches the list of entries, and the result is:

    - False as soon as the list is empty, which means that all nodes have shut down gracefully.
    - False once the list has not changed for `SILENCE_S`, which means that the remaining nodes are dead.
    - True if the list has changed, and neither of these has happened after `within_s`.
    """
    topic = owner_topic(prefix)
    topics = [topic, tasks_topic(prefix)]  # a node that may not use the owner topic commits to the task topic
    with closing(_client(kafka, topic)) as client, reading(f"the heartbeats in group {topic}"):
        _, entries, _ = _read(client, topics, within_s)
        started_at = changed_at = read_at = time.monotonic()
        while entries and read_at - changed_at < SILENCE_S:
            has_changed = changed_at > started_at
            if has_changed and read_at - started_at >= within_s:
                return True
            time.sleep(POLL_S)
            before, read_at = entries, time.monotonic()
            _, entries, _ = _read(client, topics, REQUEST_TIMEOUT_S)
            if entries != before:
                changed_at = time.monotonic()
    return False


def _client(kafka: KafkaAccess | str, group: str) -> Consumer:
    own = {
        "session.timeout.ms": int(SILENCE_S * 1000),  # bounds how long a commit waits for a coordinator
        "reconnect.backoff.max.ms": 1000,  # heartbeats must resume soon after a Kafka outage
    }
    return new_consumer(kafka, group, own)


def _read(client: Consumer, topics: list[str], timeout_s: float) -> tuple[int, list[str], list[str]]:
    """Return the offset of the first topic, and the entries and progress words of all."""
    client.poll(0)  # discards the connection errors that would otherwise pile up
    found = committed_offsets(client, [TopicPartition(topic, PARTITION) for topic in topics], timeout_s)
    raise_partition_errors(found)
    words = {word for part in found for word in (part.metadata or "").split()}
    progress_words = {word for word in words if word.startswith(WORD_PREFIX)}
    return found[0].offset, sorted(words - progress_words), sorted(progress_words)
