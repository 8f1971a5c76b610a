"""Creates and configures a cluster's topics, and deletes records, with Kafka's admin client.

`ensure_topics` creates the missing topics, and `repair_topics` corrects the settings of existing ones. Both take the
wanted settings from `topic_rules.py`. Topics of tasks never expire, so `RecordDeleter` removes their finished records.

The number of partitions of the task topic depends on the number of voters.
"""

from __future__ import annotations

import contextlib
import logging
import shlex
import time
from collections.abc import Collection, Mapping, Sequence
from concurrent.futures import Future, wait
from typing import Any

from confluent_kafka import KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewPartitions, NewTopic

from quorate.backoff import Backoff
from quorate.cluster.clocks import polling
from quorate.cluster.kafka.access.access_check import connect
from quorate.cluster.kafka.access.clients import new_admin, reading
from quorate.cluster.kafka.access.kafka_retry import STALE_METADATA
from quorate.cluster.kafka.access.problems import Action, KafkaProblems
from quorate.cluster.kafka.access.topic_metadata import topic_metadata
from quorate.cluster.kafka.topics.expected_brokers import REPLICAS_MAX, wanted_replicas
from quorate.cluster.kafka.topics.topic_rules import SIZE_LIMIT, TIMESTAMP_TYPE, is_optional, wanted_settings
from quorate.cluster.kafka.topics.topic_settings import (
    BY_ACL,
    BY_POLICY,
    apply_settings,
    log_unapplied,
    require_safety,
    tool,
)
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.errors import SettingsError, Unavailable
from quorate.cluster.values.log.topics import partitions_of
from quorate.log_throttle import LogThrottle

BROKERS_WITHIN_S = 15.0  # how long to wait for more brokers before creating topics
LEADER_LOOKUP_INTERVAL_S = 60.0  # how often `RecordDeleter` looks up the partition leaders
METADATA_TIMEOUT = Backoff(0.5, 4.0)  # of a leader lookup; a deletion is skipped if its lookup fails
DELETE_TIMEOUT_S = 8.0
DELETER_IDLE_S = DELETE_TIMEOUT_S + 2.0  # an idle client is closed after this, once its requests have ended
DELETE_REFUSAL_S = 900.0  # how long a refusal is reported; the dead-letter topic is swept only every ten minutes
METADATA_POLL_S = 0.1  # between two polls of the metadata
TRANSIENT = (*STALE_METADATA, KafkaError._TIMED_OUT, KafkaError._TRANSPORT, KafkaError.REQUEST_TIMED_OUT)
SEGMENTS_PER_TOPIC = 8  # a topic with a size limit is divided into this many log segments
SEGMENT_BYTES_MIN = 1024 * 1024  # Kafka's minimum

_log = logging.getLogger(__name__)


def ensure_topics(kafka: KafkaAccess | str, topics: Sequence[str], *, nodes: int = 1, timeout_s: float = 8.0) -> None:
    """Create the missing topics for a cluster of `nodes` voters.

    If a broker's policy rejects a topic, its settings are dropped one by one, the least important first, until Kafka
    accepts it. That may also drop settings that the policy allows. `repair_topics` applies those afterward, and decides
    whether the node can run without the rest.

    Raises `Unavailable` if Kafka does not answer or lacks brokers, and `SettingsError` if it refuses.
    """
    admin, metadata = connect(kafka, timeout_s, topics)
    missing = [topic for topic in topics if topic not in metadata.topics]
    if not missing:
        return
    brokers = _await_brokers(kafka, admin, metadata, missing[0])
    to_create = {topic: new_topic(topic, brokers, nodes) for topic in missing}
    reasons: dict[str, list[str]] = {}
    while to_create:
        futures = admin.create_topics(list(to_create.values()), operation_timeout=timeout_s, request_timeout=timeout_s)
        for topic, future in futures.items():
            error = _creation_error(future, timeout_s)
            if error is not None and error.code() in BY_POLICY:
                reasons.setdefault(topic, []).append(error.str())
                if settings := to_create[topic].config:
                    settings.popitem()  # the last setting is the least important
                    continue
                raise SettingsError(
                    f"Kafka rejects topic {topic} even without settings ({'; '.join(dict.fromkeys(reasons[topic]))}): "
                    "ask the Kafka administrator to create the topics that `quorate topics --commands` lists"
                )
            if error is None or _created_on_first_use(kafka, topic, timeout_s):
                del to_create[topic]
            elif error.code() in BY_ACL:
                raise SettingsError(
                    f"Kafka does not let {KafkaAccess.of(kafka).user} create topic {topic}: allow `create` and `describe` for "
                    f"topics with the node's --prefix, or create the {len(missing)} missing topics yourself; see docs/operate/kafka.md"
                )
            else:
                raise Unavailable(f"topic {topic} cannot be created at {kafka}: {error.str()}")
    # A busy broker may list a topic only some time after Kafka's controller has confirmed its creation. A timeout is
    # ignored here, because the code that reads the topic reports it as missing.
    with contextlib.suppress(Unavailable):
        _await_topics(kafka, missing, timeout_s)


