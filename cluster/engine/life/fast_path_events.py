"""What happens to tasks between Kafka and the executor, and what is to be done about it: events and instructions of `fast_path.py`.

They carry columns, not single tasks, so that a task costs a few dictionary steps: at 100,000 a second an object for each step of each
task is more than the whole budget. What is rare (failures, deaths, purges) goes key by key.
"""

from __future__ import annotations

import enum
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from quorate.cluster.values.envelope import Columns
from quorate.cluster.values.queues import QueueId
from quorate.cluster.values.records import RecordPlace
from quorate.cluster.values.topics import QUEUES
from quorate.executor import Level, Task

LEVELS = dict(zip(QUEUES, map(int, Level), strict=True))


class Ending(enum.Enum):
    """How a run ended that did not simply succeed, in the words that decide what happens next. FAILED and DIED are for claimed tasks: a
    first run without a claim that ends so becomes one."""

    FAILED = "failed"
    CANCELLED = "cancelled"
    DIED = "died"  # its worker died while it ran: as FAILED
    LOST = "lost"  # it may have run, its answer was lost: run again, uncounted
    RETURNED = "returned"  # never started: dispatched again, uncounted
    MISSING = "missing"  # never started: its handler is not on this node
    EXPIRED = "expired"  # never started, and never to be


@dataclass(frozen=True, slots=True, kw_only=True)
class Drop:
    """Not at all: marked so, then completed."""

    outcome: str = "cancelled"


@dataclass(frozen=True, slots=True, kw_only=True)
class Bury:
    """It can never run: stored as dead, marked so, then completed."""

    reason: str


Way = Drop | Bury  # of a record that does not simply run


@dataclass(frozen=True, slots=True, kw_only=True)
class Delivered:
    """Decoded records of one queue, as columns. None of their keys was executed.

    `ways` has those that are not to run, by key. `expires_ms`, `traces` and `metadata` have the few that use them.
    """

    place: RecordPlace
    keys: Sequence[int]
    offsets: Sequence[int]
    values: Sequence[bytes]
    columns: Columns
    ways: Mapping[int, Way] = field(default_factory=dict)
    expires_ms: Mapping[int, int] = field(default_factory=dict)
    traces: Mapping[int, str] = field(default_factory=dict)
    metadata: Mapping[int, bytes] = field(default_factory=dict)
    stored_s: float = 0.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Undecodable:
    """A record that is no task. Its bytes go to `.dead`; no key is marked, as the key may be another task's."""

    raw_key: bytes
    value: bytes
    reason: str
    place: RecordPlace
    offset: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Done:
    """Runs that succeeded. `results`: one for each key, or none at all."""

    keys: Sequence[int]
    results: Sequence[bytes] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Ran:
    """One run ended without success or failure: CANCELLED, EXPIRED, LOST or RETURNED."""

    key: int
    ending: Ending


@dataclass(frozen=True, slots=True, kw_only=True)
class Stored:
    """Kafka acknowledged what was to be stored of these keys: results, or a dead record."""

    keys: Sequence[int]


@dataclass(frozen=True, slots=True, kw_only=True)
class Marked:
    keys: Sequence[int]


@dataclass(frozen=True, slots=True, kw_only=True)
class Overtaken:
    """Not marked: their session was closed, and another one has claimed them since."""

    keys: Sequence[int]
    outcome: str


Event = Delivered | Undecodable | Done | Ran | Stored | Marked | Overtaken


@dataclass(frozen=True, slots=True, kw_only=True)
class Run:
    """The number of each task, `seq`, is its key: a key never runs twice at the same time on one node."""

    tasks: Sequence[Task]


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreResults:
    """Duty: report `Stored` only after the broker's acknowledgement; try again until then."""

    keys: Sequence[int]
    results: Sequence[bytes]


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreDead:
    """Duty as `StoreResults`. Without a key there is nothing to mark: `complete` that offset once stored. `queue`: that of a task."""

    key: int | None
    raw_key: bytes
    value: bytes
    reason: str
    complete: Complete | None = None
    queue: QueueId | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Mark:
    """Duty: report `Marked` only when the marks are committed by majority, or `Overtaken`; propose again until then."""

    keys: Sequence[int]
    outcome: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Complete:
    """Nothing depends on these records any more. Only the assignment or loan that delivered them may complete them."""

    place: RecordPlace
    offsets: Sequence[int]


@dataclass(frozen=True, slots=True, kw_only=True)
class GiveBack:
    """These records are unfinished, and nothing of them is under way here. They are to be dispatched again."""

    place: RecordPlace
    offsets: Sequence[int]


Instruction = Run | StoreResults | StoreDead | Mark | Complete | GiveBack
