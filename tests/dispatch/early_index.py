"""Records that a partition's owner indexes from its own delivery reports: their scenarios and mutants."""

from quorate.cluster.node.dispatch.index import early_records
from quorate.cluster.node.dispatch.index.early_records import EarlyRecords
from quorate.cluster.node.dispatch.index.partition import Partition
from tests.dispatch.mutant import Mutant
from tests.dispatch.scenario import PLAIN, Scenario, Submit

EARLY = "committed too early"
_accept, _progress = EarlyRecords.accept, Partition.progress


def _trickle(own_writes, lost_writes=0.0):
    submits = [Submit(PLAIN, at_s=0.5 + 0.2 * (number // 3), run_s=0.005) for number in range(30)]
    return lambda seed: Scenario(
        seed=seed, submits=submits, nodes=1, partitions=1, own_writes=own_writes, lost_writes=lost_writes
    )


def _accept_across_gaps(self, rows, wall_ms):
    self.indexed = max(self.indexed, rows[0][1])
    self.scanned = self.indexed
    return _accept(self, rows, wall_ms)


def _progress_of_the_index(self, now, **options):
    scanned, self.early.scanned = self.early.scanned, self.position
    try:
        return _progress(self, now, **options)
    finally:
        self.early.scanned = scanned


EARLY_MUTANTS = {
    "an-early-record-may-leave-a-gap": Mutant((EarlyRecords, "accept", _accept_across_gaps), EARLY, _trickle(0.7)),
    "early-records-are-not-verified": Mutant((early_records, "_hashes", lambda *_: {}), EARLY, _trickle(1.0, 0.2)),
    "a-commit-passes-the-scan": Mutant((Partition, "progress", _progress_of_the_index), EARLY, _trickle(1.0, 0.2)),
}
