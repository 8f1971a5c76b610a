"""Scripted scenarios that unmodified pysyncobj fails. Each passes with our fixes and fails with its own mutant.

A scenario starts with a healthy group that has a leader, provokes one defect listed in docs/develop/consensus.md, and
ends all faults. The checkers are the same as in random runs. Run one with `python -m tests.simulation --case A1
[--mutant A1]`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Any

from quorate.consensus import operations
from quorate.consensus.ledger.commands import Entry, Opcode, encode_entry
from quorate.consensus.raft.replication import BATCH_ENTRIES_MAX
from quorate.consensus.replica.group_commit import REGULAR_URGENT
from tests.simulation.checkers.calls import CallOutcome, CallRecord
from tests.simulation.checkers.raft import Violation
from tests.simulation.machines.node import SimNode
from tests.simulation.runs.cluster import Cluster
from tests.simulation.runs.faults import Plan, draw_plan
from tests.simulation.runs.old_copies import OldCopies
from tests.simulation.runs.workload import note

CALL_S = 5.0
STRANGER = 1  # a proposer ID that no node has, so its entries fill the log without effect


class Scenario:
    """A healthy cluster without clients, and the operations that a script uses to control it."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self._numbers = 0
        cluster.injector.misconfigure_founding()
        for node in cluster.nodes.values():
            node.start()
        self.advance(3.0)

    def advance(self, seconds: float) -> None:
        timeline = self.cluster.timeline
        timeline.run_until(timeline.now_s + seconds)

    def until(self, happened: Callable[[], bool], *, within_s: float, step_s: float = 0.01) -> None:
        end_s = self.cluster.timeline.now_s + within_s
        while not happened():
            if self.cluster.timeline.now_s > end_s:
                raise Violation("I16", f"the story did not come to the point within {within_s} s")
            self.advance(step_s)

    def leader(self) -> SimNode:
        self.until(lambda: self.cluster.leader() is not None, within_s=10.0)
        leader = self.cluster.leader()
        assert leader is not None
        return leader

    def others(self, *nodes: SimNode) -> list[SimNode]:
        return [node for node in self.cluster.nodes.values() if node not in nodes]

    def notes(
        self, node: SimNode, count: int, *, padding_bytes: int = 0, timeout_s: float = CALL_S
    ) -> list[CallRecord]:
        """Start `count` calls to the `Tally` table without waiting for them."""
        records = []
        for _ in range(count):
            self._numbers += 1
            self._numbers += self._numbers % 50 == 0  # `Tally` refuses multiples of 50
            asked = note(self._numbers, padding_bytes)
            records.append(self.cluster.workload.call(node, "tally", asked, timeout_s, number=self._numbers))
        return records

    def one_by_one(self, node: SimNode, count: int, *, every_s: float = 0.02) -> list[CallRecord]:
        """Start `count` calls, spaced out so that each becomes its own log entry."""
        records = []
        for _ in range(count):
            records += self.notes(node, 1)
            self.advance(every_s)
        return records

    def committed(self, records: Iterable[CallRecord], *, within_s: float = 10.0) -> None:
        """Run until all of these calls are committed."""
        self.until(lambda: all(record.outcome is CallOutcome.COMMITTED for record in records), within_s=within_s)

    def cut(self, one: SimNode, others: Iterable[SimNode]) -> None:
        for other in others:
            self.cluster.network.cut(one.name, other.name, holds=False)
            self.cluster.network.cut(other.name, one.name, holds=False)

    def reconnect(self, one: SimNode, others: Iterable[SimNode]) -> None:
        for other in others:
            self.cluster.network.reconnect(one.name, other.name)
            self.cluster.network.reconnect(other.name, one.name)

    def change_group(self, *nodes: SimNode) -> None:
        """Make these nodes the members, by one change that the first of them proposes."""
        change = operations.change_group(self.cluster.group(), [node.name for node in nodes])
        self.committed([self.cluster.workload.call(nodes[0], "change group", change, CALL_S)])

    def campaign(self, node: SimNode) -> None:
        """Make the node the leader, as in a leadership transfer."""
        self.until(lambda: self._try_campaign(node), within_s=10.0, step_s=0.1)

    def _try_campaign(self, node: SimNode) -> bool:
        node.replica.raft.campaigns.must_campaign = True
        node.arrived()
        self.advance(0.05)
        return node.replica.raft.library.is_leader()


