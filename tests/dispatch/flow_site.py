"""The checks around one `ExecutorFlow`: that of a node's own executor, or that of a guest on its host."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any

from quorate.cluster.node.flow.executor_flow import ExecutorFlow
from quorate.cluster.node.flow.inbox import FlowInbox, Item, Signal
from quorate.cluster.node.lifecycle.events import Event
from quorate.cluster.node.lifecycle.instructions import Instruction
from quorate.cluster.node.lifecycle.task_life import TaskLife
from tests.dispatch.deliveries import Deliveries

if TYPE_CHECKING:
    from tests.dispatch.world import World


class Inbox(FlowInbox):
    def __init__(self) -> None:
        super().__init__()
        self.on_put: Callable[[], None] = lambda: None

    def put(self, event: Item) -> None:
        super().put(event)
        self.on_put()

    def wake(self) -> None:
        self.put(Signal.WAKE)


class FlowSite:
    """`runner` is the node or the guest that runs the site's tasks."""

    name: str
    runner: Any
    clock_error_ms: int

    def _follow(self, world: World, flow: ExecutorFlow) -> None:
        self._world, self.flow, self.life = world, flow, flow.tasks.life
        self._deliveries = Deliveries(world.ledger.machine)
        self.life.handle = self._handle

    def leftovers(self) -> dict[str, Any]:
        """Return the counts and structures that are not empty. An executor without tasks has none."""
        tasks, feed = self.flow.tasks, self.flow.feed
        incoming, limiting, account = feed.incoming, feed.limiting, feed.limiting._account
        found = {
            "tasks": len(tasks) or tasks.life.in_flight_bytes or tasks._driver.starting,
            "in flight": feed.in_flight._tasks,
            "borrowed": incoming.open_asks() or list(incoming.loans()) or incoming._kept or feed.borrower._reading,
            "permits": len(self.flow._permits) or account._held or account._unconfirmed or bool(account),
            "places": account._places or account._slice_ends_s,
            "limiting": list(limiting._waiters)
            or limiting._waiters._ready
            or limiting._waiters._by_subject
            or limiting._offered_until_s
            or list(feed.claimed)
            or feed.claimed.ready()
            or len(feed.holds._pauses),
            "filling": bool(feed.filling),
            "reasons": self.reasons,
            "dispatcher": feed.dispatcher._queued,
        }
        return {name: part for name, part in found.items() if part}

    def _handle(self, event: Event, now: float) -> Iterator[Instruction]:
        """Wrap `TaskLife.handle` with checks, and with a chance for a fault before each step."""
        self._world.reach_in_turn(self, event)
        instructions = TaskLife.handle(self.life, event, now)
        self._deliveries.check(event, instructions, self.life)
        self._world.invariants.handled(self, event, instructions)
        for instruction in instructions:
            self._world.reach_in_turn(self, instruction)
            yield instruction
