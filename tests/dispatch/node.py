"""One process of a simulated node: the real `FlowThread`, turned by the virtual clock, and the real `NodeGrants`."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from concurrent.futures import Future
from functools import partial
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from quorate.cluster.node.flow.flow_thread import FlowThread
from quorate.cluster.node.flow.inbox import FlowInbox, Item, PeerMessage, Signal
from quorate.cluster.node.history.history_buffer import HistoryBuffer
from quorate.cluster.node.lifecycle.events import Event
from quorate.cluster.node.lifecycle.instructions import Instruction
from quorate.cluster.node.lifecycle.task_life import TaskLife
from quorate.cluster.node.limits.limits_table import LimitsState
from quorate.cluster.node.partitions.balance import NOBODY
from quorate.cluster.node.partitions.node_grants import NodeCondition, NodeGrants
from quorate.cluster.values.timings import Timings
from quorate.consensus import operations
from quorate.executor import Guarantee, Lane
from tests.dispatch.deliveries import Deliveries
from tests.dispatch.invariants import Violation
from tests.dispatch.kafka import PREFIX, Delayer, Producer, Scanner
from tests.dispatch.ledger import Replica
from tests.dispatch.restores import Searcher
from tests.dispatch.workers import Workers
from tests.life_invariants import check_invariants

if TYPE_CHECKING:
    from tests.dispatch.world import World

TURN_S = 0.0005
CHORES_S = 0.25
SPINS_MAX = 200


class Inbox(FlowInbox):
    def __init__(self, on_put: Callable[[], None]) -> None:
        super().__init__()
        self._on_put = on_put

    def put(self, event: Item) -> None:
        super().put(event)
        self._on_put()

    def wake(self) -> None:
        self.put(Signal.WAKE)


class Node:
    """No other node receives what a node sends while it `is_mute`, and it receives nothing while it `is_deaf`.

    It reaches Kafka in both cases. `has_noticed_cut` means that it knows.
    """

    def __init__(self, world: World, name: str, *, is_voter: bool, is_special: bool) -> None:
        self._world, self.name, self.is_voter, self.is_special = world, name, is_voter, is_special
        self.is_alive, self.started_s, self.paused_until_s = True, world.now, 0.0
        self.is_mute = self.is_deaf = self.has_noticed_cut = self.is_drained = self.is_stopping = False
        self._turn_s, self._spins = float("inf"), 0
        self.clock_error_ms = world.changes.boot_clock_error_ms
        self._proposal: Future[Any] | None = None
        self.keys, self.holdings = Replica(world, self), NodeGrants()
        self.inbox = Inbox(partial(self._turn_in, TURN_S))
        self.scanner, self.delayer = Scanner(world, self), Delayer(world, self)
        self.workers = Workers(world, self, is_special=is_special)
        directory = SimpleNamespace(
            has_waiters=world.scenario.seed % 3 == 2,
            has=world.handlers.__contains__,
            on_workers=(),
            limits={name: {tuple(each.limits)} for name, each in world.handlers.items()},
        )
        settings = SimpleNamespace(prefix=PREFIX, name=name, listen=name, guarantee=Guarantee.AT_LEAST_ONCE, cache_mb=1)
        parts: dict[str, Any] = {
            "settings": settings,
            "timings": Timings(check_for_s=2.5),
            "ledger": self.keys,
            "executor": self.workers,
            "links": self.keys,
            "has_worker": lambda _handler: False,
            "directory": lambda: directory,
            "limits": SimpleNamespace(rules=lambda: world.rules, state=LimitsState),
            "labels": SimpleNamespace(lane_for=lambda handler, kind: Lane.CPU_SHORT),
            "others": SimpleNamespace(are_upgraded=True, older_than=lambda _version: []),
        }
        clients: Any = self.scanner, Producer(world, self), self.inbox, HistoryBuffer(is_enabled=False)
        tables = {"cancels": self.keys.cancels, "orders": self.keys.orders, "permits": self.keys.permits}
        self.flow = FlowThread(SimpleNamespace(**parts, **tables, failed=print), *clients)
        self.flow._delayer, self.flow._connection = self.delayer, self
        self.flow._queues._index.cache_bytes = world.scenario.cache_bytes
        self.life, self._deliveries = self.flow._tasks.life, Deliveries(world.ledger.machine)
        self.life.handle = self._handle
        self.keys.on_change = self.flow.ledger_changed
        self.keys.cancels.on_change, self.keys.permits.on_change = self.inbox.wake, self.flow.permits_changed
        Searcher(world, self)
        self.keys.table.on_change = self.keep_soon
        world.after(0.0, self._chores, self)
        self._turn_in(0.0)

    @property
    def has_lease(self) -> bool:
        return self._world.now < self.keys.lease()[1]

    @property
    def is_cut(self) -> bool:
        return self.is_mute or self.is_deaf

    @property
    def is_cut_off(self) -> bool:
        return self.has_noticed_cut or not self.has_lease

    def receive(self, peer: str, data: bytes) -> None:
        self.inbox.put(PeerMessage(peer, data))

    def keep_soon(self) -> None:
        self._world.after(self._world.jitter(0.003), self._keep, self)

    def leftovers(self) -> dict[str, Any]:
        """Return the counts and structures that are not empty. A node without tasks has none."""
        tasks, queues = self.flow._tasks, self.flow._queues
        index, lender, borrower = queues._index, queues._lender, queues._borrower
        limiting, account = queues._limiting, queues._limiting._account
        parts = {
            "tasks": len(tasks) or tasks.life.in_flight_bytes or tasks._driver.starting,
            "executor": len(self.workers),
            "in flight": queues._in_flight._tasks,
            "index": index.queues or index.waiting or index.to_prefetch or index.size_bytes(),
            "to claim": any(index._to_claim.values()),
            "cache": index.cached_bytes,
            "parked": len(queues._parked) or queues._parked.counts,
            "ordering": len(ordering := queues._ordering) or ordering.cached_bytes or ordering._counts_by_order,
            "dependents": len(queues._dependents) or queues._dependents.cached_bytes or index.gated or index.unread,
            "lent": lender._keys or lender._loans or any(lender._groups.values()),
            "borrowed": borrower.open_asks() or list(borrower.loans()) or +borrower.offered() or borrower._kept,
            "sweep": queues._sweep._copies_in_flight or queues._sweep._passes or queues._sweep._copied_busy,
            "rereads": queues._rereads._open,
            "permits": len(self.flow._permits) or account._held or account._unconfirmed or bool(account),
            "places": account._places or account._slice_ends_s,
            "early successors": tasks.state.predecessors or queues._ordering._passed,
            "limiting": list(limiting._waiters)
            or limiting._waiters._ready
            or limiting._waiters._by_subject
            or limiting._offered_until_s
            or list(queues._claimed)
            or queues._claimed.ready()
            or len(queues._holds._pauses),
            "filling": bool(queues._filling),
            "reasons": queues.summary.reasons,
            "dispatcher": queues._dispatcher._queued,
        }
        return {name: part for name, part in parts.items() if part}

    def _handle(self, event: Event, now: float) -> Iterator[Instruction]:
        """Wrap `TaskLife.handle` with checks, and with a chance for a fault before each step."""
        self._world.reach_in_turn(self, event)
        instructions = TaskLife.handle(self.life, event, now)
        self._deliveries.check(event, instructions, self.life)
        self._world.invariants.handled(self, event, instructions)
        for instruction in instructions:
            self._world.reach_in_turn(self, instruction)
            yield instruction

    def _turn_in(self, wait_s: float) -> None:
        if (at := self._world.now + wait_s) < self._turn_s:
            self._turn_s = at
            self._world.at(at, partial(self._turn, at), self)

    def _turn(self, at: float) -> None:
        if at != self._turn_s:
            return
        if self._world.suspended is self:
            self._world.after(0.01, partial(self._turn, at), self)
            return
        flow, now, items = self.flow, self._world.now, self.inbox.take(0)
        self._turn_s = float("inf")
        if self._world.is_traced and (news := [item for item in items if item is not Signal.WAKE]):
            self._world.trace(f"{self.name} receives {news!r:.600}")
        flow._turn(items, now, self._world.wall_ms + self.clock_error_ms)
        try:
            check_invariants(self.life)
        except AssertionError as error:
            raise Violation(f"inconsistent tasks on {self.name}: {error}") from error
        wait_s = flow._wait_s(now)
        self._spins = 0 if wait_s > 0 else self._spins + 1
        if self._spins > SPINS_MAX:
            raise Violation(f"busy loop on {self.name}")
        self._turn_in(max(TURN_S, wait_s))

    def _chores(self) -> None:
        self._world.after(CHORES_S, self._chores, self)
        self.scanner.commit_again()
        self._keep()

    def _keep(self) -> None:
        condition = NodeCondition(
            session=self.keys.session if self.has_lease else NOBODY,
            may_own=self.is_voter and not self.is_stopping,
            is_drained=self.is_drained,
            count=self._world.scenario.partitions,
            is_new_cluster=True,
        )
        command = self.holdings.step(self.keys.table.state, condition, self.scanner.released(), self._world.now)
        self.scanner.assign(self.holdings.grants)
        if command is not None and (self._proposal is None or self._proposal.done()):
            self._proposal = self.keys.propose(operations.command(command))
