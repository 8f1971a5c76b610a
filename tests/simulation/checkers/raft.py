"""Checkers of the Raft invariants in docs/develop/consensus.md: terms, entries, commits and durability.

After each step of a node, `observe` computes a `Change` from its previous state, which keeps the checks cheap. Each
checker keeps its own record of what was sent, logged and synced.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from quorate.consensus.raft.membership import MEMBERSHIP, decode_membership_change
from quorate.consensus.raft.term_history import TERM_STEP

if TYPE_CHECKING:
    from tests.simulation.machines.node import SimNode

Entry = tuple[bytes, int, int]  # command, index, term
GroupRecord = tuple[int, tuple[str, ...], tuple[str, ...]]  # index, before, after
OLD_LEADER_S = 3.0  # a leader steps down after 0.4 s without a quorum, but delayed messages can extend that
TERMS_MAX = 100  # in a run of 72 s; the busiest runs reach half of this


class Violation(Exception):
    """An invariant was violated. `invariant` is its ID in docs/develop/consensus.md."""

    def __init__(self, invariant: str, what: str) -> None:
        super().__init__(f"{invariant} is broken: {what}")
        self.invariant = invariant


@dataclass(slots=True)
class Observed:
    """A node's Raft state after its last step. `terms` maps log index to term, and is kept across restarts."""

    life: int = 0
    term: int = 0
    leads: bool = False
    commit: int = 0
    applied: int = 0
    first: int = 1
    end: int = 0
    synced: int = 0
    terms: dict[int, int] = field(default_factory=dict)
    groups: list[GroupRecord] = field(default_factory=list)  # membership changes in the log


@dataclass(slots=True, kw_only=True)
class Change:
    """What changed in one step of a node."""

    node: SimNode
    now: Observed
    became_leader: bool
    committed: list[tuple[int, int]]  # (index, term) of the entries that this node newly considers committed
    added: list[Entry]
    before_added: int | None  # the term of the entry before the first of `added`
    cut_from: int | None


class OneLeaderPerTerm:
    """I1: a term has at most one leader, and no node votes twice in a term."""

    name = "I1"

    def __init__(self) -> None:
        self._leaders: dict[int, str] = {}
        self._votes: dict[tuple[int, str], str] = {}
        self._voters: dict[tuple[int, str], set[str]] = {}  # (term, candidate) -> who voted for it

    def stepped(self, change: Change) -> None:
        if not change.became_leader:
            return
        term, name = change.now.term, change.node.name
        if self._leaders.setdefault(term, name) != name:
            raise Violation(self.name, f"{name} and {self._leaders[term]} both lead term {term}")
        members = change.node.replica.raft.library.members
        voters = (self._voters.get((term, name), set()) | {name}) & set(members)
        if 2 * len(voters) <= len(members):
            raise Violation(
                self.name, f"{name} leads term {term} by the votes of {sorted(voters)} of {sorted(members)}"
            )

    def forget(self, name: str) -> None:
        """Forget the votes of a wiped node. If that did harm, it would show as two leaders in a term."""
        for vote in [vote for vote in self._votes if vote[1] == name]:
            del self._votes[vote]

    def voted(self, voter: str, candidate: str, term: int) -> None:
        self._voters.setdefault((term, candidate), set()).add(voter)
        if self._votes.setdefault((term, voter), candidate) != candidate:
            first = self._votes[(term, voter)]
            raise Violation(self.name, f"{voter} votes for {first} and for {candidate} in term {term}")


class OldLeadersStepDown:
    """A leader that has lost its quorum steps down soon, and pre-votes keep the number of terms low."""

    name = "I1"

    def __init__(self) -> None:
        self.newest_term = 0
        self._newest_since_s = 0.0

    def stepped(self, node: SimNode, observed: Observed) -> None:
        now_s = node.cluster.timeline.now_s
        if observed.leads and observed.term > self.newest_term:
            self.newest_term, self._newest_since_s = observed.term, now_s
            if observed.term % TERM_STEP > TERMS_MAX:
                raise Violation("I17", f"{node.name} leads term {observed.term} after {now_s:.0f} s")
        elif observed.leads and observed.term < self.newest_term:
            for_s = now_s - max(self._newest_since_s, node.awake_since_s)
            if for_s > OLD_LEADER_S:
                raise Violation(
                    self.name,
                    f"{node.name} leads term {observed.term} {for_s:.1f} s after term {self.newest_term} began",
                )


