"""Applies the topic settings that durability requires, even to topics that Quorate did not create (shell).

A broker's defaults may delete queued tasks by age or size. A node applies these settings at startup. If it is not
allowed to, it logs the command for the Kafka administrator.
"""

from __future__ import annotations

import logging
import shlex
import time
from collections.abc import Mapping

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType  # type: ignore[attr-defined]

from quorate.cluster.kafka.access.kafka_retry import AGAIN_S, MOVES
from quorate.cluster.values.kafka_access import KafkaAccess

SEGMENT_BYTES = 32 * 1024 * 1024  # Kafka deletes whole segments, so this much of a finished partition remains
KEPT_FOR_EVER = {"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1"}
OF_TASKS = {**KEPT_FOR_EVER, "segment.bytes": str(SEGMENT_BYTES)}
COPIES_FOR_QUORUM = 3  # with this many replicas, `acks=all` requires two of them
NEVER_LOSES = {"unclean.leader.election.enable": "false"}
NEVER_LOSES_OF_THREE = {**NEVER_LOSES, "min.insync.replicas": "2"}

Settings = Mapping[str, str]
_log = logging.getLogger(__name__)


def with_copies(settings: Settings, copies: int) -> dict[str, str]:
    """Return `settings` plus the durability settings for a replication factor of `copies`."""
    return {**settings, **(NEVER_LOSES_OF_THREE if copies >= COPIES_FOR_QUORUM else NEVER_LOSES if copies > 1 else {})}


def lacking(
    admin: AdminClient, wanted: Mapping[str, Settings], timeout_s: float
) -> tuple[dict[str, dict[str, str]], dict[str, str]]:
    """Return, by topic, the `wanted` settings that differ, and the errors of topics that could not be described.

    Brokers learn of a new topic with a delay, so the request for an unknown topic is retried.
    """
    deadline = time.monotonic() + timeout_s
    missing: dict[str, dict[str, str]] = {}
    failed: dict[str, str] = {}
    left = list(wanted)
    while left:
        asked, left = [ConfigResource(ResourceType.TOPIC, topic) for topic in left], []
        for resource, answer in admin.describe_configs(asked, request_timeout=timeout_s).items():
            try:
                present = {name: entry.value for name, entry in answer.result(timeout_s).items()}
            except (KafkaException, TimeoutError) as error:
                if isinstance(error, KafkaException) and error.args[0].code() in MOVES and time.monotonic() < deadline:
                    left.append(resource.name)
                else:
                    failed[resource.name] = str(error)
                continue
            different = {name: value for name, value in wanted[resource.name].items() if present.get(name) != value}
            if different:
                missing[resource.name] = different
        time.sleep(AGAIN_S if left else 0.0)
    return missing, failed


def repair_settings(
    kafka: KafkaAccess | str, wanted: Mapping[str, Settings], *, timeout_s: float = 8.0
) -> dict[str, str]:
    """Apply the `wanted` settings of each topic. Return the errors by topic."""
    admin = AdminClient(KafkaAccess.of(kafka).client({"log_level": 0}))
    missing, failed = lacking(admin, wanted, timeout_s)
    changes = [
        ConfigResource(
            ResourceType.TOPIC,
            topic,
            incremental_configs=[
                ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET)
                for name, value in different.items()
            ],
        )
        for topic, different in missing.items()
    ]
    for resource, changed in (
        admin.incremental_alter_configs(changes, request_timeout=timeout_s).items() if changes else ()
    ):
        try:
            changed.result(timeout_s)
        except (KafkaException, TimeoutError) as error:
            failed[resource.name] = str(error)
    return failed


def say_how_to_repair(kafka: KafkaAccess | str, failed: Mapping[str, str], wanted: Mapping[str, Settings]) -> None:
    """Log the repair command for the failed topics, in one line for all topics that need the same settings."""
    by_settings: dict[str, list[str]] = {}
    for topic in failed:
        by_settings.setdefault(how_to_set(kafka, "TOPIC", wanted[topic]), []).append(topic)
    for command, topics in by_settings.items():
        why = failed[topics[0]]
        _log.warning("topics_not_as_needed topics=%s why=%s do=for each: %s", ",".join(topics), why, command)


def how_to_set(kafka: KafkaAccess | str, topic: str, settings: Settings) -> str:
    """Return the command with which a Kafka administrator applies the settings."""
    added = ",".join(f"{name}={value}" for name, value in settings.items())
    return f"{tool(kafka, 'kafka-configs.sh')} --alter --topic {shlex.quote(topic)} --add-config {added}"


def tool(kafka: KafkaAccess | str, name: str) -> str:
    """Return the start of a Kafka tool's command line, with the brokers and, if secured, a credentials placeholder."""
    login = "" if KafkaAccess.of(kafka).protocol == "PLAINTEXT" else " --command-config ADMIN.properties"
    return f"{name} --bootstrap-server {shlex.quote(str(kafka))}{login}"