def _creation_error(future: Future[Any], timeout_s: float) -> KafkaError | None:
    """Wait for the creation of a topic. Return the error, or None if the topic was created or already exists."""
    try:
        # `result()` would raise the error, creating a reference cycle that keeps the admin client's threads alive.
        error = future.exception(timeout_s)
    except TimeoutError:
        return KafkaError(KafkaError._TIMED_OUT, f"no answer within {timeout_s:g} s")
    return None if error is None or error.args[0].code() == KafkaError.TOPIC_ALREADY_EXISTS else error.args[0]


def _await_brokers(kafka: KafkaAccess | str, admin: AdminClient, metadata: Any, topic: str) -> int:
    """Wait until enough brokers are up for a new topic's replicas, and return their number. Raises `Unavailable`.

    A topic that is created while only one broker is up would keep a single replica forever.
    """
    count, wanted = len(metadata.brokers), wanted_replicas(kafka, admin, metadata)
    for _ in polling(BROKERS_WITHIN_S, METADATA_POLL_S):
        if count < wanted:
            with contextlib.suppress(KafkaException):
                count = len(admin.list_topics(topic, timeout=METADATA_TIMEOUT.max_s).brokers)
        if count >= wanted:
            return count
    raise Unavailable(
        f"topic {topic} is not created, because it needs {wanted} replicas and only {count} of Kafka's brokers are up: "
        "start the others. If Kafka has no more brokers, list each only once in --kafka, and correct its "
        "default.replication.factor"
    )


def new_topic(topic: str, brokers: int, nodes: int) -> NewTopic:
    """Return the definition of a topic for a cluster with `brokers` Kafka brokers and `nodes` voters."""
    replicas = min(REPLICAS_MAX, max(1, brokers))
    # The size limit is left to the broker, whose default is normally higher. `repair_topics` raises a lower one.
    settings = {name: value for name, value in wanted_settings(topic, replicas).items() if name != SIZE_LIMIT}
    return NewTopic(
        topic,
        num_partitions=partitions_of(topic, nodes),
        replication_factor=replicas,
        config={**settings, TIMESTAMP_TYPE: "CreateTime"},
    )


def repair_topics(
    kafka: KafkaAccess | str,
    topics: Sequence[str],
    *,
    if_present: Sequence[str] = (),
    acks: str = "all",
    dry_run: bool = False,
    timeout_s: float = 8.0,
) -> int:
    """Apply the wanted settings to the topics, and log the settings that Kafka rejects.

    Args:
        kafka: The brokers.
        topics: The topics to repair. A broker may list a new topic late, so these are waited for.
        if_present: More topics to repair, which need not exist.
        acks: The node's `--acks`, which determines whether it can run without the replication settings.
        dry_run: Only find out whether the topics can be made safe, without changing or logging anything.
        timeout_s: The timeout of each request.

    Returns:
        The lowest replication factor of the topics.

    Raises:
        UnsafeTopics: Kafka rejects a setting without which tasks can be lost.
        Unavailable: Kafka did not answer a request.
    """
    metadata = _await_topics(kafka, topics, timeout_s, if_present)
    replicas = {topic: replication_factor_of(metadata[topic]) for topic in (*topics, *if_present) if topic in metadata}
    wanted = {topic: settings for topic in replicas if (settings := wanted_settings(topic, replicas[topic]))}
    unapplied = apply_settings(kafka, wanted, dry_run=dry_run, timeout_s=timeout_s)
    require_safety(kafka, unapplied, acks)
    for one in unapplied:
        # A failure that is not final may go away if the request is repeated.
        if not one.failure.is_final and not is_optional(one.wanted):
            raise Unavailable(f"the settings of topic {one.topic} cannot be applied: {one.failure.why}")
    if not dry_run:
        log_unapplied(kafka, unapplied)
    return min(replicas.values(), default=0)


