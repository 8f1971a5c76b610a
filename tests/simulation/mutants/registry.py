"""The mutants of the simulation. Each disables one fix, and the checkers must detect that (`--mutant NAME`).

The names are the IDs in docs/develop/consensus.md, "Defects in pysyncobj and their fixes"; a trailing letter marks a
variant. Those that start with I name the invariant that they break.

A mutant monkeypatches in pysyncobj's behavior or a naive one. Fixes that involve sockets, real files or pickles
cannot be simulated and have their own tests.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from tests.simulation.mutants import agreement, calls, disk, fan_out, raft


@dataclass(frozen=True, slots=True)
class Mutant:
    what: str  # how the repair is switched off
    switch_off: Callable[[], None]


def switch_off(name: str | None) -> None:
    """Apply a mutant to this process. This cannot be undone, so a process runs only one mutant."""
    if name is not None and name not in _OFF:
        _OFF.add(name)
        MUTANTS[name].switch_off()


_OFF: set[str] = set()


MUTANTS = {
    "A1": Mutant(
        "a snapshot message moves the commit index to the end of the own log", raft.snapshot_message_commits_own_log
    ),
    "A2": Mutant("a follower cuts behind prevLogIdx without a conflict", raft.cut_without_conflict),
    "A3": Mutant("acknowledgements of any term and link count", raft.acks_of_any_term),
    "A4": Mutant("a stored commit index is believed at a start", disk.stored_commit_index),
    "A5": Mutant("a snapshot behind the own commit index is installed", raft.old_snapshots_are_installed),
    "A7": Mutant("a second change of the group may begin at once", raft.changes_overlap),
    "A7b": Mutant("a restarted node takes the group of its snapshot, not of its log", raft.group_counts_when_applied),
    "A7c": Mutant("a change of the group is repeated after another one", calls.overtaken_changes_are_repeated),
    "A7d": Mutant("a change counts that was sent before the last one", raft.changes_of_lagging_proposers),
    "A7e": Mutant("the leader accepts a change that costs the quorum", raft.changes_ignore_absent_voters),
    "A8": Mutant("votes are counted, not voters", raft.votes_not_voters),
    "A9": Mutant("a stale leader is not told, and waits 30 s", raft.stale_leaders_are_not_notified),
    "A10": Mutant("no pre-vote", raft.no_pre_vote),
    "A11": Mutant("a barrier is answered without the log", calls.reads_without_the_log),
    "B1": Mutant("the log is not synced", disk.no_sync_of_the_log),
    "B1b": Mutant("acknowledgements leave before the flush", disk.acks_before_the_flush),
    "B1c": Mutant("the leader counts itself before its disk has it", disk.leader_counts_before_its_disk),
    "B1d": Mutant("the vote is not synced", disk.no_sync_of_the_vote),
    "B1e": Mutant("a snapshot is renamed unsynced", disk.no_sync_of_snapshots),
    "B2": Mutant("a dump newer than the log's head drops the log", disk.dump_drops_the_log),
    "B3": Mutant("compaction rewrites the log in place", disk.log_rewritten_in_place),
    "B3b": Mutant("segments are dropped below the newer snapshot", disk.log_reaches_back_to_the_newer_snapshot_only),
    "B5": Mutant("no checksums in any file", disk.no_checksums),
    "B6": Mutant("one vote slot is written", disk.one_vote_slot),
    "B7": Mutant("a full disk is overlooked", disk.a_full_disk_is_overlooked),
    "B10": Mutant("a node that may have forgotten what it acknowledged votes all the same", disk.forgetful_nodes_vote),
    "B10b": Mutant("a part of the log ends the catch-up", agreement.the_first_append_ends_the_catch_up),
    "B11": Mutant("a node does not record that it follows a leader", raft.following_is_no_vote),
    "C1": Mutant("nothing is proposed again", calls.nothing_is_proposed_again),
    "C2": Mutant("an unknown outcome is told as refused", calls.unknown_is_reported_as_refused),
    "C2b": Mutant("the ledger drops no duplicates", calls.repeats_take_effect_again),
    "C3": Mutant("ids begin again with each life", calls.call_ids_are_reused),
    "C5": Mutant("no deadlines", calls.no_deadlines),
    "C6": Mutant("a call is proposed after its deadline", calls.deadlines_are_seen_after_proposing),
    "D2": Mutant("a command that is refused raises", calls.a_refusal_raises),
    "G1": Mutant("a new node keeps the voters that it presumed", agreement.presumed_voters_are_kept),
    "G1b": Mutant(
        "a node that copies the log leads when it is the only voter", agreement.a_former_sole_voter_leads_from_its_past
    ),
    "G2": Mutant("nodes with different peers found a group", agreement.any_founders_are_accepted),
    "G3": Mutant("a node of another group is not ignored", agreement.identities_are_not_compared),
    "G4": Mutant("a node with the wrong founders may lead", agreement.overruled_nodes_lead),
    "G4b": Mutant("wrong founders are not repaired", agreement.wrong_founders_are_not_repaired),
    "I18": Mutant("a binding ends when its task finishes", fan_out.bindings_end_with_their_task),
    "I18b": Mutant("equal calls of a fan-out are not numbered", fan_out.equal_calls_are_not_numbered),
    "I20": Mutant("a restarted node has forgotten its commit index", disk.no_stored_commit_index),
    "I20b": Mutant("a snapshot of a fork is installed", raft.snapshots_of_forks_are_installed),
    "I20c": Mutant("a fork uses the same terms again", raft.no_terms_are_skipped),
    "E1": Mutant("one entry back a round, once for each message", raft.one_entry_back_a_round),
    "A6": Mutant(
        "chunks of a snapshot are not numbered nor is it checked before it has its name", disk.chunks_are_not_numbered
    ),
}
