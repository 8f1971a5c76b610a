"""Reads and changes topic settings, even of topics that Quorate did not create.

A broker's defaults may delete queued tasks by age or size. `topic_rules.py` defines what the topics need. If Kafka
rejects a change, the node reports the command for the Kafka administrator.
"""

from __future__ import annotations

import logging
import shlex
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import starmap, zip_longest

from confluent_kafka import KafkaError, KafkaException
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType  # type: ignore[attr-defined]

from quorate.cluster.kafka.access.clients import new_admin
from quorate.cluster.kafka.access.kafka_retry import RETRY_DELAY_S, STALE_METADATA
from quorate.cluster.kafka.topics.topic_rules import (
    Settings,
    as_text,
    is_optional,
    is_required,
    split_into_requests,
    unmet_settings,
)
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.errors import SettingsError

# The error codes with which Kafka rejects a request because of a broker policy or an ACL.
BY_POLICY = (KafkaError.POLICY_VIOLATION, KafkaError.INVALID_CONFIG, KafkaError.INVALID_REQUEST)
BY_ACL = (KafkaError.TOPIC_AUTHORIZATION_FAILED, KafkaError.CLUSTER_AUTHORIZATION_FAILED)
FINAL = (*BY_POLICY, *BY_ACL, KafkaError._UNSUPPORTED_FEATURE)  # repeating the request would not help

_log = logging.getLogger(__name__)


