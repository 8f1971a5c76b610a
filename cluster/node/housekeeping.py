"""The thread that applies changed limits, broadcasts this node's status and counts the backlog.

The status (a `NodeNews`) tells the other nodes about this node's handlers, load and running tasks. The backlog is the
cluster's unfinished work, which is counted from the statuses of all nodes.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from quorate.cluster.node.dead_letters.dead import DeadTasks
from quorate.cluster.node.flow.flow_thread import FlowThread
from quorate.cluster.node.handlers.absent_handlers import AbsentHandlers
from quorate.cluster.node.limits.drains import drained_nodes
from quorate.cluster.node.limits.limits_in_force import LimitsInForce
from quorate.cluster.node.load.backlog_counts import LaneLoad
from quorate.cluster.node.load.work_left import RunTotals
from quorate.cluster.node.members.node_news import KEYS_MAX, PROGRESS_MAX, NodeNews, encode_news
from quorate.cluster.node.members.other_nodes import OtherNodes
from quorate.cluster.node.queues.backlog import Backlog
from quorate.cluster.node.task_status.task_reports import TaskReports
from quorate.cluster.node.topics.topic_chores import TopicChores
from quorate.cluster.values.settings import NodeSettings
from quorate.cluster.values.task import ProgressView
from quorate.cluster.watched_thread import WatchedThread
from quorate.consensus import KeyService
from quorate.executor import Executor, ExecutorError, ExecutorStatistics

STATUS_EVERY_S = 1.0


class Housekeeping:
    """The `housekeeping` thread, which does its work about once a second and after each change of limits.

    Args:
        ledger: This node's connection to the Raft group, over which the status is broadcast.
        others: The statuses received from the other nodes.
        absent: Remembers the handlers that remote workers had before this node restarted, until they are loaded again.
        flow: The thread that dispatches tasks to the executor.
        reports: The progress reports of running tasks.
        chores: Further functions to call on each pass.
        failed: Called with the exception if the thread fails.
    """

    def __init__(
        self,
        settings: NodeSettings,
        limits: LimitsInForce,
        ledger: KeyService,
        executor: Executor,
        others: OtherNodes,
        absent: AbsentHandlers,
        flow: FlowThread,
        reports: TaskReports,
        backlog: Backlog,
        topics: TopicChores,
        dead: DeadTasks,
        *,
        chores: Sequence[Callable[[], None]],
        failed: Callable[[BaseException], None],
    ) -> None:
        self._settings, self._limits, self._ledger, self._executor = settings, limits, ledger, executor
        self._others, self._absent, self._flow, self._topics = others, absent, flow, topics
        self._reports, self._backlog, self._dead, self._chores = reports, backlog, dead, chores
        self._thread = WatchedThread("housekeeping", self._run, failed)
        self.start = self._thread.start

    def stop(self, timeout_s: float = 5.0) -> None:
        self._thread.stopping.set()
        self._limits.has_changed.set()  # wakes `_run`
        self._thread.stop(timeout_s)

    def _run(self) -> None:
        while not self._thread.stopping.is_set():
            self._limits.has_changed.wait(STATUS_EVERY_S)
            self._limits.has_changed.clear()
            if self._executor.failure is not None:  # the node would otherwise keep its partitions, and run nothing
                raise ExecutorError(f"the executor has stopped: {self._executor.failure}")
            self._limits.apply(self._executor)
            self._absent.update()
            status = self._status()
            self._ledger.broadcast_status(encode_news(status))
            self._backlog.count([status, *self._others.refresh()])
            for chore in self._chores:
                chore()

    def _status(self) -> NodeNews:
        statistics = self._executor.statistics()
        # A drained node starts no tasks, so it advertises no worker slots.
        is_drained = self._settings.listen in drained_nodes(self._limits.state())
        lanes = {lane.value: LaneLoad(slots=one.slots, mean_s=one.mean_s) for lane, one in statistics.lanes.items()}
        handlers = dict(self._executor.handlers)
        queued_and_running = self._executor.use(handlers)
        running = {name: count for name, (_queued, count) in queued_and_running.items() if count}
        return NodeNews(
            name=self._settings.name,
            api=self._settings.api,
            lanes={} if is_drained else lanes,
            in_flight=self._flow.keys_in_flight(KEYS_MAX),
            handlers=tuple(sorted(self._executor.handlers)),
            absent=tuple(self._absent.day_by_handler),
            parameters={
                name: one.parameters for name, one in self._executor.handlers.items() if one.parameters is not None
            },
            modules={name: one.module for name, one in self._executor.handlers.items() if one.module},
            run_s={name: one.mean_wall_s for name, one in statistics.handlers.items() if one.mean_wall_s},
            runs=_run_totals(statistics),
            running=running,
            limits={name: one.limits for name, one in handlers.items() if one.limits},
            index=self._flow.summary,  # the unfinished tasks in this node's partitions
            delayed=self._topics.delayed,
            dead=self._dead.unsettled_count() or 0,
            has_waiters=self._flow.has_waiters,
            not_upgraded=self._others.not_upgraded(),
            before_0_5=self._others.before_0_5(),
            progress={
                one.key: ProgressView(done=one.done, total=one.total, note=one.note)
                for one in self._reports.newest(PROGRESS_MAX)
            },
        )


def _run_totals(statistics: ExecutorStatistics) -> dict[str, RunTotals]:
    finished, ages = {name: one.count for name, one in statistics.handlers.items()}, statistics.running_s
    return {name: RunTotals(finished.get(name, 0), round(ages.get(name, 0.0), 3)) for name in {**finished, **ages}}
