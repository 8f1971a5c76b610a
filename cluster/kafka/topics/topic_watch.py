"""Notices when a topic is deleted or *replaced*, which means deleted and created again, and when Kafka is unreachable.

A replaced topic starts its offsets and leader epochs again, and only its topic ID tells it from the old one. Every
offset that a node remembers for it is then wrong. So is the state of each Kafka client that has used it, because
librdkafka ignores metadata with a lower leader epoch than it has seen (librdkafka issue 4898).

Each part of a node that keeps offsets or clients therefore has a `TopicFollower`, and starts over when that reports a
replacement. The report can come some seconds late. Reading too far in the meantime is repaired by starting over. A step
that cannot be repaired, such as deleting records, first calls `TopicFollower.verify`.
"""

from __future__ import annotations

import itertools
import logging
import threading
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from concurrent.futures import Future
from functools import partial
from typing import Any, NamedTuple

from confluent_kafka import KafkaException, TopicCollection
from confluent_kafka.admin import AdminClient

from quorate.cluster.kafka.access.access_check import Refusals
from quorate.cluster.kafka.access.clients import new_admin
from quorate.cluster.kafka.access.problems import SLOW_FORGOTTEN_S, Action, KafkaProblems
from quorate.cluster.kafka.access.rotation import Rotation
from quorate.cluster.kafka.access.topic_metadata import is_absent, open_admins, topic_metadata
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.formats.commit_stamp import stamp_of
from quorate.cluster.watched_thread import Failed, WatchedThread

LOOK_EVERY_S = 10.0
RETRY_S = 1.0  # the least time between two looks, and their interval while something is wrong
REQUEST_TIMEOUT_S = 6.0
IDLE_S = 5.0  # a client costs several threads, so the watch closes it if `verify` was not called for this long
STOP_S = 1.0
ROTATION_EVERY_S = 5.0  # the least time between two readings of the credential files
MISSING_ADVICE = "create the topics with the commands that `quorate topics --commands` prints, or restart a node"

_log = logging.getLogger(__name__)


class TopicIdentity(NamedTuple):
    """Tells a topic from earlier ones with the same name.

    Attributes:
        stamp: A hash of the topic ID (`commit_stamp.py`), or None if Kafka has reported no ID.
        replacements: How often this node has seen the topic replaced.
    """

    stamp: int | None = None
    replacements: int = 0


