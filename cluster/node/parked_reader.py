"""Reads `<prefix>.parked` and takes out what is free again: a consumer in a thread of its own (shell around `parked_partition.py` and
`parked_copies.py` of `node/flow/`).

It goes on reading while all is paused, so that a record that a node parked with older limits is met by an owner with newer ones. What is
taken out is produced with acks=all, or marked cancelled by majority, before its offset is committed; what was not acknowledged is read
again. What lies below the committed offset is deleted, so the topic holds what is parked and little more.
"""

from __future__ import annotations

import contextlib
import logging
import time
from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Message, TopicPartition

from quorate.cluster.engine.life.retry_record import to_be_claimed
from quorate.cluster.engine.load.tenant_queues import FreedTenants, subject_of
from quorate.cluster.engine.members.missing_handlers import ParkedSeen
from quorate.cluster.engine.parked.parked_copies import Copy, ParkedCopies, Standing
from quorate.cluster.engine.parked.parked_names import ParkedNames
from quorate.cluster.engine.parked.parked_partition import ParkedPartition, Step
from quorate.cluster.engine.parked.renamed_task import renamed
from quorate.cluster.engine.tables.operator_rules import OperatorRules, Verdict
from quorate.cluster.engine.tables.renames import Rename
from quorate.cluster.kafka.consuming.flush_barrier import FlushBarrier
from quorate.cluster.kafka.consuming.log_watch import LogWatch
from quorate.cluster.kafka.consuming.reader_errors import ReaderErrors
from quorate.cluster.kafka.group_member import GroupMember
from quorate.cluster.kafka.queries.lag import offsets_at
from quorate.cluster.kafka.topics.topic_admin import delete_below
from quorate.cluster.kafka.writing.producer import TaskProducer, read_place
from quorate.cluster.node.flow.run_notes import RunNotes
from quorate.cluster.values.dead_record import encode_dead
from quorate.cluster.values.envelope import encode_key
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.kafka_access import KafkaAccess
from quorate.cluster.values.parked_record import ParkedTask, encode_parked, read_parked
from quorate.cluster.values.topics import dead_topic, parked_topic, task_topic
from quorate.consensus import Share

CHUNK_RECORDS = 500
POLL_S = 0.2  # how soon changed limits are noticed
ACK_S = 15.0
ASK_S = 5.0
AGAIN_S = 0.5  # after something was not acknowledged
COUNT_EVERY_S = 0.5
DELETE_AFTER_S = 3.0  # since partitions came: by then a log that was cut meanwhile has shown itself
TENANT_S = 1.0  # so often a task is looked at that waits for others of its tenant
OVERFULL_S = 60.0  # copies for which there was no room are looked for so often

WAIT = (Standing.HELD, Standing.IN_DOUBT)

_log = logging.getLogger(__name__)


