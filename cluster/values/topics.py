"""Which topic a record goes to. Names are `<prefix>.<lane>.<queue>`, `<prefix>.delay.<tier>`, `<prefix>.parked`, `<prefix>.dead`,
`<prefix>.results`, `<prefix>.history`, `<prefix>.cluster`."""

from __future__ import annotations

from quorate.cluster.values.delay_tiers import TIERS_S

LANES = ("cpu-short", "cpu-long", "io-short", "io-long")
PRIORITIES = ("high", "normal", "low")  # for a submit to choose from
DUE = "due"  # delayed tasks that run as soon as they are due
QUEUES = (DUE, *PRIORITIES)  # of a lane, each with a topic of its own; the first goes first
PARKED = "parked"
DELAYED = "delayed"  # all tiers together, where people count what waits
PARTITIONS = 6
LANE_PARTITIONS_MAX = 96
TIER_PARTITIONS = 3  # nine tiers: what stands in them is only moved on, and one reader moves tens of thousands a second
DEFAULT_LANE = "cpu-short"  # where a handler without a declared or learnt lane starts: its clocks are exact there
DEFAULT_ASYNC_LANE = "io-short"


def task_topic(prefix: str, lane: str, queue: str) -> str:
    """`queue`: a priority, or `DUE`."""
    if lane not in LANES or queue not in QUEUES:
        raise ValueError(f"no topic for lane {lane!r} and queue {queue!r}")
    return f"{prefix}.{lane}.{queue}"


def lane_topics(prefix: str, lane: str) -> list[str]:
    return [task_topic(prefix, lane, queue) for queue in QUEUES]


def task_topics(prefix: str) -> list[str]:
    return [topic for lane in LANES for topic in lane_topics(prefix, lane)]


def dead_topic(prefix: str) -> str:
    return f"{prefix}.dead"


def results_topic(prefix: str) -> str:
    return f"{prefix}.results"


def history_topic(prefix: str) -> str:
    """What ended lately."""
    return f"{prefix}.history"


def parked_topic(prefix: str) -> str:
    """Tasks of paused handlers."""
    return f"{prefix}.{PARKED}"


def delay_topic(prefix: str, wait_s: int | None) -> str:
    """The tier whose records wait so long; None: those that are due soon."""
    return f"{prefix}.delay.near" if wait_s is None else f"{prefix}.delay.{wait_s}s"


def delay_topics(prefix: str) -> dict[str, int | None]:
    """Topic -> how long its records wait there."""
    return {delay_topic(prefix, wait_s): wait_s for wait_s in (None, *TIERS_S)}


def delay_group(prefix: str) -> str:
    """The consumer group of all tiers."""
    return f"{prefix}.delay"


def partitions_of(topic: str, nodes: int) -> int:
    """Of lanes two for each node, so that each node has a part of every topic, and none twice as much as another for long."""
    if is_owner_topic(topic) or is_history_topic(topic):
        return 1
    if is_tier(topic):
        return TIER_PARTITIONS
    found = PARTITIONS
    while topic.rpartition(".")[2] in QUEUES and found < min(2 * nodes, LANE_PARTITIONS_MAX):
        found *= 2
    return found


def owner_topic(prefix: str) -> str:
    """Whose the others are."""
    return f"{prefix}.cluster"


def is_owner_topic(topic: str) -> bool:
    return topic.endswith(".cluster")


def is_tier(topic: str) -> bool:
    """Its records wait, so its partitions share out moves and no work."""
    return ".delay." in topic and not topic.endswith(".near")


def is_dead_topic(topic: str) -> bool:
    return topic.endswith(".dead")


def is_results_topic(topic: str) -> bool:
    return topic.endswith(".results")


def is_history_topic(topic: str) -> bool:
    """One partition: a record a second and node, which are read in their order."""
    return topic.endswith(".history")


def keyed_topics(prefix: str) -> list[str]:
    """Whose records have the keys of tasks."""
    return [
        *task_topics(prefix),
        *delay_topics(prefix),
        parked_topic(prefix),
        dead_topic(prefix),
        results_topic(prefix),
    ]


def all_topics(prefix: str) -> list[str]:
    return [*keyed_topics(prefix), history_topic(prefix)]


def topics_by_group(prefix: str) -> dict[str, list[str]]:
    """All groups that nodes consume in: one a topic of tasks, named like it, and one for all tiers."""
    groups = {topic: [topic] for topic in [*task_topics(prefix), parked_topic(prefix)]}
    return groups | {delay_group(prefix): list(delay_topics(prefix))}


def all_groups(prefix: str) -> list[str]:
    return list(topics_by_group(prefix))


def lane_of(declared: str | None, *, is_async: bool) -> str:
    """The lane whose topic a handler's tasks are written to: the declared one wins."""
    return declared or (DEFAULT_ASYNC_LANE if is_async else DEFAULT_LANE)