class TopicWatch(WatchedThread):
    """The `topic-watch` thread. Thread-safe. A watch without `topics` needs no start, and reports no replacement.

    Attributes:
        identities: The identity of each topic that Kafka has ever listed. It is copied on write.
        problems: The node's problems with Kafka, to which the watch adds outages and missing topics.
        on_replaced: Functions that are called with the replaced topics. They must not wait.
        on_rotated: Functions that are called when clients must be replaced to use new credentials (`rotation.py`).
        refusal: Why Kafka keeps refusing this node's login, or "".
    """

    def __init__(
        self, kafka: KafkaAccess | str, topics: Sequence[str] = (), failed: Failed = lambda _error: None
    ) -> None:
        self._kafka = KafkaAccess.of(kafka)
        self.topics = topics
        self.identities: Mapping[str, TopicIdentity] = {}
        self.on_replaced: list[Callable[[Collection[str]], None]] = []
        self._lock = threading.Lock()
        self._wake = threading.Event()
        self.problems = KafkaProblems(kafka, on_new=self._wake.set)  # a failure may be due to a replaced topic
        self._rotation = Rotation(self._kafka, self.problems)
        self.on_rotated = self._rotation.on_rotated
        self.refusal = ""
        self.on_rotated.append(self._drop_client)
        self._was_refused = False
        self._rotation_at = 0.0
        self._admin: AdminClient | None = None
        self._refusals = Refusals(self._kafka)
        self._verified_at = -IDLE_S
        self._has_ids = False  # whether Kafka has ever described the topics
        # Both sets are copied on write. A topic is needed once it has existed, or a part has waited for it.
        self._needed: frozenset[str] = frozenset()
        self._missing: frozenset[str] = frozenset()
        self._requests = itertools.count(1)
        self._newest_request: dict[str, int] = {}  # by topic, so that a late answer cannot undo a newer one
        super().__init__("topic-watch", self._run, failed, self._wake.set, STOP_S)

    def look_soon(self) -> None:
        """Look at the topics without waiting for the next interval."""
        self._wake.set()

    def require(self, topics: Collection[str]) -> None:
        """Look for these topics until they exist, and report them while they are missing."""
        if not self._needed.issuperset(topics):
            with self._lock:
                self._needed = self._needed.union(topics)
            self.look_soon()

    def begin_look(self, topics: Collection[str], timeout_s: float) -> Callable[[], bool]:
        """Ask Kafka for these topics. Return a function that waits, updates `identities`, and returns success."""
        watched = [topic for topic in topics if topic in self.topics]
        if not watched or not self._has_ids:
            return lambda: all(topic in self.identities for topic in watched)
        self._verified_at = time.monotonic()
        try:
            return self._describe(watched, timeout_s)
        except KafkaException:
            return lambda: False

    def _run(self) -> None:
        was_answered = True
        while not self.stopping.is_set():
            self._wake.clear()
            is_answered = self._look()
            self._report(is_answered, was_answered)
            was_answered = is_answered
            if time.monotonic() >= self._rotation_at:
                self._rotation_at = time.monotonic() + ROTATION_EVERY_S
                self._rotation.check(self.topics[0])
            is_well = is_answered and not self._missing & self._needed
            # A secured client stays open, because each new one would log in again and might request an OAuth token.
            is_idle = self._kafka.protocol == "PLAINTEXT" and time.monotonic() >= self._verified_at + IDLE_S
            if not is_answered or (is_well and is_idle):
                self._admin = None
            if not self.stopping.wait(RETRY_S) and is_well:
                self._wake.wait(LOOK_EVERY_S - RETRY_S)
        self._admin = None

    def _look(self) -> bool:
        """Update the identities of all topics, and return whether Kafka answered."""
        admin = None
        try:
            admin = self._client()
            if not self._has_ids:
                # Describing topics needs a controller, which librdkafka's mock broker lacks.
                metadata = admin.list_topics(self.topics[0], timeout=REQUEST_TIMEOUT_S)
                if metadata.controller_id not in metadata.brokers:
                    present = dict.fromkeys(topic_metadata(admin, self.topics, REQUEST_TIMEOUT_S).topics)
                    self._update(self.topics, present, next(self._requests))
                    return True
                self._has_ids = True
            return self._describe(self.topics, REQUEST_TIMEOUT_S)()
        except KafkaException:
            return False
        finally:
            if admin is not None:
                admin.poll(0)  # delivers the error events to `_refusals`

    def _report(self, is_answered: bool, was_answered: bool) -> None:
        refusal, self._refusals.last = self._refusals.last, None
        # It takes two looks to begin or end a refusal without an answer. A broker that is starting or dying can seem to
        # refuse a valid login, and a busy one may not refuse in time.
        is_refused = bool(refusal) and not is_answered
        if is_answered or is_refused == self._was_refused:
            self.refusal = refusal if refusal and is_refused else ""
        self._was_refused = is_refused
        if not is_answered:
            why = refusal or f"no broker answers at {self._kafka}; check the brokers and the network"
            self.problems.report(Action.CONNECT, "", "REFUSED" if refusal else "UNREACHABLE", why, SLOW_FORGOTTEN_S)
            return
        if not was_answered:
            self.problems.resolve()  # the outage explains the other failures; those that remain are reported again
        for topic in self._missing & self._needed:
            self.problems.report(Action.FIND, topic, "UNKNOWN_TOPIC", f"deleted, or hidden by an ACL; {MISSING_ADVICE}")

    def _drop_client(self) -> None:
        self._admin = None

    def _client(self) -> AdminClient:
        with self._lock:
            if (admin := self._admin) is None:
                admin = self._admin = open_admins[self._kafka] = new_admin(self._kafka, {"error_cb": self._refusals})
            return admin

    def _describe(self, topics: Sequence[str], timeout_s: float) -> Callable[[], bool]:
        admin, request = self._client(), next(self._requests)
        answers = admin.describe_topics(TopicCollection(list(topics)), request_timeout=max(0.001, timeout_s))
        return partial(self._receive, admin, answers, request, time.monotonic() + timeout_s)

    def _receive(self, _admin: AdminClient, answers: Mapping[str, Future[Any]], request: int, deadline: float) -> bool:
        """Wait for the descriptions. `_admin` is passed so that the client lives until they arrive."""
        present: dict[str, int | None] = {}
        for topic, answer in answers.items():
            try:
                error = answer.exception(max(0.0, deadline - time.monotonic()))
            except TimeoutError as late:
                error = late
            if error is None:
                topic_id = answer.result().topic_id
                present[topic] = stamp_of(topic_id.get_most_significant_bits(), topic_id.get_least_significant_bits())
            elif not is_absent(error):
                self.look_soon()
                return False
        self._update(list(answers), present, request)
        return True

    def _update(self, asked: Sequence[str], present: Mapping[str, int | None], request: int) -> None:
        """Apply the answer to a request. `present` has the stamps of those `asked` topics that exist."""
        with self._lock:
            identities, replaced = dict(self.identities), []
            for topic in asked:
                if request < self._newest_request.get(topic, 0):
                    continue
                self._newest_request[topic] = request
                if topic not in present:
                    self._missing |= {topic}
                    continue
                stamp, was_missing = present[topic], topic in self._missing
                if was_missing:
                    self._missing -= {topic}
                    self.problems.resolve(topic=topic)
                if (old := identities.get(topic)) is None:
                    identities[topic] = TopicIdentity(stamp)
                    self._needed |= {topic}
                # Without two topic IDs, only the absence of a topic shows that it was replaced.
                elif was_missing if stamp is None or old.stamp is None else stamp != old.stamp:
                    identities[topic] = TopicIdentity(stamp, old.replacements + 1)
                    replaced.append(topic)
                elif stamp is not None:  # an upgraded broker may have given the topic its first ID
                    identities[topic] = old._replace(stamp=stamp)
            if identities == self.identities:
                return
            self.identities = identities
        if replaced:
            _log.warning("topics_replaced topics=%s: the records of the deleted topics are lost", ",".join(replaced))
            for notify in self.on_replaced:
                notify(replaced)


