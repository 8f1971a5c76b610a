"""Partitions whose end is gone, as after a broker that lagged behind became their leader: whoever starts later reads what comes next."""

from __future__ import annotations

import contextlib
import queue
import shutil
import time
from collections.abc import Callable, Sequence
from pathlib import Path

import pytest

from quorate.cluster.kafka.consuming.flush_barrier import FlushBarrier
from quorate.cluster.kafka.lane_consumer import LaneConsumer
from quorate.cluster.kafka.writing.producer import group_consumer
from quorate.cluster.local.dev_broker import DevBroker
from quorate.cluster.values.envelope import decode_key, encode_key
from quorate.cluster.values.records import RawRecords, RecordPlace
from quorate.cluster.values.topics import DUE, task_topic
from tests.integration.test_delayer import Ground
from tests.integration.test_parked_reader import NO_RULES, Parking

pytestmark = [pytest.mark.integration, pytest.mark.timeout(180)]

WITHIN_S = 30.0
KEPT, LOST, NEW = range(1, 41), range(1001, 1061), range(2001, 2151)


class CutBroker:
    """Loses what came to its topics after `save`."""

    def __init__(self, broker: DevBroker, folder: Path, saved: Path) -> None:
        self.broker, self._logs, self._saved = broker, folder / "logs", saved

    def save(self) -> None:
        self.broker.stop()
        shutil.copytree(self._logs, self._saved)
        self.broker.start()

    def cut(self) -> None:
        """What it knows of groups and leaders, in topics of its own, stays."""
        self.broker.stop()
        for saved in self._saved.iterdir():
            now = self._logs / saved.name
            if saved.is_file():
                shutil.copy(saved, now)
            elif not saved.name.startswith("__"):
                shutil.rmtree(now)
                shutil.copytree(saved, now)
        self.broker.start()


@pytest.fixture
def cut_broker(broker: DevBroker, tmp_path: Path) -> CutBroker:
    return CutBroker(broker, tmp_path / "broker", tmp_path / "saved")


class LaneReader:
    """Runs nothing: each record is done when it is read."""

    def __init__(self, kafka: str, topic: str) -> None:
        self.keys: set[int] = set()
        self.failures: queue.SimpleQueue[BaseException] = queue.SimpleQueue()
        self.consumer = LaneConsumer(
            group_consumer(kafka, group=topic, name="test"),
            "cpu-short",
            "normal",
            topic,
            inlet=self,
            barrier=lambda _: True,
            flushes=FlushBarrier(None),
            failed=self.failures.put,
        )
        self.consumer.start()

    def take(self, lane: str, priority: str, wanted: int, *, taken_over: bool) -> int:
        return wanted

    def give_back(self, lane: str, priority: str, count: int) -> None:
        pass

    def deliver(self, records: RawRecords) -> None:
        self.keys |= {decode_key(key) for key in records.keys}
        self.consumer.complete(records.place, records.offsets)

    def revoked(self, place: RecordPlace) -> None:
        pass

    def stop(self) -> None:
        self.consumer.stop()
        assert self.failures.empty(), repr(self.failures.get())


class Readers:
    """Of a lane, of delayed and of parked tasks: those two put them into lanes of their own."""

    def __init__(self, kafka: str, prefix: str, ended: contextlib.ExitStack) -> None:
        self._topic = task_topic(prefix, "cpu-short", "normal")
        self._lane = LaneReader(kafka, self._topic)
        ended.callback(self._lane.stop)
        self._ground = Ground(kafka, prefix)
        ended.callback(self._ground.producer.stop)
        ended.callback(self._ground.start().stop)
        self._parking = Parking(kafka, prefix, ended)
        self._parking.rules = NO_RULES
        self._parking.reader()

    def await_keys(self, keys: Sequence[int]) -> None:
        await_keys("the lane", lambda: self._lane.keys, keys)
        await_keys("delayed", lambda: self._ground.queued("cpu-long", DUE), keys)
        await_keys("parked", self._parking.in_lane, keys)


def await_keys(what: str, seen: Callable[[], Sequence[int] | set[int]], keys: Sequence[int]) -> None:
    deadline = time.monotonic() + WITHIN_S
    while left := set(keys) - set(seen()):
        assert time.monotonic() < deadline, f"{what}: {len(left)} were never read: {sorted(left)[:5]}"
        time.sleep(0.1)


def store(kafka: str, prefix: str, keys: Sequence[int]) -> None:
    with contextlib.ExitStack() as ended:
        ground = Ground(kafka, prefix)
        ended.callback(ground.producer.stop)
        topic = task_topic(prefix, "cpu-short", "normal")
        records = [(topic, encode_key(key), b"value") for key in keys]
        assert set(ground.producer.produce_many(records, timeout_s=WITHIN_S)) == {None}
        for key in keys:
            ground.delay(key, 0.0, lane="cpu-long")
        Parking(kafka, prefix, ended).park(keys)


def test_what_got_the_offsets_of_lost_records_is_read(cut_broker: CutBroker, topic_prefix: str) -> None:
    # Given readers that have committed more than the logs will have
    kafka = cut_broker.broker.bootstrap
    store(kafka, topic_prefix, KEPT)
    cut_broker.save()
    store(kafka, topic_prefix, LOST)
    with contextlib.ExitStack() as ended:
        Readers(kafka, topic_prefix, ended).await_keys([*KEPT, *LOST])
        time.sleep(1)  # parked ones commit when they are stored elsewhere
    # When
    cut_broker.cut()
    store(kafka, topic_prefix, NEW)
    # Then
    with contextlib.ExitStack() as ended:
        Readers(kafka, topic_prefix, ended).await_keys(NEW)
