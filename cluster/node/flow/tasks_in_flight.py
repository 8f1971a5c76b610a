"""Tracks the tasks that were dispatched to this node, until each has finished or is given back to its queue.

Some tasks, such as retries and exactly-once tasks, must be *claimed* before they run, so that no other node runs them
too. A claim is an entry for the task's integer ID, or *key*, in the *ledger*, the state that Raft replicates. The first
run of an at-least-once task needs no claim, and takes a faster path.

Each group of tasks has a state machine, which does no I/O: `TaskLife` for the claimed tasks, and `FastPath` for the
unclaimed ones. A driver wraps each state machine, and makes its calls to the ledger and Kafka. The drivers, `_claimed`
and `_unclaimed`, each collect the tasks that are ready to start in a list named `runs`. `TasksInFlight` offers those
tasks to the executor, which runs them in worker processes.

Only the thread that dispatches the node's tasks changes this state. It calls `turn` once per pass of its loop.
"""

from __future__ import annotations

import logging
import random
from collections import Counter
from collections.abc import Iterable, Sequence

from quorate.cluster.engine.dispatch.instructions import AssignmentId
from quorate.cluster.engine.life import events as life_events
from quorate.cluster.engine.life.claimed_task import State
from quorate.cluster.engine.life.fast_path import FastPath
from quorate.cluster.engine.life.fast_path_events import Complete, Event, GiveBack
from quorate.cluster.engine.life.record_classifier import RecordClassifier
from quorate.cluster.engine.life.retry_record import RetryPlanner
from quorate.cluster.engine.life.task_life import TaskLife
from quorate.cluster.engine.life.terms import HandlerTerms
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.kafka.writing.reliable_store import ReliableStore
from quorate.cluster.node.flow.cancel_reporter import CancelReporter
from quorate.cluster.node.flow.claimed_tasks import ClaimedTasks
from quorate.cluster.node.flow.fast_path_tasks import FastPathTasks
from quorate.cluster.node.flow.history_buffer import HistoryBuffer
from quorate.cluster.node.flow.inbox import FlowInbox
from quorate.cluster.node.flow.node_state import FlowContext, LiveNodeState
from quorate.cluster.node.flow.task_router import TaskRouter
from quorate.cluster.values.formats.envelope import Envelope, decode_envelope
from quorate.cluster.values.log.records import RecordOrigin
from quorate.executor import Capacity, ExecutorFull, ExecutorStopped, Guarantee, Outcome, Status, Task

OFFER_TASKS_MAX = 1000

_log = logging.getLogger(__name__)


