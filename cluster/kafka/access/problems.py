"""Collects the lasting problems that a node has with Kafka, for its log, `quorate status`, `doctor` and the metrics.

The parts of a node retry a failed Kafka request, and report each failure here. A failure becomes a *problem* once it
has recurred for `LASTING_S`. It is forgotten when it is resolved or stops recurring.
"""

from __future__ import annotations

import enum
import logging
import math
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

from confluent_kafka import KafkaError, ThrottleEvent

from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.log.topics import is_dispensable, is_owner_topic
from quorate.cluster.values.views import ProblemView
from quorate.log_throttle import LogThrottle

LASTING_S = 5.0
FORGOTTEN_S = 15.0  # three times the longest pause between two attempts of a write
SLOW_FORGOTTEN_S = 45.0  # for failures that recur only every 30 s, such as a write that times out
TOPICS_SHOWN = 3
ADVICE = {
    "MSG_SIZE_TOO_LARGE": "raise the topic's max.message.bytes; `quorate topics --commands` prints the command",
    "TOPIC_AUTHORIZATION_FAILED": "check the ACLs of this node's Kafka user for the topics",
    "GROUP_AUTHORIZATION_FAILED": "check the ACLs of this node's Kafka user for the groups",
    "QUEUE_FULL": "check the load of the brokers and their quotas",
    "TIMED_OUT": "check the load of the brokers, their quotas and their tiered storage",
    "MSG_TIMED_OUT": "check that the partitions have leaders and enough in-sync replicas",
}
QUOTA_ADVICE = "raise the quota of this node's Kafka user or client ID"
CAUSED_BY_QUOTAS = ("QUEUE_FULL", "TIMED_OUT", "MSG_TIMED_OUT")  # the reasons that a known quota explains

_log = logging.getLogger(__name__)


class Action(enum.StrEnum):
    """What the node failed to do."""

    CONNECT = "connect"
    FIND = "find"
    READ = "read"
    WRITE = "write"
    COMMIT = "commit"
    DELETE = "delete"
    TRANSFER = "transfer"
    ROTATE = "rotate"
    CONFIGURE = "configure"
    KEEP = "keep"  # see `deletion_audit.py`


PHRASES = {
    Action.CONNECT: "cannot connect",
    Action.FIND: "cannot find",
    Action.READ: "cannot read from",
    Action.WRITE: "cannot write to",
    Action.COMMIT: "cannot commit offsets of",
    Action.DELETE: "cannot delete finished records from",
    Action.TRANSFER: "requests are throttled",
    Action.ROTATE: "cannot use the changed credentials",
    Action.CONFIGURE: "the settings have changed for",
}
WARNINGS = (Action.DELETE, Action.TRANSFER, Action.ROTATE)  # tasks still run
WARNING_REASONS = ("REVERTED", "WRONG_SETTINGS")


class _Key(NamedTuple):
    action: Action
    reason: str
    topic: str


@dataclass(slots=True)
class _Failure:
    why: str
    first_at: float
    last_at: float
    forgotten_at: float
    is_certain: bool

    @property
    def is_lasting(self) -> bool:
        return self.is_certain or self.last_at - self.first_at >= LASTING_S


