"""Diagnoses within seconds why a secured Kafka rejects a node.

The client library retries forever and reports only that no broker answers. The broker's reason arrives separately, in
error events, which are collected here. A refusal that persists on a second try is a settings error, not an outage.
"""

from __future__ import annotations

import logging
import re
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future
from typing import Any

from confluent_kafka import KafkaError, KafkaException, TopicCollection
from confluent_kafka.admin import AclOperation, AdminClient  # type: ignore[attr-defined]

from quorate.cluster.kafka.access.kafka_retry import STALE_METADATA
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.errors import SettingsError, Unavailable
from quorate.cluster.values.log.legacy_topics import legacy_topics

ROUND_S = 0.5  # refusals are delivered only between two metadata requests
ROUND_MAX_S = 8.0  # the timeout doubles up to this, or a slow answer would never arrive
START_WITHIN_S = 60.0  # brokers and their DNS names may come up at the same time as the nodes
FIRST_ROUND_S = 3.0
RIGHTS_WITHIN_S = 3.0  # for a coordinator that is moving; an ACL that is missed here shows at the first commit
RETRY_S = 0.2
LOG_INTERVAL_S = 60.0
# The text of an error event: an optional broker address, the reason, and an optional note on the connection's state.
EVENT = re.compile(
    r"(?:(?:\w+://)?(?P<broker>\S+?)/\w+: )?(?P<reason>.*?)(?: \(after \d+ms in state \w+\))?", re.DOTALL
)

_log = logging.getLogger(__name__)


class Refusals:
    """The `error_cb` of a client, called by the thread that polls it.

    `report` receives the explanation of a refusal, at most once a minute.
    """

    def __init__(self, access: KafkaAccess, report: Callable[[str], None] | None = None) -> None:
        self._access, self._report = access, report
        self._report_at = 0.0
        self.last: str | None = None  # the explanation of the latest refusal
        self._is_down = self._is_unreachable = False

    def __call__(self, error: KafkaError) -> None:
        sentence = refusal(self._access, error)
        if sentence is None:
            self._is_down |= error.code() == KafkaError._ALL_BROKERS_DOWN
            self._is_unreachable |= "Connect to" in error.str() or "resolve" in error.str()
            return
        self.last = sentence
        if self._report is not None and time.monotonic() >= self._report_at:
            self._report_at = time.monotonic() + LOG_INTERVAL_S
            self._report(sentence)

    @property
    def hung_up(self) -> bool:
        """Whether the port accepts connections but closes them without answering."""
        return self._is_down and not self._is_unreachable


def log_refusal(sentence: str) -> None:
    """Log a refusal on a running node, whose password or certificate may have been replaced since it started."""
    _log.error("kafka_refuses_this_node why=%s", sentence)


def refusal(access: KafkaAccess, error: KafkaError) -> str | None:
    """Explain an authentication or TLS error. Return None for other errors, such as a broker being down."""
    found = EVENT.fullmatch(error.str())
    broker, reason = (found["broker"], found["reason"]) if found else (None, error.str())
    where, reason = f"Kafka at {broker or access}", access.without_secrets(reason)
    if error.code() == KafkaError._AUTHENTICATION:
        reason = reason.removeprefix("SASL authentication error: ")
        if "handshake failed" in reason:
            return f"{where} does not support this SASL mechanism: {reason}; check sasl.mechanism"
        mechanism = access.get("sasl.mechanisms").upper()
        check = "sasl.oauthbearer.*" if mechanism == "OAUTHBEARER" else "sasl.username and sasl.password"
        return f"{where} refused to authenticate {access.user}: {reason}; check {check}"
    if "PLAINTEXT broker listener" in reason:
        return (
            f"{where} does not use TLS on this port: check security.protocol, which is {access.protocol}, and the port"
        )
    if "certificate verify failed" in reason:
        return (
            f"the certificate of {where} is not trusted: check that ssl.ca.location contains its certificate authority, "
            "and that the certificate is valid for the broker's host name"
        )
    if "alert" in reason and ("certificate" in reason or "unknown ca" in reason):
        return f"{where} refused this node's certificate: {reason}; check ssl.certificate.location and ssl.key.location"
    if "alert" in reason or error.code() == KafkaError._SSL:
        return f"the TLS connection to {where} failed: {reason}; check the ssl.* properties"
    return None


