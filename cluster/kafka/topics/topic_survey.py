"""Compares a cluster's topics with the required configuration, and lists the commands that fix them.

Nothing is changed here. Nodes create and repair topics if they are allowed to (`topic_admin.py`).
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from quorate.cluster.kafka.access.access_check import connect
from quorate.cluster.kafka.topics.expected_brokers import wanted_replicas
from quorate.cluster.kafka.topics.topic_admin import how_to_add, new_topic, replication_factor_of
from quorate.cluster.kafka.topics.topic_rules import (
    OPTIONAL,
    is_optional,
    split_into_requests,
    unmet_settings,
    wanted_settings,
)
from quorate.cluster.kafka.topics.topic_settings import how_to_set, read_settings, tool
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.log.topics import all_topics, owner_topic

REASSIGNMENT_FILE = "quorate-replicas.json"


@dataclass(frozen=True, slots=True, kw_only=True)
class TopicState:
    """The state of one topic. For a missing topic, `partitions`, `copies` and `to_set` describe what to create.

    Attributes:
        partitions: The number of partitions that the topic has.
        to_have: The number of partitions that it must have at least.
        copies: The replication factor.
        copies_wanted: The replication factor that it must have at least.
        reassignment: If it lacks replicas and enough brokers are up, the brokers that each partition should be on.
        to_set: The required settings that the topic lacks.
        unknown: Why the topic's settings could not be read, or "".
    """

    topic: str
    is_missing: bool
    partitions: int
    to_have: int
    copies: int
    copies_wanted: int
    to_set: Mapping[str, str]
    unknown: str = ""
    reassignment: Sequence[Sequence[int]] = ()

    @property
    def is_good(self) -> bool:
        """Whether the topic lacks nothing, or only optional settings."""
        return is_optional(self.to_set) and not (
            self.is_missing or self.lacks_partitions or self.lacks_replicas or self.unknown
        )

    @property
    def is_wrong(self) -> bool:
        """Whether the topic exists and needs a change. A node creates a missing topic itself."""
        return not (self.is_good or self.is_missing)

    @property
    def lacks_partitions(self) -> bool:
        return self.partitions < self.to_have

    @property
    def lacks_replicas(self) -> bool:
        return self.copies < self.copies_wanted


def survey(kafka: KafkaAccess | str, prefix: str, *, nodes: int, timeout_s: float = 8.0) -> list[TopicState]:
    """Return the state of each topic of a cluster with `nodes` voters.

    Raises `SettingsError` when Kafka refuses access, and `Unavailable` when it does not answer.
    """
    topics = [*all_topics(prefix), owner_topic(prefix)]
    admin, metadata = connect(kafka, timeout_s, topics)
    found = {topic: one for topic in topics if (one := metadata.topics.get(topic)) is not None and one.partitions}
    copies = {topic: replication_factor_of(one) for topic, one in found.items()}
    wanted = wanted_replicas(kafka, admin, metadata)
    settings, unreadable = read_settings(admin, found, timeout_s)
    to_set = {topic: unmet_settings(wanted_settings(topic, copies[topic]), settings[topic]) for topic in settings}

    def state(topic: str) -> TopicState:
        new, is_missing = new_topic(topic, wanted, nodes), topic not in found
        partitions = new.num_partitions if is_missing else len(found[topic].partitions)
        can_grow = copies.get(topic, wanted) < wanted <= len(metadata.brokers)
        replicas = [one.replicas for _, one in sorted(found[topic].partitions.items())] if can_grow else []
        return TopicState(
            topic=topic,
            is_missing=is_missing,
            partitions=partitions,
            to_have=new.num_partitions,
            copies=copies.get(topic, new.replication_factor),
            copies_wanted=wanted,
            reassignment=with_more_replicas(replicas, sorted(metadata.brokers), wanted),
            to_set=(new.config or {}) if is_missing else to_set.get(topic, {}),
            unknown=unreadable[topic].why if topic in unreadable else "",
        )

    return list(map(state, topics))


def with_more_replicas(partitions: Sequence[Sequence[int]], brokers: Sequence[int], count: int) -> list[list[int]]:
    """Return each partition's brokers, with new ones added in rotation until it has `count` replicas."""
    assignment = []
    for number, present in enumerate(partitions):
        rotated = (brokers[(number + step) % len(brokers)] for step in range(len(brokers)))
        assignment.append(list(dict.fromkeys([*present, *rotated]))[: max(count, len(present))])
    return assignment


def commands(kafka: KafkaAccess | str, states: Sequence[TopicState]) -> list[str]:
    """Return the commands that create or fix the topics.

    Each optional setting gets a command of its own, so that a broker that rejects it still applies the others.
    """
    lines = _how_to_reassign(kafka, states)
    for one in states:
        if one.is_missing:
            lines.append(_how_to_create(kafka, one))
        # The command that creates a topic already includes its required settings.
        steps = [step for step in split_into_requests(one.to_set) if is_optional(step) or not one.is_missing]
        lines += [how_to_set(kafka, one.topic, step) for step in steps]
        if one.lacks_partitions:
            lines.append(how_to_add(kafka, one.topic, one.to_have))
    return lines


def _how_to_reassign(kafka: KafkaAccess | str, states: Sequence[TopicState]) -> list[str]:
    partitions = [
        {"topic": one.topic, "partition": number, "replicas": replicas}
        for one in states
        for number, replicas in enumerate(one.reassignment)
    ]
    if not partitions:
        return []
    return [
        f"echo {shlex.quote(json.dumps({'version': 1, 'partitions': partitions}))} > {REASSIGNMENT_FILE}",
        f"{tool(kafka, 'kafka-reassign-partitions.sh')} --execute --reassignment-json-file {REASSIGNMENT_FILE}",
    ]


def _how_to_create(kafka: KafkaAccess | str, one: TopicState) -> str:
    settings = "".join(f" --config {name}={value}" for name, value in one.to_set.items() if name not in OPTIONAL)
    return (
        f"{tool(kafka, 'kafka-topics.sh')} --create --if-not-exists --topic {shlex.quote(one.topic)} "
        f"--partitions {one.partitions} --replication-factor {one.copies}{settings}"
    )