def a1_a_snapshot_commits_nothing(scenario: Scenario) -> None:
    """A1: an isolated leader has 30 uncommitted entries, then receives the new leader's snapshot in chunks."""
    isolated = scenario.leader()
    others = scenario.others(isolated)
    scenario.committed(scenario.notes(isolated, 5))
    scenario.cut(isolated, others)
    scenario.one_by_one(isolated, 30, every_s=0.005)
    scenario.until(lambda: any(node.replica.raft.library.is_leader() for node in others), within_s=10.0)
    leader = scenario.leader()
    for _ in range(3):
        scenario.committed(scenario.one_by_one(leader, 40))
    scenario.until(lambda: leader.storage.journal[0][1] > isolated.storage.journal[-1][1], within_s=20.0)
    scenario.reconnect(isolated, others)
    scenario.advance(3.0)


def a2_late_entries_cut_nothing(scenario: Scenario) -> None:
    """A2: entries are duplicated and reordered on a slow link while the third node is paused; the leader dies."""
    leader = scenario.leader()
    follower, away = scenario.others(leader)
    away.pause()
    for direction in ((leader.name, follower.name), (follower.name, leader.name)):
        path = scenario.cluster.network.path(*direction)
        path.delay_s, path.duplicate, path.reorder = (0.06, 0.18), 0.5, True
    for _ in range(15):  # about one round in five has a message that is late enough
        scenario.one_by_one(leader, 20, every_s=0.03)
        scenario.cluster.network.close_link(leader.name, follower.name)
        scenario.advance(0.7)
    scenario.cluster.network.clear_faults()
    leader.crash(power=False)
    away.resume()
    scenario.advance(5.0)
    leader.start()


def a3_an_old_acknowledgment_is_ignored(scenario: Scenario) -> None:
    """A3: an acknowledgment is delayed for 3 s, across two elections, and reaches the same leader in a new term."""
    leader = scenario.leader()
    slow, witness, *others = scenario.others(leader)
    scenario.committed(scenario.notes(leader, 3))
    network = scenario.cluster.network
    network.path(slow.name, leader.name).delay_s = (3.0, 3.0)
    for other in (witness, *others):
        network.cut(leader.name, other.name, holds=False)
    for _ in range(60):  # only `slow` receives these entries, and its acknowledgments are delayed
        fill_the_log(leader, 1)
        scenario.advance(0.003)
    acknowledged_s = scenario.cluster.timeline.now_s
    for other in (witness, *others):
        network.reconnect(leader.name, other.name)
    scenario.campaign(witness)
    scenario.advance(0.1)
    scenario.campaign(leader)
    scenario.advance(0.2)
    network.cut(leader.name, slow.name, holds=False)
    for delay_s in (0.15, 0.3):  # in two steps, because one gap of that length could make the leader step down
        for other in others:  # these keep the leader in office, but acknowledge late
            network.path(leader.name, other.name).delay_s = (delay_s, delay_s)
        scenario.advance(0.3)
    scenario.advance(acknowledged_s + 2.8 - scenario.cluster.timeline.now_s)
    scenario.one_by_one(leader, 20)
    network.clear_faults()
    scenario.advance(1.0)


def a4_nothing_beyond_the_log_is_committed(scenario: Scenario) -> None:
    """A4: a node loses power after it learns of a commit and before it has synced the entries."""
    leader = scenario.leader()
    victim, _ = scenario.others(leader)
    for operation in range(1, 9):
        victim.pause()
        scenario.committed(scenario.one_by_one(leader, 20, every_s=0.005))
        victim.disk.operations_until_crash, victim.disk.crash_cuts_power = 1 + operation % 3, True
        victim.resume()  # it receives twenty entries together with their commit index
        scenario.advance(0.3)
        victim.start()
        scenario.advance(1.0)