def connect(kafka: KafkaAccess | str, timeout_s: float) -> tuple[AdminClient, Any]:
    """Return an admin client and the cluster metadata.

    Raises `SettingsError` if Kafka refuses access or a property is invalid, and `Unavailable` on a timeout.
    """
    access = KafkaAccess.of(kafka)
    refusals = Refusals(access)
    try:
        admin = AdminClient(access.client({"log_level": 0, "error_cb": refusals}))
    except KafkaException as error:
        why = access.without_secrets(error.args[0].str())
        raise SettingsError(
            f"invalid Kafka client properties: {why}; check --kafka-config, the [kafka] table of the configuration file "
            "and QUORATE_KAFKA_<PROPERTY>"
        ) from None
    deadline, refused_before, round_s = time.monotonic() + timeout_s, False, ROUND_S
    while True:
        try:
            return admin, admin.list_topics(timeout=max(0.0, min(round_s, deadline - time.monotonic())))
        except KafkaException:
            admin.poll(0)  # delivers the error events to `refusals`
        if refusals.last is not None and refused_before:
            raise SettingsError(refusals.last)
        refused_before = refusals.last is not None
        round_s = ROUND_S if refused_before else min(2 * round_s, ROUND_MAX_S)
        if time.monotonic() >= deadline:
            hint = f", and security.protocol, which is {access.protocol}" if refusals.hung_up else ""
            raise Unavailable(
                f"no Kafka broker answers at {kafka} within {timeout_s:g} s: check --kafka and the broker{hint}"
            )


def await_kafka(kafka: KafkaAccess | str) -> None:
    """Wait until a broker answers. Raises `SettingsError` if Kafka refuses access, and `Unavailable` on a timeout."""
    try:
        connect(kafka, FIRST_ROUND_S)
    except Unavailable as error:
        _log.warning("waits_for_kafka within_s=%g why=%s", START_WITHIN_S, error)
        connect(kafka, START_WITHIN_S)


def require_rights(kafka: KafkaAccess | str, topics: Sequence[str], groups: Sequence[str]) -> None:
    """Check the ACLs without which a node would wait forever. Raises `SettingsError` and `Unavailable`.

    For a task topic, the *legacy* topics in which older versions stored its tasks are checked too, if they exist. Each
    has a consumer group with the topic's name.
    """
    access = KafkaAccess.of(kafka)
    if access.protocol == "PLAINTEXT":
        return
    admin, metadata = connect(access, ROUND_MAX_S)
    prefixes = [topic.removesuffix(".tasks") for topic in topics if topic.endswith(".tasks")]
    legacy = [topic for prefix in prefixes for topic in legacy_topics(prefix) if topic in metadata.topics]
    topics, groups = [*topics, *legacy], [*groups, *legacy]
    options = {"include_authorized_operations": True, "request_timeout": RIGHTS_WITHIN_S}
    on_topics = _rights(lambda: admin.describe_topics(TopicCollection(list(topics)), **options))
    on_groups = _rights(lambda: admin.describe_consumer_groups(list(groups), **options))
    for kind, rights, needed in (
        ("topic", on_topics, {AclOperation.READ, AclOperation.WRITE}),
        ("group", on_groups, {AclOperation.READ}),
    ):
        missing = [name for name, allowed in rights.items() if not needed <= allowed]
        if missing:
            verbs = " and ".join(sorted(each.name.lower() for each in needed))
            raise SettingsError(
                f"Kafka does not let {access.user} {verbs} {len(missing)} {kind}s, for example {missing[0]}: "
                f"add an ACL for all {kind}s whose names start with the node's --prefix; see docs/operate/kafka.md"
            )
    if any(AclOperation.DELETE not in allowed for allowed in on_topics.values()):
        _log.warning(
            "records_stay_in_kafka why=%s is not authorized to delete records do=allow `delete` for topics", access.user
        )


def _rights(ask: Callable[[], Mapping[str, Future[Any]]]) -> dict[str, set[Any]]:
    """Return the authorized operations by resource name, omitting resources that Kafka did not report in time."""
    deadline = time.monotonic() + RIGHTS_WITHIN_S
    while True:
        found: dict[str, set[Any]] = {}
        is_stale = False
        for name, answer in ask().items():
            try:
                allowed = answer.result(RIGHTS_WITHIN_S).authorized_operations
            except (KafkaException, TimeoutError) as error:
                code = error.args[0].code() if isinstance(error, KafkaException) else None
                if code in (KafkaError.GROUP_AUTHORIZATION_FAILED, KafkaError.TOPIC_AUTHORIZATION_FAILED):
                    found[name] = set()
                is_stale = is_stale or code in STALE_METADATA
            else:
                if allowed:  # old brokers report none
                    found[name] = set(allowed)
        if not is_stale or time.monotonic() >= deadline:
            return found
        time.sleep(RETRY_S)
