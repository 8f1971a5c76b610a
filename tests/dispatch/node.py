"""One process of a simulated node: the real `FlowThread`, turned by the virtual clock, and the real `NodeGrants`."""

from __future__ import annotations

from concurrent.futures import Future
from dataclasses import dataclass
from functools import partial
from threading import Event
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from quorate.cluster.node.flow.flow_thread import FlowThread
from quorate.cluster.node.flow.fresh_results import FreshResults
from quorate.cluster.node.flow.inbox import Signal
from quorate.cluster.node.history.history_buffer import HistoryBuffer
from quorate.cluster.node.lifecycle.live_task import Record
from quorate.cluster.node.limits.limits_table import LimitsState
from quorate.cluster.node.partitions.balance import NOBODY
from quorate.cluster.node.partitions.node_grants import NodeCondition, NodeGrants
from quorate.cluster.values.timings import Timings
from quorate.consensus import operations
from quorate.executor import Guarantee, Lane, Task
from tests.dispatch.flow_site import FlowSite, Inbox
from tests.dispatch.hosting import Hosting
from tests.dispatch.invariants import Violation
from tests.dispatch.kafka import PREFIX, Delayer, Producer, Scanner
from tests.dispatch.ledger import Replica
from tests.dispatch.restores import Searcher
from tests.dispatch.task_logs import Writer
from tests.dispatch.workers import Workers, callbacks_of
from tests.life_invariants import check_invariants

if TYPE_CHECKING:
    from tests.dispatch.world import World

TURN_S = 0.0005
SPINS_MAX = 200
CHORES_S = 0.25
RESULT_FLOOR = 10  # in some scenarios, the tasks with lower keys store a result even for None


@dataclass(frozen=True)
class _Settings:
    name: str
    listen: str
    prefix: str = PREFIX
    guarantee: Guarantee = Guarantee.AT_LEAST_ONCE
    cache_mb: int = 1
    history_mb: int = 0


class _Others:
    """Stands for `OtherNodes`. Only in some seeds does a node see the others' guests, and ask its own to move."""

    def __init__(self, world: World, node: Node, directory: Any) -> None:
        self._world, self._node = world, node
        self.older_than, self.refresh_workers = lambda _feature: [], lambda: None
        self.directory_with_own = lambda: directory

    @property
    def connected(self) -> list[Any]:
        others = (
            each for each in self._world.living() if each is not self._node and self._world.scenario.seed % 4 == 3
        )
        return [
            SimpleNamespace(
                api=each.name,
                index=each.thread.summary,
                workers=[SimpleNamespace(manifest=one.manifest.digest.hex()) for one in each.hosting.workers.connected],
            )
            for each in others
        ]