class TopicFollower:
    """The identities of the topics to which one part's offsets refer. Only one thread may call `take_replaced`."""

    def __init__(self, watch: TopicWatch, topics: Collection[str]) -> None:
        self._watch = watch
        self._topics = [topic for topic in topics if topic in watch.topics]
        self._identities = watch.identities

    def knows_topics(self) -> bool:
        """Return whether Kafka had listed all the topics by the last `take_replaced`. Do not read them before that."""
        self._watch.require(self._topics)
        return all(topic in self._identities for topic in self._topics)

    def stamp(self, topic: str) -> int | None:
        """Return the stamp to commit with an offset of this topic."""
        return self._identities.get(topic, TopicIdentity()).stamp

    def take_replaced(self) -> list[str]:
        """Return the topics that were replaced since the last call. The caller must forget their offsets."""
        newest = self._watch.identities
        replaced = [] if newest is self._identities else self._replaced_in(newest)
        self._identities = newest
        return replaced

    @property
    def is_outdated(self) -> bool:
        """Whether `take_replaced` would return a topic."""
        return bool(self._replaced_in(self._watch.identities))

    def verify(self, timeout_s: float) -> bool:
        """Ask Kafka, and return whether it confirms that no topic was replaced since the last `take_replaced`."""
        return self.begin_verify(timeout_s)()

    def begin_verify(self, timeout_s: float) -> Callable[[], bool]:
        """Send the request of `verify`, and return a function that waits for the result."""
        wait = self._watch.begin_look(self._topics, timeout_s)
        return lambda: wait() and not self.is_outdated

    def _replaced_in(self, newest: Mapping[str, TopicIdentity]) -> list[str]:
        known, first = self._identities, TopicIdentity()
        return [
            one for one in self._topics if newest.get(one, first).replacements != known.get(one, first).replacements
        ]
