"""What happens to tasks between Kafka and the executor, and what is to be done about it: events and instructions of `fast_path.py`.

They carry columns, not single tasks, so that a task costs a few dictionary steps: at 100,000 a second an object for each step of each
task is more than the whole budget. What is rare (failures, deaths, forwarding) goes key by key.
"""

from __future__ import annotations

import enum
from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass, field

from quorate.cluster.values.envelope import Columns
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
    RETURNED = "returned"  # never started: run again, uncounted, unless operators have spoken meanwhile
    MISSING = "missing"  # never started: its handler is not on this node
    EXPIRED = "expired"  # never started, and never to be


@dataclass(frozen=True, slots=True, kw_only=True)
class Forward:
    """Not here: `value` is written to `topic` under the same key, then the record completes unmarked. `partition` None: that of the key."""

    topic: str
    value: bytes
    partition: int | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Drop:
    """Not at all: marked so, then completed."""

    outcome: str = "cancelled"


@dataclass(frozen=True, slots=True, kw_only=True)
class Bury:
    """It can never run: stored as dead, marked so, then completed."""

    reason: str


Way = Forward | Drop | Bury  # of a record that does not simply run


@dataclass(frozen=True, slots=True, kw_only=True)
class Delivered:
    """Decoded records of one place, a column for each field. `executed`: keys that stood in the executed set when they were read (behind
    the barrier). `ways`: those that are not to run, by key. `expires_ms`, `traces`: of the few that have some. `stored_s`: as in
    `RawRecords`."""

    place: RecordPlace
    keys: Sequence[int]
    offsets: Sequence[int]
    values: Sequence[bytes]
    columns: Columns
    executed: Set[int] = frozenset()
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
    """One run that did not, and goes on here: CANCELLED, LOST or RETURNED. `way`: of one that did not start, what operators say now."""

    key: int
    ending: Ending
    way: Way | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Stored:
    """Kafka acknowledged what was to be stored of these keys: results, a dead record, or a forwarded copy."""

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
    """Duty as `StoreResults`. Without a key there is nothing to mark: `complete` that offset once stored. `topic`: where it stood."""

    key: int | None
    raw_key: bytes
    value: bytes
    reason: str
    complete: Complete | None = None
    topic: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class StoreCopy:
    """Duty as `StoreResults`, acknowledged by all replicas: it stands in for the record."""

    key: int
    topic: str
    value: bytes
    partition: int | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Mark:
    """Duty: report `Marked` only when the marks are committed by majority, or `Overtaken`; propose again until then."""

    keys: Sequence[int]
    outcome: str


@dataclass(frozen=True, slots=True, kw_only=True)
class DeliverAgain:
    """A further record of a key that was sent away: to be judged as if it came now. It may be the very copy."""

    key: int
    value: bytes
    place: RecordPlace
    offset: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Complete:
    place: RecordPlace
    offsets: Sequence[int]


Instruction = Run | StoreResults | StoreDead | StoreCopy | Mark | DeliverAgain | Complete
