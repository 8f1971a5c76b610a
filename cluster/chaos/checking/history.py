"""The input of the checkers: the accepted submits, their actual effects and the final task states.

Times are wall-clock seconds, which all processes on the machine share.

Two parts of the workload use a database. A *transfer* is an exactly-once task that moves money between two accounts,
so a lost or repeated effect shows in the balances. An *order* is a database transaction that submits a task through the
transactional outbox, and then commits or rolls back.
"""

from __future__ import annotations

import enum
from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass, field

from pyroaring import BitMap64

from quorate.cluster.values.task import TaskState
from quorate.executor import Guarantee


class TaskType(enum.Enum):
    """The types of tasks in the workload. Each one tests a guarantee or feature."""

    AT_LEAST_ONCE = "at-least-once"
    EXACTLY_ONCE = "exactly-once"
    AT_MOST_ONCE = "at-most-once"
    # Exactly-once, and long enough for another node to take it over while it runs. Nothing outside the cluster prevents
    # a second effect, so the cluster itself must keep the two attempts from overlapping.
    SLOW = "slow"
    UNIQUE = "unique"  # submitted with an idempotency key
    FAN_OUT = "fan-out"  # submits its parts with `unique_scope`, and waits for them
    PART = "part"  # submitted by a FAN_OUT task, whose number its effect has
    SUMMARY = "summary"  # submitted in the same way, to run after all parts
    HOOK = "hook"  # the `on_dead` task of a further subtask, which fails permanently
    DELAYED = "delayed"
    CANCELLED = "cancelled"  # delayed, and cancelled as soon as it is accepted
    LIMITED = "limited"  # under a cluster-wide concurrency limit
    QUOTA = "quota"  # with a cost and a tenant, under named limits that two handlers share
    BACKLOGGED = "backlogged"  # exactly-once, and rate-limited so that thousands wait until the faults are over
    SPECIAL = "special"  # exactly-once, with a handler that only one node has, so the others pass these tasks to it
    BATCHED = "batched"  # exactly-once, with a batch handler whose calls sometimes fail after their effects
    REMOTE = "remote"  # exactly-once, on remote workers, which have their own sessions
    # Exactly-once, with the default policy for poison tasks. Some fail permanently, and an operator retries them.
    RETRIED = "retried"
    ORDER_KEY = "sequenced"  # with one of a few order keys; tasks that share one run in submit order
    DEBOUNCED = "debounced"  # with one of a few debounce keys, so that several submits share a task
    OUTBOX = "ordered"  # submitted through the outbox by an order; unrelated to order keys
    SCHEDULED = "scheduled"  # created by a schedule, one per firing
    USER_HANDLER = "yours"  # the user's own handler


@dataclass(frozen=True, slots=True, kw_only=True)
class AcceptedSubmit:
    """An acknowledged submit.

    `number` is its sequence number, and `requested_s` the time just before its first attempt. `unique` is its
    idempotency key, if any.
    """

    number: int
    task_type: TaskType
    key: int
    requested_s: float
    accepted_s: float
    delay_s: float = 0.0
    unique: str = ""
    order_key: str = ""
    debounce_key: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Effect:
    """The external effect of one run of a task.

    `number` is the submit's sequence number, or a scheduled task's fire time in milliseconds. `began_s` is set only for
    tasks under a concurrency limit, or with an order key or a debounce key.
    """

    number: int
    task_type: TaskType
    key: int
    at_s: float
    began_s: float = 0.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Transfer:
    """A committed transfer between two accounts."""

    number: int
    key: int
    at_s: float
    source: int
    target: int
    cents: int


