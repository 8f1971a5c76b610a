"""The flow thread of a worker's agent. It owns no partitions, so it only borrows."""

from __future__ import annotations

from collections.abc import Sequence

from quorate.cluster.clocks import polling
from quorate.cluster.kafka.consuming.log_scanner import LogScanner
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.node.dispatch.instructions import Effect, Send
from quorate.cluster.node.flow.flow_thread import DRAIN_POLL_S, IDLE_TICK_S, QUIET_TICK_S, FlowThread
from quorate.cluster.node.flow.inbox import FlowInbox, Item, PeerMessage
from quorate.cluster.node.flow.node_state import FlowContext
from quorate.cluster.node.history.history_buffer import HistoryBuffer
from quorate.cluster.node.lifecycle.events import RecordsArrived, RunAdopted
from quorate.cluster.node.workers.adoption import AdoptedRun
from quorate.cluster.node.workers.executor_proxy import ExecutorProxy
from quorate.cluster.node.workers.loan_router import LoanRouter
from quorate.cluster.values.formats.envelope import encode_key


class WorkerFlow(FlowThread):
    """`proxy` is the context's executor, and `adopted` are the runs with which the worker has attached.

    Attributes:
        heard_s: When the worker last showed that it is alive. The agent updates it.
    """

    def __init__(
        self,
        context: FlowContext,
        scanner: LogScanner,
        producer: TaskProducer,
        inbox: FlowInbox,
        history: HistoryBuffer,
        *,
        proxy: ExecutorProxy,
        router: LoanRouter,
        adopted: Sequence[AdoptedRun],
    ) -> None:
        self.first_number = router.new_first_number()
        super().__init__(context, scanner, producer, inbox, history, first_number=self.first_number)
        self._proxy = proxy
        self._router = router
        self._adopted = adopted
        self.heard_s, self._applied_heard_s = 0.0, -1.0
        self.has_seen = self._tasks.has_seen
        self.adopt_interrupted = self._tasks.adopt_interrupted
        proxy.life = self._tasks.life
        proxy.adopt(run.ticket for run in adopted)
        inbox.wake()

    def await_outcomes(self, timeout_s: float) -> bool:
        """Wait until only tasks that the worker has are left in flight. Return False at the deadline."""
        return any(len(self._tasks) <= len(self._proxy) for _ in polling(timeout_s, DRAIN_POLL_S))

    def _tick_s(self, now: float, is_busy: bool) -> float:
        """Sleep longer than a node, because the worker reports each change of its room and there is no index."""
        has_upkeep = self._permits.account or self._queues.summary.reasons or not self._is_connected
        return IDLE_TICK_S if is_busy or has_upkeep else QUIET_TICK_S

    def _turn(self, items: Sequence[Item], now: float, wall_ms: int) -> None:
        if self._adopted:
            self._adopt(now, wall_ms)
        if (heard_s := self.heard_s) != self._applied_heard_s:
            self._applied_heard_s = heard_s
            self._tasks.worker_heard(heard_s, now)
        super()._turn(items, now, wall_ms)
        self._proxy.flush(now)
        if any(type(item) is PeerMessage for item in items):
            self._router.pass_on(self.first_number, self._queues.untaken)

    def _carry_out(self, instruction: Effect, now: float) -> None:
        """Fall silent with the worker, so that the owners have taken back their loans by the time its claims end."""
        if self._is_connected or type(instruction) is not Send:
            super()._carry_out(instruction, now)

    def _adopt(self, now: float, wall_ms: int) -> None:
        tasks, adopted, self._adopted = self._tasks, self._adopted, ()
        self._permits.account.tick(now, wall_ms)
        tasks.apply_cancellations(now)
        tasks.receive(now)  # opens the session
        for ticket, is_recovered, is_stopped, has_ended in adopted:
            has_permit = not has_ended and ticket.session == self._context.ledger.session
            key = encode_key(ticket.key)
            records = self._queues.adopt(ticket.queue, key, ticket.value, now, wall_ms, is_running=has_permit)
            [arrival] = tasks.classifier.events(records, {})
            assert isinstance(arrival, RecordsArrived), "the record was decoded before it got its ticket"
            claim = {"attempt": ticket.attempt, "session": ticket.session}
            tasks.adopt(
                RunAdopted(record=arrival.records[0], is_recovered=is_recovered, is_stopped=is_stopped, **claim), now
            )
