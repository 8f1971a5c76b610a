"""What a node does about Kafka every two seconds: it looks what waits there, and deletes what is done with (shell).

It has a thread of its own, so that a broker that is away holds up nothing else.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Mapping, Sequence

from quorate.cluster.engine.load.admission import LaneLoad
from quorate.cluster.kafka.lane_consumer import LaneConsumer
from quorate.cluster.kafka.queries.lag import LagReader
from quorate.cluster.kafka.topics.completed_records import CompletedRecords
from quorate.cluster.kafka.topics.topic_admin import RecordDeleter
from quorate.cluster.node.members.other_nodes import OtherNodes
from quorate.cluster.node.outcomes.settled_records import SettledRecords
from quorate.cluster.node.submitting.submits import Submits
from quorate.cluster.node.topics.topic_upkeep import adjust_topics
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.records import PartitionId
from quorate.cluster.values.settings import NodeSettings
from quorate.cluster.values.topics import (
    DELAYED,
    LANES,
    PARKED,
    QUEUES,
    delay_topics,
    parked_topic,
    task_topic,
    topics_by_group,
)
from quorate.cluster.watched_thread import WatchedThread
from quorate.consensus import KeyService

LOOK_EVERY_S = 2.0
STOP_S = 5.0

_log = logging.getLogger(__name__)


class Backlog:
    """`loads()`: of this node, by lane. Admission hears what waits. `own`: by lane, how many records of the partitions that this node reads
    are not completed."""

    def __init__(
        self,
        settings: NodeSettings,
        keys: KeyService,
        others: OtherNodes,
        consumers: Sequence[LaneConsumer],
        submits: Submits,
        settled: SettledRecords,
        *,
        loads: Callable[[], Mapping[str, LaneLoad]],
        failed: Callable[[BaseException], None],
    ) -> None:
        self._settings, self._keys, self._others, self._consumers = settings, keys, others, consumers
        self._submits, self._settled, self._loads = submits, settled, loads
        self._parked = parked_topic(settings.prefix)
        self._tiers = list(delay_topics(settings.prefix))
        self._lag = LagReader(settings.kafka_access, topics_by_group(settings.prefix))
        self.own: Mapping[str, int] = {}
        self._completed, self._deleter = CompletedRecords(), RecordDeleter(settings.kafka_access)
        self._thread = WatchedThread("backlog", self._run, failed)
        self.start = self._thread.start

    def stop(self) -> None:
        self._thread.stop(STOP_S)
        if not self._thread.is_alive():
            self._lag.close()  # else it is being read; the process ends anyway

    @property
    def committed(self) -> Mapping[PartitionId, int]:
        """Up to where the records of each partition are done with, as of the last look. Any thread."""
        return self._lag.committed

    def _run(self) -> None:
        adjust_topics(self._settings, lambda: len(self._keys.nodes()), self._thread.stopping)
        while not self._thread.stopping.is_set():
            try:
                self._look(self._lag.read())
                if self._keys.leader() == self._settings.listen:  # one node is enough
                    self._settled.sweep()
            except Unavailable as error:
                _log.debug("backlog_unknown why=%s", error)  # admission goes by what it saw last
            self._thread.stopping.wait(LOOK_EVERY_S)

    def _look(self, records: Mapping[str, int]) -> None:
        """`records`: how many wait, by topic."""
        for each in self._consumers:
            each.confirm(
                {number: offset for (topic, number), offset in self._lag.committed.items() if topic == each.topic}
            )
        own = {(each.topic, partition) for each in self._consumers for partition in each.partitions}
        committed = {place: offset for place, offset in self._lag.committed.items() if place in own}
        self._deleter.delete_below(self._completed.committed(committed, time.monotonic()))
        by_lane = {
            lane: sum(records.get(task_topic(self._settings.prefix, lane, queue), 0) for queue in QUEUES)
            for lane in LANES
        }
        by_lane[PARKED] = records.get(self._parked, 0)
        by_lane[DELAYED] = sum(records.get(topic, 0) for topic in self._tiers)
        self.own = {
            lane: sum(
                self._lag.open.get((each.topic, partition), 0)
                for each in self._consumers
                if each.lane == lane
                for partition in each.partitions
            )
            for lane in LANES
        }
        self._submits.backlog_seen(by_lane, [self._loads(), *(news.lanes for news in self._others.news())])