def _await_topics(
    kafka: KafkaAccess | str, topics: Sequence[str], timeout_s: float, if_present: Sequence[str] = ()
) -> dict[str, Any]:
    """Return the metadata of `topics` and `if_present`, once all `topics` exist. Raises `Unavailable`."""
    admin = new_admin(kafka)
    for _ in polling(timeout_s, METADATA_POLL_S):
        with reading("the topic metadata in Kafka"):
            listed = topic_metadata(admin, [*topics, *if_present], timeout_s, kafka).topics
        found = {name: one for name, one in listed.items() if one.partitions}
        if not (missing := [topic for topic in topics if topic not in found]):
            return found
    raise Unavailable(f"Kafka does not list topic {missing[0]}")


def replication_factor_of(found: Any) -> int:
    """Return the lowest replica count among the partitions in a topic's metadata."""
    return min(len(part.replicas) for part in found.partitions.values())


def set_retention(
    kafka: KafkaAccess | str, topic: str, kept_s: float, segment_s: float, *, timeout_s: float = 8.0
) -> str | None:
    """Set a topic's retention to `kept_s`, with no size limit. Return None, or the reason for a failure.

    Kafka deletes whole segments, which are closed after `segment_s`.
    """
    wanted = {
        "retention.ms": str(int(kept_s * 1000)),
        "retention.bytes": "-1",
        "segment.ms": str(int(segment_s * 1000)),
    }
    unapplied = apply_settings(kafka, {topic: wanted}, timeout_s=timeout_s)
    for one in unapplied:
        if not is_optional(one.wanted):
            return f"retention of {topic} was not set: {one.failure.why}"
    log_unapplied(kafka, unapplied)
    return None


def set_size_limit(
    kafka: KafkaAccess | str, topic: str, size_bytes: int, kept_s: float, *, timeout_s: float = 8.0
) -> None:
    """Limit a single-partition topic to `size_bytes` per broker and to an age of `kept_s`.

    If the settings cannot be changed, log the command that changes them.
    """
    log_unapplied(kafka, apply_settings(kafka, {topic: size_limit_settings(size_bytes, kept_s)}, timeout_s=timeout_s))


