"""After a log is truncated, as when a lagging broker becomes leader, records that reuse lost offsets are still read."""

from __future__ import annotations

import contextlib
import shutil
from collections.abc import Sequence
from pathlib import Path

import pytest
from pyroaring import BitMap64

from quorate.cluster.kafka.topics.topic_admin import ensure_topics
from quorate.cluster.local.dev_broker import DevBroker
from quorate.cluster.values.formats.checkpoint import Checkpoint, OpenOffsets
from quorate.cluster.values.log.log_events import Closed, Opened, Progress
from quorate.cluster.values.log.topics import tasks_topic
from tests.integration.delays.test_delayer import DelayerHarness
from tests.integration.dispatch.scanned_log import QUEUE, ScannedLog, committed, store
from tests.waiting import until

pytestmark = [pytest.mark.timeout(180), pytest.mark.slow]

KEPT, LOST, NEW = range(1, 41), range(1001, 1061), range(2001, 2151)
END = len(KEPT) + len(LOST)
# One prefix for each case, so that they share the broker's restarts
CASES = REGROWN, SHORTER, CHECKPOINTED, RUNNING = "regrown", "shorter", "checkpointed", "running"


class CutBroker:
    """A broker that can lose every record written after `save`."""

    def __init__(self, broker: DevBroker, folder: Path, saved: Path) -> None:
        self.broker, self._logs, self._saved = broker, folder / "logs", saved

    def save(self) -> None:
        self.broker.stop()
        shutil.copytree(self._logs, self._saved)
        self.broker.start()

    def cut(self) -> None:
        """Restore the saved logs, but keep Kafka's internal topics, which hold group offsets and metadata."""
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


def store_everywhere(kafka: str, keys: Sequence[int], prefixes: Sequence[str] = CASES) -> None:
    for prefix in prefixes:
        store(kafka, tasks_topic(prefix), keys)
    with contextlib.closing(DelayerHarness(kafka, "delays")) as harness:
        for key in keys:
            harness.delay(key, 0.0, lane="cpu-long", queue="low")


def await_delayed(kafka: str, keys: Sequence[int]) -> None:
    with contextlib.closing(DelayerHarness(kafka, "delays")) as harness:
        harness.start(is_clean=True)
        until(lambda: set(keys) <= set(harness.queued("cpu-long", "low")))


def read_to_the_end(log: ScannedLog, checkpoint: Checkpoint | None = None) -> Progress:
    opened = log.open()
    log.await_keys(END)
    return Progress(opened.partition, END if checkpoint is None else 3, checkpoint)


def await_rescan(log: ScannedLog, keys: Sequence[int]) -> Opened:
    """Wait until the latest assignment has scanned exactly these keys."""
    until(lambda: log.keys(log.of(Opened)[-1]) == list(keys))
    return log.of(Opened)[-1]


def test_records_that_reuse_the_offsets_of_lost_records_are_read(cut_broker: CutBroker) -> None:
    # Given commits and checkpoints that cover more than the logs will have
    kafka = cut_broker.broker.bootstrap
    ensure_topics(kafka, [tasks_topic(prefix) for prefix in CASES])
    store_everywhere(kafka, KEPT)
    cut_broker.save()
    store_everywhere(kafka, LOST)
    await_delayed(kafka, [*KEPT, *LOST])
    checkpoint = Checkpoint(END, 0, [OpenOffsets(QUEUE, 1, 4, BitMap64([3]))])
    for prefix in (REGROWN, SHORTER, CHECKPOINTED):
        with ScannedLog(kafka, prefix) as log:
            log.hand_over(read_to_the_end(log, checkpoint if prefix == CHECKPOINTED else None))
    with ScannedLog(kafka, RUNNING) as running:
        progress = read_to_the_end(running, checkpoint)
        running.scanner.save(progress)
        until(lambda: committed(kafka, tasks_topic(RUNNING)).metadata)
        # When
        cut_broker.cut()
        store_everywhere(kafka, NEW, (REGROWN, CHECKPOINTED, RUNNING))
        # Then an owner that stayed starts over, without its checkpoint
        opened = await_rescan(running, [*KEPT[3:], *NEW])
        assert Closed(progress.partition) in running.events
        assert (opened.checkpoint, opened.is_clean) == (None, False)
        until(lambda: not committed(kafka, tasks_topic(RUNNING)).metadata)
    # And new owners start where the log was truncated, or at the committed offset if that is lower
    store(kafka, tasks_topic(SHORTER), NEW[:5])
    for prefix, keys in ((REGROWN, NEW), (SHORTER, NEW[:5]), (CHECKPOINTED, [*KEPT[3:], *NEW])):
        with ScannedLog(kafka, prefix) as log:
            log.open()
            assert await_rescan(log, keys).checkpoint is None
    await_delayed(kafka, NEW)