def fill_the_log(leader: SimNode, entries: int) -> None:
    """Append entries that have no effect."""
    for number in range(entries):
        entry = encode_entry(Entry(STRANGER, number, 0, 0, [[Opcode.BARRIER]]))
        leader.replica.raft.proposals.add(REGULAR_URGENT + entry)
    leader.arrived()


def behind_the_log(scenario: Scenario) -> tuple[SimNode, SimNode]:
    """Return the leader and a node that is still cut off, and so far behind that it needs a snapshot."""
    leader = scenario.leader()
    behind = scenario.others(leader)[0]
    scenario.cut(behind, scenario.others(behind))
    for _ in range(3):
        scenario.committed(scenario.one_by_one(leader, 40))
    end = behind.storage.journal[-1][1]
    scenario.until(lambda: leader.storage.journal[0][1] > end, within_s=20.0)
    return leader, behind


def a5_a_late_snapshot_does_not_roll_back(scenario: Scenario) -> None:
    """A5: a snapshot arrives a second time, when the node is already far ahead of it."""
    leader, behind = behind_the_log(scenario)
    network = scenario.cluster.network
    original_watch, chunks = network.watch, list[dict[str, Any]]()

    def watch(sender: str, receiver: str, message: dict[str, Any]) -> None:
        original_watch(sender, receiver, message)
        if message["type"] == "snapshot_chunk" and message["data"]:
            chunks.append(message)

    network.watch = watch
    scenario.reconnect(behind, scenario.others(behind))
    scenario.until(lambda: bool(chunks), within_s=5.0)
    scenario.committed(scenario.one_by_one(leader, 30))
    leader.run_as_node(lambda: leader.links.send(behind.name, chunks[0]))
    scenario.advance(1.0)


def a6_chunks_in_any_order_make_the_right_snapshot(scenario: Scenario) -> None:
    """A6: the chunks of a snapshot are reordered, and the node then restarts from the file that it assembled."""
    leader, behind = behind_the_log(scenario)
    path = scenario.cluster.network.path(leader.name, behind.name)
    path.reorder, path.delay_s = True, (0.001, 0.02)
    scenario.reconnect(behind, scenario.others(behind))
    scenario.advance(2.0)
    behind.crash(power=False)
    behind.start()
    scenario.advance(1.0)


def a7_membership_changes_do_not_overlap(scenario: Scenario) -> None:
    """A7: an isolated leader is asked to remove both of its peers."""
    leader = scenario.leader()
    others = scenario.others(leader)
    group = scenario.cluster.group()
    scenario.cut(leader, others)
    first = tuple(name for name in group if name != others[0].name)
    for before, after in ((group, first), (first, (leader.name,))):
        scenario.cluster.workload.call(leader, "change group", operations.change_group(before, after), CALL_S)
        scenario.advance(0.05)
    scenario.notes(leader, 5)
    scenario.advance(3.0)
    scenario.reconnect(leader, others)


def a7b_a_restarted_group_is_the_last_in_its_log(scenario: Scenario) -> None:
    """A7b: a fourth node is added, then all nodes restart and hold an election before they reapply that change."""
    cluster = scenario.cluster
    added = cluster.add_spare()
    assert added is not None
    added.start()
    cluster.workload.change_group(lambda group: tuple(sorted({*group, added.name})))
    scenario.until(lambda: len(cluster.group()) == 4, within_s=10.0)
    scenario.committed(scenario.notes(scenario.leader(), 3))
    for node in cluster.live():
        node.crash(power=False)
    for node in cluster.nodes.values():
        node.start()
    scenario.leader()


def a7c_a_removal_that_two_nodes_propose_is_not_repeated_after_the_return(scenario: Scenario) -> None:
    """A7c: an operator's request to one node times out and is repeated at another. Found by chaos seed 985417."""
    leader = scenario.leader()
    slow, leaving = scenario.others(leader)[:2]
    doubled = _ask_for_removal(scenario, slow, leaving)
    _remove_and_add(scenario, leader, leaving)
    _expect_whole_group(scenario)
    scenario.committed([doubled])