@dataclass(frozen=True, slots=True, kw_only=True)
class InjectedFault:
    """A fault that was injected.

    Attributes:
        kind: The name of the fault.
        names: The affected nodes, or the affected remote worker.
        trouble: What went wrong while injecting or ending the fault.
        clock_off_s: The maximum clock error that the fault caused.
        maintenance: The operator action that ran concurrently, until `maintenance_ended_s`.
        is_one_machine: Whether it took at most one node away, and left the others and Kafka alone.
    """

    kind: str
    names: tuple[str, ...]
    began_s: float
    ended_s: float
    trouble: str = ""
    clock_off_s: float = 0.0
    maintenance: str = ""
    maintenance_ended_s: float = 0.0
    is_one_machine: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class MadeCall:
    """A call of a client that suffers the faults. `caller` describes the client, and `error` is empty on success."""

    caller: str
    name: str
    began_s: float
    ended_s: float
    error: str = ""

    @property
    def took_s(self) -> float:
        return self.ended_s - self.began_s


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeSample:
    """The names of the nodes that responded, and of those that were ready, between `began_s` and `ended_s`."""

    began_s: float
    ended_s: float
    responding: Set[str]
    ready: Set[str]


@dataclass(frozen=True, slots=True, kw_only=True)
class OffsetSample:
    """The tasks that Kafka would deliver again after a crash, read between `began_s` and `ended_s`.

    `open_keys` are the keys of those tasks. They lie at or above their partition's committed offset, and no checkpoint
    shows them as finished.
    """

    began_s: float
    ended_s: float
    open_keys: Set[int] | BitMap64


@dataclass(frozen=True, slots=True, kw_only=True)
class History:
    """Everything that was observed in a run.

    Attributes:
        balances: The final balance of each account. All started with `opening_cents`.
        states: The final state of each accepted key, as the cluster reported it.
        unready_nodes: The nodes that were not ready in time, with the reasons.
        accepts_submits: Whether the last submit was answered in time.
        refused: The error message, if a valid submit was refused.
        recovery_timeout_s: The time allowed for recovery after the last fault.
        explanations: The cluster's explanation of why a task is unfinished, by key, for a limited number of tasks.
        started_s: When fault injection could start.
        user_effect_counts: The number of effects of the user's handler, by submit number. None unless the `--witness`
            option says where to read those effects.
        user_guarantee: The guarantee of the user's handler.
        schedule_firings: How often the schedule fired according to the cluster, or None if that could not be read.
        cancelled: The keys that the cluster reported as cancelled before they started.
        committed_orders, rolled_back_orders: Order numbers, by the outcome of their database transaction.
        concurrency_limit: How many tasks of the type `LIMITED` may run concurrently.
        leaks: Descriptions of leaked resources.
        offset_samples: The samples of which tasks a crash would have redelivered, oldest first.
        dead_retries: How many dead tasks were retried.
        backlog_released_s: When the backlog's rate limit and the named limits were lifted.
        nodes: The names of the voters.
        node_samples: The samples of their state, oldest first.
    """

    accepted: Sequence[AcceptedSubmit]
    effects: Sequence[Effect]
    transfers: Sequence[Transfer] = ()
    balances: Mapping[int, int] = field(default_factory=dict)
    opening_cents: int = 0
    states: Mapping[int, TaskState] = field(default_factory=dict)
    unready_nodes: Sequence[str] = ()
    accepts_submits: bool = True
    refused: str = ""
    faults: Sequence[InjectedFault] = ()
    recovery_timeout_s: float = 60.0
    explanations: Mapping[int, str] = field(default_factory=dict)
    started_s: float = 0.0
    user_effect_counts: Mapping[int, int] | None = None
    user_guarantee: Guarantee = Guarantee.AT_LEAST_ONCE
    schedule_firings: int | None = 0
    cancelled: Set[int] = frozenset()
    committed_orders: Set[int] = frozenset()
    rolled_back_orders: Set[int] = frozenset()
    concurrency_limit: int = 0
    leaks: Sequence[str] = ()
    offset_samples: Sequence[OffsetSample] = ()
    dead_retries: int = 0
    backlog_released_s: float = 0.0
    calls: Sequence[MadeCall] = ()
    nodes: frozenset[str] = frozenset()
    node_samples: Sequence[NodeSample] = ()
