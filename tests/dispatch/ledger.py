"""The replicated ledger: one log of entries, which the leader applies immediately and each node's replica with a lag."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from concurrent.futures import Future
from functools import partial
from itertools import count
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from quorate.cluster.node.cancels.cancels_table import CancelsTable, acknowledge
from quorate.cluster.node.dependencies.links import Link
from quorate.cluster.node.members.workers_table import OPCODE, WorkersTable
from quorate.cluster.node.ordering.task_order import OrderTable
from quorate.cluster.node.partitions.partitions_table import PartitionsTable, evict_command
from quorate.cluster.node.permits.permits_table import PermitsTable
from quorate.cluster.values.timings import DEFAULT_TIMINGS
from quorate.consensus import ConsensusError, OutcomeUnknown, operations
from quorate.consensus.key_reads import KeyReads
from quorate.consensus.ledger.commands import Entry, Opcode, encode_entry
from quorate.consensus.ledger.machine import LedgerMachine
from quorate.consensus.operations import Operation
from tests.dispatch.invariants import Violation
from tests.dispatch.sites import Moment

if TYPE_CHECKING:
    from tests.dispatch.node import Node
    from tests.dispatch.world import World

LEADER = 1
LEASE_S, RENEW_S, LEASE_MARGIN_S = 5.0, 1.0, 1.0
GUEST_LEASE_S = DEFAULT_TIMINGS.lease_s  # the real one, because a guest's margins are fixed
KEYS_MAX = 10_000
AGAIN_S = 0.1
FENCED = ("has moved to another connection", "has attached on a later connection")


def _machine(copy: Ledger | Replica) -> LedgerMachine:
    """Give a copy of the ledger its tables, and return their state machine."""
    copy.table, copy.orders, copy.cancels = PartitionsTable(), OrderTable(), CancelsTable()
    copy.permits, copy.workers = PermitsTable(), WorkersTable()
    tables = copy.table, copy.orders, copy.orders.bursts, copy.cancels, copy.permits, copy.permits.pauses, copy.workers
    machine = LedgerMachine(list(tables))
    machine.blocks.next_key = KEYS_MAX
    return machine


class Ledger:
    """The leader. `renewed_s` has the time of each open session's last renewal."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._load([])
        self.proposers = count(LEADER + 1)
        self.renewed_s: dict[int, float] = {}
        self.elected_s = 0.0
        self._sessions: dict[str, int] = {}
        self.append([Opcode.OPEN_SESSION, "leader", 1])
        self.append(acknowledge(1, 2**31, ()))  # the leader's own session runs no tasks

    def _load(self, entries: list[bytes]) -> None:
        self.machine, self.entries = _machine(self), entries
        self._renewals: dict[int, int] = {}  # of the guests' sessions
        for entry in entries:
            self.machine.apply(entry, 1)

    def restore(self, kept: int) -> None:
        """Keep only so many entries, but at least the leader's first two. The sessions in them end."""
        self._load(self.entries[: max(2, kept)])
        self._sessions = {}
        self.renewed_s = {number: 0.0 for number, each in self.machine.sessions.items() if each.open and number > 1}
        for session in list(self.renewed_s):
            self.close(session)

    def link(self, link: Link) -> None:
        self.decide(operations.bind(*link))
        self.decide(operations.confirm(link.value, link.key))

    def open(self, proposer: int, name: str) -> int:
        self.close(self._sessions.get(name, 0))
        [session] = self.append([Opcode.OPEN_SESSION, name, self.machine.sessions.next_nonce(name)], proposer)
        self._sessions[name], self.renewed_s[session] = session, self._world.now
        return int(session)

    def close(self, session: int) -> None:
        if self.renewed_s.pop(session, None) is not None:
            self._world.trace(f"session {session} is closed")
            claims = [each for each in self.machine.claims.all() if each.session == session and each.standing()]
            self._world.invariants.interruptions.update(claim.key for claim in claims)
            self.append([Opcode.CLOSE_SESSION, session])
            self.append(evict_command([session]))

    def elect(self, at_s: float) -> None:
        """Be without a leader until `at_s`. The new leader gives every session a full lease."""
        self.elected_s = max(self.elected_s, at_s)
        self.renewed_s = dict.fromkeys(self.renewed_s, self.elected_s)

    def close_expired(self) -> None:
        for session, at_s in list(self.renewed_s.items()):
            if self._world.now - at_s > (GUEST_LEASE_S if session in self._renewals else LEASE_S) + LEASE_MARGIN_S:
                self._world.invariants.checks["lease expired"] += 1
                self.close(session)

    def decide(self, operation: Operation[Any]) -> Any:
        return operation.read(self.append(operation.command(0))[0])

    def append(self, command: list[Any], proposer: int = LEADER) -> Any:
        """Commit a command and return its answers."""
        seq = len(self.entries) + 1
        self.entries.append(encode_entry(Entry(proposer, seq, 0, 0, [command])))
        for node in self._world.living():
            node.keys.follow()
        answers = self.machine.apply(self.entries[-1], 1).answers
        if command[0] == OPCODE:
            self._follow_guests()
        return answers

    def _follow_guests(self) -> None:
        """Note the guests' sessions that a command has opened, renewed or closed."""
        sessions = {
            number: each.renewals for number, each in self.machine.sessions.items() if each.is_guest and each.open
        }
        for number in self._renewals.keys() - sessions.keys():
            self.renewed_s.pop(number, None)
        self.renewed_s |= {number: self._world.now for number, _ in sorted(sessions.items() - self._renewals.items())}
        self._renewals = sessions