def a7d_a_removal_that_arrives_after_the_return_is_dropped(scenario: Scenario) -> None:
    """A7d: like A7c, but the network delays the proposal."""
    leader = scenario.leader()
    slow, leaving = scenario.others(leader)[:2]
    scenario.cluster.network.cut(slow.name, leader.name, holds=True)
    _ask_for_removal(scenario, slow, leaving)
    scenario.advance(0.05)
    _remove_and_add(scenario, leader, leaving)
    scenario.cluster.network.reconnect(slow.name, leader.name)
    _expect_whole_group(scenario)


def a7e_a_removal_does_not_cost_the_quorum(scenario: Scenario) -> None:
    """A7e: one of three voters is silent, and the leader receives a proposal to remove a healthy one."""
    leader = scenario.leader()
    healthy, silent = scenario.others(leader)
    silent.pause()
    scenario.advance(1.0)
    _ask_for_removal(scenario, healthy, healthy)
    scenario.advance(CALL_S + 1.0)
    scenario.committed(scenario.notes(leader, 1))
    silent.resume()


def _ask_for_removal(scenario: Scenario, asked: SimNode, leaving: SimNode) -> CallRecord:
    """Propose a removal without the proposer's own check, as a version before 0.7 does."""
    everybody = set(scenario.cluster.nodes)
    removal = operations.change_group(everybody, everybody - {leaving.name})
    record = scenario.cluster.workload.call(asked, "change group", removal, CALL_S)
    asked.replica._quorum_check.release_all()
    return record


def _remove_and_add(scenario: Scenario, leader: SimNode, leaving: SimNode) -> None:
    scenario.committed([_ask_for_removal(scenario, leader, leaving)])
    back = operations.change_group(scenario.cluster.group(), scenario.cluster.nodes)
    scenario.committed([scenario.cluster.workload.call(leader, "change group", back, CALL_S)])


def _expect_whole_group(scenario: Scenario) -> None:
    scenario.advance(CALL_S)
    if missing := set(scenario.cluster.nodes) - set(scenario.cluster.group()):
        raise Violation("I14", f"{', '.join(missing)} was added again, and is no member")


def a8_a_vote_that_comes_twice_is_one_vote(scenario: Scenario) -> None:
    """A8: of five nodes, only one receives a candidate's request, and its vote is duplicated."""
    leader = scenario.leader()
    candidate, voter, *deaf = scenario.others(leader)
    for node in (leader, *deaf):
        scenario.cluster.network.cut(candidate.name, node.name, holds=False)
    scenario.cluster.network.path(voter.name, candidate.name).duplicate = 1.0
    candidate.replica.raft.campaigns.must_campaign = True
    candidate.arrived()
    scenario.advance(2.0)
    scenario.cluster.network.clear_faults()


def b6_a_torn_write_does_not_restore_an_old_vote(scenario: Scenario) -> None:
    """B6: a node loses power in the middle of writing its vote, again and again."""
    victim, rival, third = scenario.cluster.nodes.values()
    network = scenario.cluster.network
    for number in range(24):
        scenario.campaign(third)
        scenario.cut(third, [victim, rival])
        network.cut(victim.name, rival.name, holds=False)
        rival.replica.raft.campaigns.must_campaign = True  # the victim votes for it; only the vote files record that
        rival.arrived()
        scenario.advance(0.05)
        victim.disk.operations_until_crash, victim.disk.crash_cuts_power = 1 + number % 2, True
        victim.replica.raft.campaigns.must_campaign = True  # the victim crashes while writing the next term
        victim.arrived()
        scenario.advance(0.3)
        network.clear_faults()
        victim.start()
        scenario.advance(0.7)


def b2_a_snapshot_costs_no_entries(scenario: Scenario) -> None:
    """B2: a node is killed after it has renamed its snapshot into place and before it has compacted its log."""
    leader = scenario.leader()
    victim = scenario.others(leader)[0]

    def snapshots() -> list[str]:
        return [name for name in victim.disk.names() if name.startswith("snapshot-0")]

    scenario.one_by_one(leader, 20)
    known = snapshots()
    for _ in range(200):
        scenario.one_by_one(leader, 1, every_s=0.001)
        victim.step()
        if snapshots() != known:
            break
    victim.crash(power=False)
    scenario.one_by_one(leader, 5)
    victim.start()
    scenario.advance(1.0)


