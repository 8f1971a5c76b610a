"""Reads this node's partitions of the task topic, and saves in Kafka how far their tasks have been finished.

Quorate assigns partitions itself, without a consumer group's rebalance. A *grant* for partition 3, for example, tells
this node to read partition 3 of the task topic. The node *opens* the partition, which means finding where to start, and
then sends its records to the dispatcher's `inbox`. In the code, `log` is an open partition (an `OwnedLog`).

The dispatcher reports back with `save`. It passes an offset to commit, and sometimes a checkpoint, so that the
partition's next owner need not scan it all. Both are saved only after the ledger has been flushed to disk. Otherwise a
power failure could leave a task neither recorded as finished nor delivered again.

`LogScanner` runs three threads with one consumer each, so that none waits for another's requests:

- The scanner reads the open partitions to their ends (`scanning.py`).
- The rereader reads earlier records again on request (`rereading.py`). It exists only while there are requests.
- The keeper does the housekeeping, and makes up most of this file. It watches the topics, opens granted partitions,
  saves progress, and deletes finished records.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from functools import partial

from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition

from quorate.cluster.kafka.access.access_check import Refusals, log_refusal
from quorate.cluster.kafka.access.problems import Action
from quorate.cluster.kafka.access.shared_consumer import SharedConsumer
from quorate.cluster.kafka.access.topic_metadata import topic_metadata
from quorate.cluster.kafka.consuming.consumers import assigned_consumer, retire
from quorate.cluster.kafka.consuming.flush_barrier import FlushBarrier
from quorate.cluster.kafka.consuming.opening import REQUEST_TIMEOUT_S, Opener
from quorate.cluster.kafka.consuming.own_writes import OwnWrites
from quorate.cluster.kafka.consuming.owned_logs import OwnedLog, OwnedLogs
from quorate.cluster.kafka.consuming.reader_errors import ReaderErrors
from quorate.cluster.kafka.consuming.rereading import RANGE_PROPERTIES, Rereader
from quorate.cluster.kafka.consuming.scanning import MISSING, SCAN_PROPERTIES, Scan
from quorate.cluster.kafka.topics.completed_records import KEPT_S, CompletedRecords
from quorate.cluster.kafka.topics.topic_admin import RecordDeleter
from quorate.cluster.kafka.topics.topic_watch import TopicFollower, TopicWatch
from quorate.cluster.kafka.writing.delivery_reports import Answer
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.values.configuration.kafka_access import KafkaAccess
from quorate.cluster.values.log.log_events import LogInbox, LogPartition, Progress, Reread
from quorate.cluster.values.log.ownership import Grant
from quorate.cluster.values.log.records import PartitionId
from quorate.cluster.values.log.topics import delay_topic, tasks_topic
from quorate.cluster.watched_thread import Failed, WatchedThread

CHECKPOINT_KEY = b"checkpoint"  # not eight bytes long, so it is never taken for a task's key
SAVE_POLL_S = 0.01  # the keeper's pause while a ledger flush or a commit is outstanding
RETRY_S = 0.25  # the pause after a failed request
PROBE_EVERY_S = 2.0  # the interval of metadata requests for the task topic
LIST_EVERY_S = 30.0  # the interval of metadata requests for the delay topic too
TROUBLE_AFTER_S = 6.0  # a shorter outage is not reported
KEEPER_IDLE_S = 5.0  # the keeper closes its consumer after this long without work
MONITOR_WAIT_S = 0.1  # how long to wait for the monitor while another thread uses it
MONITOR_TIMEOUT_S = 0.5  # for requests with the monitor; short, because the node's heartbeat needs it too
STOP_S = 2.0  # how long the keeper tries to save the remaining progress when it stops

_log = logging.getLogger(__name__)


class LogScanner:
    """Reads the granted partitions of the task topic. Any thread may call its methods.

    Args:
        kafka: The Kafka cluster.
        prefix: The prefix of the topics.
        inbox: Receives the events.
        flushes: Delays each commit until the ledger has been flushed to disk.
        producer: Writes checkpoints. It must use `acks=all`.
        failed: Called with the exception if one of the threads dies.
        kept_s: How long records stay in Kafka after their offset was committed.
        monitor: A consumer that the node keeps open anyway. While the keeper is idle, it closes its own consumer and
            watches the topics with this one. Without a monitor, the keeper's consumer stays open.
        watch: Reports when the task topic is replaced, and receives the problems with Kafka.
        tell_others: Makes the other nodes call `scan_now`.
        are_writes_told: Returns whether all other nodes can do that for this one, so that the scan may pause.

    Attributes:
        own_writes: The listener for the node's producers.
        task_partitions: The partition count of the task topic, or 0 while it is unknown.
        partition_count: How many grants the cluster needs, or 0 while unknown. This is the larger partition count of
            the task topic and the topic in which tasks with the shortest delays wait.
    """

    def __init__(
        self,
        kafka: KafkaAccess | str,
        prefix: str,
        inbox: LogInbox,
        flushes: FlushBarrier,
        *,
        producer: TaskProducer,
        failed: Failed,
        kept_s: float = KEPT_S,
        monitor: SharedConsumer | None = None,
        watch: TopicWatch | None = None,
        tell_others: Callable[[], None] = lambda: None,
        are_writes_told: Callable[[], bool] = lambda: False,
    ) -> None:
        self._monitor = monitor
        self._watch = watch or TopicWatch(kafka)
        problems = self._watch.problems
        self._kafka = KafkaAccess.of(kafka)
        self._flushes = flushes
        self._producer = producer
        self._topic = self._group = tasks_topic(prefix)
        self._shortest_delay_topic = delay_topic(prefix, None)
        self.task_partitions = self.partition_count = 0
        self._next_probe_at = self._next_list_at = 0.0  # when to ask for the task topic, and for both
        self._outage: tuple[float, str] | None = None  # since when, and why
        self._reopen_at: dict[PartitionId, float] = {}  # when to retry each partition that could not be opened
        self._checkpoints_written = 0
        self._completed = CompletedRecords(kept_s)
        self._deleter = RecordDeleter(self._kafka, problems)
        self._wake = threading.Event()
        self._follower = TopicFollower(self._watch, [self._topic])
        self._watch.on_replaced.append(lambda _topics: self._wake.set())
        self._scan_consumer_outdated = threading.Event()
        self._is_rotated = threading.Event()  # the keeper must replace its consumer, to use new credentials
        self._watch.on_rotated.extend([self._is_rotated.set, self._renew_consumers])
        self._refusals = Refusals(self._kafka, log_refusal)
        self._scan_errors = ReaderErrors(self._topic, problems)
        self._keeper_errors = ReaderErrors(self._topic, problems, Action.COMMIT)
        self._owned = OwnedLogs(inbox)
        self._scan = Scan(self._owned, inbox, self._scan_errors, self._wake.set, are_writes_told)
        self.own_writes = OwnWrites(self._topic, self._owned, inbox, self._scan.pauses, tell_others)
        self._rereader = Rereader(self._kafka, self._group, inbox, failed, problems)
        self._scanner = WatchedThread("log-scanner", self._run_scanner, failed)
        self._keeper = WatchedThread("log-keeper", self._run_keeper, failed)
        self._threads = self._keeper, self._scanner, self._rereader.thread

    def start(self) -> None:
        self._keeper.start()
        self._scanner.start()

    def stop(self) -> None:
        """Save the remaining progress and end the threads, within a few seconds."""
        for thread in self._threads:
            thread.stopping.set()
        self._wake.set()
        self._scan.wake.set()
        self._rereader.wake()
        deadline = time.monotonic() + 2 * STOP_S
        for thread in self._threads:
            thread.stop(max(0.0, deadline - time.monotonic()))

    def assign(self, grants: Mapping[int, Grant]) -> None:
        """Replace the grants, by partition number. Partitions are opened and closed to match."""
        if grants != self._owned.grants:
            if grants.keys() - self._owned.grants.keys():
                self._next_probe_at = self._next_list_at = 0.0  # topics or partitions may have been added
            self._owned.assign(grants)
            self.scan_now()  # a handover waits for the scan to read its checkpoint
            self._wake.set()

    def has_released(self, number: int, epoch: int) -> bool:
        """Return whether the grant for partition `number` has been handed over. `epoch` identifies the grant."""
        return self._owned.has_released(number, epoch)

    def save(self, progress: Progress) -> None:
        """Save progress after the ledger's next flush. It is ignored if the partition was closed in the meantime."""
        log = self._owned.logs.get((progress.partition.topic, progress.partition.number))
        if log is not None and log.partition == progress.partition:
            log.saved.add(progress, self._flushes.ticket(), time.monotonic())
            self._wake.set()

    def scan_now(self) -> None:
        self._scan.pauses.hurry()

    def reopen(self, partition: LogPartition) -> None:
        if (log := self._owned.logs.get((partition.topic, partition.number))) and log.partition == partition:
            _log.warning("written_records_differ topic=%s partition=%d: reading the partition again", *log.id)
            self._scan.reopen(log)

    def reread(self, request: Reread) -> None:
        """Read records of any partition again. The inbox gets exactly one `Fetched` event within a few seconds."""
        self._rereader.reread(request)

    @property
    def trouble(self) -> str:
        """Why Kafka cannot be read, or "": either it rejects requests, or an outage has lasted `TROUBLE_AFTER_S`."""
        if (outage := self._outage) is not None:
            since, why = outage
            if time.monotonic() >= since + TROUBLE_AFTER_S:
                return self._refusals.last or why
        return self.refusal

    @property
    def refusal(self) -> str:
        """The reason why Kafka rejects requests, such as a missing ACL, or "". An outage is not a refusal."""
        return self._keeper_errors.trouble or self._scan_errors.trouble

    @property
    def counters(self) -> dict[str, int]:
        return {
            "scanned_records": self._scan.records,
            "reread_bytes": self._rereader.read_bytes,
            "checkpoints": self._checkpoints_written,
        }

    def _run_scanner(self) -> None:
        properties = SCAN_PROPERTIES | {"throttle_cb": self._watch.problems.throttled}
        while not self._scanner.stopping.is_set():
            self._scan_consumer_outdated.clear()
            self._scan.forget_consumer()
            with closing(assigned_consumer(self._kafka, self._group, properties)) as consumer:
                while not (self._scanner.stopping.is_set() or self._scan_consumer_outdated.is_set()):
                    self._scan.step(consumer)

    def _run_keeper(self) -> None:
        properties = RANGE_PROPERTIES | {"on_commit": self._on_commit, "error_cb": self._refusals}
        while not self._keeper.stopping.is_set():
            self._is_rotated.clear()
            consumer = assigned_consumer(self._kafka, self._group, properties)
            try:
                self._work_until_idle(consumer)
            finally:
                if self._is_rotated.is_set():
                    retire(consumer, self._kafka)
                else:
                    consumer.close()
            self._watch_while_idle()
        if self._is_save_due():  # progress arrived just before the stop
            with closing(assigned_consumer(self._kafka, self._group, properties)) as consumer:
                self._work_until_idle(consumer)

    def _work_until_idle(self, consumer: Consumer) -> None:
        """Work until the keeper stops, needs a new consumer, or has had nothing to do for a while."""
        opener, last_busy_at = Opener(consumer), time.monotonic()
        while not self._keeper.stopping.is_set():
            self._wake.clear()
            if self._follower.take_replaced():
                return self._start_over()
            if self._is_rotated.is_set():
                return self._wake.set()
            self._watch_topics(consumer, REQUEST_TIMEOUT_S)
            is_opening = self._open_partitions(opener)
            is_saving = self._save(consumer)
            self._delete_finished()
            if is_opening or is_saving or self._monitor is None or self._outage is not None:
                last_busy_at = time.monotonic()
            elif time.monotonic() >= last_busy_at + KEEPER_IDLE_S:
                return
            wait_s = RETRY_S if is_opening else self._next_probe_at - time.monotonic()
            if not self._keeper.stopping.is_set():
                self._wake.wait(SAVE_POLL_S if is_saving else wait_s)
        deadline = time.monotonic() + STOP_S
        while self._save(consumer) and time.monotonic() < deadline:
            time.sleep(SAVE_POLL_S)

    def _start_over(self) -> None:
        """Close the partitions of the replaced task topic, and have every thread use a new consumer."""
        for log in self._owned.logs.values():
            self._owned.close(log, is_truncated=True)
        self._completed.forget()
        self._renew_consumers()

    def _renew_consumers(self) -> None:
        self._scan_consumer_outdated.set()
        self._scan.wake.set()
        self._rereader.renew()
        self._next_probe_at = self._next_list_at = 0.0
        self._wake.set()

    def _watch_while_idle(self) -> None:
        """Watch the topics with the monitor. Return on any wake-up, change or error, or when a commit is due."""
        while self._monitor is not None and not self._keeper.stopping.is_set():
            if self._wake.wait(self._next_probe_at - time.monotonic()):
                return
            count = self.task_partitions
            try:
                with self._monitor.use(MONITOR_WAIT_S) as consumer:
                    self._watch_topics(consumer, MONITOR_TIMEOUT_S)
            except KafkaException:  # another thread has the monitor
                if time.monotonic() >= self._next_probe_at + PROBE_EVERY_S:
                    return  # a whole probe was missed, so go back to the keeper's own consumer
            if self._outage is not None or self.task_partitions != count or self._is_save_due():
                return
            self._delete_finished()

    def _is_save_due(self) -> bool:
        return any(log.saved.is_due(time.monotonic()) for log in self._owned.logs.values())

    def _watch_topics(self, consumer: Consumer, timeout_s: float) -> None:
        """Check that Kafka answers, and follow the creation, growth and deletion of topics."""
        now = time.monotonic()
        if now < self._next_probe_at:
            return
        self._next_probe_at = now + PROBE_EVERY_S
        try:
            topic = consumer.list_topics(self._topic, timeout=timeout_s).topics[self._topic]
            # `_scan.missing` is set when a read or another request suggests that a topic has been deleted.
            is_changed = len(topic.partitions) != self.task_partitions or self._scan.missing.is_set()
            if is_changed or now >= self._next_list_at:
                self._list_topics(consumer, timeout_s)
                self._next_list_at = now + LIST_EVERY_S
        except KafkaException:
            why = f"no Kafka broker answers at {self._kafka}"
        else:
            if topic.error is None:
                self._outage = self._refusals.last = None
                return
            why = self._keeper_errors.explain(topic.error)
        since = now if self._outage is None else self._outage[0]
        self._outage = since, why
        self._watch.look_soon()
        self._next_probe_at = time.monotonic() + RETRY_S

    def _list_topics(self, consumer: Consumer, timeout_s: float) -> None:
        """Update the partition counts, and close the partitions that no longer exist."""
        self._scan.missing.clear()
        listed = topic_metadata(consumer, [self._shortest_delay_topic, self._topic], timeout_s).topics
        found = {name: len(each.partitions) for name, each in listed.items()}
        # A topic with an error is listed without partitions, and keeps its last count.
        self.task_partitions = (found[self._topic] or self.task_partitions) if self._topic in found else 0
        self.partition_count = max(found.get(self._shortest_delay_topic, 0), self.task_partitions)
        for (_, number), log in self._owned.logs.items():
            if number >= self.task_partitions:
                self._owned.close(log)

    def _open_partitions(self, opener: Opener) -> bool:
        """Open one batch of the granted partitions. Return whether any was unopened before this call.

        A batch is all untried partitions or, if there are none, one partition that failed to open earlier.
        """
        grants, logs, now = self._owned.grants, self._owned.logs, time.monotonic()
        numbers = [number for number, grant in grants.items() if not grant.is_leaving and number < self.task_partitions]
        unopened = [(self._topic, number) for number in numbers if (self._topic, number) not in logs]
        self._reopen_at = {partition: at for partition, at in self._reopen_at.items() if partition in unopened}
        batch = [partition for partition in unopened if partition not in self._reopen_at]
        # Retry partitions one at a time, so that one without a leader does not fail the others.
        if not batch and self._reopen_at:
            oldest = min(self._reopen_at, key=self._reopen_at.__getitem__)
            batch = [oldest] if now >= self._reopen_at[oldest] else []
        if batch and self._follower.knows_topics():
            self._open(opener, batch, grants)
            self._wake.set()
        return bool(unopened)

    def _open(self, opener: Opener, batch: Sequence[PartitionId], grants: Mapping[int, Grant]) -> None:
        topic, may_be_truncated = self._topic, not self._owned.truncated.isdisjoint(batch)
        if may_be_truncated:
            self._watch.look_soon()  # a replaced topic looks like a truncated one
        numbers, stamp = [number for _, number in batch], self._follower.stamp(topic)
        try:
            openings = opener.open(topic, numbers, may_be_truncated=may_be_truncated, stamp=stamp)
        except KafkaException as error:
            _log.info("partitions_not_opened topic=%s why=%s", topic, error)
            self._reopen_at |= dict.fromkeys(batch, time.monotonic() + RETRY_S)
            self._scan.missing.set()  # a deleted topic can also show as a timeout
            self._watch.problems.report_error(Action.READ, topic, error.args[0])
            return self._handle_error(error.args[0])
        if not self._reopen_at.keys().isdisjoint(batch):
            self._watch.problems.resolve(Action.READ, topic)
        self._rereader.drop_read_ahead()
        for number, opening in openings.items():
            self._owned.open((topic, number), grants[number], opening)
        self._scan.wake.set()

    def _save(self, consumer: Consumer) -> bool:
        """Write checkpoints and send commits. Return whether any flush or commit is outstanding."""
        for message in consumer.consume(100, 0):  # also runs the callbacks
            if (error := message.error()) is not None:
                self._handle_error(error)
        logs, now = self._owned.logs.values(), time.monotonic()
        for log in logs:
            if values := log.saved.take_flushed(self._flushes):
                self._checkpoints_written += 1
                records = [(CHECKPOINT_KEY, value) for value in values]
                topic, number = log.id
                self._producer.send(topic, records, partial(_checkpoint_answered, log), number)
        if commits := [commit for log in logs if (commit := log.saved.next_commit(now)) is not None]:
            try:
                consumer.commit(offsets=commits, asynchronous=True)
            except KafkaException as error:
                self._handle_error(error.args[0])
        return any(log.saved.is_busy for log in logs)

    def _on_commit(self, error: KafkaError | None, parts: Sequence[TopicPartition]) -> None:
        failed: dict[str, list[int]] = {}
        for part in parts:
            if (failure := part.error if part.error is not None else error) is not None:
                failed.setdefault(part.topic, []).append(part.partition)
                self._handle_error(failure)
            elif (log := self._owned.logs.get((part.topic, part.partition))) is not None:
                log.saved.confirm(part.offset, part.metadata or "")
        for topic, numbers in failed.items():
            _log.warning("commit_repeated topic=%s partitions=%s", topic, numbers)
        if not failed:
            self._keeper_errors.clear()

    def _handle_error(self, error: KafkaError) -> None:
        if error.code() in MISSING:  # an unknown topic or partition
            self._scan.missing.set()
        else:
            self._keeper_errors.add(error)

    def _delete_finished(self) -> None:
        """Delete the records whose offsets were committed at least `kept_s` ago."""
        now = time.monotonic()
        # A partition has an `unverified_offset` until the scanner has verified that Kafka did not truncate it.
        verified = [log for log in self._owned.logs.values() if log.unverified_offset is None]
        current_offsets = {log.id: offset for log in verified if (offset := log.saved.committed)}
        # The offsets as they were `kept_s` ago. They may include partitions that have been closed since.
        old_offsets = self._completed.committed(current_offsets, now)
        deletable = {partition: offset for partition, offset in old_offsets.items() if partition in current_offsets}
        if deletable and self._follower.verify(REQUEST_TIMEOUT_S):
            self._deleter.delete_below(deletable)
        self._deleter.close_if_idle()


def _checkpoint_answered(log: OwnedLog, answers: list[Answer]) -> None:
    if why := next((reason for _, reason in answers if reason is not None), None):
        _log.warning("checkpoint_not_written topic=%s partition=%d why=%s", *log.id, why)
        log.saved.write_failed()
