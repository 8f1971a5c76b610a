"""The last fault of a run: all nodes but one voter come back from old copies of their disks.

The copies can form a quorum and fork the log, which breaks most invariants. So this follows the other checks, and
checks only I20: the current voter keeps every entry that it knew to be committed.
"""

from random import Random

from tests.simulation.checkers.raft import Violation

SEALED_S = 3.0  # by then, later flushes have stored the commit index


class OldCopies:
    def __init__(self, cluster):
        self._cluster = cluster
        self._rng = Random(f"{cluster.plan.seed}/copies")
        self._disks = {}

    def copy_disks(self):
        self._disks = {name: node.disk.copy() for name, node in self._cluster.nodes.items()}

    def put_back(self, grow_log, head_start_s=None):
        """Stop the healed cluster, and restart it with the copies. `grow_log(leader, count)` adds entries to a log.

        The current voter starts `head_start_s` after the others.
        """
        cluster, rng = self._cluster, self._rng
        voter = rng.choice([node for node in cluster.live() if node.name in cluster.group()])
        is_graceful = rng.random() < 0.5
        known = voter.replica.raft.library.last_applied, dict(voter.ledger.tally.positions)
        cluster.is_forked = True
        if is_graceful:
            voter.run_as_node(voter.replica.close)
        else:
            self._advance(SEALED_S)
        voter.crash(power=not is_graceful and not cluster.plan.interval and rng.random() < 0.5)
        others = [node for node in cluster.nodes.values() if node is not voter]
        for node in others:
            node.crash(power=False)
        for node in others:
            if node.name in self._disks:
                node.disk = self._disks[node.name]
                node.start()
        head_start_s = rng.choice((0, 0, 2, 6)) if head_start_s is None else head_start_s
        for _ in range(head_start_s):
            self._advance(1.0)
            if (leader := cluster.leader()) is not None:  # far enough that it may have to send a snapshot
                leader.run_as_node(lambda leader=leader: grow_log(leader, known[0] // 3))
        voter.start()
        self._advance(4.0)
        for node in others:
            node.retire()
        self._check(voter, *known)

    def _check(self, voter, index, positions):
        voter.crash(power=False)
        voter.start()
        self._advance(1.0)
        applied = voter.replica.raft.library.last_applied
        lost = [
            number for number, position in positions.items() if voter.ledger.tally.positions.get(number) != position
        ]
        if not voter.up or applied < index or lost:
            raise Violation(
                "I20",
                f"{voter.name} had applied {index} entries. Beside old copies, it has applied {applied} and lost "
                f"{len(lost)} calls; it stopped with {voter.stop_reason!r}",
            )

    def _advance(self, seconds):
        self._cluster.timeline.run_until(self._cluster.timeline.now_s + seconds)
