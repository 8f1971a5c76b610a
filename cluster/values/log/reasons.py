"""The reasons for which a due task waits.

Whatever holds a task back records a `Reason`, with the values in force. The nodes exchange these records, and
`quorate explain`, `quorate queue counts`, `quorate doctor`, the metrics and the web UI all show them.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple

TEXT_CHARACTERS_MAX = 400


class Reach(enum.Enum):
    """Which tasks a reason applies to, and on which nodes."""

    TASK = enum.auto()  # single tasks of a queue
    TENANT = enum.auto()  # one tenant's tasks, on every node
    HANDLER = enum.auto()  # the handler's tasks, on every node
    NODE = enum.auto()  # the handler's tasks, on the reporting node
    ABSENT = enum.auto()  # like `NODE`, but it matters only if no other node could run the tasks either


class Cause(enum.Enum):
    """The kinds of reason, in the order in which they are reported. Nodes exchange the names.

    `make reference` generates docs/reference/wait-reasons.md from the members' docstrings.

    Attributes:
        queue_code: The `reason` of a `QueueView`.
        task_code: The `code` of a `WhyView`.
    """

    FAILING_WORKERS = "failing-workers", "failing-workers", Reach.NODE
    """The handler's worker processes exit before they run a task. The error is shown."""
    MEMORY = "memory", "memory", Reach.NODE
    """The tasks need a node that takes no tasks, because its memory is nearly full."""
    HANDLER_PAUSED = "paused", "handler-paused", Reach.HANDLER
    """An operator has paused the handler. See docs/operate/limits.md#pause-and-resume."""
    LANE_PAUSED = "paused", "lane-paused", Reach.HANDLER
    """An operator has paused the lane."""
    TENANT_PAUSED = "paused", "tenant-paused", Reach.TENANT
    """An operator has paused the tenant."""
    TENANT_LIMIT = "tenant-limit", "tenant-limit", Reach.TENANT
    """The tenant is at the handler's per-tenant concurrency limit."""
    TENANT_NAMED_LIMIT = "named-limit", "named-limit", Reach.TENANT
    """A named limit that applies to each tenant is used up for this tenant."""
    PARENTS = "waiting-parents", "waiting-parents", Reach.NODE
    """The tenant has many running tasks that wait for subtasks, or such a task holds a limit that the queue needs."""
    NAMED_LIMIT = "named-limit", "named-limit", Reach.NODE
    """A named limit is used up. See docs/operate/limits.md."""
    ORDER = "order-key", "order", Reach.TASK
    """An earlier task with the same order key or debounce key has not finished. See docs/use/ordering-and-deduplication.md."""
    AFTER = "after", "after", Reach.TASK
    """The tasks wait for their dependencies. See docs/use/dependencies.md."""
    CHECK = "check", "check", Reach.TASK
    """The tasks wait for `settle_s`, or for an answer of their check. See docs/use/checks.md."""
    PROBATION = "probation", "probation", Reach.TASK
    """The tasks wait to run in isolation, because nodes died while they were in flight."""
    BATCH = "batch", "batch", Reach.HANDLER
    """The tasks wait for their batch to fill. See docs/use/batch-handlers.md."""
    OUTAGE = "outage", "outage", Reach.NODE
    """The recent calls of the batch handler have all failed, so it is called at a low rate."""
    CONCURRENCY_LIMIT = "concurrency-limit", "handler-limit", Reach.NODE
    """The handler is at `max_running`, at a limit per node or for the cluster, or at its adaptive limit."""
    RATE_LIMIT = "rate-limit", "handler-limit", Reach.NODE
    """The handler is at `max_rate`, or at a rate limit that an operator has set."""
    BUSY = "busy", "lane-full", Reach.NODE
    """The tasks wait for a free worker. A queue has this reason only after three seconds."""
    NO_QUORUM = "no-quorum", "no-majority", Reach.ABSENT
    """No task can be claimed or marked as executed, because the nodes cannot reach a quorum."""
    NO_WORKER = "no-worker", "no-worker", Reach.ABSENT
    """Only drained nodes have the handler, or no worker that has it is connected."""
    NO_HANDLER = "no-worker", "no-handler", Reach.ABSENT
    """No node or worker has the handler. See docs/operate/deploying-handlers.md#renamed-and-removed-handlers."""

    def __init__(self, queue_code: str, task_code: str, reach: Reach) -> None:
        self.queue_code = queue_code
        self.task_code = task_code
        self.reach = reach

    def __new__(cls, *_: object) -> Cause:
        member = object.__new__(cls)
        member._value_ = len(cls.__members__)  # its rank; causes with the same codes must not become aliases
        return member


FAULTS = (Cause.FAILING_WORKERS, Cause.MEMORY)  # the causes that no operator has chosen, and that need one


class Reason(NamedTuple):
    """Why tasks wait.

    Attributes:
        cause: The kind of reason.
        text: A clause for people, with the values in force.
        limit: The subject with which an operator changes the limit, such as "limit:tokens", or "".
        until_ms: The wall-clock time before which the reason cannot end by itself, or 0 if that is unknown.
        ahead: The units of the limit that are reserved before those of the reporting node.
    """

    cause: Cause
    text: str
    limit: str = ""
    until_ms: int = 0
    ahead: int = 0

    @property
    def is_everywhere(self) -> bool:
        """Whether no other node could start the tasks either."""
        return self.cause.reach not in (Reach.NODE, Reach.ABSENT)


class Waiting(NamedTuple):
    """A node's record of why tasks of a handler wait.

    `tasks` counts those in its partitions or in flight on it. It is 0 if the reason only keeps this node from starting
    tasks that another node could start.
    """

    handler: str
    reason: Reason
    tasks: int = 0


def deciding(by_node: Iterable[Sequence[Reason]]) -> list[Reason]:
    """Return why no node starts some tasks, most important first.

    `by_node` has the reasons of each node. Those of a node that could start the tasks are empty.
    """
    nodes = list(by_node)
    present = [reasons for reasons in nodes if all(each.cause.reach is not Reach.ABSENT for each in reasons)]
    found = {each for reasons in present or nodes for each in reasons if present or each.cause.reach is Reach.ABSENT}
    found |= {each for reasons in nodes for each in reasons if each.is_everywhere}
    if any(each.cause is not Cause.NO_HANDLER for each in found if each.cause.reach is Reach.ABSENT):
        found = {each for each in found if each.cause is not Cause.NO_HANDLER}
    return sorted(found, key=lambda each: (each.cause.value, each.ahead, each.text))


def reason_to_row(reason: Reason) -> list[Any]:
    return [reason.cause.name, reason.text[:TEXT_CHARACTERS_MAX], reason.limit, reason.until_ms, reason.ahead]


def reason_from_row(row: Sequence[Any]) -> Reason | None:
    """Return None for a cause that a later version has added. Raises `ValueError` or `TypeError` if it is damaged."""
    name, text, limit, until_ms, ahead, *_ = row
    cause = Cause.__members__.get(name)
    return None if cause is None else Reason(cause, str(text), str(limit), int(until_ms), int(ahead))