def b10_an_empty_disk_elects_nobody_who_lacks_entries(scenario: Scenario) -> None:
    """B10: one node lags. Of the two that have the entries, one is wiped and the other loses power."""
    leader = scenario.leader()
    lagging, wiped = scenario.others(leader)
    scenario.until(lambda: not any(node.may_have_lost_entries for node in scenario.cluster.live()), within_s=5.0)
    scenario.cut(lagging, [leader, wiped])
    scenario.committed(scenario.one_by_one(leader, 20))
    leader.crash(power=True)
    wiped.wipe()
    scenario.reconnect(lagging, [leader, wiped])
    wiped.start()
    scenario.advance(6.0)
    leader.start()
    scenario.committed(scenario.notes(lagging, 1))


def c3_a_restarted_node_gets_no_old_answers(scenario: Scenario) -> None:
    """C3: a follower restarts with calls in flight to a slow leader, and its new process makes new calls."""
    leader = scenario.leader()
    follower = scenario.others(leader)[0]
    scenario.committed(scenario.one_by_one(follower, 5))
    leader.clock.slowness = 50.0
    scenario.notes(follower, 5)
    scenario.advance(0.01)
    follower.wipe()  # so that it applies its predecessor's entries only once it has a leader, and calls of its own
    follower.start()
    leader.clock.slowness = 1.0
    scenario.until(lambda: follower.replica.session is not None, within_s=10.0)
    scenario.committed(scenario.one_by_one(follower, 20))


def c6_an_expired_call_is_not_proposed(scenario: Scenario) -> None:
    """C6: a call's deadline passes during a pause. Its caller may since have asked another node for the opposite."""
    sleeper = scenario.others(scenario.leader())[0]
    [late] = scenario.notes(sleeper, 1, timeout_s=0.05)
    sleeper.pause()
    scenario.advance(0.2)
    sleeper.resume()
    scenario.advance(1.0)
    if late.outcome is not CallOutcome.REFUSED:
        raise Violation("I8", f"a call was first proposed after its deadline, and is {late.outcome.value}")


def e1_diverged_logs_converge_quickly(scenario: Scenario) -> None:
    """E1: the only two live nodes, 120 ms apart, have long uncommitted log tails from different terms."""
    first = scenario.leader()
    others = scenario.others(first)
    scenario.cut(first, others)
    scenario.one_by_one(first, 150, every_s=0.002)  # before it steps down
    scenario.until(lambda: any(node.replica.raft.library.is_leader() for node in others), within_s=10.0)
    second = scenario.leader()
    third = next(node for node in others if node is not second)
    scenario.cut(second, [third])
    scenario.one_by_one(second, 150, every_s=0.002)
    third.crash(power=False)
    for direction in ((first.name, second.name), (second.name, first.name)):
        scenario.cluster.network.path(*direction).delay_s = (0.06, 0.06)
    scenario.reconnect(first, [second])
    scenario.until(
        lambda: first.reachable() and second.reachable() and scenario.cluster.leader() is not None, within_s=5.0
    )
    scenario.committed(scenario.notes(second, 1, timeout_s=9.0), within_s=9.0)
    third.start()


def b10b_a_part_of_the_log_does_not_end_the_catch_up(scenario: Scenario) -> None:
    """B10b: like B10, but the wiped node receives the start of a long log before the leader loses power."""
    leader = scenario.leader()
    lagging, wiped = scenario.others(leader)
    commit_a_long_log(scenario, leader)
    scenario.cut(lagging, [leader, wiped])
    scenario.committed(scenario.one_by_one(leader, 20))
    wiped.wipe()
    scenario.reconnect(lagging, [wiped])
    copy_the_start_of_the_log(scenario, leader, wiped)
    leader.crash(power=True)
    scenario.advance(6.0)


def commit_a_long_log(scenario: Scenario, leader: SimNode) -> None:
    """Commit more entries than fit in one append."""
    fill_the_log(leader, BATCH_ENTRIES_MAX + 50)
    scenario.committed(scenario.notes(leader, 1))


