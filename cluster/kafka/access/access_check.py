"""Diagnoses within seconds why a secured Kafka rejects a node.

A *refusal* is a failure of authentication or of the TLS handshake. After one, the client library retries forever and
reports only that no broker answers. The reason arrives separately, in error events, which `Refusals` collects.

`connect` tells a refusal from an outage. It works in *rounds*: each requests the cluster metadata and, if that fails,
reads the error events. After a refusal it tries one more round, and then reports a settings error.

`require_rights` checks that the ACLs let the node use its topics and consumer groups.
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

from quorate.backoff import Backoff
from quorate.cluster.clocks import polling
from quorate.cluster.kafka.access import client_disposal
from quorate.cluster.kafka.access.clients import new_admin
from quorate.cluster.kafka.access.kafka_retry import STALE_METADATA
from quorate.cluster.kafka.access.token_function import token_source
from quorate.cluster.kafka.access.topic_metadata import topic_metadata
from quorate.cluster.values.configuration.kafka_access import REMOVE_QUOTES, TOKEN_FUNCTION, KafkaAccess, is_quoted
from quorate.cluster.values.errors import SettingsError, Unavailable
from quorate.cluster.values.log.topics import tasks_topic
from quorate.log_throttle import LogThrottle

# The timeout of a round. It starts short, because error events can be read only between rounds. It then doubles, so
# that a slow broker has time to answer.
ROUND = Backoff(0.5, 8.0)
WARN_AFTER_S = 3.0  # how long `await_kafka` waits before it logs a warning
START_WITHIN_S = 60.0  # how much longer it waits, because the brokers may be starting at the same time as the nodes
# How long an ACL query is retried, for example while a group's coordinator moves. If it stays unanswered, the node
# starts anyway, and a missing ACL is noticed at the first commit.
RIGHTS_WITHIN_S = 3.0
RETRY_S = 0.2
DEFAULT_TOPIC = tasks_topic("quorate")  # a metadata request without a topic would list all topics
# The text of an error event: an optional broker address, the reason, and an optional note on the connection's state.
EVENT = re.compile(
    r"(?:(?:\w+://)?(?P<broker>\S+?)/\w+: )?(?P<reason>.*?)(?: \(after \d+ms in state \w+\))?", re.DOTALL
)
NOT_ONE_PROPERTY = "Failed to create"  # starts the library's errors about a combination of properties

_log = logging.getLogger(__name__)


class LoginRefused(SettingsError):
    """Kafka has refused the authentication or the TLS handshake.

    Once a login has succeeded, this may be temporary: some services refuse logins to limit the rate of connections.
    """


class Refusals:
    """The `error_cb` of a client, called by the thread that polls it.

    `report` receives the explanation of a refusal, at most once a minute.
    """

    def __init__(self, access: KafkaAccess, report: Callable[[str], None] | None = None) -> None:
        self._access = access
        self._report = report
        self._log_throttle = LogThrottle()
        self.last: str | None = None  # the explanation of the latest refusal
        self._all_brokers_down = self._connect_failed = False  # whether such an event has ever arrived

    def __call__(self, error: KafkaError) -> None:
        explanation = refusal(self._access, error)
        if explanation is None:
            self._all_brokers_down |= error.code() == KafkaError._ALL_BROKERS_DOWN
            self._connect_failed |= "Connect to" in error.str() or "resolve" in error.str()
            return
        self.last = explanation
        if self._report is not None and self._log_throttle.should_log(time.monotonic()):
            self._report(explanation)

    @property
    def hung_up(self) -> bool:
        """Whether the port accepts connections but closes them without answering."""
        return self._all_brokers_down and not self._connect_failed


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
        if (function := access.get(TOKEN_FUNCTION)) and (failure := token_source(function).failure):
            return failure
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


def connect(kafka: KafkaAccess | str, timeout_s: float, topics: Sequence[str] = ()) -> tuple[AdminClient, Any]:
    """Return an admin client, and the cluster metadata with those of `topics` that exist.

    Raises `SettingsError` if Kafka refuses access or a property is invalid, and `Unavailable` on a timeout.
    """
    access = KafkaAccess.of(kafka)
    refusals = Refusals(access)
    try:
        admin = new_admin(access, {"error_cb": refusals})
    except KafkaException as error:
        raise SettingsError(explain_invalid(access, error)) from None
    deadline, silent_rounds = time.monotonic() + timeout_s, 0
    is_last_chance = False
    while True:
        try:
            request_s = max(0.0, min(ROUND.after(silent_rounds), deadline - time.monotonic()))
            return admin, topic_metadata(admin, topics or [DEFAULT_TOPIC], request_s, access)
        except KafkaException:
            admin.poll(0)  # delivers the error events to `refusals`
        if refusals.last is None:
            silent_rounds += 1
        elif is_last_chance:
            raise LoginRefused(refusals.last + advice_on_quotes(access))
        else:  # the first refusal: try one more short round
            is_last_chance, silent_rounds = True, 0
        if time.monotonic() >= deadline:
            hint = f", and security.protocol, which is {access.protocol}" if refusals.hung_up else ""
            raise Unavailable(
                f"no Kafka broker answers at {kafka} within {timeout_s:g} s: check --kafka and the broker{hint}"
            )


def await_kafka(kafka: KafkaAccess | str, topic: str) -> None:
    """Wait until a broker answers. Raises `SettingsError` if Kafka refuses access, and `Unavailable` on a timeout."""
    try:
        connect(kafka, WARN_AFTER_S, [topic])
    except Unavailable as error:
        _log.warning("waits_for_kafka within_s=%g why=%s", START_WITHIN_S, error)
        connect(kafka, START_WITHIN_S, [topic])


def require_rights(
    kafka: KafkaAccess | str, topics: Sequence[str], groups: Sequence[str], *, is_running: bool = False
) -> None:
    """Check the ACLs without which a node would wait forever. Raises `SettingsError` and `Unavailable`.

    The node must be allowed to read and write `topics`, and to read `groups`. Nothing is checked on a PLAINTEXT
    connection, which has no authenticated user.

    For a node that `is_running`, no group is checked and nothing is logged. Its commits show a missing ACL, and an
    admin client can crash while a group's coordinator moves (`lag.py`).
    """
    access = KafkaAccess.of(kafka)
    if access.protocol == "PLAINTEXT":
        return
    admin, _ = connect(access, ROUND.max_s, topics[:1])
    options = {"include_authorized_operations": True, "request_timeout": RIGHTS_WITHIN_S}
    on_topics = _rights(lambda: admin.describe_topics(TopicCollection(list(topics)), **options))
    on_groups = {} if is_running else _rights(lambda: admin.describe_consumer_groups(list(groups), **options))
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
    if not is_running and any(AclOperation.DELETE not in allowed for allowed in on_topics.values()):
        _log.warning(
            "records_stay_in_kafka why=%s is not authorized to delete records do=allow `delete` for topics", access.user
        )


def _rights(ask: Callable[[], Mapping[str, Future[Any]]]) -> dict[str, set[Any]]:
    """Return the authorized operations by resource name, omitting resources that Kafka did not report in time."""
    for _ in polling(RIGHTS_WITHIN_S, RETRY_S):
        found: dict[str, set[Any]] = {}
        should_retry = False
        for name, answer in ask().items():
            try:
                allowed = answer.result(RIGHTS_WITHIN_S).authorized_operations
            except (KafkaException, TimeoutError) as error:
                code = error.args[0].code() if isinstance(error, KafkaException) else None
                if code in (KafkaError.GROUP_AUTHORIZATION_FAILED, KafkaError.TOPIC_AUTHORIZATION_FAILED):
                    found[name] = set()
                should_retry = should_retry or code in STALE_METADATA
            else:
                if allowed:  # old brokers report none
                    found[name] = set(allowed)
        if not should_retry:
            break
    return found


def explain_invalid(access: KafkaAccess, error: KafkaException) -> str:
    """Return the message for the `error` that creating a client with these properties raised.

    The library reports only the first invalid property, sometimes under another of its names. To list all of them as the
    operator wrote them, each is tried in a client of its own, which has no broker address and so connects to nothing.
    """
    unknown, faults = [], []
    for name, value in access.properties:
        why = "" if name == TOKEN_FUNCTION else access.without_secrets(_rejection(name, value))
        if why.startswith("No such configuration property"):
            unknown.append(name if value or "." in name else "a line without a value")  # which may be a password
        elif why:
            faults.append(f"{name} ({REMOVE_QUOTES if is_quoted(value) else why})")
    if unknown:
        faults.append(
            f"unknown to librdkafka: {', '.join(unknown)} (correct the spelling, or remove settings that only the "
            "Java client has)"
        )
    why = "; ".join(faults) or access.without_secrets(error.args[0].str()) + advice_on_quotes(access)
    return (
        f"invalid Kafka client properties: {why}; check --kafka-config, the [kafka] table of the configuration file "
        "and QUORATE_KAFKA_<PROPERTY>"
    )


def advice_on_quotes(access: KafkaAccess) -> str:
    """Return an addition to an error message that names the properties with quoted values, or "" if there are none."""
    quoted = [name for name, value in access.properties if is_quoted(value)]
    return f"; for {', '.join(quoted)}, {REMOVE_QUOTES}" if quoted else ""


def _rejection(name: str, value: str) -> str:
    """Return the library's objection to a single property, or ""."""
    try:
        client_disposal.AdminClient({"log_level": 0, name: value})
    except KafkaException as error:
        why: str = error.args[0].str()
        return "" if why.startswith(NOT_ONE_PROPERTY) else why.strip()
    return ""