class Node(FlowSite):
    """No other node receives what a node sends while it `is_mute`, and it receives nothing while it `is_deaf`.

    It reaches Kafka in both cases. `has_noticed_cut` means that it knows.
    """

    is_guest = False

    def __init__(self, world: World, name: str, *, is_voter: bool, is_special: bool) -> None:
        self._world, self.inbox = world, Inbox()
        self._turn_s, self._spins, self._is_turning = float("inf"), 0, False
        self.inbox.on_put = partial(self._turn_in, TURN_S)
        self.name, self.is_voter, self.is_special = name, is_voter, is_special
        self.runner = self.host = self
        self.has_handlers = not world.scenario.has_bare_nodes
        self.is_alive, self.started_s, self.paused_until_s = True, world.now, 0.0
        self.is_mute = self.is_deaf = self.has_noticed_cut = self.is_drained = self.is_stopping = False
        self.clock_error_ms = world.changes.boot_clock_error_ms
        self._proposal: Future[Any] | None = None
        self.keys, self.holdings = Replica(world, self), NodeGrants()
        self.scanner, self.delayer = Scanner(world, self), Delayer(world, self)
        self.logs = Writer(world, self)
        self.workers = Workers(world, self, callbacks_of(self))
        directory = SimpleNamespace(
            has_waiters=world.scenario.seed % 3 == 2,
            has=world.handlers.__contains__,
            on_workers=world.handlers if world.scenario.guests else (),
            batches={name: each.batch for name, each in world.handlers.items() if each.batch and world.scenario.guests},
            limits={name: {tuple(each.limits)} for name, each in world.handlers.items()},
        )
        limits = SimpleNamespace(rules=lambda: world.rules, state=LimitsState, has_changed=Event())
        limits.table = SimpleNamespace(state=LimitsState())
        parts: dict[str, Any] = {
            "settings": _Settings(name, name),
            "timings": Timings(check_for_s=2.5),
            "ledger": self.keys,
            "executor": self.workers,
            "links": self.keys,
            "has_worker": lambda handler: self.hosting.workers.has_handler(handler),
            "directory": lambda: directory,
            "limits": limits,
            "labels": SimpleNamespace(lane_for=lambda handler, kind: Lane.CPU_SHORT, routing=()),
            "others": _Others(world, self, directory),
            "fresh_results": FreshResults(1.0),
            "result_floor": lambda: RESULT_FLOOR if world.scenario.seed % 5 == 4 else 0,
        }
        clients: Any = self.scanner, Producer(world, self), self.inbox, HistoryBuffer(is_enabled=False)
        tables = {"cancels": self.keys.cancels, "orders": self.keys.orders, "permits": self.keys.permits}
        context: Any = SimpleNamespace(**parts, **tables, failed=print)
        self.thread = FlowThread(context, *clients)
        self.receive = self.thread.receive
        self._follow(world, self.thread.own)
        self.hosting = Hosting(world, self, context)
        self.thread._delayer, self.flow.contact = self.delayer, self
        self.thread._queues._parts.index.cache_bytes = world.scenario.cache_bytes
        self.keys.on_change = self.thread.ledger_changed
        self.keys.cancels.on_change, self.keys.permits.on_change = self._cancels_changed, self._permits_changed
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

    @property
    def session(self) -> int:
        return self.keys.session

    @property
    def reasons(self):
        return self.thread.summary.reasons

    def record(self, key: int) -> Record:
        return self.life.record(key)

    def claim_of(self, task: Task) -> int:
        """Return the session that has claimed this run, or 0."""
        attempt, session = self.life.claim_of(task.key)
        return session if attempt == task.attempt and self.life.record(task.key).needs_claim else 0

    def leftovers(self) -> dict[str, Any]:
        parts = self.thread._queues._parts
        index, outgoing, ordering = parts.index, parts.outgoing, parts.ordering
        found = {
            "executor": len(self.workers),
            "logs": bool(self.logs._pending),
            "index": index.queues or index.waiting or index.to_prefetch or index.size_bytes(),
            "to claim": any(index._to_claim.values()),
            "cache": index.cached_bytes,
            "parked": len(parts.parked) or parts.parked.counts,
            "ordering": len(ordering) or ordering.cached_bytes or ordering._counts_by_order,
            "dependents": len(parts.dependents) or parts.dependents.cached_bytes or index.gated or index.unread,
            "lent": outgoing._keys or outgoing._loans or any(parts.shortlist._groups.values()),
            "offered": +parts.offers.totals(),
            "sweep": parts.copies._offsets or parts.sweep._passes or parts.copy_forward._copied_busy,
            "rereads": parts.rereads._open,
            "early successors": self.thread.in_flight.predecessors or ordering._passed,
        }
        return super().leftovers() | {name: part for name, part in found.items() if part} | self.hosting.leftovers()

    def _cancels_changed(self) -> None:
        self.inbox.wake()
        self.hosting.workers.cancels_changed()

    def _permits_changed(self) -> None:
        self.flow.permits_changed()
        self.hosting.workers.permits_changed()

    def keep_soon(self) -> None:
        self._world.after(self._world.jitter(0.003), self._keep, self)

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
        )
        command = self.holdings.step(self.keys.table.state, condition, self.scanner.released(), self._world.now)
        self.scanner.assign(self.holdings.grants)
        if command is not None and (self._proposal is None or self._proposal.done()):
            self._proposal = self.keys.propose(operations.command(command))

    def _turn_in(self, wait_s: float) -> None:
        if (at := self._world.now + wait_s) < self._turn_s:
            self._turn_s = at
            self._world.at(at, partial(self._turn, at), self)

    def _turn(self, at: float) -> None:
        if at != self._turn_s:
            return
        if self._world.suspended is self or self._is_turning:
            self._world.after(0.01, partial(self._turn, at), self)
            return
        flow, now, items = self.thread, self._world.now, self.inbox.take(0)
        self._turn_s = float("inf")
        if self._world.is_traced and (news := [item for item in items if item is not Signal.WAKE]):
            self._world.trace(f"{self.name} receives {news!r:.600}")
        self._is_turning = True
        flow._turn(items, now, self._world.wall_ms + self.clock_error_ms)
        self._is_turning = False
        try:
            for life in flow.in_flight.lives:
                check_invariants(life)
        except AssertionError as error:
            raise Violation(f"inconsistent tasks on {self.name}: {error}") from error
        wait_s = flow._wait_s(now)
        self._spins = 0 if wait_s > 0 else self._spins + 1
        if self._spins > SPINS_MAX:
            raise Violation(f"busy loop on {self.name}")
        self._turn_in(max(TURN_S, wait_s))
