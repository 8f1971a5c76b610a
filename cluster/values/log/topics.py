"""The names and partition counts of a cluster's topics and offset groups.

The topics are `<prefix>.tasks`, `<prefix>.delay.<tier>`, `<prefix>.dead`, `<prefix>.results`, `<prefix>.history` and
`<prefix>.cluster`. `legacy_topics.py` has those of earlier versions.

A *lane* is a class of tasks with similar cost. A delay *tier* is a topic in which every record waits equally long, and
the *near* tier holds the tasks that are almost due. *Voters* are the nodes that vote in Raft; only they own partitions.
"""

from __future__ import annotations

from quorate.cluster.values.log.delay_tiers import TIERS_S

LANES = ("cpu-short", "cpu-long", "io-short", "io-long")
PRIORITIES = ("high", "normal", "low")  # for a submit to choose from
DUE = "due"  # the priority of delayed tasks that run as soon as they are due
QUEUES = (DUE, *PRIORITIES)  # one queue per priority, highest first
PARKED = "parked"  # in backlog reports: tasks that cannot run now, such as those of a paused or missing handler
DELAYED = "delayed"  # in backlog reports: all delay tiers together
PARTITIONS = 6
TASK_PARTITIONS_MAX = 96
TIER_PARTITIONS = 3  # records are only moved on from a tier, and one reader moves tens of thousands per second
# For a handler without a declared or learned lane. Each task there has a process to itself, so it is measured exactly.
DEFAULT_LANE = "cpu-short"
DEFAULT_ASYNC_LANE = "io-short"


def tasks_topic(prefix: str) -> str:
    """Return the task log. Its offsets, and those of legacy topics, are committed to a group of the same name."""
    return f"{prefix}.tasks"


def dead_topic(prefix: str) -> str:
    return f"{prefix}.dead"


def results_topic(prefix: str) -> str:
    return f"{prefix}.results"


def history_topic(prefix: str) -> str:
    """Return the topic of recently finished runs."""
    return f"{prefix}.history"


def delay_topic(prefix: str, wait_s: int | None) -> str:
    """Return the topic of the tier with this wait, or of the near tier for None."""
    return f"{prefix}.delay.near" if wait_s is None else f"{prefix}.delay.{wait_s}s"


def delay_topics(prefix: str) -> dict[str, int | None]:
    """Return the wait of each delay tier, by topic."""
    return {delay_topic(prefix, wait_s): wait_s for wait_s in (None, *TIERS_S)}


def delay_group(prefix: str) -> str:
    """Return the group to which the offsets of all delay tiers are committed."""
    return f"{prefix}.delay"


def partitions_of(topic: str, voters: int) -> int:
    """Return how many partitions a topic needs. The task topic gets two per voter, to balance ownership."""
    if is_owner_topic(topic) or is_history_topic(topic):
        return 1
    if is_tier(topic):
        return TIER_PARTITIONS
    count = PARTITIONS
    if topic.endswith(".tasks"):
        while count < min(2 * voters, TASK_PARTITIONS_MAX):
            count *= 2
    return count


def owner_topic(prefix: str) -> str:
    """Return the topic that records which cluster owns this prefix."""
    return f"{prefix}.cluster"


def is_owner_topic(topic: str) -> bool:
    return topic.endswith(".cluster")


def is_tier(topic: str) -> bool:
    """Return whether this is a delay tier other than the near tier. Its records are only moved on, never run."""
    return ".delay." in topic and not topic.endswith(".near")


def is_dead_topic(topic: str) -> bool:
    return topic.endswith(".dead")


def is_results_topic(topic: str) -> bool:
    return topic.endswith(".results")


def is_history_topic(topic: str) -> bool:
    """Return whether this is the history topic. It has a single partition, so that its records stay in order."""
    return topic.endswith(".history")


def keyed_topics(prefix: str) -> list[str]:
    """Return the topics whose record keys are task keys, without legacy topics."""
    return [tasks_topic(prefix), *delay_topics(prefix), dead_topic(prefix), results_topic(prefix)]


def all_topics(prefix: str) -> list[str]:
    """Return all topics except the owner topic and legacy topics."""
    return [*keyed_topics(prefix), history_topic(prefix)]


def all_groups(prefix: str) -> list[str]:
    """Return the consumer groups to which nodes commit offsets and heartbeats. Nodes never join them."""
    return [tasks_topic(prefix), delay_group(prefix), owner_topic(prefix)]


def lane_of(declared: str | None, *, is_async: bool) -> str:
    """Return the lane of a handler whose runs have not been measured yet."""
    return declared or (DEFAULT_ASYNC_LANE if is_async else DEFAULT_LANE)
