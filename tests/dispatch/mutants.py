"""Deliberate faults in the dispatching code. Each removes one rule, and the simulation must notice."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Any, NamedTuple

from quorate.cluster.engine.dispatch import lender, ordering, tenant_limits, upkeep
from quorate.cluster.engine.dispatch.index import Index
from quorate.cluster.engine.dispatch.instructions import Copy, Instruction
from quorate.cluster.engine.dispatch.ordering import Ordering
from quorate.cluster.engine.dispatch.partition import Partition
from quorate.cluster.engine.dispatch.sweep import Sweep
from quorate.cluster.engine.dispatch.task_queues import TaskQueues
from quorate.cluster.engine.life.record_classifier import RecordClassifier
from quorate.cluster.engine.tables.key_list import KeyList
from quorate.cluster.engine.tables.task_order import confirm
from quorate.cluster.values.formats.checkpoint import Checkpoint
from quorate.cluster.values.log.records import RawRecords
from tests.dispatch import scenario
from tests.dispatch.scenario import Scenario


class Mutant(NamedTuple):
    """`change` is an attribute and its replacement. `symptom` starts the message of the invariant that must fail."""

    change: tuple[Any, str, Any]
    symptom: str
    scenario: Callable[[int], Scenario] = scenario.draw


_visit, _events, _take, _checkpoint = Sweep.visit, RecordClassifier.events, Index.take, Partition._checkpoint
_admit, _head = TaskQueues._admit, Ordering._head


def _borrowing(seed: int) -> Scenario:
    return Scenario(seed=seed, submits=[scenario.Submit(scenario.SPECIAL)] * 30, nodes=2, non_voters=1, partitions=1)


def _copying(seed: int) -> Scenario:
    return replace(scenario.short("copy"), seed=seed)


def _complete_before_copy(self: Sweep, *arguments: Any) -> list[Instruction]:
    instructions = _visit(self, *arguments)
    for each in instructions:
        if isinstance(each, Copy):
            self._index.remove(each.origin, each.offsets)
    return instructions


def _ignore_claims(self: RecordClassifier, records: RawRecords, claims: Any) -> Any:
    return _events(self, records, {})


def _suspect_only_the_head(self: Index, *arguments: Any) -> RawRecords | None:
    records = _take(self, *arguments)
    return records and records._replace(suspect_below=min(records.suspect_below, 30))


def _checkpoint_only_waiting(self: Partition) -> Checkpoint:
    checkpoint = _checkpoint(self)
    return checkpoint._replace(queues=[one for one in checkpoint.queues if self.subqueues[one.queue].waiting])


def _oldest_waiting(self: Partition) -> int:
    return min((line.open.min() for line in self.subqueues.values() if line.waiting), default=self.position)


def _forget_lent_keys(self: TaskQueues, records: RawRecords, *, is_lending: bool) -> Any:
    keys, self._lender.keys = self._lender.keys, type(self._lender.keys)()
    try:
        return _admit(self, records, is_lending=is_lending)
    finally:
        self._lender.keys = keys


def _lend_running_keys(self: TaskQueues, records: RawRecords, *, is_lending: bool) -> Any:
    return _admit(self, records, is_lending=False)


def _complete_returned(self: lender.Lender, lent: Any, keys: dict[int, int]) -> None:
    self._index.complete(lent.origin, list(keys))
    self._uncount(list(keys.values()))


def _head_among(self: Ordering, keys: Iterable[int]) -> int:
    listed = KeyList()
    listed.extend(keys)
    return _head(self, listed)


def _start_unconfirmed(self: Ordering, listed: KeyList) -> int:
    return _head_among(self, map(abs, listed))


def _overtake_failed(self: Ordering, listed: KeyList) -> int:
    return _head_among(self, (key for key in listed if not self._ledger.claims_among([abs(key)]))) or _head(
        self, listed
    )


EARLY, TWICE = "committed too early", "started twice"
MUTANTS = {
    "original-completes-before-its-copy": Mutant((Sweep, "visit", _complete_before_copy), EARLY, _copying),
    "commit-passes-running-tasks": Mutant((Partition, "oldest", property(_oldest_waiting)), EARLY, scenario.contended),
    "checkpoint-omits-running-tasks": Mutant((Partition, "_checkpoint", _checkpoint_only_waiting), EARLY, _copying),
    "returned-loan-completes": Mutant((lender.Lender, "_take_back", _complete_returned), EARLY, _borrowing),
    "rescan-reruns-failed-attempts": Mutant(
        (RecordClassifier, "events", _ignore_claims), "failed attempt ran again", scenario.rescanned
    ),
    "handover-does-not-wait-for-claims": Mutant(
        (upkeep.Upkeep, "_may_hand_over", lambda *_: True), TWICE, scenario.contended
    ),
    "handover-ignores-loans": Mutant((lender.Lender, "keys_from", lambda *_: []), TWICE, scenario.lending_at_handover),
    "second-record-of-a-lent-key-starts": Mutant((TaskQueues, "_admit", _forget_lent_keys), TWICE, scenario.lending),
    "second-record-of-a-running-key-is-lent": Mutant(
        (TaskQueues, "_admit", _lend_running_keys), TWICE, scenario.contended
    ),
    "loan-completes-before-the-replica-knows": Mutant(
        (lender, "unrecorded", lambda *_: set()), TWICE, scenario.lending
    ),
    "only-the-head-is-suspected": Mutant(
        (Index, "take", _suspect_only_the_head), "deaths not counted", scenario.poison
    ),
    "a-claim-releases-the-successor": Mutant((Ordering, "_head", _overtake_failed), "out of order", scenario.ordered),
    "unconfirmed-key-starts": Mutant((Ordering, "_head", _start_unconfirmed), "out of order", scenario.abandoned),
    "stored-key-is-never-confirmed": Mutant(
        (ordering, "confirm", lambda _: confirm([])), "never drained", scenario.abandoned
    ),
    "no-slot-awaits-a-tenant-limit": Mutant(
        (tenant_limits, "AWAIT_S", 0.0), "started late", scenario.limited_beside_long
    ),
}
