"""Applies the topic settings and partition counts that a node needs, when it starts or a topic was replaced.

It keeps retrying while Kafka is down, because a topic that was created by other means may delete queued tasks until its
settings are fixed. If Kafka rejects a setting without which tasks can be lost, the node does not run.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable
from contextlib import suppress

from quorate.cluster.kafka.access.access_check import LoginRefused
from quorate.cluster.kafka.topics.topic_admin import add_partitions, repair_topics, set_size_limit
from quorate.cluster.kafka.topics.topic_settings import UnsafeTopics
from quorate.cluster.values.errors import SettingsError, Unavailable
from quorate.cluster.values.log.topics import history_topic, keyed_topics, logs_topic, owner_topic, tasks_topic
from quorate.cluster.values.settings import NodeSettings

HISTORY_S = 30 * 86_400.0  # older history and logs are deleted even below the size limit
RETRY_S = 2.0

_log = logging.getLogger(__name__)


def require_safe_topics(settings: NodeSettings) -> None:
    """Raise `UnsafeTopics` if `adjust_topics` would. Nothing is changed, as the topics may be another cluster's."""
    with suppress(Unavailable):  # `adjust_topics` retries
        _repair(settings, dry_run=True)


def adjust_topics(settings: NodeSettings, count_voters: Callable[[], int], stopping: threading.Event) -> None:
    """Adjust the topics, retrying until Kafka answers or refuses, or `stopping` is set. Raises `UnsafeTopics`."""
    level = logging.WARNING
    while not stopping.is_set():
        try:
            _adjust(settings, count_voters)
            return
        except UnsafeTopics:
            raise
        except (Unavailable, LoginRefused) as error:
            _log.log(level, "topics_not_looked_at why=%s; the topics will be checked when Kafka responds", error)
            level = logging.DEBUG
            stopping.wait(RETRY_S)
        except SettingsError as error:
            _log.warning("topics_not_looked_at why=%s", error)
            return


def _adjust(settings: NodeSettings, count_voters: Callable[[], int]) -> None:
    kafka, prefix = settings.kafka_access, settings.prefix
    _repair(settings, dry_run=False)
    if settings.history_mb:
        set_size_limit(kafka, history_topic(prefix), settings.history_mb * 1_000_000, HISTORY_S)
    if settings.logs_mb:
        set_size_limit(kafka, logs_topic(prefix), settings.logs_mb * 1_000_000, HISTORY_S)
    add_partitions(kafka, [tasks_topic(prefix)], nodes=count_voters())


def _repair(settings: NodeSettings, *, dry_run: bool) -> None:
    """Apply the wanted settings to all topics."""
    kafka, prefix = settings.kafka_access, settings.prefix
    others = [history_topic(prefix), logs_topic(prefix), owner_topic(prefix)]
    repair_topics(kafka, keyed_topics(prefix), if_present=others, acks=settings.acks, dry_run=dry_run)