class ParkedReader:
    """`rules()`: what operators say now. `lane_for`: where a task belongs. `executed`, `standings` and `doubts_ended` read the local
    replica of the ledger, `cancel` marks there, and is False when it is not sure. `barrier` and `flushes` as for the lanes' consumers.
    `handlers()`: those that some node can run now. `shares`: of what tenants have running, by session."""

    def __init__(
        self,
        consumer: Consumer,
        producer: TaskProducer,
        kafka: KafkaAccess | str,
        prefix: str,
        notes: RunNotes,
        *,
        rules: Callable[[], OperatorRules],
        lane_for: Callable[[str, str], str],
        executed: Callable[[Sequence[int]], list[bool]],
        standings: Callable[[Sequence[int]], list[Standing]],
        doubts_ended: Callable[[], int],
        cancel: Callable[[Sequence[int]], bool],
        barrier: Callable[[float], bool],
        flushes: FlushBarrier,
        failed: Callable[[BaseException], None],
        handlers: Callable[[], Collection[str]],
        shares: Callable[[str], Mapping[int, Share]] = lambda _: {},
    ) -> None:
        self._consumer, self._producer, self._kafka, self._prefix = consumer, producer, kafka, prefix
        self._rules, self._lane_for, self._executed = rules, lane_for, executed
        self._standings, self._doubts_ended = standings, doubts_ended
        self._cancel, self._barrier, self._flushes = cancel, barrier, flushes
        self._topic, self._notes = parked_topic(prefix), notes
        self._seen = rules(), frozenset(handlers())
        self._known = handlers
        self._fresh: set[int] = set()  # assigned, its place not yet known
        self._partitions: dict[int, ParkedPartition] = {}
        self._copies, self._tenants, self._shares = ParkedCopies(), FreedTenants(), shares
        self._errors, self._logs = ReaderErrors("parked"), LogWatch()
        self._names: dict[int, ParkedNames] = {}
        self._count_at = 0.0
        self.seen = ParkedSeen()  # replaced as a whole
        self._overfull_at: float | None = None  # when what found no room is read again
        self._needs_barrier = False
        self._to_delete: dict[tuple[str, int], int] = {}
        self._delete_at = 0.0
        self._counters = dict.fromkeys(("freed", "renamed", "cancelled", "again", "swept"), 0)
        self.membership = self._thread = GroupMember(
            "parked",
            consumer,
            [self._topic],
            step=self._step,
            assigned=self._assigned,
            revoked=self._gone,
            lost=self._gone,
            failed=failed,
        )
        self.start, self.stop = self._thread.start, self._thread.stop

    @property
    def counters(self) -> dict[str, int]:
        """`parked_waiting`: copies that wait here, held or in doubt."""
        counted = {f"parked_{what}": count for what, count in self._counters.items()}
        return {**counted, "parked_waiting": len(self._copies)}

    def _step(self) -> None:
        if self._needs_barrier:
            self._needs_barrier = not self._barrier(POLL_S)
        rules, now = self._rules(), time.monotonic()
        said = rules, frozenset(self._known())
        if said != self._seen or (self._overfull_at is not None and self._overfull_at <= now):
            self._seen, self._overfull_at = said, None
            for number, partition in self._partitions.items():
                if partition.limits_changed():
                    self._seek(number, partition)
        first = self._consumer.poll(POLL_S)
        messages = [] if first is None else [first, *self._consumer.consume(CHUNK_RECORDS - 1, 0)]
        if self._fresh and not self._needs_barrier:
            self._find_places()  # records of these partitions that came before are read again
            return
        if not messages:
            self._delete_completed()
        by_partition: dict[int, list[Message]] = {}
        for message in self._errors.records(messages):
            _, number, offset = read_place(message)
            if number in self._partitions:
                if self._logs.is_shorter((self._topic, number), offset, message.leader_epoch()):
                    _log.warning("log_became_shorter topic=%s partition=%d offset=%d", self._topic, number, offset)
                    by_partition.pop(number, None)
                    self._to_delete.pop((self._topic, number), None)
                    self._begin(number, offset)
                by_partition.setdefault(number, []).append(message)
        for number, batch in by_partition.items():
            if number in self._partitions:  # an earlier one's work may have seen a rebalance
                self._take(number, self._partitions[number], batch, rules)
        if self._copies and not self._needs_barrier:
            self._look_at_copies(rules)
        if now >= self._count_at:
            self._count_at = now + COUNT_EVERY_S
            self._count()

    def _count(self) -> None:
        """By what was read anyway: the client knows from its last fetch how far a partition goes."""
        tasks: Counter[str] = Counter()
        for number, names in self._names.items():
            partition = self._partitions[number]
            with contextlib.suppress(KafkaException):  # the client does not know it yet
                end = self._consumer.get_watermark_offsets(TopicPartition(self._topic, number), cached=True)[1]
                names.is_whole = names.is_whole or 0 <= end <= partition.next
            tasks.update(names.counts(partition.first, partition.done))
        self.seen = ParkedSeen(tasks=tasks, partitions=sum(names.is_whole for names in self._names.values()))

    def _take(self, number: int, partition: ParkedPartition, batch: Sequence[Message], rules: OperatorRules) -> None:
        chosen: list[tuple[int, ParkedTask]] = []
        must_seek = False
        for message in batch:
            record = read_parked(message.key(), message.value())
            is_free = not record.is_copy and (not record.key or self._verdict(record, rules) is not Verdict.PARK)
            offset = read_place(message)[2]
            ends = partition.until is None and is_free and offset >= partition.next
            match partition.look(offset, is_free=is_free, end=self._end(number) if ends else 0):
                case Step.ACT:
                    chosen.append((offset, record))
                case Step.GO_BACK:
                    must_seek = True
                    break
                case Step.KEEP:
                    self._names[number].keep(record.handler, offset)
                    if record.is_copy:
                        self._keep_copy(number, offset, record)
                case Step.SKIP:
                    pass
        if chosen and not self._carried_out([record for _, record in chosen], rules):
            partition.not_acted()
            self._seek(number, partition)
            self._thread.stopping.wait(AGAIN_S)
            return
        for offset, record in chosen:
            self._copies.took((number, offset), record.key)
        if partition.until is not None and partition.next > partition.first:
            self._commit(number, partition.acted())
        if must_seek:
            partition.begins_at(self._low(number))
            self._seek(number, partition)

    def _keep_copy(self, number: int, offset: int, record: ParkedTask) -> None:
        now = time.monotonic()
        if not self._copies.has_room:
            self._overfull_at = self._overfull_at or now + OVERFULL_S
            return
        superseded = self._copies.add((number, offset), record, now)
        if superseded is None:
            return
        old_number, old_offset = superseded  # two copies of one key can be in different partitions
        if self._partitions[old_number].complete(old_offset):
            self._commit(old_number, self._partitions[old_number].first)

    def _look_at_copies(self, rules: OperatorRules) -> None:
        """Those whose time has come: what is free goes to its lane, alone."""
        now = time.monotonic()
        due = self._copies.due(now, self._doubts_ended())
        if not due:
            return
        free: list[Copy] = []
        for copy, standing in zip(due, self._standings([copy.task.key for copy in due]), strict=True):
            if self._copies.waits(copy, standing, now):
                continue
            if standing is not Standing.EXECUTED and self._verdict(copy.task, rules) is Verdict.PARK:
                self._copies.remove(copy.task.key)  # met again when operators say something else
            elif standing is not Standing.EXECUTED and not self._may_go(copy.task, rules):
                self._copies.again(copy, now + TENANT_S)
            else:
                free.append(copy)
        if not free:
            return
        if not self._carried_out([copy.task for copy in free], rules, are_asked=True):
            for copy in free:
                self._copies.again(copy, now + AGAIN_S)
            return
        moved: set[int] = set()
        for copy in free:
            number, offset = copy.place
            self._copies.remove(copy.task.key)
            if self._partitions[number].complete(offset):
                moved.add(number)
        for number in moved:
            self._commit(number, self._partitions[number].first)
        for number, partition in self._partitions.items():
            if partition.wants_sweep():
                partition.sweep(self._end(number))
                self._seek(number, partition)
                self._counters["swept"] += 1

    def _carried_out(self, chosen: Sequence[ParkedTask], rules: OperatorRules, *, are_asked: bool = False) -> bool:
        """`are_asked`: the copies among them are free, as far as this replica knows."""
        renames = {record.key: rename for record in chosen if (rename := self._rename(record, rules)) is not None}
        if renames and not self._barrier(ASK_S):
            return False  # whether they have begun under the old name must be known here
        executed = self._executed([record.key for record in chosen])
        asked = [one.key for one in chosen if one.key in renames or (one.is_copy and not are_asked)]
        standings = dict(zip(asked, self._standings(asked), strict=True)) if asked else {}
        waiting = set() if are_asked else {key for key, standing in standings.items() if standing in WAIT}
        if not are_asked:
            waiting |= {one.key for one in chosen if one.is_copy and not self._may_go(one, rules)}
        records: list[tuple[str, bytes, bytes]] = []
        dropped: dict[int, bytes] = {}
        freed = again = renamed_tasks = 0
        for record, is_executed in zip(chosen, executed, strict=True):
            if not record.key:
                records.append((dead_topic(self._prefix), b"", encode_dead(record.reason, record.value)))
                continue
            if is_executed:
                continue
            match Verdict.PARK if record.key in waiting else self._verdict(record, rules):
                case Verdict.DROP:
                    dropped[record.key] = record.value
                case Verdict.PARK:
                    again += 1
                    origin = task_topic(self._prefix, record.lane, record.priority)
                    value = to_be_claimed(record.value) if record.key in waiting else record.value
                    records.append((self._topic, encode_key(record.key), encode_parked(origin, value)))
                case Verdict.RUN:
                    freed += 1
                    rename = renames.get(record.key)
                    lane = self._lane_for(record.handler if rename is None else rename.new, record.kind)
                    value = record.value
                    if rename is not None:
                        renamed_tasks += 1
                        has_claim = standings[record.key] is not Standing.FREE
                        value = renamed(record, rename, rules, lane, has_claim=has_claim)
                    records.append((task_topic(self._prefix, lane, record.priority), encode_key(record.key), value))
        if dropped and not self._cancel(list(dropped)):
            return False
        self._notes.purged(dropped)
        if any(reason is not None for reason in self._producer.produce_many(records, timeout_s=ACK_S)):
            return False
        self._counters["freed"] += freed
        self._counters["renamed"] += renamed_tasks
        self._counters["again"] += again
        self._counters["cancelled"] += len(dropped)
        return True

    def _verdict(self, record: ParkedTask, rules: OperatorRules) -> Verdict:
        verdict = Verdict.RUN
        if not rules.is_plain(record.handler):
            verdict = rules.judge(record.handler, record.lane, record.submitted_ms)
        if verdict is not Verdict.RUN or record.handler in self._seen[1]:
            return verdict
        rename = self._rename(record, rules)
        if rename is None:
            return Verdict.PARK
        return rules.judge(rename.new, record.lane, max(record.submitted_ms, rename.at_ms))

    def _may_go(self, record: ParkedTask, rules: OperatorRules) -> bool:
        """False: others of its tenant run or are about to, and no more may at once."""
        if not record.tenant or record.handler not in rules.tenants:
            return True
        subject = subject_of(record.handler, record.tenant)
        return self._tenants.may_go(subject, self._shares(subject), time.monotonic())

    def _rename(self, record: ParkedTask, rules: OperatorRules) -> Rename | None:
        return rules.new_name(record.handler, self._seen[1].__contains__)

    def _commit(self, number: int, offset: int) -> None:
        """What was cancelled, or dropped as executed, relies on marks."""
        if not self._flushes.wait(self._flushes.ticket(), ASK_S):
            _log.warning("parked_offset_not_committed partition=%d offset=%d why=no majority", number, offset)
            return  # a later one is; until then the next reader begins here
        try:
            epoch = self._logs.epoch_before((self._topic, number), offset)
            part = TopicPartition(self._topic, number, offset, leader_epoch=epoch)
            self._consumer.commit(offsets=[part], asynchronous=False)
            self._to_delete[self._topic, number] = offset
        except KafkaException as error:
            # lost with the partition, or the broker is away: it is read again, and copied: copies have one key
            _log.warning("parked_offset_not_committed partition=%d offset=%d why=%s", number, offset, error)

    def _delete_completed(self) -> None:
        if not self._to_delete or time.monotonic() < self._delete_at:
            return
        try:
            delete_below(self._kafka, self._to_delete)
        except Unavailable as error:
            _log.warning("parked_records_not_deleted why=%s", error)  # the next pass names a later offset
        self._to_delete = {}

    def _seek(self, number: int, partition: ParkedPartition) -> None:
        # An assignment that is over cannot be sought; what it still delivers is a gap, which leads here again.
        with contextlib.suppress(KafkaException):
            self._consumer.seek(TopicPartition(self._topic, number, partition.next))

    def _end(self, number: int) -> int:
        return self._watermarks(number)[1]

    def _low(self, number: int) -> int:
        return self._watermarks(number)[0]

    def _watermarks(self, number: int) -> tuple[int, int]:
        """(0, 0) when Kafka does not answer: then the pass ends early and begins again."""
        try:
            low, high = self._consumer.get_watermark_offsets(TopicPartition(self._topic, number), timeout=ASK_S)
        except KafkaException:
            return 0, 0
        return low, high

    def _find_places(self) -> None:
        asked = [TopicPartition(self._topic, number) for number in sorted(self._fresh)]
        try:
            places = self._consumer.committed(asked, timeout=ASK_S)
            unread = [(self._topic, place.partition) for place in places if place.offset < 0]
            begins = offsets_at(self._consumer, unread, OFFSET_BEGINNING, ASK_S)
        except (KafkaException, Unavailable):
            return  # asked again at the next step
        self._delete_at = time.monotonic() + DELETE_AFTER_S
        for place in places:
            if place.partition in self._fresh:
                self._fresh.discard(place.partition)
                first = begins.get((self._topic, place.partition), place.offset)
                if place.offset > 0:  # its former owner may not have come to delete them
                    self._to_delete[self._topic, place.partition] = place.offset
                self._begin(place.partition, first)
                # with its epoch the library goes back to where the log was cut, if it was
                epoch = -1 if place.leader_epoch is None else place.leader_epoch
                self._logs.begin((self._topic, place.partition), place.offset, epoch)
                with contextlib.suppress(KafkaException):
                    self._consumer.seek(TopicPartition(self._topic, place.partition, first, leader_epoch=epoch))

    def _begin(self, number: int, first: int) -> None:
        self._partitions[number], self._names[number] = ParkedPartition(first), ParkedNames()
        self._copies.forget(number)

    def _assigned(self, _consumer: Consumer, parts: list[TopicPartition]) -> None:
        self._fresh |= {part.partition for part in parts}
        self._needs_barrier = self._needs_barrier or bool(parts)

    def _gone(self, _consumer: Consumer, parts: list[TopicPartition]) -> None:
        for part in parts:
            self._logs.forget((self._topic, part.partition))
            self._fresh.discard(part.partition)
            self._partitions.pop(part.partition, None)
            self._names.pop(part.partition, None)
            self._copies.forget(part.partition)