class OneHistory:
    """I2, log matching: entries with the same index and term have the same command and the same predecessors."""

    name = "I2"

    def __init__(self) -> None:
        self._known: dict[tuple[int, int], tuple[bytes, int | None]] = {}

    def stepped(self, change: Change) -> None:
        before = change.before_added
        for command, index, term in change.added:
            known = self._known.get((index, term))
            if known is None:
                self._known[(index, term)] = (command, before)
            elif known[0] != command:
                raise Violation(self.name, f"entry {index} of term {term} is another command at {change.node.name}")
            elif known[1] is None:
                self._known[(index, term)] = (command, before)
            elif before is not None and known[1] != before:
                raise Violation(self.name, f"entry {index} of term {term} follows another past at {change.node.name}")
            before = term


class CommittedStays:
    """I3: only one entry is ever committed at an index, a quorum has it on disk, and every later leader has it."""

    name = "I3"

    def __init__(self, observed: dict[str, Observed], *, sync_always: bool) -> None:
        self._observed, self._sync_always = observed, sync_always
        self._wiped: dict[str, Observed] = {}  # the state of nodes just before their disk was replaced
        self.terms: dict[int, int] = {}  # index -> term of the committed entry
        self._known_in: dict[int, int] = {}  # index -> term of the first node to report the commit
        self.end = 1
        self._announced = 1  # the highest commit index that a leader has sent to a follower

    def stepped(self, change: Change) -> None:
        now = change.now
        for index, term in change.committed:
            known = self.terms.get(index)
            if known is None:
                self.terms[index] = term
                self._known_in[index] = now.term
                if now.leads:
                    self._check_majority(change.node, index, term, now.synced)
            elif known != term:
                raise Violation(
                    self.name,
                    f"entry {index} is committed in term {known} and, says {change.node.name}, in term {term}",
                )
            self.end = max(self.end, index)
        if change.became_leader:
            self._check_leader(change.node.name, now)

    def _check_leader(self, name: str, now: Observed) -> None:
        """Check that a new leader has the last committed entry. By I2, it then has all earlier ones."""
        index = self.end
        while index >= now.first and self._known_in.get(index, 0) > now.term:
            index -= 1
        if index in self.terms and index >= now.first and now.terms.get(index) != self.terms[index]:
            raise Violation(
                self.name, f"{name} leads term {now.term} without entry {index}, committed in term {self.terms[index]}"
            )

    def commit_announced(self, leader: SimNode, commit_index: int) -> None:
        """Check a commit index at the moment it is sent, in mid-step: a quorum must already have it on disk."""
        journal = leader.storage.journal
        first = journal[0][1]
        for index in range(max(self._announced + 1, first), commit_index + 1):
            self._check_majority(leader, index, journal[index - first][2], journal.synced_index)
        self._announced = max(self._announced, commit_index)

    def _check_majority(self, leader: SimNode, index: int, term: int, synced: int) -> None:
        if not self._sync_always:
            return
        raft = leader.replica.raft
        # The membership may have changed since the leader counted, even within this step, so try each membership since
        # the entry.
        groups = list(dict.fromkeys(raft.members_at(at) for at in range(leader.storage.journal[-1][1], index - 1, -1)))
        for members in groups:
            holders = {name for name in members if self._holds(name, index, term)} - {leader.name}
            if leader.name in members and synced >= index:
                holders.add(leader.name)
            if 2 * len(holders) > len(members):
                return
        raise Violation(
            "I5",
            f"{leader.name} commits entry {index} of term {term}, of {sorted(groups[0])} only {sorted(holders)} have it on disk; "
            f"groups since: {groups}",
        )

    def _holds(self, name: str, index: int, term: int) -> bool:
        """Return whether the node has the entry on disk, or had it before a wipe while its ack was in flight."""
        return any(
            observed is not None
            and (observed.first > index or (observed.terms.get(index) == term and observed.synced >= index))
            for observed in (self._observed.get(name), self._wiped.get(name))
        )

    def forget(self, name: str) -> None:
        if name in self._observed:
            self._wiped[name] = self._observed.pop(name)


