"""Runs tasks on a worker. It differs from the node's own executor in that it arrives with tasks, and can leave.

A worker can also outlive its node. Only a claim then tells the partition's next owner that a task is still running. A
run that started without one is therefore claimed once it has lasted a while, or when the worker's connection ends.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from typing import Protocol

from quorate.cluster.clocks import polling
from quorate.cluster.node.dispatch.feed import WorkerFeed
from quorate.cluster.node.dispatch.instructions import AssignmentId, Deliver, Effect, Send
from quorate.cluster.node.flow.adoption import AdoptedRun
from quorate.cluster.node.flow.executor_flow import DRAIN_POLL_S, IDLE_TICK_S, QUIET_TICK_S, ExecutorFlow, SharedParts
from quorate.cluster.node.flow.inbox import WorkerInbox
from quorate.cluster.node.flow.node_state import FlowContext
from quorate.cluster.node.flow.tasks_in_flight import TasksInFlight
from quorate.cluster.node.lifecycle.events import RecordsArrived, RunAdopted
from quorate.cluster.values.formats.envelope import encode_key

CLAIM_AFTER_S = 0.25
CLAIM_EVERY_S = 0.1  # the least time between two groups of such claims


class Proxy(Protocol):
    """The stand-in for the worker's executor."""

    def __len__(self) -> int:
        """Return the number of runs and checks whose outcomes are due."""

    @property
    def oldest_offer_s(self) -> float:
        """When the oldest run was offered that `take_offered` has not passed yet, or infinity."""

    def take_offered(self, until_s: float) -> list[int]:
        """Return the keys of the runs that were offered by this time and have not ended. Each is returned once."""

    def flush(self, now: float) -> None:
        """Send the messages of this turn."""


class WorkerFlow(ExecutorFlow):
    """`proxy` is the context's executor, and `adopted` are the runs with which the worker has connected.

    A worker's reports are not trusted. An exception during its part of a turn therefore ends only this flow, and is
    passed to the context's `failed`.

    Attributes:
        heard_s: When the worker last showed that it is alive. Its connection updates this.
        due_s: When it needs a turn even without input.
        is_active: Whether it takes part in the current turn.
        may_be_running: Whether its tasks may still be running after `end`.
    """

    feed: WorkerFeed
    inbox: WorkerInbox

    def __init__(
        self,
        context: FlowContext,
        shared: SharedParts,
        tasks: TasksInFlight,
        inbox: WorkerInbox,
        *,
        proxy: Proxy,
        adopted: Sequence[AdoptedRun],
    ) -> None:
        super().__init__(context, shared, tasks, shared.queues.new_feed(context.ledger, tasks.state), inbox)
        self.heard_s = 0.0
        self.due_s = math.inf
        self.is_active = self.has_ended = False
        self.may_be_running = True
        self._proxy = proxy
        self._adopted = adopted
        self._applied_heard_s = -1.0
        self._served_s = self._next_claims_s = 0.0

    @property
    def is_taking(self) -> bool:
        return not (self.has_ended or self.tasks.is_stopping or self.is_drained or self.contact.is_cut_off)

    def load(self) -> tuple[int, float]:
        """Return a value that sorts the least busy worker first. Equally busy ones take turns."""
        return len(self._proxy), self._served_s

    def end(self, *, may_be_running: bool) -> None:
        """Take no further step, and have the flow thread take the worker's records back."""
        self.may_be_running, self.has_ended = may_be_running, True
        self.inbox.wake()

    def await_outcomes(self, timeout_s: float) -> bool:
        """Wait until only tasks that the worker has are left in flight. Return False at the deadline."""
        for _ in polling(timeout_s, DRAIN_POLL_S):
            if self.has_ended or len(self.tasks) <= len(self._proxy):
                break
        return len(self.tasks) <= len(self._proxy)

    def begin_turn(self, now: float, wall_ms: int) -> None:
        self.is_active = True
        self._guarded(self._take_input, now, wall_ms)

    def dispatch(self, now: float, wall_ms: int) -> None:
        self._guarded(super().dispatch, now, wall_ms)

    def finish_turn(self, now: float, wall_ms: int, *, has_mark_waiters: bool) -> None:
        self._guarded(self._finish, now, wall_ms, has_mark_waiters)
        self.is_active = False

    def revoke(self, assignment_id: AssignmentId, now: float) -> None:
        if len(self.tasks) and not self.has_ended:
            self.tasks.revoke(assignment_id, now)
            self.inbox.wake()

    def _guarded(self, step: Callable[..., None], *arguments: object) -> None:
        if not self.has_ended:
            try:
                step(*arguments)
            except Exception as error:
                self.end(may_be_running=True)
                self._context.failed(error)

    def _take_input(self, now: float, wall_ms: int) -> None:
        self.begin(now, wall_ms)
        if self._adopted:
            self._adopt(now, wall_ms)
        if (heard_s := self.heard_s) != self._applied_heard_s:
            self._applied_heard_s = heard_s
            self.tasks.worker_heard(heard_s, now)
        for item in self.inbox.take():
            self.handle(item, now, wall_ms)
        self.receive(now)

    def _finish(self, now: float, wall_ms: int, has_mark_waiters: bool) -> None:
        if now >= self._claims_due_s():
            self._next_claims_s = now + CLAIM_EVERY_S
            self.tasks.lasted(self._proxy.take_offered(now if self.tasks.is_stopping else now - CLAIM_AFTER_S), now)
        self.send(now, has_mark_waiters=has_mark_waiters)
        self.execute(self.feed.turn(now, wall_ms), now)
        self.publish(now)
        self._proxy.flush(now)
        # A worker needs fewer turns than a node, because it reports each change of its room.
        has_upkeep = self._permits.account or self.feed.reasons or not self.tasks.state.is_connected
        tick_s = (
            IDLE_TICK_S if len(self.tasks) or self.waiting or self.tasks.needs_slots or has_upkeep else QUIET_TICK_S
        )
        wait_s = self.tasks.wait_s(now, self.feed.wait_s(now, tick_s, self.may_start))
        self.due_s = min(now + wait_s, self._claims_due_s())

    def _claims_due_s(self) -> float:
        oldest_s = self._proxy.oldest_offer_s
        return oldest_s if self.tasks.is_stopping else max(oldest_s + CLAIM_AFTER_S, self._next_claims_s)

    def _deliver(self, deliveries: list[Deliver], now: float) -> None:
        if deliveries:
            self._served_s = now
        super()._deliver(deliveries, now)

    def _carry_out(self, instruction: Effect, now: float) -> None:
        """Fall silent with the worker, so that other nodes have taken back their loans by the time its claims end."""
        if self.tasks.state.is_connected or type(instruction) is not Send:
            super()._carry_out(instruction, now)

    def _adopt(self, now: float, wall_ms: int) -> None:
        tasks, adopted, self._adopted = self.tasks, self._adopted, ()
        tasks.receive(now)  # opens the session
        for ticket, is_recovered, is_stopped, has_ended in adopted:
            has_permit = not has_ended and ticket.session == self._context.ledger.session
            key = encode_key(ticket.key)
            records = self.feed.adopt(ticket.queue, key, ticket.value, now, wall_ms, has_permit=has_permit)
            [arrival] = tasks.classifier.events(records, {})
            assert isinstance(arrival, RecordsArrived), "the record was decoded before it got its ticket"
            claim = {"attempt": ticket.attempt, "session": ticket.session}
            tasks.adopt(
                RunAdopted(record=arrival.records[0], is_recovered=is_recovered, is_stopped=is_stopped, **claim), now
            )