class UnsafeTopics(SettingsError):
    """A topic has a setting that can lose tasks, and Kafka rejects the change."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Failure:
    """Why a request about a topic failed. `is_final` distinguishes a rejection from an outage."""

    why: str
    is_final: bool

    @classmethod
    def of(cls, error: BaseException) -> Failure:
        if isinstance(error, KafkaException):
            return cls(why=error.args[0].str(), is_final=error.args[0].code() in FINAL)
        return cls(why="Kafka did not answer in time", is_final=False)


@dataclass(frozen=True, slots=True, kw_only=True)
class Unapplied:
    """Settings that a topic did not get. `present` has the values that Kafka reported instead, if it did."""

    topic: str
    wanted: Settings
    present: Settings
    failure: Failure


def read_settings(
    admin: AdminClient, topics: Iterable[str], timeout_s: float
) -> tuple[dict[str, Settings], dict[str, Failure]]:
    """Return each topic's effective settings, and the failures of the topics that could not be described.

    Brokers learn of a new topic with a delay, so the request for an unknown topic is retried.
    """
    deadline = time.monotonic() + timeout_s
    present: dict[str, Settings] = {}
    failed: dict[str, Failure] = {}
    left = list(topics)
    while left:
        resources, left = [ConfigResource(ResourceType.TOPIC, topic) for topic in left], []
        for resource, answer in admin.describe_configs(resources, request_timeout=timeout_s).items():
            try:
                entries = answer.result(timeout_s)
            except (KafkaException, TimeoutError) as error:
                is_stale = isinstance(error, KafkaException) and error.args[0].code() in STALE_METADATA
                if is_stale and time.monotonic() < deadline:
                    left.append(resource.name)
                else:
                    failed[resource.name] = Failure.of(error)
                error.__traceback__ = None  # it would keep the admin client and its threads in a cycle with the future
            else:
                present[resource.name] = {name: one.value for name, one in entries.items() if one.value is not None}
        time.sleep(RETRY_DELAY_S if left else 0.0)
    return present, failed


def apply_settings(
    kafka: KafkaAccess | str, wanted: Mapping[str, Settings], *, dry_run: bool = False, timeout_s: float = 8.0
) -> list[Unapplied]:
    """Apply as many of each topic's `wanted` settings as Kafka accepts, and return the others.

    The settings are applied in *steps*, which are groups that Kafka accepts or rejects together.

    With `dry_run`, Kafka checks its ACLs and policies but changes nothing.
    """
    admin = new_admin(kafka)
    present, read_failures = read_settings(admin, wanted, timeout_s)
    unapplied = [
        Unapplied(topic=topic, wanted=step, present={}, failure=failure)
        for topic, failure in read_failures.items()
        for step in split_into_requests(wanted[topic])
    ]
    # Each request has the next step of every topic that still has one.
    for steps in zip_longest(
        *(split_into_requests(unmet_settings(wanted[topic], present[topic])) for topic in present)
    ):
        changes = {topic: step for topic, step in zip(present, steps, strict=True) if step}
        for topic, failure in _alter(admin, changes, dry_run, timeout_s):
            found = {name: present[topic][name] for name in changes[topic] if name in present[topic]}
            unapplied.append(Unapplied(topic=topic, wanted=changes[topic], present=found, failure=failure))
    return unapplied


def _alter(
    admin: AdminClient, changes: Mapping[str, Settings], dry_run: bool, timeout_s: float
) -> Iterator[tuple[str, Failure]]:
    """Send the changes in one request, and yield each topic that was not changed with its failure."""
    entry = partial(ConfigEntry, incremental_operation=AlterConfigOpType.SET)
    resources = [
        ConfigResource(ResourceType.TOPIC, topic, incremental_configs=list(starmap(entry, step.items())))
        for topic, step in changes.items()
    ]
    answers = admin.incremental_alter_configs(resources, validate_only=dry_run, request_timeout=timeout_s)
    for resource, answer in answers.items():
        try:
            error = answer.exception(timeout_s)
        except TimeoutError as late:
            error = late
        if error is not None:
            yield resource.name, Failure.of(error)


def require_safety(kafka: KafkaAccess | str, unapplied: Sequence[Unapplied], acks: str) -> None:
    """Raise `UnsafeTopics` if Kafka reported a value that can lose tasks, and rejected its replacement.

    `acks` is the node's `--acks` option, on which the required settings depend.
    """
    unsafe = [
        one
        for one in unapplied
        if one.failure.is_final and any(is_required(one.topic, name, acks) for name in one.present)
    ]
    if unsafe:
        first, others = unsafe[0], len({one.topic for one in unsafe}) - 1
        raise UnsafeTopics(
            f"topic {first.topic} can lose tasks because it has {as_text(first.present)}, and Kafka rejected "
            f"{as_text(first.wanted)} ({first.failure.why}): ask the Kafka administrator to allow the change, or to run "
            f"`{how_to_set(kafka, first.topic, first.wanted)}`"
            + (f"; `quorate topics --commands` prints the commands for {others} more topics" if others else "")
        )


def log_unapplied(kafka: KafkaAccess | str, unapplied: Sequence[Unapplied]) -> None:
    """Log the missing settings, in one line for all topics that need the same ones."""
    by_settings: dict[str, list[Unapplied]] = {}
    for one in unapplied:
        by_settings.setdefault(as_text(one.wanted), []).append(one)
    for settings, group in by_settings.items():
        topics, first = ",".join(one.topic for one in group), group[0]
        if is_optional(first.wanted):
            _log.info(
                "topic_setting_skipped topics=%s setting=%s why=%s; Kafka may free disk space later",
                topics,
                settings,
                first.failure.why,
            )
        else:
            command = how_to_set(kafka, "TOPIC", first.wanted)
            _log.warning("topics_not_as_needed topics=%s why=%s do=for each: %s", topics, first.failure.why, command)


def how_to_set(kafka: KafkaAccess | str, topic: str, settings: Settings) -> str:
    """Return the command with which a Kafka administrator applies the settings."""
    return f"{tool(kafka, 'kafka-configs.sh')} --alter --topic {shlex.quote(topic)} --add-config {as_text(settings)}"


def tool(kafka: KafkaAccess | str, name: str) -> str:
    """Return the start of a Kafka tool's command line, with the brokers and, if secured, a credentials placeholder."""
    login = "" if KafkaAccess.of(kafka).protocol == "PLAINTEXT" else " --command-config ADMIN.properties"
    return f"{name} --bootstrap-server {shlex.quote(str(kafka))}{login}"