class Counters:
    """I4, first half: the commit index never decreases within a process or passes the end of the log.

    In addition, only committed entries are applied.
    """

    name = "I4"

    def __init__(self) -> None:
        self._last: dict[str, tuple[int, int, int]] = {}

    def stepped(self, change: Change) -> None:
        now, name = change.now, change.node.name
        life, commit, applied = self._last.get(name, (0, 0, 0))
        if life == now.life and now.commit < commit:
            raise Violation(self.name, f"the commit index of {name} falls from {commit} to {now.commit}")
        if life == now.life and now.applied < applied:
            raise Violation(self.name, f"{name} unapplies: {applied} to {now.applied}")
        if now.commit > now.end:
            raise Violation(self.name, f"{name} has committed {now.commit}, its log ends at {now.end}")
        if now.applied > now.commit:
            raise Violation(self.name, f"{name} has applied {now.applied}, committed is {now.commit}")
        self._last[name] = (now.life, now.commit, now.applied)


class SyncBeforeSend:
    """I5: a node syncs before it acknowledges or votes. I15: a restart loses no acknowledged entry and no term."""

    name = "I5"

    def __init__(self, *, sync_always: bool) -> None:
        self._sync_always = sync_always
        self._acknowledged: dict[str, tuple[int, int]] = {}  # node -> (index, term) of the furthest acknowledged entry
        self._highest_term_sent: dict[str, int] = {}

    def sent(self, node: SimNode, message: dict[str, Any]) -> None:
        journal = node.storage.journal
        kind = message["type"]
        if kind == "next_node_idx" and message["success"]:
            index = message["next_node_idx"] - 1
            if self._sync_always and index > journal.synced_index:
                raise Violation(
                    self.name, f"{node.name} acknowledges entry {index}, its disk ends at {journal.synced_index}"
                )
            position = index - journal[0][1]
            if 0 <= position < len(journal):
                term = journal[position][2]
                if (term, index) > tuple(reversed(self._acknowledged.get(node.name, (0, 0)))):
                    self._acknowledged[node.name] = (index, term)
        elif kind in ("response_vote", "request_vote") and journal.getCurrentTerm() < message["term"]:
            raise Violation(self.name, f"{node.name} speaks in term {message['term']}, its disk knows an older one")
        if kind in ("response_vote", "request_vote", "next_node_idx", "append_entries"):
            self._highest_term_sent[node.name] = max(self._highest_term_sent.get(node.name, 0), message["term"])

    def forget(self, name: str) -> None:
        self.forget_entries(name)
        self._highest_term_sent.pop(name, None)

    def forget_entries(self, name: str) -> None:
        """Forget acknowledged entries, which `--sync interval` may lose in a power cut. Votes are always synced."""
        self._acknowledged.pop(name, None)

    def cut(self, name: str, first_gone: int, term_before: int) -> None:
        index, _ = self._acknowledged.get(name, (0, 0))
        if index >= first_gone:
            self._acknowledged[name] = (first_gone - 1, term_before)

    def started(self, node: SimNode) -> None:
        journal = node.storage.journal
        index, term = self._acknowledged.get(node.name, (0, 0))
        first, (_, end, end_term) = journal[0][1], journal[-1]
        if index > end and end_term <= term:
            raise Violation(
                "I15",
                f"{node.name} had acknowledged entry {index} of term {term}, its log now ends at {end} of {end_term}",
            )
        if first <= index <= end and journal[index - first][2] < term:
            raise Violation(
                "I15", f"{node.name} had acknowledged entry {index} of term {term}, now it holds an older one"
            )
        if node.replica.raft.library.term < self._highest_term_sent.get(node.name, 0):
            raise Violation(
                "I15",
                f"{node.name} spoke in term {self._highest_term_sent[node.name]} and starts in term {node.replica.raft.library.term}",
            )


