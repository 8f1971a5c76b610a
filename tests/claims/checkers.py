"""Invariant checkers of the task lifecycle simulation: offsets are handled once, and each guarantee holds."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Container, Iterable, Mapping

from quorate.cluster.engine.life.claimed_task import Record
from quorate.cluster.engine.life.events import Event, RecordsArrived, RunsAdopted
from quorate.cluster.engine.life.instructions import Complete, GiveBack, Instruction
from quorate.cluster.values.log.records import RecordOrigin
from quorate.consensus import ClaimKind, Outcome
from quorate.consensus.ledger.claim import decide_claim
from quorate.consensus.ledger.machine import LedgerMachine
from quorate.executor import Guarantee


class Violation(Exception):
    """An invariant was violated."""


class Deliveries:
    """Checks that a lifecycle core completes or gives back each delivered record exactly once.

    With a ledger, it also checks that a record is completed only when its key is executed or its attempt is stale.
    """

    def __init__(self, ledger: LedgerMachine | None = None) -> None:
        self._records: dict[tuple[RecordOrigin, int], Record] = {}  # records that the core holds
        self._ledger = ledger

    def check(self, event: Event, instructions: Iterable[Instruction], core: Container[int]) -> None:
        if isinstance(event, RecordsArrived | RunsAdopted):
            self._records |= {(record.origin, record.offset): record for record in event.records}
        for each in instructions:
            if isinstance(each, Complete | GiveBack):
                for offset in each.offsets:
                    if (record := self._records.pop((each.origin, offset), None)) is None:
                        raise Violation(f"offset {offset} was completed or given back a second time")
                    if isinstance(each, Complete) and not self._is_finished(record):
                        raise Violation(f"key {record.task.key} is unfinished, but its offset {offset} was completed")
        if forgotten := [record.offset for record in self._records.values() if record.task.key not in core]:
            raise Violation(f"offsets {forgotten} were neither completed nor given back")

    def _is_finished(self, record: Record) -> bool:
        if self._ledger is None or record.task.key in self._ledger.executed:
            return True
        claim = self._ledger.claims.get(record.task.key)
        return claim is not None and decide_claim(claim, record.failed_attempt, True) is ClaimKind.STALE


class Witness:
    """Counts the starts and effects of runs, independently of the nodes, and checks them against each guarantee."""

    def __init__(self, guarantees: Mapping[int, Guarantee]) -> None:
        self.guarantees = guarantees
        self.effects: Counter[int] = Counter()
        self.starts: Counter[int] = Counter()
        self.kills: Counter[int] = Counter()
        self.live: defaultdict[int, set[object]] = defaultdict(set)  # claimed runs
        self.attempts: set[tuple[int, int]] = set()
        self.checks: Counter[str] = Counter()

    def started(self, key: int, run: object, attempt: int | None, *, is_claimed: bool) -> None:
        """Record the start of a run. `attempt` is None for a first run without a claim."""
        self.starts[key] += 1
        if self.guarantees[key] is Guarantee.AT_MOST_ONCE and self.starts[key] > 1:
            raise Violation(f"at-most-once key {key} was started a second time, attempt {attempt}")
        if attempt is not None:
            if (key, attempt) in self.attempts:
                raise Violation(f"attempt {attempt} of key {key} was started twice")
            self.attempts.add((key, attempt))
        if is_claimed:
            self.became_claimed(key, run)

    def became_claimed(self, key: int, run: object) -> None:
        self.live[key].add(run)
        self.checks["live claimed runs"] += 1
        if len(self.live[key]) > 1:
            raise Violation(f"key {key} has two live claimed runs")

    def over(self, key: int, run: object) -> None:
        self.live[key].discard(run)

    def effect(self, key: int) -> None:
        self.effects[key] += 1
        self.checks["effects"] += 1
        if self.guarantees[key] is Guarantee.EXACTLY_ONCE and self.effects[key] > 1:
            raise Violation(f"exactly-once key {key} had a second effect")

    def killed_its_node(self, key: int) -> None:
        self.kills[key] += 1
        self.checks[f"node killed {self.kills[key]} times by one task"] += 1
        if self.kills[key] > 3:
            raise Violation(f"key {key} killed its node a fourth time")

    def check_innocent(self, key: int, outcome: Outcome | None) -> None:
        """Judge a task whose own runs all succeed, and whose node only other tasks kill."""
        if outcome is Outcome.DEAD:
            raise Violation(f"key {key} was dead-lettered because another task killed its node")

    def check_end(self, key: int, outcome: Outcome | None) -> None:
        self.checks["keys at the end"] += 1
        guarantee, effects = self.guarantees[key], self.effects[key]
        if outcome is None:
            raise Violation(f"key {key} ({guarantee.value}) was never executed: {effects} effects")
        if outcome is Outcome.DONE and effects == 0:
            raise Violation(f"key {key} ({guarantee.value}) is done without any effect")
        if outcome is Outcome.ABANDONED and guarantee is not Guarantee.AT_MOST_ONCE:
            raise Violation(f"key {key} ({guarantee.value}) was abandoned")
