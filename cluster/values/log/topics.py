"""The names and partition counts of a cluster's Kafka topics, and the names of its groups, lanes and priorities.

<prefix>.tasks         tasks that are due
<prefix>.delay.15s     a *delay tier*, in which every record waits 15 s; there is one for each wait in `TIERS_S`
<prefix>.delay.near    delayed tasks that are almost due
<prefix>.dead          the dead-letter queue
<prefix>.results       the results of tasks
<prefix>.history       recently finished runs
<prefix>.logs          the logs of tasks
<prefix>.cluster       the *owner topic*, which records the cluster that owns this prefix
"""

from __future__ import annotations

import re

from quorate.cluster.values.log.delay_tiers import TIERS_S

LANES = ("cpu-short", "cpu-long", "io-short", "io-long")
PRIORITIES = ("high", "normal", "low")  # the priorities that a caller can give a task
DUE = "due"  # the priority of delayed tasks that run as soon as they are due
QUEUES = (DUE, *PRIORITIES)  # all priorities, highest first
PARKED = "parked"  # in backlog reports: tasks that cannot run now, such as those of a paused or missing handler
DELAYED = "delayed"  # in backlog reports: all delay tiers together
PARTITIONS = 6  # the default for a topic
TASK_PARTITIONS_MAX = 96
LOGS_PARTITION = 0  # the only one, so that all logs have one order
TIER_PARTITIONS = 3  # enough, because a tier's consumer only forwards records, tens of thousands per second
# The lane of a handler whose cost is unknown. A task in this lane has its own process, so its cost is measured exactly.
DEFAULT_LANE = "cpu-short"
DEFAULT_ASYNC_LANE = "io-short"


def tasks_topic(prefix: str) -> str:
    """Return the task topic. This is also the name of the consumer group for it."""
    return f"{prefix}.tasks"


def lane_topic(prefix: str, lane: str, priority: str) -> str:
    """Return the form in which a dead-letter record names a task's lane and priority. It is a legacy topic's name."""
    return f"{prefix}.{lane}.{priority}"


def legacy_topics(prefix: str) -> list[str]:
    """Return the topics that hold the tasks in formats 1 and 2. `kafka/topics/legacy_topics.py` empties them."""
    return [*(lane_topic(prefix, lane, priority) for lane in LANES for priority in QUEUES), f"{prefix}.parked"]


def dead_topic(prefix: str) -> str:
    return f"{prefix}.dead"


def results_topic(prefix: str) -> str:
    return f"{prefix}.results"


def history_topic(prefix: str) -> str:
    """Return the topic of recently finished runs."""
    return f"{prefix}.history"


def logs_topic(prefix: str) -> str:
    return f"{prefix}.logs"


def delay_topic(prefix: str, wait_s: int | None) -> str:
    """Return the topic of the tier with this wait, or the near topic for None."""
    return f"{prefix}.delay.near" if wait_s is None else f"{prefix}.delay.{wait_s}s"


def delay_topics(prefix: str) -> dict[str, int | None]:
    """Return the wait of each delay topic, by name. The wait of the near topic is None."""
    return {delay_topic(prefix, wait_s): wait_s for wait_s in (None, *TIERS_S)}


def delay_group(prefix: str) -> str:
    """Return the group to which the offsets of all delay topics are committed."""
    return f"{prefix}.delay"


def partitions_of(topic: str, voters: int) -> int:
    """Return how many partitions a topic needs in a cluster with `voters` voting Raft nodes.

    The voters divide the task topic's partitions among themselves. To balance their load, the count is doubled until
    there are at least two partitions per voter, or `TASK_PARTITIONS_MAX` in all.
    """
    if is_owner_topic(topic) or is_dispensable(topic):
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
    """Return whether this is a delay tier. The near topic is not one."""
    return ".delay." in topic and not topic.endswith(".near")


def is_dead_topic(topic: str) -> bool:
    return topic.endswith(".dead")


def is_results_topic(topic: str) -> bool:
    return topic.endswith(".results")


def is_dispensable(topic: str) -> bool:
    """Return whether tasks can run without this topic. It has a size limit, and one partition to keep it in order."""
    return topic.endswith((".history", ".logs"))


def keyed_topics(prefix: str) -> list[str]:
    """Return the topics whose record keys are task IDs."""
    return [tasks_topic(prefix), *delay_topics(prefix), dead_topic(prefix), results_topic(prefix)]


def all_topics(prefix: str) -> list[str]:
    """Return all topics except the owner topic."""
    return [*keyed_topics(prefix), history_topic(prefix), logs_topic(prefix)]


def all_groups(prefix: str) -> list[str]:
    """Return the consumer groups to which nodes commit offsets. Nodes never join them.

    The group that is named after the owner topic holds the nodes' heartbeats, in the metadata of its offset.
    """
    return [tasks_topic(prefix), delay_group(prefix), owner_topic(prefix)]


def reading_group(topic: str) -> str:
    """Return the group for a consumer that reads this topic, legacy or not, and commits nothing.

    The client library looks up the coordinator of its group in any case, so the nodes' ACLs must cover the group.
    """
    suffix = rf"\.(delay\.(near|[0-9]+s)|({'|'.join(LANES)})\.\w+|\w+)$"
    return tasks_topic(re.sub(suffix, "", topic))


def lane_of(declared: str | None, *, is_async: bool) -> str:
    """Return the lane of a handler whose runs have not been measured yet."""
    return declared or (DEFAULT_ASYNC_LANE if is_async else DEFAULT_LANE)
