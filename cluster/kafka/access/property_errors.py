"""Explains why the client library rejects an operator's Kafka properties.

The library reports only the first invalid property, sometimes under another of its names. To list all of them as the
operator wrote them, each is tried in a client of its own, which has no broker address and so connects to nothing.
"""

from __future__ import annotations

from confluent_kafka import KafkaException

from quorate.cluster.kafka.access import client_disposal
from quorate.cluster.values.configuration.kafka_access import REMOVE_QUOTES, TOKEN_FUNCTION, KafkaAccess, is_quoted

NOT_ONE_PROPERTY = "Failed to create"  # starts the library's errors about a combination of properties


def explain_invalid(access: KafkaAccess, error: KafkaException) -> str:
    """Return the message for the `error` that creating a client with these properties raised."""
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
