"""Routes the events of a simulation to the checkers.

A checker is a small class that verifies one invariant of docs/develop/consensus.md. It raises `Violation` in the step
that breaks the invariant, so the cause is at the end of the trace.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from quorate.consensus.ledger.commands import decode_entry
from tests.simulation.checkers.agreement import AgreedVoters
from tests.simulation.checkers.calls import (
    AnswersAreTrue,
    BlocksOnce,
    CallOutcome,
    CallRecord,
    EachCallEndsOnce,
    ReadsSeeTheCommitted,
)
from tests.simulation.checkers.ledger import ClaimsModel, ExecutedStays, KeysOnce, NotedOnce, SessionsModel
from tests.simulation.checkers.raft import (
    CommittedStays,
    Counters,
    Observed,
    OldLeadersStepDown,
    OneHistory,
    OneLeaderPerTerm,
    OneMembershipChange,
    SyncBeforeSend,
    Violation,
    observe,
)

if TYPE_CHECKING:
    from quorate.consensus.ledger.machine import Applied
    from tests.simulation.machines.node import SimNode
    from tests.simulation.runs.cluster import Cluster

DISK_BYTES_MAX = 8 << 20
INBOX_MAX = 20_000
LOG_ENTRIES_MAX = 20_000


class EqualStates:
    """I4, second half: the same index is the same entry, the same answers and the same hash on every node."""

    name = "I4"

    def __init__(self) -> None:
        self.hashes: dict[int, bytes] = {}
        self.end = 0

    def applied(self, node: SimNode, index: int) -> bool:
        """Compare the node's state hash with the others'. Return True if it is the first to apply this entry."""
        state = node.ledger.hash
        known = self.hashes.get(index)
        if known is None:
            self.hashes[index] = state
            self.end = max(self.end, index)
            return True
        if known != state:
            raise Violation(self.name, f"the state of {node.name} after entry {index} differs from the others'")
        return False


class Checkers:
    """All checkers of one run. The nodes, the network and the workload report their events here."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.observed: dict[str, Observed] = {}
        self.leaders, self.history = OneLeaderPerTerm(), OneHistory()
        self.old_leaders = OldLeadersStepDown()
        sync_always = not cluster.plan.interval
        self.committed = CommittedStays(self.observed, sync_always=sync_always)
        self.counters, self.durability = Counters(), SyncBeforeSend(sync_always=sync_always)
        self.group = OneMembershipChange(self.committed)
        self.voters = AgreedVoters(cluster.founders)
        self.states = EqualStates()
        sessions = SessionsModel()
        self.noted, self.executed = NotedOnce(), ExecutedStays()
        self._ledger_checkers = (sessions, KeysOnce(), ClaimsModel(sessions), self.executed, self.noted)
        self.calls = EachCallEndsOnce()
        self.answers = AnswersAreTrue(self.noted)
        self.reads, self.blocks = ReadsSeeTheCommitted(), BlocksOnce()
        self._effects: set[tuple[int, int]] = set()  # (proposer, seq) of entries that took effect
        self.effects = 0

    # -- nodes

    def started(self, node: SimNode) -> None:
        if self._cluster.plan.interval and node.may_have_lost_entries:
            self.durability.forget_entries(node.name)
        self.durability.started(node)
        observed = self.observed.setdefault(node.name, Observed())
        observed.terms.clear()  # check the recovered log again from its start
        observed.groups.clear()
        observed.end = 0
        self._observe(node, observed, starting=True)

    def wiped(self, node: SimNode) -> None:
        """Forget the votes and acknowledgments of a node whose disk was replaced."""
        self.durability.forget(node.name)
        self.leaders.forget(node.name)
        self.committed.forget(node.name)

    def crashed(self, node: SimNode) -> None:
        for record in self.calls.crashed(node.name):
            record.outcome, record.ended_s = CallOutcome.LOST, self._cluster.timeline.now_s
            self._cluster.workload.lost(record)
        observed = self.observed.get(node.name)
        if observed is not None and observed.life == node.lives and node.has_replica():
            self._observe(node, observed)

    def stopped_without_cause(self, node: SimNode, error: BaseException) -> None:
        if isinstance(error, Violation):
            raise error
        raise Violation("I17", f"{node.name} stops without a cause: {type(error).__name__}: {error}") from error

    def stepped(self, node: SimNode) -> None:
        observed = self.observed[node.name]
        self._observe(node, observed)
        self.old_leaders.stepped(node, observed)
        self.calls.stepped(node)

    def _observe(self, node: SimNode, observed: Observed, *, starting: bool = False) -> None:
        change = observe(node, observed)
        if change is None:
            return
        if change.cut_from is not None and not starting:
            self.durability.cut(node.name, change.cut_from, observed.terms.get(change.cut_from - 1, 0))
        self.history.stepped(change)
        if node.up:  # a node that crashed in mid-step may have inconsistent counters
            self.voters.stepped(change)
            self.leaders.stepped(change)
            self.committed.stepped(change)
            self.counters.stepped(change)
            self.group.stepped(change)

    def sent(self, sender: str, receiver: str, message: dict[str, Any]) -> None:
        if sender not in self.observed or self._cluster.is_forked:
            return
        node = self._cluster.nodes[sender]
        kind = message["type"]
        if kind == "response_vote":
            self.leaders.voted(sender, receiver, message["term"])
        elif kind == "request_vote":
            self.leaders.voted(sender, sender, message["term"])
        elif kind == "append_entries":
            self.committed.commit_announced(node, message["commit_index"])
        self.durability.sent(node, message)

    # -- the ledger

    def applied(self, node: SimNode, entry: bytes, term: int, applied: Applied) -> None:
        index = node.replica.raft.library.last_applied + 1
        if not self.states.applied(node, index) or applied.answers is None:
            return
        identity = (applied.proposer, applied.seq)
        if identity in self._effects:
            return  # a duplicate entry only repeats the first one's answers
        self._effects.add(identity)
        self.effects += 1
        for command, answer in zip(decode_entry(entry).commands, applied.answers, strict=True):
            for checker in self._ledger_checkers:
                checker.committed(index, command, answer)

    # -- calls

    def call_began(self, record: CallRecord) -> None:
        record.noted_before = len(self.noted.positions)
        record.executed_before = len(self.executed.outcomes)
        self.calls.began(record)

    def call_ended(self, node: SimNode, record: CallRecord) -> None:
        self.calls.ended(record)
        self.answers.ended(record)
        self.reads.ended(record, len(node.ledger.tally.positions), len(node.ledger.executed))
        self.blocks.ended(record)

    # -- the end of the run, after all faults have ended

    def is_healed(self, probes: list[CallRecord]) -> bool:
        return all(probe.outcome is CallOutcome.COMMITTED for probe in probes) and not self.calls.still_open()

    def healed(self, probes: list[CallRecord]) -> None:
        cluster = self._cluster
        for probe in probes:
            if probe.outcome is not CallOutcome.COMMITTED:
                raise Violation("I16", f"{probe.node} does not answer after healing: {probe.outcome.value} {probe.why}")
        for record in self.calls.still_open():
            raise Violation("I16", f"call {record.id} ({record.what}) of {record.node} is open after healing")
        self.answers.healed()
        self.blocks.healed()
        self.voters.healed(cluster.live())
        members = [cluster.nodes[name] for name in cluster.group() if cluster.nodes[name].up]
        for node in members:
            self._check_replica(node)
        applied = [node.replica.raft.library.last_applied for node in members]
        if max(applied) - min(applied) > 50:
            raise Violation("I16", f"replicas are at {applied} after healing")

    def _check_replica(self, node: SimNode) -> None:
        ledger = node.ledger
        if node.ledger.tally.doubled:
            raise Violation("I8", f"calls {node.ledger.tally.doubled} took effect twice at {node.name}")
        for record in self.answers.records:
            if (
                record.outcome is CallOutcome.COMMITTED
                and node.ledger.tally.positions.get(record.number) != record.answer
            ):
                raise Violation("I6", f"call {record.number}, answered {record.answer}, is not so at {node.name}")
        behind = node.replica.raft.library.last_applied < self.committed.end
        for key, outcome in self.executed.outcomes.items():
            if ledger.executed.outcome(key) != outcome and not (behind and key not in ledger.executed):
                raise Violation("I11", f"key {key} ended as {outcome}, {node.name} says {ledger.executed.outcome(key)}")
        if node.disk.used_bytes() > DISK_BYTES_MAX:
            raise Violation("I17", f"the files of {node.name} have grown to {node.disk.used_bytes()} bytes")
        if len(node.storage.journal) > LOG_ENTRIES_MAX:
            raise Violation("I17", f"{node.name} keeps {len(node.storage.journal)} entries in memory")