def size_limit_settings(size_bytes: int, kept_s: float) -> dict[str, str]:
    """Return the settings for `set_size_limit`. Kafka deletes only whole segments, so one segment is subtracted."""
    segment_bytes = max(SEGMENT_BYTES_MIN, size_bytes // SEGMENTS_PER_TOPIC)
    retention = {"retention.ms": str(int(kept_s * 1000)), "retention.bytes": str(max(0, size_bytes - segment_bytes))}
    return retention | {"segment.bytes": str(segment_bytes)}


def add_partitions(kafka: KafkaAccess | str, topics: Sequence[str], *, nodes: int, timeout_s: float = 8.0) -> None:
    """Add the partitions that `nodes` voters need, or log how to. Raises `Unavailable` and `SettingsError`.

    Kafka cannot remove partitions. Their number changes which partition a key goes to, but no guarantee depends on that.
    """
    admin, metadata = connect(kafka, timeout_s, topics)
    requests = [
        NewPartitions(topic, wanted)
        for topic in topics
        if topic in metadata.topics
        and 0 < len(metadata.topics[topic].partitions) < (wanted := partitions_of(topic, nodes))
    ]
    for topic, future in (admin.create_partitions(requests, request_timeout=timeout_s) if requests else {}).items():
        try:
            future.result(timeout_s)
        except (KafkaException, TimeoutError) as error:
            if isinstance(error, KafkaException) and error.args[0].code() == KafkaError.INVALID_PARTITIONS:
                continue  # another node was faster
            command = how_to_add(kafka, topic, partitions_of(topic, nodes))
            _log.warning("too_few_partitions topic=%s nodes=%d why=%s do=%s", topic, nodes, error, command)


def how_to_add(kafka: KafkaAccess | str, topic: str, partitions: int) -> str:
    """Return the command with which a Kafka administrator adds the partitions."""
    return f"{tool(kafka, 'kafka-topics.sh')} --alter --topic {shlex.quote(topic)} --partitions {partitions}"


class RecordDeleter:
    """Deletes records in the background. A failed deletion is covered by the next one, which has a higher offset.

    If Kafka rejects a deletion, a later call logs the reason, at most once a minute, and reports it to `problems`.

    A deletion is sent only if librdkafka already knows the partition's leader. Otherwise librdkafka would look the
    leader up itself, and crash the process if metadata of another topic arrived meanwhile (seen with version 2.16.0;
    see `lag.py`). Because librdkafka forgets leaders after 15 minutes, `knows_leaders` refreshes them regularly.
    """

    def __init__(self, kafka: KafkaAccess | str, problems: KafkaProblems | None = None) -> None:
        self._kafka = KafkaAccess.of(kafka)
        self._problems = problems or KafkaProblems(kafka)
        self._admin: AdminClient | None = None
        self._used_at = 0.0
        self._with_leader: set[tuple[str, int]] = set()
        self._refresh_at = 0.0
        self._failed_lookups = 0
        self._requests: list[tuple[str, Future[Any]]] = []  # each ends within DELETE_TIMEOUT_S
        self._log_throttle = LogThrottle()

    def delete_below(self, offsets: Mapping[tuple[str, int], int]) -> None:
        """Start deleting the records of each (topic, partition) below its offset, without waiting for the result."""
        self._check_answers()
        if offsets and self.knows_leaders(offsets, METADATA_TIMEOUT.after(self._failed_lookups)):
            with contextlib.suppress(KafkaException):
                self._requests += [
                    (part.topic, answer) for part, answer in self.start(offsets, DELETE_TIMEOUT_S).items()
                ]

    def delete_now(self, offsets: Mapping[tuple[str, int], int], timeout_s: float) -> None:
        """Like `delete_below`, but wait up to `timeout_s` for the result."""
        self.delete_below(offsets)
        wait([answer for _, answer in self._requests], timeout_s)
        self._check_answers()

    def close_if_idle(self) -> None:
        """Drop the Kafka client once its requests are over. The next deletion creates another."""
        self._check_answers()
        if self._admin is not None and time.monotonic() >= self._used_at + DELETER_IDLE_S:
            self._admin, self._with_leader = None, set()  # a new client knows no leaders

    def _check_answers(self) -> None:
        """Forget the finished requests, and log those that Kafka rejected."""
        requests, self._requests = self._requests, []
        for topic, answer in requests:
            if not answer.done():
                self._requests.append((topic, answer))
            elif isinstance(error := answer.exception(), KafkaException) and error.args[0].code() not in TRANSIENT:
                self._warn(topic, error.args[0].str())
                self._problems.report_error(Action.DELETE, topic, error.args[0], DELETE_REFUSAL_S)
            else:
                self._problems.resolve(Action.DELETE, topic)

    def _warn(self, topic: str, why: str) -> None:
        if self._log_throttle.should_log(time.monotonic()):
            _log.warning(
                "records_stay_in_kafka topic=%s why=%s do=allow DeleteRecords, or the topic grows without limit",
                topic,
                why,
            )

    def _client(self) -> AdminClient:
        if self._admin is None:
            self._admin = new_admin(self._kafka)
        self._used_at = time.monotonic()
        return self._admin

    def knows_leaders(self, partitions: Collection[tuple[str, int]], timeout_s: float) -> bool:
        """Return whether all these partitions have a known leader. Asks Kafka once a minute, or if one is missing."""
        now = time.monotonic()
        if now >= self._refresh_at or not self._with_leader.issuperset(partitions):
            self._refresh_at = now + LEADER_LOOKUP_INTERVAL_S
            try:
                found = topic_metadata(self._client(), {topic for topic, _ in partitions}, max(0.0, timeout_s)).topics
            except KafkaException:
                self._with_leader = set()
                self._failed_lookups += 1
                return False
            self._with_leader = {
                (topic, number)
                for topic, each in found.items()
                for number, partition in each.partitions.items()
                if partition.leader >= 0
            }
        return self._with_leader.issuperset(partitions)

    def start(self, offsets: Mapping[tuple[str, int], int], timeout_s: float) -> dict[TopicPartition, Future[Any]]:
        """Start the deletions. Call this only after `knows_leaders` returned true. Raises `KafkaException`."""
        request = [TopicPartition(topic, number, offset) for (topic, number), offset in offsets.items()]
        return self._client().delete_records(request, request_timeout=timeout_s, operation_timeout=timeout_s)


def _created_on_first_use(kafka: KafkaAccess | str, topic: str, timeout_s: float) -> bool:
    """Try to create a topic by requesting its metadata, because librdkafka's mock broker lacks CreateTopics."""
    with contextlib.suppress(KafkaException):
        found = (
            new_admin(kafka, {"allow.auto.create.topics": True}).list_topics(topic, timeout=timeout_s).topics.get(topic)
        )
        return found is not None and found.error is None and len(found.partitions) > 0
    return False
