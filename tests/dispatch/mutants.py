"""Deliberate faults in the dispatching code. Each removes one rule, and the simulation must notice."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import Any

from quorate.cluster.node.dispatch import commits, delivery, order_confirmation
from quorate.cluster.node.dispatch.delivery import Delivery
from quorate.cluster.node.dispatch.holds import filling
from quorate.cluster.node.dispatch.holds.this_node import InFlight
from quorate.cluster.node.dispatch.index.index import Index
from quorate.cluster.node.dispatch.index.partition import Partition
from quorate.cluster.node.dispatch.loans import outgoing_loans
from quorate.cluster.node.dispatch.ordering import Ordering
from quorate.cluster.node.dispatch.sweep.copies import Copies
from quorate.cluster.node.lifecycle.record_classifier import RecordClassifier
from quorate.cluster.node.ordering.key_list import KeyList
from quorate.cluster.node.ordering.task_order import confirm
from quorate.cluster.values.formats.checkpoint import Checkpoint
from quorate.cluster.values.log.records import RawRecords, RecordOrigin
from quorate.executor import Batch
from quorate.executor.scheduling import backlog
from quorate.executor.scheduling.capacity.outages import Outages
from tests.dispatch import scenario
from tests.dispatch.clock_steps import CLOCK_MUTANTS
from tests.dispatch.debouncing_scenarios import DEBOUNCING_MUTANTS
from tests.dispatch.dependencies import DEPENDENCY_MUTANTS
from tests.dispatch.early_index import EARLY_MUTANTS
from tests.dispatch.guest_mutants import GUEST_MUTANTS
from tests.dispatch.handing_on import HAND_ON_MUTANTS
from tests.dispatch.kafka import Scanner
from tests.dispatch.key_holders import KEY_MUTANTS
from tests.dispatch.lifecycle_mutants import LIFECYCLE_MUTANTS
from tests.dispatch.limit_mutants import LIMIT_MUTANTS
from tests.dispatch.limit_pausing import PAUSING_MUTANTS
from tests.dispatch.mutant import Mutant
from tests.dispatch.progress_mutants import PROGRESS_MUTANTS
from tests.dispatch.scenario import Scenario
from tests.dispatch.successes import GATHERING_MUTANTS
from tests.dispatch.task_logs import LOG_MUTANTS

_start_copies, _events, _take, _checkpoint = Copies.start, RecordClassifier.events, Index.take, Partition._checkpoint
_admit, _head, _assign = Delivery.admit, Ordering._head, Scanner.assign
_MISS_STALE_RECORDS = delivery, "_is_stale", lambda *_: False  # as the ledger check does while its replica lags


def _borrowing(seed: int) -> Scenario:
    return Scenario(seed=seed, submits=[scenario.Submit(scenario.SPECIAL)] * 30, nodes=2, non_voters=1, partitions=1)


def _copying(seed: int) -> Scenario:
    return replace(scenario.short("copy"), seed=seed)


def _after_an_outage(seed: int) -> Scenario:
    whole = scenario.outage(seed)
    handlers = {scenario.PLAIN: {"batch": Batch(size=4, wait_s=0.05)}}
    return replace(whole, submits=whole.submits[:12], handlers=handlers, called_by_s=float("inf"), checks_recovery=True)


def _keep_committing(self: Scanner, grants: Any) -> None:
    """Go on committing the last offset of a partition that has moved to another node."""
    former = vars(self).setdefault("former", [])
    former += [each for number, each in self._owned.items() if number not in grants]
    _assign(self, grants)
    for each in former:
        self._commit(each, is_last=False)


def _complete_before_copy(self: Copies, origin: RecordOrigin, offsets: Any, *records: Any) -> None:
    _start_copies(self, origin, offsets, *records)
    self._index.remove(origin, offsets)


def _ignore_claims(self: RecordClassifier, records: RawRecords, claims: Any) -> Any:
    return _events(self, records, {})


def _dead_letter_without_a_claim(self: RecordClassifier, *arguments: Any) -> Any:
    [event] = _events(self, *arguments)
    records = [each._replace(needs_claim=False) if each.disposal else each for each in event.records]
    return [replace(event, records=records)]


def _suspect_only_the_head(self: Index, *arguments: Any) -> RawRecords | None:
    records = _take(self, *arguments)
    return records and records._replace(suspect_below=min(records.suspect_below, 30))


def _checkpoint_only_waiting(self: Partition) -> Checkpoint:
    checkpoint = _checkpoint(self)
    return checkpoint._replace(queues=[one for one in checkpoint.queues if self.subqueues[one.queue].waiting])


def _oldest_waiting(self: Partition) -> int:
    return min((line.open.min() for line in self.subqueues.values() if line.waiting), default=self.position)


def _forget_lent_keys(self: Delivery, records: RawRecords, *, is_lending: bool) -> Any:
    keys, self._outgoing._keys = self._outgoing._keys, type(self._outgoing._keys)()
    try:
        return _admit(self, records, is_lending=is_lending)
    finally:
        self._outgoing._keys = keys


def _lend_running_keys(self: Delivery, records: RawRecords, *, is_lending: bool) -> Any:
    return _admit(self, records, is_lending=False)


def _complete_returned(self: outgoing_loans.OutgoingLoans, lent: Any, keys: dict[int, int]) -> None:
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


def _finish_sorted(self: Index, overflow: Any, wanted: Any, *rest: Any, sort: Any = Index.sort_overflow) -> None:
    sort(self, overflow, wanted, *rest)
    self.partitions[overflow.origin.assignment].open -= wanted


EARLY, TWICE = "committed too early", "started twice"
MUTANTS = LIFECYCLE_MUTANTS | {
    "original-completes-before-its-copy": Mutant((Copies, "start", _complete_before_copy), EARLY, _copying),
    "commit-passes-running-tasks": Mutant((Partition, "oldest", property(_oldest_waiting)), EARLY, scenario.contended),
    "checkpoint-omits-running-tasks": Mutant((Partition, "_checkpoint", _checkpoint_only_waiting), EARLY, _copying),
    "commit-passes-tasks-sorted-out-of-the-overflow": Mutant(
        (Index, "sort_overflow", _finish_sorted), EARLY, scenario.tenants
    ),
    "returned-loan-completes": Mutant(
        (outgoing_loans.OutgoingLoans, "_take_back", _complete_returned), EARLY, _borrowing
    ),
    "rescan-reruns-failed-attempts": Mutant(
        [(RecordClassifier, "events", _ignore_claims), _MISS_STALE_RECORDS],
        "failed attempt ran again",
        scenario.rescanned,
    ),
    "handover-does-not-wait-for-claims": Mutant(
        (commits.Commits, "_may_hand_over", lambda *_: True), TWICE, scenario.contended
    ),
    "handover-ignores-loans": Mutant(
        (outgoing_loans.OutgoingLoans, "keys_from", lambda *_: []), TWICE, scenario.lending_at_handover
    ),
    "second-record-of-a-lent-key-starts": Mutant((Delivery, "admit", _forget_lent_keys), TWICE, scenario.lending),
    "second-record-of-a-running-key-is-lent": Mutant(
        (Delivery, "admit", _lend_running_keys), TWICE, scenario.contended
    ),
    "loan-completes-before-the-replica-knows": Mutant(
        (outgoing_loans, "unrecorded", lambda *_: set()), TWICE, scenario.lending
    ),
    "only-the-head-is-suspected": Mutant(
        (Index, "take", _suspect_only_the_head), "deaths not counted", scenario.poison
    ),
    "a-claim-releases-the-successor": Mutant((Ordering, "_head", _overtake_failed), "out of order", scenario.ordered),
    "unconfirmed-key-starts": Mutant((Ordering, "_head", _start_unconfirmed), "out of order", scenario.abandoned),
    "stored-key-is-never-confirmed": Mutant(
        (order_confirmation, "confirm", lambda _: confirm([])), "never drained", scenario.abandoned
    ),
    "an-outage-is-a-bad-task": Mutant((Outages, "batch_failed", lambda *_: False), "too slow", scenario.outage),
    "an-outage-never-ends": Mutant((Outages, "call_succeeded", lambda *_: False), "not recovered", _after_an_outage),
    "former-owner-completes": Mutant(
        [(Scanner, "assign", _keep_committing), (Scanner, "commit_again", lambda _: None)],
        "never drained",
        scenario.contended,
    ),
    "a-stale-record-is-dead-lettered": Mutant(
        [(RecordClassifier, "events", _dead_letter_without_a_claim), _MISS_STALE_RECORDS],
        "wrong outcome",
        scenario.renamed_twice,
    ),
    "a-release-is-a-setback": Mutant(
        (backlog, "setbacks", lambda task: task.attempt - 1 - task.answered), "too slow", scenario.released_batches
    ),
    "a-batch-fills-under-its-claims": Mutant((filling, "GATHER_GAP_S", 60.0), "wrong outcome", scenario.large_batch),
    "one-handler-takes-all-bytes": Mutant(
        (InFlight, "bytes_allowed", lambda self, handler: self._bytes_left), "started late", scenario.large_arguments
    ),
}
MUTANTS |= PROGRESS_MUTANTS | DEBOUNCING_MUTANTS | LIMIT_MUTANTS | CLOCK_MUTANTS | PAUSING_MUTANTS | GATHERING_MUTANTS
MUTANTS |= DEPENDENCY_MUTANTS | HAND_ON_MUTANTS | KEY_MUTANTS | GUEST_MUTANTS | EARLY_MUTANTS | LOG_MUTANTS
