"""Repeats the checks of a node's start while it runs: the login, the ACLs and the topic settings.

A topic operator such as Strimzi's reverts the settings that it does not know. A *review* applies them again. It reports
what it has repaired or cannot repair, but never stops the node, because that would protect no task.
"""

from __future__ import annotations

import logging
import time

from quorate.cluster.kafka.access.access_check import connect, require_rights
from quorate.cluster.kafka.access.problems import Action, KafkaProblems
from quorate.cluster.kafka.topics.topic_admin import replication_factor_of
from quorate.cluster.kafka.topics.topic_rules import as_text, is_required, reverted_settings
from quorate.cluster.kafka.topics.topic_settings import Unapplied, apply_settings, how_to_set, read_settings
from quorate.cluster.node.results.result_index import slack_s
from quorate.cluster.values.errors import SettingsError, Unavailable
from quorate.cluster.values.log.topics import all_topics, keyed_topics, owner_topic
from quorate.cluster.values.settings import NodeSettings

REVIEW_EVERY_S = 90.0
RETRY_S = 10.0  # after Kafka has not answered, or has refused the node
REQUEST_TIMEOUT_S = 8.0
FORGOTTEN_S = 2 * REVIEW_EVERY_S
REPAIR_REPORTED_S = 1200.0  # long enough for the alert on lasting warnings
REPAIR_ADVICE = "if a tool manages the topics, give it the settings that `quorate topics --commands` prints"

_log = logging.getLogger(__name__)


class TopicReview:
    """Reviews the topics periodically, and reports to `problems`. For one thread."""

    def __init__(self, settings: NodeSettings, problems: KafkaProblems) -> None:
        self._settings = settings
        self._kafka = settings.kafka_access
        self._problems = problems
        self._due_at = time.monotonic() + REVIEW_EVERY_S
        self._replicas: dict[str, int] = {}  # by topic, as of the last review

    def review_if_due(self) -> None:
        if (now := time.monotonic()) >= self._due_at:
            self._due_at = now + REVIEW_EVERY_S if self.review() else time.monotonic() + RETRY_S

    def review(self) -> bool:
        """Check everything once, with a new login. Return whether Kafka has let the node do so."""
        prefix = self._settings.prefix
        try:
            self._review_settings()
            require_rights(self._kafka, [*keyed_topics(prefix), owner_topic(prefix)], (), is_running=True)
        except SettingsError as error:
            self._problems.report(Action.CONNECT, "", "DENIED", str(error), FORGOTTEN_S)
            return False
        except Unavailable as error:  # `TopicWatch` reports an outage
            _log.debug("topics_not_reviewed why=%s", error)
            return False
        self._problems.resolve(Action.CONNECT, reason="DENIED")
        return True

    def _review_settings(self) -> None:
        prefix, ttl_s = self._settings.prefix, self._settings.result_ttl_s
        topics = [*all_topics(prefix), owner_topic(prefix)]
        admin, metadata = connect(self._kafka, REQUEST_TIMEOUT_S, topics)
        replicas = {name: replication_factor_of(one) for name, one in metadata.topics.items() if one.partitions}
        if fewer := [topic for topic, count in replicas.items() if count < self._replicas.get(topic, 0)]:
            _log.warning("topics_have_fewer_replicas topics=%s: see docs/operate/kafka.md", ",".join(fewer))
        self._replicas = replicas
        present, failures = read_settings(admin, replicas, REQUEST_TIMEOUT_S)
        results_ms = int((ttl_s + slack_s(ttl_s)) * 1000)
        changes = {
            topic: reverted
            for topic, settings in present.items()
            if (reverted := reverted_settings(topic, replicas[topic], settings, results_ms))
        }
        unapplied = apply_settings(self._kafka, changes, timeout_s=REQUEST_TIMEOUT_S) if changes else []
        for topic in present.keys() - {one.topic for one in unapplied}:
            for reason in ("UNSAFE_SETTINGS", "WRONG_SETTINGS"):
                self._problems.resolve(Action.CONFIGURE, topic, reason)
            if topic in changes:
                found = as_text({name: present[topic].get(name, "?") for name in changes[topic]})
                why = f"something set {found}, and this node has restored {as_text(changes[topic])}; {REPAIR_ADVICE}"
                self._problems.report(Action.CONFIGURE, topic, "REVERTED", why, REPAIR_REPORTED_S, is_certain=True)
        for one in unapplied:
            self._report(one)
        if late := [one for one in (*failures.values(), *(each.failure for each in unapplied)) if not one.is_final]:
            raise Unavailable(late[0].why)

    def _report(self, one: Unapplied) -> None:
        if one.present:  # otherwise the settings could not be read
            is_unsafe = any(is_required(one.topic, name, self._settings.acks) for name in one.present)
            why = (
                f"{as_text(one.present)} {'can lose tasks' if is_unsafe else 'is not as needed'}, and the change "
                f"failed ({one.failure.why}); run `{how_to_set(self._kafka, one.topic, one.wanted)}`"
            )
            reason = "UNSAFE_SETTINGS" if is_unsafe else "WRONG_SETTINGS"
            self._problems.report(Action.CONFIGURE, one.topic, reason, why, FORGOTTEN_S, is_certain=True)