class KafkaProblems:
    """The problems of one node. Thread-safe. Their number is bounded by the topics and Kafka's error codes.

    The secrets of `kafka` are masked in all explanations. `on_new` is called when a failure occurs for the first time.
    """

    def __init__(
        self,
        kafka: KafkaAccess | str,
        clock: Callable[[], float] = time.monotonic,
        on_new: Callable[[], None] = lambda: None,
    ) -> None:
        self._on_new = on_new
        self.without_secrets = KafkaAccess.of(kafka).without_secrets
        self._clock = clock
        self._lock = threading.Lock()
        self._failures: dict[_Key, _Failure] = {}
        self._log_throttle = LogThrottle()
        self._stored_at = self._throttled_until = -math.inf

    def report(
        self,
        action: Action,
        topic: str,
        reason: str,
        why: str,
        forgotten_s: float = FORGOTTEN_S,
        *,
        is_certain: bool = False,
    ) -> None:
        """Note a failure. `reason` is a short code, and `why` explains it. `topic` is "" for Kafka as a whole.

        A failure that `is_certain` is a problem without having to recur.
        """
        now, key, why = self._clock(), _Key(action, reason, topic), self.without_secrets(why)
        with self._lock:
            known = self._failures.get(key)
            first_at = known.first_at if known is not None and now < known.forgotten_at else now
            failure = self._failures[key] = _Failure(why, first_at, now, now + forgotten_s, is_certain)
            should_log = failure.is_lasting and self._log_throttle.should_log(now, action, reason)
        if first_at == now:
            self._on_new()
        if should_log:
            level = logging.ERROR if _is_wrong(key) else logging.WARNING
            _log.log(level, "kafka_problem action=%s topic=%s reason=%s why=%s", action, topic or "-", reason, why)

    def report_error(self, action: Action, topic: str, error: KafkaError, forgotten_s: float = FORGOTTEN_S) -> None:
        """Note an error that Kafka or its client library returned."""
        reason = error.name().lstrip("_")
        advice = ADVICE.get(reason, "see the log of the broker")
        if reason in CAUSED_BY_QUOTAS and self._clock() < self._throttled_until + SLOW_FORGOTTEN_S:
            advice = f"a broker enforces a quota; {QUOTA_ADVICE}"
        self.report(action, topic, reason, f"{error.str()}; {advice}", forgotten_s)

    def throttled(self, event: ThrottleEvent) -> None:
        """Note that a broker has delayed a request. This is the `throttle_cb` of a client."""
        if event.throttle_time > 0:
            self._throttled_until = max(self._throttled_until, self._clock() + event.throttle_time)
            why = f"broker {event.broker_id} enforces a quota; {QUOTA_ADVICE}"
            self.report(Action.TRANSFER, "", "QUOTA", why, SLOW_FORGOTTEN_S)

    def note_stored(self) -> None:
        """Note that Kafka has acknowledged a record."""
        self._stored_at = self._clock()

    def has_served_since(self, moment: float) -> bool:
        """Return whether Kafka has stored a record since `moment`, or has made this node wait because of a quota."""
        return max(self._stored_at, self._throttled_until) >= moment

    def resolve(self, action: Action | None = None, topic: str | None = None, reason: str | None = None) -> None:
        """Forget the failures of this action, topic and reason. None stands for any."""
        if not self._failures:
            return
        with self._lock:
            self._failures = {
                key: failure
                for key, failure in self._failures.items()
                if action not in (None, key.action)
                or topic not in (None, key.topic)
                or reason not in (None, key.reason)
            }

    def current(self) -> list[ProblemView]:
        """Return one problem for each action and reason, whatever the number of topics that it affects."""
        now = self._clock()
        with self._lock:
            lasting = {key: one.why for key, one in self._failures.items() if one.is_lasting and now < one.forgotten_at}
        by_cause: dict[tuple[Action, str], list[_Key]] = {}
        for key in sorted(lasting):
            by_cause.setdefault((key.action, key.reason), []).append(key)
        return [
            ProblemView(
                about="Kafka",
                action=action.value,
                reason=reason,
                sentence=f"{PHRASES[action]}{_listed([key.topic for key in keys])}: {lasting[keys[0]]}",
                is_wrong=any(_is_wrong(key) for key in keys),
            )
            for (action, reason), keys in by_cause.items()
        ]


def _is_wrong(key: _Key) -> bool:
    """Return whether the failure can hold up or lose tasks."""
    return not (
        key.action in WARNINGS
        or key.reason in WARNING_REASONS
        or is_dispensable(key.topic)
        or is_owner_topic(key.topic)
    )


def _listed(topics: list[str]) -> str:
    more = f" and {len(topics) - TOPICS_SHOWN} more topics" if len(topics) > TOPICS_SHOWN else ""
    return f" {', '.join(topics[:TOPICS_SHOWN])}{more}".rstrip()