def copy_the_start_of_the_log(scenario: Scenario, leader: SimNode, empty: SimNode) -> None:
    """Start a node with an empty disk, let it receive only the first append that has entries, and cut it off."""
    send = leader.links.send

    def send_only_the_start(peer: str, message: dict[str, Any]) -> bool:
        is_rest = peer == empty.name and message.get("entries") and message["prev_index"] > 1
        return not is_rest and send(peer, message)

    leader.replica.raft.replication._send = send_only_the_start
    empty.start()
    scenario.until(lambda: not empty.replica.raft.log.is_empty(), within_s=5.0)
    scenario.advance(0.05)
    leader.replica.raft.replication._send = send
    scenario.cut(leader, [empty])


def g1_a_stray_node_is_no_voter(scenario: Scenario) -> None:
    """G1: a new node that is not set to join lists one follower. It restarts, and is then added."""
    cluster = scenario.cluster
    stray = _start_stray(scenario, (scenario.others(scenario.leader())[0].name,))
    stray.crash(power=True)
    stray.start()
    scenario.committed(scenario.notes(stray, 1))
    cluster.workload.change_group(lambda group: tuple(sorted({*group, stray.name})))
    scenario.until(lambda: stray.name in stray.replica.raft.library.members, within_s=10.0)


def _start_stray(scenario: Scenario, peers: tuple[str, ...]) -> SimNode:
    stray = scenario.cluster.add_spare()
    assert stray is not None
    stray.peers, stray.joining = peers, False
    stray.start()
    scenario.committed(scenario.notes(stray, 1))
    return stray


def g1b_a_former_sole_voter_does_not_lead_from_its_past(scenario: Scenario) -> None:
    """G1b: a group shrinks to one node and grows again. That node is wiped, and copies only the start of the log."""
    sole = scenario.leader()
    first, second = scenario.others(sole)
    scenario.change_group(sole, first)
    scenario.change_group(sole)
    commit_a_long_log(scenario, sole)
    scenario.change_group(sole, first)
    scenario.change_group(sole, first, second)
    scenario.campaign(first)
    sole.wipe()
    copy_the_start_of_the_log(scenario, first, sole)
    scenario.advance(3.0)


def g2_founders_must_have_the_same_peers(scenario: Scenario) -> None:
    """G2: one founder has other peers. No group is founded until it restarts with the right ones."""
    cluster = scenario.cluster
    if cluster.leader() is not None or not any(node.replica.raft.agreement.problem for node in cluster.live()):
        raise Violation("I19", "founders with different peers have a leader, or do not report the difference")
    scenario.leader()


def g3_a_node_of_another_group_is_ignored(scenario: Scenario) -> None:
    """G3: a node has founded its own group and is in a later term, when an operator tries to add it."""
    cluster, leader = scenario.cluster, scenario.leader()
    foreigner = SimNode(cluster, "foreign:7000", (), joining=False)
    for _ in range(4):
        foreigner.crash(power=False)
        foreigner.start()
        scenario.advance(1.5)
    cluster.workload.change_group(lambda group: tuple(sorted({*group, foreigner.name})), tries=1)
    scenario.until(lambda: all(node.replica.raft.agreement.problem for node in (leader, foreigner)), within_s=5.0)
    scenario.committed(scenario.notes(leader, 3))
    foreigner.retire()
    scenario.until(lambda: not leader.replica.raft.agreement.problem, within_s=5.0)


def _restart_as_phantom(scenario: Scenario, node: SimNode) -> None:
    """Restart a non-voting node with itself among its founders, as version 0.5 stored them."""
    scenario.cluster.checkers.voters.excused.add(node.name)
    node.storage.store_founders((*scenario.cluster.founders, node.name))
    node.crash(power=False)
    node.start()


def g4_a_node_with_wrong_founders_does_not_lead(scenario: Scenario) -> None:
    """G4: a node wrongly counts itself as a voter, and is the first to campaign after all nodes have restarted."""
    founders = scenario.cluster.live()
    phantom = _start_stray(scenario, scenario.cluster.founders)
    scenario.advance(0.2)
    for node in founders:
        node.crash(power=False)
    for node in founders:
        node.start()
    _restart_as_phantom(scenario, phantom)
    scenario.advance(0.05)
    phantom.replica.raft.library.cap_election_deadline(float("-inf"))
    scenario.advance(3.0)


