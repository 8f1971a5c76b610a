"""What happened in a run, as the judges see it (pure): what was accepted, what really took effect, how the cluster says that tasks ended.

Moments are seconds of the wall clock, which all processes of one machine share.
"""

from __future__ import annotations

import enum
from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass, field

from pyroaring import BitMap64

from quorate.cluster.values.task import TaskState
from quorate.executor import Guarantee


class Work(enum.Enum):
    """The kinds of tasks of a run."""

    AT_LEAST_ONCE = "at-least-once"
    EXACTLY_ONCE = "exactly-once"
    AT_MOST_ONCE = "at-most-once"
    SLOW = "slow"  # exactly-once by a check that only looks, and long enough to be taken over while it runs
    UNIQUE = "unique"
    DELAYED = "delayed"
    CANCELLED = "cancelled"  # delayed, and cancelled as soon as it is accepted
    LIMITED = "limited"  # few of them may run at once in the whole cluster
    BACKLOGGED = "backlogged"  # exactly-once, and rate-limited so that thousands wait until the faults are over
    SPECIAL = "special"  # exactly-once, with a handler that only one node has, so the other nodes lend these tasks
    ORDERED = "ordered"  # submitted in a transaction of a database
    SCHEDULED = "scheduled"  # submitted by the cluster itself, for one fire time each
    YOURS = "yours"  # the user's own handler


@dataclass(frozen=True, slots=True, kw_only=True)
class Accepted:
    """A submit that was answered. `asked_s`: before it was sent first. `unique`: its value, of such a task."""

    number: int
    work: Work
    key: int
    asked_s: float
    accepted_s: float
    delay_s: float = 0.0
    unique: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Effect:
    """One run of a task that left its mark outside of the cluster. `number`: of the submit; the fire time of a scheduled one, in
    milliseconds. `began_s`: of a limited one."""

    number: int
    work: Work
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
class Struck:
    """A fault as it came. `trouble`: what went wrong with the fault itself. `clock_off_s`: how wrong it made a clock, at most.
    `may_lose`: what was accepted just before it counted as stored when only the broker had it that died. `maintenance`: what an
    operator did meanwhile."""

    kind: str
    names: tuple[str, ...]
    began_s: float
    ended_s: float
    trouble: str = ""
    clock_off_s: float = 0.0
    may_lose: bool = False
    maintenance: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class OffsetSample:
    """The keys that neither a committed offset nor a checkpoint had passed, read between two points in time."""

    began_s: float
    ended_s: float
    open_keys: Set[int] | BitMap64


@dataclass(frozen=True, slots=True, kw_only=True)
class History:
    """`states`: of each accepted key, by the cluster's word at the end. `balances`: of each account at the end; all had `opening_cents`.
    `missing_nodes`: those that were not ready in time, and why. `takes_tasks`: the last submit was answered in time. `refused`: what
    was said to a submit that is right. `bound_s`: the time for all that. `explained`: why some tasks had not ended, in the cluster's
    words. `started_s`: when the faults could begin. `witnessed`: the effects of each submit of the user's handler, by the witness that
    he named; None: there is none. `own_guarantee`: what that handler promises. `fired`: how often the schedule had, by the cluster's
    word; None: it had none. `cancelled`: keys of which the cluster said that they are. `committed`, `rolled_back`: numbers of orders.
    `in_outbox`: from when until when the task of an order stood there, of those that were relayed.
    `limit` is the concurrency limit of the limited tasks. `leaks` lists leaked resources. `offset_samples` is ordered oldest first.
    `released_s`: when the rate limit of the backlog was cleared."""

    accepted: Sequence[Accepted]
    effects: Sequence[Effect]
    transfers: Sequence[Transfer] = ()
    balances: Mapping[int, int] = field(default_factory=dict)
    opening_cents: int = 0
    states: Mapping[int, TaskState] = field(default_factory=dict)
    missing_nodes: Sequence[str] = ()
    takes_tasks: bool = True
    refused: str = ""
    faults: Sequence[Struck] = ()
    bound_s: float = 60.0
    explained: Mapping[int, str] = field(default_factory=dict)
    started_s: float = 0.0
    witnessed: Mapping[int, int] | None = None
    own_guarantee: Guarantee = Guarantee.AT_LEAST_ONCE
    fired: int | None = 0
    cancelled: Set[int] = frozenset()
    committed: Set[int] = frozenset()
    rolled_back: Set[int] = frozenset()
    in_outbox: Mapping[int, tuple[float, float]] = field(default_factory=dict)
    limit: int = 0
    leaks: Sequence[str] = ()
    offset_samples: Sequence[OffsetSample] = ()
    released_s: float = 0.0
