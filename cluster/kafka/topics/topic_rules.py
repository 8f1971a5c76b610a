"""Defines the settings that each topic should have, and which of them a node can do without.

Managed services and company policies reject some settings, and Kafka applies a request to a topic all or nothing. The
settings are therefore requested in separate steps, so that a rejected one does not take the others with it.

A node must not run without a *required* setting (`is_required`), whereas lacking an *optional* one (`is_optional`)
costs only disk space. Some settings are neither, such as `min.insync.replicas` under `--acks 1`.
"""

from __future__ import annotations

from collections.abc import Mapping

from quorate.cluster.values.log.topics import is_dead_topic, is_dispensable, is_owner_topic, is_results_topic, is_tier

Settings = Mapping[str, str]

SEGMENT_BYTES = 32 * 1024 * 1024  # Kafka deletes whole segments, so this much of a finished partition remains
KEPT_FOREVER = {"retention.ms": "-1", "retention.bytes": "-1", "cleanup.policy": "delete"}
MIN_IN_SYNC, UNCLEAN_ELECTION = "min.insync.replicas", "unclean.leader.election.enable"
SIZE_LIMIT, TIMESTAMP_TYPE = "max.message.bytes", "message.timestamp.type"
SIZE_LIMIT_MIN = 1_000_012  # the client library's largest batch, and Kafka's default before version 2.5
MINIMUMS = (MIN_IN_SYNC, SIZE_LIMIT)  # a higher value than the wanted one is acceptable
REPLICAS_FOR_QUORUM = 3  # with this many replicas, `acks=all` requires two of them
OPTIONAL = ("segment.bytes", "segment.ms")  # these only free disk space sooner


def wanted_settings(topic: str, replicas: int) -> dict[str, str]:
    """Return the settings of a topic with this many replicas, the most important first.

    The retention of results, history and logs is not included, because node settings determine it.
    """
    expires = _expires(topic)
    wanted = {} if expires else dict(KEPT_FOREVER)
    if replicas >= REPLICAS_FOR_QUORUM:
        wanted[MIN_IN_SYNC] = "2"
    if replicas > 1:
        wanted[UNCLEAN_ELECTION] = "false"
    if not is_owner_topic(topic):
        wanted[SIZE_LIMIT] = str(SIZE_LIMIT_MIN)
    if is_tier(topic):
        wanted[TIMESTAMP_TYPE] = "CreateTime"  # see `delay_tiers.py`
    if not (expires or is_dead_topic(topic) or is_owner_topic(topic)):
        wanted["segment.bytes"] = str(SEGMENT_BYTES)
    return wanted


def _expires(topic: str) -> bool:
    """Return whether the topic's records expire by design, so that no task depends on them."""
    return is_results_topic(topic) or is_dispensable(topic)


def unmet_settings(wanted: Settings, present: Settings) -> dict[str, str]:
    """Return the `wanted` settings that `present` lacks.

    A broker that does not report a setting does not have it, like Redpanda with the replication settings. Only the
    retention and segment settings count as unmet then, because every broker has them.
    """
    return {name: value for name, value in wanted.items() if not _is_met(name, value, present.get(name))}


def reverted_settings(topic: str, replicas: int, present: Settings, results_ms: int) -> dict[str, str]:
    """Return the settings that a running node restores. It leaves out the optional ones, which Kafka may reject.

    Results must be kept for `results_ms`. A longer retention stays, because another node may have been given one.
    """
    unmet = unmet_settings(wanted_settings(topic, replicas), present)
    if is_results_topic(topic):
        if 0 <= int(present.get("retention.ms", -1)) < results_ms:
            unmet["retention.ms"] = str(results_ms)
        if present.get("retention.bytes", "-1") != "-1":
            unmet["retention.bytes"] = "-1"
    return {name: value for name, value in unmet.items() if name not in OPTIONAL}


def _is_met(name: str, wanted: str, present: str | None) -> bool:
    if present is None:
        return name not in KEPT_FOREVER and name not in OPTIONAL
    return int(present) >= int(wanted) if name in MINIMUMS else present == wanted


def split_into_requests(settings: Settings) -> list[dict[str, str]]:
    """Split settings into separate requests.

    The retention settings stay together: `cleanup.policy=delete` alone would activate a compacted topic's time limit.
    """
    retention = {name: value for name, value in settings.items() if name in KEPT_FOREVER}
    others = [{name: value} for name, value in settings.items() if name not in retention]
    return [retention, *others] if retention else others


def is_required(topic: str, name: str, acks: str) -> bool:
    """Return whether a node must not run without this setting. `--acks 1` already allows loss in a broker failover."""
    if _expires(topic):
        return False
    return name in KEPT_FOREVER or (acks == "all" and name in (MIN_IN_SYNC, UNCLEAN_ELECTION))


def is_optional(settings: Settings) -> bool:
    """Return whether lacking these settings costs only disk space."""
    return all(name in OPTIONAL for name in settings)


def as_text(settings: Settings) -> str:
    """Return the settings in the form that `kafka-configs.sh --add-config` takes."""
    return ",".join(f"{name}={value}" for name, value in settings.items())