class Replica(KeyReads):
    """A node's `KeyService`. A call is answered once this replica has applied its entry, unless the answer is lost."""

    def __init__(self, world: World, node: Node) -> None:
        self._world, self._node, self._machine = world, node, _machine(self)
        self.site: Any = node
        self._raft = SimpleNamespace(ledger=self._machine)  # type: ignore[assignment]
        self._proposer = next(world.ledger.proposers)
        self.session = world.ledger.open(self._proposer, node.name)
        self._until_s = world.now + LEASE_S
        self._lost_answers: list[Any] = []
        self._answers: dict[int, Callable[[], None]] = {}
        self._arrival_s: dict[str, float] = {}
        self._applied, self._is_following = 0, False
        self.on_change: Callable[[], None] = lambda: None
        self._apply()
        world.after(RENEW_S, self._renew, node)

    def lease(self) -> tuple[int, float]:
        return self.session, self._until_s

    def linked(self) -> list[str]:  # type: ignore[override]
        return [node.name for node in self._world.living() if node is not self._node and not node.is_cut]

    def send(self, peer: str, data: bytes) -> None:
        world, target = self._world, self._world.nodes[peer]
        world.step(self._node)
        if not (self._node.is_mute or target.is_deaf or world.chance.random() < world.loss):
            self._arrival_s[peer] = max(self._arrival_s.get(peer, 0.0), world.now + world.jitter(0.004))
            world.at(self._arrival_s[peer], partial(target.receive, self._node.name, data), target)

    def claim_future(self, pairs: Sequence[tuple[int, int]]) -> Future[Any]:
        return self.propose(operations.claim(pairs))

    def acknowledge_future(self, pairs: Sequence[tuple[int, int]]) -> Future[Any]:
        future = self.propose(operations.acknowledge(pairs))
        future.add_done_callback(lambda _: future.exception() or self._world.invariants.acknowledgments.recorded(pairs))
        return future

    def release_future(self, pairs: Sequence[tuple[int, int]]) -> Future[Any]:
        return self.propose(operations.release(pairs))

    def fail_future(self, pairs: Sequence[tuple[int, int]]) -> Future[Any]:
        return self.propose(operations.fail(pairs))

    def execute_future(self, keys: Sequence[Any], *, outcome: str) -> Future[Any]:
        future = self.propose(operations.execute(keys, outcome))
        self._world.reach_in_turn(self.site, Moment.MARK_SENT)
        return future

    def doubt_future(self, keys: Sequence[int], why: str) -> Future[Any]:
        return self.propose(operations.doubt(keys, why))

    def repeat_future(self, call_id: str) -> Future[Any]:
        future = Future[Any]()
        future.set_result(self._lost_answers[int(call_id)])
        return future

    def reserve_future(self, count: int) -> Future[Any]:
        return self.propose(operations.reserve(count))

    def bind_future(self, value: str, key: int, until_ms: int) -> Future[Any]:
        return self.propose(operations.bind(value, key, until_ms))

    def command_future(self, fields: Sequence[Any], timeout_s: float = 0.0) -> Future[Any]:
        return self.propose(operations.command(fields))

    def command(self, fields: Sequence[Any], timeout_s: float) -> Any:
        return self._world.blocking.result(self.submit(operations.command(fields)), timeout_s)

    def propose(self, operation: Operation[Any]) -> Future[Any]:
        self._world.step(self._node)
        return self.submit(operation)

    def submit(self, operation: Operation[Any], guest: GuestReplica | None = None) -> Future[Any]:
        world, node, future = self._world, self._node, Future[Any]()

        def command() -> list[Any]:
            return (
                operation.command(self.session) if guest is None else [*guest.prefix, operation.command(guest.session)]
            )

        world.trace(f"{node.name} proposes {command()!r:.600}")

        def arrive() -> None:
            answers = world.ledger.append(command(), self._proposer)
            if not node.is_alive:
                return
            if not isinstance(answers[0], dict):
                self._once_applied(partial(self._answer, future, operation.read(answers[0])))
            elif any(text in answers[0]["refused"] for text in FENCED):
                world.invariants.checks["host fenced"] += 1
                self._once_applied(partial(future.set_exception, ConsensusError(answers[0]["refused"])))
            elif "is closed" not in answers[0]["refused"]:
                raise Violation(f"the ledger refused a command of {node.name}: {answers}")
            elif operation.needs_session and guest is None:
                world.after(AGAIN_S, partial(self._send_to_leader, arrive), node)
            else:
                self._once_applied(partial(future.set_exception, ConsensusError(answers[0]["refused"])))

        self._send_to_leader(arrive)
        return future

    def _send_to_leader(self, arrive: Callable[[], None]) -> None:
        def deliver() -> None:
            if self._node.is_mute or self._world.now < self._world.ledger.elected_s:
                self._world.after(AGAIN_S, deliver, self._node)
            else:
                arrive()

        self._world.transmit(self._node, self._world.ledger_delay_s(), deliver)

    def _once_applied(self, action: Callable[[], None]) -> None:
        self._answers[len(self._world.ledger.entries)] = action

    def _answer(self, future: Future[Any], answer: Any) -> None:
        """Answer a call, or time out. The call can then be repeated, unless the ledger has forgotten it."""
        chance = self._world.chance
        if chance.random() < self._world.loss:
            self._world.invariants.checks["answer lost"] += 1
            self._lost_answers.append(answer)
            future.set_exception(OutcomeUnknown("timed out", chance.choice((None, str(len(self._lost_answers) - 1)))))
        else:
            future.set_result(answer)

    def _renew(self) -> None:
        """Renew the lease, or open a new session if the leader has closed this one."""
        world, ledger, sent_s = self._world, self._world.ledger, self._world.now

        def renewed(session: int) -> None:
            self.session, self._until_s = session, sent_s + LEASE_S
            self._node.inbox.wake()
            world.after(RENEW_S if sent_s > world.now - RENEW_S else 0.0, self._renew, self._node)

        def arrive() -> None:
            if not self._node.is_alive:
                return
            session = self.session if self.session in ledger.renewed_s else ledger.open(self._proposer, self._node.name)
            ledger.renewed_s[session] = world.now
            ledger.append([Opcode.RENEW, session], self._proposer)
            self._once_applied(partial(renewed, session))

        self._send_to_leader(arrive)

    def follow(self) -> None:
        """Apply the new entries after the lag."""
        if not self._is_following:
            self._is_following = True
            self._world.after(self._world.ledger_delay_s(), self._apply, self._node)

    def _apply(self) -> None:
        if self._node.is_deaf:
            self._world.after(AGAIN_S, self._apply, self._node)
            return
        self._is_following = False
        self.catch_up()

    def catch_up(self) -> None:
        for entry in self._world.ledger.entries[self._applied :]:
            self._machine.apply(entry, 1)
            self._applied += 1
            if self._applied in self._answers:
                self._answers.pop(self._applied)()
        self.on_change()


class GuestReplica(Replica):
    """Stands in for `GuestLedger`. Its commands go through the host's replica, and reach the real `WorkersTable`."""

    def __init__(self, member: Replica, session: int, prefix: Sequence[Any]) -> None:
        self._member, self.session, self.prefix = member, session, prefix
        self._world, self._raft, self._lost_answers = member._world, member._raft, member._lost_answers
        self.leased_until_s = 0.0

    def lease(self) -> tuple[int, float]:
        return self.session, self.leased_until_s

    def propose(self, operation: Operation[Any]) -> Future[Any]:
        self._world.step(self.site)
        return self._member.submit(operation, self)

    def release(self, pairs: Sequence[tuple[int, int]], timeout_s: float) -> Any:
        self._world.invariants.checks["unreported claim released"] += len(pairs)
        return self._world.blocking.result(self._member.submit(operations.release(pairs), self), timeout_s)

    def claim(self, pairs, timeout_s):
        self._world.invariants.checks["run claimed by its next host"] += len(pairs)
        return self._world.blocking.result(self._member.submit(operations.claim(pairs), self), timeout_s)

    def close_session(self, session: int, timeout_s: float) -> Any:
        return self._world.blocking.result(self._member.submit(operations.close_session(session), self), timeout_s)