class TasksInFlight:
    """Connects the two state machines to the executor, the ledger and Kafka.

    Any thread may call `retried`, `died`, `is_task_running`, `envelope`, `origin` and `keys`.

    Attributes:
        life: The state machine of the claimed tasks.
        state: A view of the node's current state, such as which queues are paused.
        classifier: Chooses the state machine for each dispatched record.
        router: Passes records and outcomes to the right state machine, and moves tasks between the two.
        settled: The records whose tasks have finished or were given back. The caller reads and clears this list.
        is_stopping: True once the node is stopping, after which nothing is offered to the executor.
    """

    def __init__(
        self, context: FlowContext, producer: TaskProducer, inbox: FlowInbox, history_buffer: HistoryBuffer
    ) -> None:
        settings, ledger, executor, wake = context.settings, context.ledger, context.executor, inbox.wake
        self._executor = executor
        self._fast_path = FastPath()
        self.life = TaskLife()
        self.state = LiveNodeState(context, self._fast_path, self.life)
        self.settled: list[Complete | GiveBack] = []
        self.is_stopping = False
        # Each handler's rules, such as whether its tasks run at least once or exactly once.
        terms = HandlerTerms(executor.handlers, Guarantee(settings.guarantee))
        retry_planner = RetryPlanner(
            settings.prefix, handlers=executor.handlers, node=settings.name, random=random.Random().random
        )
        self._cancels = CancelReporter(context.cancels, ledger, executor, self._fast_path, self.life, wake=wake)
        self.classifier = RecordClassifier(terms, self.life.keys(), self._cancels.unwanted, context.limits.rules)
        self._unclaimed = FastPathTasks(
            settings.prefix,
            ledger,
            self._fast_path,
            ReliableStore(producer, wake),
            history_buffer,
            self.settled,
            wake=wake,
        )
        self._claimed = ClaimedTasks(
            ledger,
            executor,
            self.life,
            retry_planner,
            ReliableStore(producer, wake),
            history_buffer,
            self.settled,
            wake=wake,
        )
        self.router = TaskRouter(
            self._unclaimed, self._claimed, self._cancels, executor.handlers, terms, history_buffer
        )
        self._pending: list[Task] = []  # tasks for which the executor has no capacity yet
        self._is_executor_full = False
        self._is_fast_path_busy = False  # as last reported to `TaskLife`

    def __len__(self) -> int:
        return len(self._fast_path) + len(self.life)

    @property
    def held_bytes(self) -> int:
        return self._fast_path.held_bytes + self.life.held_bytes

    @property
    def counters(self) -> dict[str, int]:
        counters = Counter(self.router.counters)
        counters.update(self._unclaimed.counters)
        counters.update(self._claimed.counters)
        counters["overtaken"] += self._unclaimed.overtaken  # tasks that another node took over before they ended here
        return {
            **counters,
            "stray_words": self.life.stray_count,  # events that were invalid in their task's state
            "mark_retries": self._unclaimed.ledger_retries + self._claimed.ledger_retries,
            "store_retries": self._unclaimed.store.retries + self._claimed.store.retries,
        }

    def retried(self) -> dict[str, int]:
        """Return the number of retries by handler."""
        return dict(self._claimed.failures.retried)

    def died(self) -> Counter[str]:
        """Return the number of dead-lettered tasks by handler."""
        return Counter(dict(self._claimed.failures.dead)) + Counter(dict(self._unclaimed.dead_lettered))

    def is_task_running(self, key: int) -> bool:
        return self._fast_path.is_running(key) or self.life.state(key) is State.RUNNING

    def envelope(self, key: int) -> Envelope | None:
        """Return the decoded record of a task in flight, or None."""
        unclaimed, claimed = self._fast_path.record(key), self.life.record(key)
        if unclaimed is not None:
            _, _, envelope = unclaimed
            return envelope
        return None if claimed is None else decode_envelope(claimed.value)

    def origin(self, key: int) -> RecordOrigin | None:
        """Return the queue and the partition of a task in flight, or None."""
        claimed = self.life.record(key)
        return self._fast_path.origin(key) if claimed is None else claimed.origin

    def keys(self, count: int) -> list[int]:
        """Return up to `count` keys that run here or are about to, the oldest first."""
        return [*self._fast_path.running(), *self.life.keys()][:count]

    def wait_s(self, now: float, longest_s: float) -> float:
        """Return how long the caller may sleep before the next `turn`, at most `longest_s`."""
        return self._claimed.wait_s(now, self._unclaimed.wait_s(now, longest_s))

    def apply_cancellations(self, now: float) -> None:
        """Apply changes in the set of cancelled tasks.

        Call this first in each turn, so that no task starts after the node has acknowledged its cancellation.
        """
        if self._cancels.refresh():
            self._claimed.handle(life_events.CancelsChanged(keys=self._cancels.unwanted()), now)

    def deliver(self, events: Iterable[Event | life_events.RecordsArrived], now: float) -> None:
        """Pass dispatched records to the state machine that `classifier` has chosen for them."""
        for event in events:
            if isinstance(event, life_events.RecordsArrived):
                self._report_fast_path(now)
                self.router.arrived(event, now)
            else:
                self._unclaimed.handle(event)

    def revoke(self, assignment_id: AssignmentId, now: float) -> None:
        """Stop starting the tasks of an assignment that has ended.

        An assignment is either a partition that this node owned, or tasks that another node lent to it. This node now
        requests claims for the assignment's running tasks, so that no other node starts them too.
        """
        running = list(filter(self._fast_path.is_running, self._fast_path.keys_from(assignment_id)))
        self.router.adopt(running, now, is_revoked=True)
        self._claimed.handle(life_events.Revoked(assignment_id=assignment_id), now)

    def stopping(self, now: float) -> None:
        """Give back the claimed tasks that have not started, because the node is stopping."""
        self._claimed.handle(life_events.Stopping(), now)

    def turn(self, now: float, *, has_mark_waiters: bool) -> None:
        """Process the answers of Kafka and the ledger, send new calls, and offer the tasks that may start.

        A finished task is *marked* as executed in the ledger. `has_mark_waiters` says whether anything may be waiting
        for a mark, such as a client that wants a result. If not, the fast path sends its marks less often.
        """
        self._unclaimed.turn(now, has_mark_waiters=has_mark_waiters or self.is_stopping)
        self._report_fast_path(now)
        self._claimed.turn(now)
        self._offer(now)
        self._cancels.turn(now)
        self._claimed.failures.turn(now, is_stopping=self.is_stopping)

    def capacity(self) -> Capacity:
        """Return the executor's capacity, less the tasks that were delivered and have not been offered yet."""
        capacity = self._executor.capacity()
        for (handler, kind), count in self._claimed.starting.items():
            capacity.reserve(handler, kind, count)
        for task in (*self._pending, *self._unclaimed.runs, *self._claimed.runs):
            capacity.reserve(task.handler, task.kind, 1)
        return capacity

    def waiting(self) -> Counter[tuple[str, str]]:
        """Return how many delivered tasks wait for capacity in the executor, by handler and kind."""
        return Counter((task.handler, task.kind) for task in self._pending)

    def _report_fast_path(self, now: float) -> None:
        """Tell `TaskLife` whether the fast path has tasks.

        `TaskLife` tries to run a task alone if it is suspected of crashing nodes, and so waits for the node to be idle.
        """
        if (is_busy := len(self._fast_path) > 0) != self._is_fast_path_busy:
            self._is_fast_path_busy = is_busy
            self._claimed.handle(life_events.FastPathBusy(is_busy=is_busy), now)

    def _offer(self, now: float) -> None:
        """Offer the ready tasks to the executor.

        Cancelled tasks are not offered, and neither is any task while the node stops. They are treated as if the
        executor had returned them without running them.
        """
        runs, returned = self._cancels.split_cancelled(self._pending + self._unclaimed.runs + self._claimed.runs)
        may_include_claimed_tasks = bool(self._pending or self._claimed.runs)
        self._pending, self._unclaimed.runs, self._claimed.runs = [], [], []
        if may_include_claimed_tasks and not self.is_stopping:  # only claimed tasks have checks
            runs = self._hold_back_checked_tasks(runs, returned)
        while runs and not self.is_stopping:
            try:
                self._executor.offer(runs[:OFFER_TASKS_MAX])
                del runs[:OFFER_TASKS_MAX]
                self._is_executor_full = False
            except ExecutorFull as error:
                if not self._is_executor_full:
                    _log.warning("executor_full", extra={"tasks": len(runs), "error": str(error)})
                self._pending = self._pending + runs
                self._is_executor_full = True
                runs = []
            except ExecutorStopped:
                if not self.is_stopping:
                    raise
        if runs or returned:  # `runs` is empty by now, unless the node is stopping
            self.router.ended([Outcome(task.seq, task.key, Status.RETURNED) for task in runs + returned], now)

    def _hold_back_checked_tasks(self, runs: Sequence[Task], returned: list[Task]) -> list[Task]:
        """Return the tasks to offer now, without the checked tasks for which no worker slot is free.

        A *check* is a user's function that finds out whether an earlier attempt took effect. It may run before a retry,
        or before every attempt. A checked task that had to queue in the executor could be returned unstarted, and would
        need another check each time. It therefore waits in `_pending` for the next free slot.

        A checked task whose queue is paused, or can no longer run here, is appended to `returned` instead.
        """
        capacity = self._executor.capacity()
        ready: list[Task] = []
        for task in runs:
            record = self.life.record(task.key)
            if record is None or (task.attempt == 1 and not record.terms.is_always_checked):
                ready.append(task)  # needs no check
            elif self.state.is_paused(record.origin.queue) or not self.state.can_run(record.origin.queue):
                returned.append(task)
            elif capacity.room(task.handler, task.kind) > 0:
                capacity.reserve(task.handler, task.kind, 1)
                ready.append(task)
            else:
                self._pending.append(task)
        return ready
