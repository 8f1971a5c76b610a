"""Checkers that compare the outcome reported to each simulated caller with the committed history.

A call is committed, refused or unknown. It is lost if its process died first, which is as inconclusive as unknown. I6,
I8 and so on are the invariants in docs/develop/consensus.md.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, NamedTuple

from tests.simulation.checkers.raft import Violation

if TYPE_CHECKING:
    from tests.simulation.checkers.ledger import NotedOnce
    from tests.simulation.machines.node import SimNode

LATE_S = 0.1  # tolerance for one timer tick and its work


class CallOutcome(enum.Enum):
    OPEN = "open"
    COMMITTED = "committed"
    REFUSED = "refused"
    UNKNOWN = "unknown"
    LOST = "lost with its process"


@dataclass(slots=True, kw_only=True)
class CallRecord:
    """One call by one client. `number` identifies a call to the `Tally` table, and is 0 for other calls."""

    id: int
    what: str
    node: str
    life: int
    started_s: float
    deadline: float  # on the node's own clock
    number: int = 0
    noted_before: int = 0  # tally entries and executed keys that any node had applied when the call started
    executed_before: int = 0
    outcome: CallOutcome = CallOutcome.OPEN
    answer: Any = None
    why: str = ""
    ended_s: float = 0.0
    details: dict[str, Any] = field(default_factory=dict)


class EachCallEndsOnce:
    """I8, first half: a call ends once, by its deadline, as long as its process runs."""

    name = "I8"

    def __init__(self) -> None:
        self._open: dict[str, dict[int, CallRecord]] = {}

    def began(self, record: CallRecord) -> None:
        self._open.setdefault(record.node, {})[record.id] = record

    def ended(self, record: CallRecord) -> None:
        if self._open[record.node].pop(record.id, None) is None:
            raise Violation(self.name, f"call {record.id} ({record.what}) ends a second time")

    def stepped(self, node: SimNode) -> None:
        """Check that every call whose deadline passed before this step has ended."""
        waiting = self._open.get(node.name)
        if waiting:
            now = node.clock.boot_s + node.cluster.timeline.now_s - LATE_S
            for record in waiting.values():
                if record.deadline < now:
                    raise Violation(
                        self.name,
                        f"call {record.id} ({record.what}) of {node.name}, begun at {record.started_s:.3f} s, is still open",
                    )

    def crashed(self, name: str) -> list[CallRecord]:
        """Remove and return the calls that were open when the node crashed."""
        return list(self._open.pop(name, {}).values())

    def still_open(self) -> list[CallRecord]:
        return [record for waiting in self._open.values() for record in waiting.values()]


class AnswersAreTrue:
    """I6: a committed call is in the history with the reported answer. I7: a refused call is never in it."""

    name = "I6"

    def __init__(self, noted: NotedOnce) -> None:
        self._noted = noted
        self.records: list[CallRecord] = []

    def ended(self, record: CallRecord) -> None:
        if record.number:
            self.records.append(record)
            self._check(record)

    def healed(self) -> None:
        for record in self.records:
            self._check(record)

    def _check(self, record: CallRecord) -> None:
        position = self._noted.positions.get(record.number)
        if record.outcome is CallOutcome.COMMITTED and position != record.answer:
            raise Violation(
                self.name,
                f"call {record.number} at {record.node} was told place {record.answer}, the history says {position}",
            )
        if record.outcome is CallOutcome.REFUSED and position is not None:
            raise Violation("I7", f"call {record.number} at {record.node} was refused ({record.why}) and took effect")


class ReadsSeeTheCommitted:
    """I13: a read behind a barrier sees all that was committed anywhere before the call."""

    name = "I13"

    def ended(self, record: CallRecord, noted: int, executed: int) -> None:
        if record.what != "barrier" or record.outcome is not CallOutcome.COMMITTED:
            return
        if noted < record.noted_before or executed < record.executed_before:
            raise Violation(
                self.name,
                f"behind its barrier {record.node} reads {noted} notes and {executed} executed keys, before the call there "
                f"were {record.noted_before} and {record.executed_before}",
            )


class BlocksOnce:
    """I9, as seen by callers: no two key blocks overlap."""

    name = "I9"

    def __init__(self) -> None:
        self._taken: dict[int, int] = {}  # first key -> end

    def ended(self, record: CallRecord) -> None:
        if record.what != "reserve" or record.outcome is not CallOutcome.COMMITTED:
            return
        block: range = record.answer
        if block.start in self._taken:
            raise Violation(self.name, f"block {block} was handed out twice")
        self._taken[block.start] = block.stop

    def healed(self) -> None:
        end = 0
        for first in sorted(self._taken):
            if first < end:
                raise Violation(self.name, f"the block from key {first} overlaps the one that ends at {end}")
            end = self._taken[first]


class Part(NamedTuple):
    """A subtask. `earlier` counts the parent's earlier calls with the same argument."""

    parent: int
    argument: int
    earlier: int


class SameParts:
    """I18: every attempt of a fan-out gets the same keys, one for each part."""

    name = "I18"

    def __init__(self) -> None:
        self._keys: dict[Part, int] = {}
        self._parts: dict[int, Part] = {}

    def submitted(self, part: Part, key: int) -> None:
        if (first := self._keys.setdefault(part, key)) != key:
            raise Violation(self.name, f"{part} has the key {first}, and a later attempt got {key}")
        if (other := self._parts.setdefault(key, part)) != part:
            raise Violation(self.name, f"{part} and {other} share the key {key}")
