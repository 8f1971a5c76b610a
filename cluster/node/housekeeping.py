"""What a node does about once a second: it applies changed limits, and tells the others how it is (shell)."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from quorate.cluster.engine.load.admission import LaneLoad
from quorate.cluster.engine.members.node_news import KEYS_MAX, PROGRESS_MAX, NodeNews, encode_news
from quorate.cluster.engine.tables.drains import drained_nodes
from quorate.cluster.kafka.lane_consumer import LaneConsumer
from quorate.cluster.node.code.missing_handlers import MissingHandlers
from quorate.cluster.node.flow.flow_thread import FlowThread
from quorate.cluster.node.limits.limits_in_force import LimitsInForce
from quorate.cluster.node.members.other_nodes import OtherNodes
from quorate.cluster.node.outcomes.task_reports import TaskReports
from quorate.cluster.values.settings import NodeSettings
from quorate.cluster.values.task import ProgressView
from quorate.cluster.watched_thread import WatchedThread
from quorate.consensus import KeyService
from quorate.executor import Executor

NEWS_EVERY_S = 1.0  # as often as statuses travel


class Housekeeping:
    """`chores` are called about once a second."""

    def __init__(
        self,
        settings: NodeSettings,
        limits: LimitsInForce,
        keys: KeyService,
        executor: Executor,
        others: OtherNodes,
        flow: FlowThread,
        consumers: Sequence[LaneConsumer],
        reports: TaskReports,
        missing: MissingHandlers,
        *,
        chores: Sequence[Callable[[], None]],
        failed: Callable[[BaseException], None],
    ) -> None:
        self._settings, self._limits, self._keys, self._executor = settings, limits, keys, executor
        self._others, self._flow, self._consumers = others, flow, consumers
        self._reports, self._missing, self._chores = reports, missing, chores
        self._thread = WatchedThread("housekeeping", self._run, failed)
        self.start = self._thread.start

    def stop(self, timeout_s: float = 5.0) -> None:
        self._thread.stopping.set()
        self._limits.has_changed.set()
        self._thread.stop(timeout_s)

    def _run(self) -> None:
        while not self._thread.stopping.is_set():
            self._limits.has_changed.wait(NEWS_EVERY_S)
            self._limits.has_changed.clear()
            self._limits.apply(self._executor)
            self._others.refresh()
            self._keys.broadcast_status(encode_news(self._news()))
            for chore in self._chores:
                chore()

    def _news(self) -> NodeNews:
        return NodeNews(
            name=self._settings.name,
            api=self._settings.api,
            lanes=self.loads(),
            in_hand=self._flow.in_hand(KEYS_MAX),
            handlers=tuple(sorted(self._executor.handlers)),
            parameters={
                name: one.parameters for name, one in self._executor.handlers.items() if one.parameters is not None
            },
            modules={name: one.module for name, one in self._executor.handlers.items() if one.module},
            reads={f"{each.lane}.{each.priority}": each.partitions for each in self._consumers},
            parked=self._missing.seen(),
            progress={
                one.key: ProgressView(done=one.done, total=one.total, note=one.note)
                for one in self._reports.newest(PROGRESS_MAX)
            },
        )

    def loads(self) -> dict[str, LaneLoad]:
        """Nothing of a drained node: what waits in Kafka is not for it."""
        if self._settings.listen in drained_nodes(self._limits.state()):
            return {}
        return {
            lane.value: LaneLoad(slots=one.slots, mean_s=one.mean_s)
            for lane, one in self._executor.statistics().lanes.items()
        }
