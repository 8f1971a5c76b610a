"""Gives the topics the settings and partitions that a node needs, once after its start (shell).

It waits for Kafka as long as the node runs: a topic that somebody else made may delete waiting tasks until it is set right.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable

from quorate.cluster.kafka.topics.topic_admin import keep_bytes, repair_topics
from quorate.cluster.kafka.topics.topic_partitions import add_partitions
from quorate.cluster.values.errors import SettingsError, Unavailable
from quorate.cluster.values.legacy_topics import legacy_topics
from quorate.cluster.values.settings import NodeSettings
from quorate.cluster.values.topics import all_topics, history_topic, tasks_topic

HISTORY_S = 30 * 86_400.0  # what is older is deleted, however little there is
AGAIN_S = 2.0

_log = logging.getLogger(__name__)


def adjust_topics(settings: NodeSettings, count_voters: Callable[[], int], stopping: threading.Event) -> None:
    """Returns when Kafka has answered or refused, or when the node is `stopping`."""
    level = logging.WARNING
    while not stopping.is_set():
        try:
            _adjust(settings, count_voters)
            return
        except SettingsError as error:
            _log.warning("topics_not_looked_at why=%s", error)
            return
        except Unavailable as error:
            _log.log(level, "topics_not_looked_at why=%s; the topics will be checked when Kafka responds", error)
            level = logging.DEBUG
            stopping.wait(AGAIN_S)


def _adjust(settings: NodeSettings, count_voters: Callable[[], int]) -> None:
    kafka, prefix = settings.kafka_access, settings.prefix
    copies = repair_topics(kafka, [*all_topics(prefix), *legacy_topics(prefix)])
    if settings.history_mb:
        keep_bytes(kafka, history_topic(prefix), settings.history_mb * 1_000_000, HISTORY_S)
    if copies == 1 and settings.acks == "all":
        _log.warning(
            "acks_all_of_one_copy: the topics have only one replica, so losing a broker loses tasks even with --acks all; "
            "see docs/operate/topics.md"
        )
    add_partitions(kafka, [tasks_topic(prefix)], nodes=count_voters())