def g4b_wrong_founders_are_repaired(scenario: Scenario) -> None:
    """G4b: a node wrongly counts itself as a voter, while the group has a leader."""
    _restart_as_phantom(scenario, _start_stray(scenario, scenario.cluster.founders))
    scenario.advance(3.0)
    scenario.cluster.checkers.voters.excused.clear()


def i20_old_copies_overwrite_nothing(scenario: Scenario) -> None:
    """I20: two voters come back from copies that were made during a stop, and elect a leader before the third starts."""
    cluster, copies = scenario.cluster, OldCopies(scenario.cluster)
    scenario.committed(scenario.one_by_one(scenario.leader(), 40))
    for node in cluster.nodes.values():
        node.crash(power=False)
    copies.copy_disks()
    for node in cluster.nodes.values():
        node.start()
    scenario.committed(scenario.one_by_one(scenario.leader(), 10))
    cluster.heal()
    copies.put_back(fill_the_log, head_start_s=6)


SCENARIOS: dict[str, tuple[Callable[[Scenario], None], int]] = {  # (script, number of nodes)
    "A1": (a1_a_snapshot_commits_nothing, 3),
    "A2": (a2_late_entries_cut_nothing, 3),
    "A3": (a3_an_old_acknowledgment_is_ignored, 5),
    "A4": (a4_nothing_beyond_the_log_is_committed, 3),
    "A5": (a5_a_late_snapshot_does_not_roll_back, 3),
    "A6": (a6_chunks_in_any_order_make_the_right_snapshot, 3),
    "A7": (a7_membership_changes_do_not_overlap, 3),
    "A7b": (a7b_a_restarted_group_is_the_last_in_its_log, 3),
    "A7c": (a7c_a_removal_that_two_nodes_propose_is_not_repeated_after_the_return, 5),
    "A7d": (a7d_a_removal_that_arrives_after_the_return_is_dropped, 5),
    "A7e": (a7e_a_removal_does_not_cost_the_quorum, 3),
    "A8": (a8_a_vote_that_comes_twice_is_one_vote, 5),
    "B6": (b6_a_torn_write_does_not_restore_an_old_vote, 3),
    "B2": (b2_a_snapshot_costs_no_entries, 3),
    "B10": (b10_an_empty_disk_elects_nobody_who_lacks_entries, 3),
    "B10b": (b10b_a_part_of_the_log_does_not_end_the_catch_up, 3),
    "C3": (c3_a_restarted_node_gets_no_old_answers, 3),
    "C6": (c6_an_expired_call_is_not_proposed, 3),
    "E1": (e1_diverged_logs_converge_quickly, 3),
    "G1": (g1_a_stray_node_is_no_voter, 3),
    "G1b": (g1b_a_former_sole_voter_does_not_lead_from_its_past, 3),
    "G2": (g2_founders_must_have_the_same_peers, 3),
    "G3": (g3_a_node_of_another_group_is_ignored, 3),
    "G4": (g4_a_node_with_wrong_founders_does_not_lead, 3),
    "G4b": (g4b_wrong_founders_are_repaired, 3),
    "I20": (i20_old_copies_overwrite_nothing, 3),
    "I20b": (i20_old_copies_overwrite_nothing, 3),  # with snapshots
    "I20c": (i20_old_copies_overwrite_nothing, 3),
}


def plan_of(name: str) -> Plan:
    """Return the plan for a scenario, without random faults or clients."""
    nodes = SCENARIOS[name][1]
    return replace(
        draw_plan(0),
        nodes=nodes,
        clients=0,
        faults=(),
        kinds=(),
        interval=False,
        misconfigured_s=5.0 if name == "G2" else 0.0,
        chunk_bytes=128 * 1024 if name == "A5" else 200,
        snapshot_entries=30 if name in ("A1", "A5", "A6", "B2", "I20b", "I20c") else 10_000,
        segment_bytes=64 * 1024,
    )


def play_scenario(name: str, cluster: Cluster) -> None:
    """Run a scenario and heal the cluster. Raises `Violation`."""
    scenario = Scenario(cluster)
    SCENARIOS[name][0](scenario)
    if not cluster.is_forked:
        cluster.heal()
