"""One process of a simulated node: the real `FlowThread`, turned by the virtual clock, and the real `NodeGrants`."""

from __future__ import annotations

from concurrent.futures import Future
from dataclasses import dataclass
from threading import Event
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from quorate.cluster.node.flow.flow_thread import FlowThread
from quorate.cluster.node.history.history_buffer import HistoryBuffer
from quorate.cluster.node.lifecycle.live_task import Record
from quorate.cluster.node.limits.limits_table import LimitsState
from quorate.cluster.node.partitions.balance import NOBODY
from quorate.cluster.node.partitions.node_grants import NodeCondition, NodeGrants
from quorate.cluster.node.workers.loan_router import LoanRouter
from quorate.cluster.values.timings import Timings
from quorate.consensus import operations
from quorate.executor import Guarantee, Lane, Task
from tests.dispatch.flow_site import FlowSite, Inbox
from tests.dispatch.hosting import Hosting
from tests.dispatch.kafka import PREFIX, Delayer, Producer, Scanner
from tests.dispatch.ledger import Replica
from tests.dispatch.restores import Searcher
from tests.dispatch.workers import Workers, callbacks_of

if TYPE_CHECKING:
    from tests.dispatch.world import World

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


class Node(FlowSite):
    """No other node receives what a node sends while it `is_mute`, and it receives nothing while it `is_deaf`.

    It reaches Kafka in both cases. `has_noticed_cut` means that it knows.
    """

    is_guest = False

    def __init__(self, world: World, name: str, *, is_voter: bool, is_special: bool) -> None:
        super().__init__(world, Inbox())
        self.name, self.is_voter, self.is_special = name, is_voter, is_special
        self.runner = self.host = self
        self.has_handlers = not world.scenario.has_bare_nodes
        self.is_alive, self.started_s, self.paused_until_s = True, world.now, 0.0
        self.is_mute = self.is_deaf = self.has_noticed_cut = self.is_drained = self.is_stopping = False
        self.clock_error_ms = world.changes.boot_clock_error_ms
        self._proposal: Future[Any] | None = None
        self.keys, self.holdings = Replica(world, self), NodeGrants()
        self.router = LoanRouter(name, self.keys, self.inbox)
        self.receive = self.router.receive
        self.scanner, self.delayer = Scanner(world, self), Delayer(world, self)
        self.workers = Workers(world, self, callbacks_of(self.inbox))
        directory = SimpleNamespace(
            has_waiters=world.scenario.seed % 3 == 2,
            has=world.handlers.__contains__,
            on_workers=world.handlers if world.scenario.guests else (),
            batches={name: each.batch for name, each in world.handlers.items() if each.batch and world.scenario.guests},
            limits={name: {tuple(each.limits)} for name, each in world.handlers.items()},
        )
        limits = SimpleNamespace(rules=lambda: world.rules, state=LimitsState, has_changed=Event())
        limits.table = SimpleNamespace(state=LimitsState())
        others = SimpleNamespace(older_than=lambda _feature: [], refresh_workers=lambda: None)
        others.directory_with_own = lambda: directory
        parts: dict[str, Any] = {
            "settings": _Settings(name, name),
            "timings": Timings(check_for_s=2.5),
            "ledger": self.keys,
            "executor": self.workers,
            "links": self.router,
            "has_worker": self.router.has_worker,
            "directory": lambda: directory,
            "limits": limits,
            "labels": SimpleNamespace(lane_for=lambda handler, kind: Lane.CPU_SHORT, routing=()),
            "others": others,
            "result_floor": lambda: RESULT_FLOOR if world.scenario.seed % 5 == 4 else 0,
        }
        clients: Any = self.scanner, Producer(world, self), self.inbox, HistoryBuffer(is_enabled=False)
        tables = {"cancels": self.keys.cancels, "orders": self.keys.orders, "permits": self.keys.permits}
        context: Any = SimpleNamespace(**parts, **tables, failed=print)
        self._follow(FlowThread(context, *clients))
        self.hosting = Hosting(world, self, context)
        self.flow._delayer, self.flow._connection = self.delayer, self
        self.flow._queues._parts.index.cache_bytes = world.scenario.cache_bytes
        self.keys.on_change = self.flow.ledger_changed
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

    def record(self, key: int) -> Record:
        return self.life.record(key)

    def claim_of(self, task: Task) -> int:
        """Return the session that has claimed this run, or 0."""
        return task.lease if self.life.claim_of(task.key)[0] == task.attempt else 0

    def leftovers(self) -> dict[str, Any]:
        own = {"executor": len(self.workers)} if len(self.workers) else {}
        return super().leftovers() | own | self.hosting.leftovers()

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
