"""The thread that applies changed limits, broadcasts this node's status and counts the backlog.

The status (a `NodeNews`) tells the other nodes about this node's handlers, load and running tasks. The backlog is the
cluster's unfinished work, which is counted from the statuses of all nodes.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from quorate.cluster.node.flow.flow_thread import FlowThread
from quorate.cluster.node.limits.drains import drained_nodes
from quorate.cluster.node.load.backlog_counts import LaneLoad
from quorate.cluster.node.load.work_left import RunTotals
from quorate.cluster.node.members.node_news import KEYS_MAX, PROGRESS_MAX, NodeNews, encode_news
from quorate.cluster.node.parts.api_parts import ApiParts
from quorate.cluster.node.parts.local_parts import LocalParts
from quorate.cluster.node.topics.topic_chores import TopicChores
from quorate.cluster.node.workers.worker_news import with_workers
from quorate.cluster.values.argument_text import hidden_by
from quorate.cluster.values.task import ProgressView
from quorate.cluster.watched_thread import WatchedThread
from quorate.executor import ExecutorError, ExecutorStatistics

STATUS_EVERY_S = 1.0
STOP_S = 5.0


class Housekeeping(WatchedThread):
    """The `housekeeping` thread, which does its work about once a second and after each change of limits.

    Args:
        local: The parts that the whole node shares. The status is broadcast over the ledger's connections.
        flow: The thread that dispatches tasks to the executor.
        api: Counts the backlog and the dead tasks, and remembers the handlers of absent workers.
        topics: Counts the delayed tasks.
        chores: Further functions to call on each pass.
    """

    def __init__(
        self,
        local: LocalParts,
        flow: FlowThread,
        api: ApiParts,
        topics: TopicChores,
        chores: Sequence[Callable[[], None]],
    ) -> None:
        self._local = local
        self._flow = flow
        self._api = api
        self._topics = topics
        self._chores = chores
        self._has_resumed = False
        wake = self._local.limits.has_changed.set
        super().__init__("housekeeping", self._run, self._local.failed, wake, STOP_S)

    def announce_resumed(self) -> None:
        """Set `has_resumed` in the status, and send it immediately. Any thread may call this."""
        self._has_resumed = True
        self._local.limits.has_changed.set()

    def _run(self) -> None:
        had_resumed = False
        while not self.stopping.is_set():
            self._local.limits.has_changed.wait(STATUS_EVERY_S)
            self._local.limits.has_changed.clear()
            # The node would otherwise keep its partitions, and run nothing.
            if self._local.executor.failure is not None:
                raise ExecutorError(f"the executor has stopped: {self._local.executor.failure}")
            self._local.limits.apply(self._local.executor)
            self._api.absent.update()
            status = with_workers(self._status(), self._local.workers.connected)
            self._local.ledger.broadcast_status(encode_news(status), immediately=status.has_resumed != had_resumed)
            had_resumed = status.has_resumed
            self._api.components.backlog.count([status, *self._local.others.refresh(status)])
            for chore in self._chores:
                chore()

    def _status(self) -> NodeNews:
        statistics = self._local.executor.statistics()
        # A drained node starts no tasks, so it advertises no worker slots.
        is_drained = self._local.settings.listen in drained_nodes(self._local.limits.state())
        lanes = {lane.value: LaneLoad(slots=one.slots, mean_s=one.mean_s) for lane, one in statistics.lanes.items()}
        handlers = dict(self._local.executor.handlers)
        has_running = any(lane.running for lane in statistics.lanes.values())
        queued_and_running = self._local.executor.use(handlers) if has_running else {}
        running = {name: count for name, (_queued, count) in queued_and_running.items() if count}
        return NodeNews(
            name=self._local.settings.name,
            api=self._local.settings.api,
            lanes={} if is_drained else lanes,
            in_flight=self._flow.own.tasks.keys(KEYS_MAX),
            handlers=tuple(sorted(handlers)),
            absent=tuple(self._api.absent.day_by_handler),
            parameters={name: one.parameters for name, one in handlers.items() if one.parameters is not None},
            modules={name: one.module for name, one in handlers.items() if one.module},
            hidden={name: " ".join(hidden) for name, one in handlers.items() if (hidden := sorted(hidden_by(one)))},
            run_s={name: one.mean_wall_s for name, one in statistics.handlers.items() if one.mean_wall_s},
            runs=_run_totals(statistics),
            running=running,
            limits={name: one.limits for name, one in handlers.items() if one.limits},
            index=self._flow.summary,  # the unfinished tasks in this node's partitions
            delayed=self._topics.delayed,
            dead=self._api.components.dead.unsettled_count() or 0,
            has_waiters=self._flow.has_waiters,
            has_resumed=self._has_resumed,
            protocols=self._local.others.protocols,
            progress={
                one.key: ProgressView(done=one.done, total=one.total, note=one.note)
                for one in self._local.reports.newest(PROGRESS_MAX)
            },
        )


def _run_totals(statistics: ExecutorStatistics) -> dict[str, RunTotals]:
    finished, ages = {name: one.count for name, one in statistics.handlers.items()}, statistics.running_s
    return {name: RunTotals(finished.get(name, 0), round(ages.get(name, 0.0), 3)) for name in {**finished, **ages}}