class OneMembershipChange:
    """I14: a leader's log has at most one uncommitted membership change, and the last change defines its group."""

    name = "I14"

    def __init__(self, committed: CommittedStays) -> None:
        self._committed = committed

    def stepped(self, change: Change) -> None:
        now, name = change.now, change.node.name
        if not now.leads or not now.groups:
            return
        pending = [index for index, _, _ in now.groups if index > self._committed.end]
        if len(pending) > 1:
            raise Violation(self.name, f"the log of leader {name} has open group changes at {pending}")
        index, _, after = now.groups[-1]
        members = change.node.replica.raft.library.members
        if index >= now.first and sorted(members) != sorted(after):
            raise Violation(self.name, f"{name} counts {sorted(members)}, its log says {sorted(after)}")


def observe(node: SimNode, before: Observed) -> Change | None:
    """Update `before` to the node's current state and return the change, or None if there is none."""
    raft, journal = node.replica.raft, node.storage.journal
    term, leads, commit, applied = (
        raft.library.term,
        raft.library.is_leader(),
        raft.library.commit_index,
        raft.library.last_applied,
    )
    first, (_, end, end_term) = journal[0][1], journal[-1]
    synced = journal.synced_index
    same_log = first == before.first and end == before.end and before.terms.get(end) == end_term
    if (
        same_log
        and commit == before.commit
        and term == before.term
        and leads == before.leads
        and applied == before.applied
        and synced == before.synced
        and node.lives == before.life
    ):
        return None
    became_leader = leads and not (before.leads and before.term == term and before.life == node.lives)
    added: list[Entry] = []
    cut_from, before_added = None, None
    if not same_log or node.lives != before.life:
        cut_from, added, before_added = _compare_logs(journal, before, first, end)
    committed = []
    if commit != before.commit or before.life != node.lives:
        start = max(before.commit if before.life == node.lives else 0, first - 1)
        committed = [(index, journal[index - first][2]) for index in range(start + 1, min(commit, end) + 1)]
    before.life, before.term, before.leads, before.commit = node.lives, term, leads, commit
    before.applied, before.first, before.end, before.synced = applied, first, end, synced
    return Change(
        node=node,
        now=before,
        became_leader=became_leader,
        committed=committed,
        added=added,
        before_added=before_added,
        cut_from=cut_from,
    )


def _compare_logs(journal: Any, observed: Observed, first: int, end: int) -> tuple[int | None, list[Entry], int | None]:
    """Update `observed` from the journal. Return (first removed index, new entries, term of the entry before them)."""
    terms = observed.terms
    agree = min(observed.end, end)
    while agree >= first and terms.get(agree) != journal[agree - first][2]:
        agree -= 1
    cut_from = None
    if agree < observed.end:
        cut_from = max(agree + 1, first)
        for index in range(agree + 1, observed.end + 1):
            terms.pop(index, None)
        while observed.groups and observed.groups[-1][0] > agree and observed.groups[-1][0] >= first:
            observed.groups.pop()
    start = max(agree + 1, first)
    added = list(journal[start - first :])
    before_added = journal[start - first - 1][2] if start > first else None
    for command, index, term in added:
        terms[index] = term
        if command[:1] == MEMBERSHIP and (change := decode_membership_change(command)) is not None:
            observed.groups.append((index, change.before, change.after))
    if len(terms) > 2 * (end - first) + 4000:
        for index in [known for known in terms if known < first - 1000]:
            del terms[index]
    return cut_from, added, before_added
