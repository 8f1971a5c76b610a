"""The records of one lane and one priority: a consumer of its topic in a polling thread of its own (shell).

The thread never runs a handler and never stops polling. It reads ahead one record; the rest it reads when there is credit. While a
partition that was just assigned awaits its barrier (so that every mark of the former owner is visible here) its records are stashed.
Without credit for longer than a few seconds the partitions are paused: that throws away what the client library has read ahead, so it is
done seldom. `commits.py` has what comes back.

One consumer for each priority, because a consumer hands out what it has read ahead in the order of reading: with one for the lane a
record of high priority waited behind all low ones that were read ahead (docs/decisions/0010-a-consumer-per-priority.md).
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Sequence
from itertools import groupby
from typing import Protocol

from confluent_kafka import Consumer, Message, TopicPartition

from quorate.cluster.kafka.assignment import Assignment
from quorate.cluster.kafka.commits import Commits
from quorate.cluster.kafka.consuming.flush_barrier import FlushBarrier
from quorate.cluster.kafka.consuming.reader_errors import ReaderErrors
from quorate.cluster.kafka.consuming.resumed_places import ResumedPlaces
from quorate.cluster.kafka.group_member import GroupMember
from quorate.cluster.values.records import RawRecords, RecordPlace

FETCH_RECORDS_MAX = 500
OPEN_OFFSETS_MAX = 10_000  # a partition
WINDOW_RECORDS_MAX = 500  # claimed of a partition just taken over: what its former owner may have had running
POLL_S = 0.1
QUIET_POLL_S = 0.4  # while nothing is under way: a record ends the wait at once
STASH_RECORDS_MAX = 50
STASH_EVERY_S = 0.1  # without credit: poll() serves rebalances, but hands out a record too
WAIT_S = (0.001, 0.05)  # between two looks for credit: first, and at most
PAUSE_AFTER_S = 5.0  # without credit; and the least time between two changes
DRAIN_POLL_S = 0.005
REVOKE_DRAIN_S = 1.0  # twice the work that the executor holds; what is open after it may run again elsewhere


_log = logging.getLogger(__name__)


class Inlet(Protocol):
    """Where records go. `take` says how many may be delivered now, `taken_over` if a former owner may have begun some of them; what is not
    delivered is given back. `revoked`: this assignment is over,
    nothing of it is delivered or completed any more. None of it waits."""

    def take(self, lane: str, priority: str, wanted: int, *, taken_over: bool) -> int: ...

    def give_back(self, lane: str, priority: str, count: int) -> None: ...

    def deliver(self, records: RawRecords) -> None: ...

    def revoked(self, place: RecordPlace) -> None: ...


def stored_at_s(message: Message) -> float:
    """By the monotonic clock, and never later than now: brokers and producers have clocks of their own."""
    return time.monotonic() - max(0.0, time.time() - message.timestamp()[1] / 1000)


class LaneConsumer:
    """`barrier(timeout_s)` is False while the local replica may lag; `flushes`: what a commit waits for; `failed(error)` hears of this
    thread's death.

    `pauses` counts how often partitions were paused: each throws away what was read ahead."""

    def __init__(
        self,
        consumer: Consumer,
        lane: str,
        priority: str,
        topic: str,
        *,
        inlet: Inlet,
        barrier: Callable[[float], bool],
        flushes: FlushBarrier,
        failed: Callable[[BaseException], None],
        pause_after_s: float = PAUSE_AFTER_S,
        open_offsets_max: int = OPEN_OFFSETS_MAX,
    ) -> None:
        self._pause_after_s, self._open_offsets_max = pause_after_s, open_offsets_max
        self.lane, self.priority, self.topic = lane, priority, topic
        self.pauses = 0
        self._consumer = consumer
        self._inlet, self._barrier = inlet, barrier
        self._assignments: dict[int, Assignment] = {}
        self._commits = Commits(topic, consumer, self._assignments, flushes)
        self.complete, self.confirm = self._commits.complete, self._commits.confirm
        self._numbers = 0
        self._needs_barrier = False
        self._stash: list[Message] = []
        self._fetching = True
        self._starved_at: float | None = None
        self._wait_s = WAIT_S[0]
        self._next_stash = 0.0
        self._paused = False
        self._has_joined = False
        self._held_back: set[int] = set()  # partitions that are paused by themselves
        self._errors = ReaderErrors(topic)
        self._places = ResumedPlaces(consumer)
        self._changed_at = 0.0
        self.membership = self._thread = GroupMember(
            f"consumer-{lane}-{priority}",
            consumer,
            [topic],
            step=self._step,
            conclude=self._commits.conclude,
            assigned=self._assigned,
            revoked=self._revoked,
            lost=self._lost,
            failed=failed,
        )
        self.start, self.stop, self.stop_soon = self._thread.start, self._thread.stop, self._thread.stopping.set

    @property
    def trouble(self) -> str:
        """Why it reads nothing; "" if it does, may, or is not to."""
        joins = not (self._has_joined or self._thread.rests)
        return self._errors.trouble or (f"it is joining the consumer group of {self.topic}" if joins else "")

    @property
    def waits_since_s(self) -> float:
        """Of what this thread has read and may not deliver, by the monotonic clock; 0: there is none. Any thread."""
        first = next(iter(self._stash), None)
        return 0.0 if first is None else stored_at_s(first)

    @property
    def open_records(self) -> int:
        """Delivered and not completed. For its own thread."""
        return sum(each.window.open_records for each in self._assignments.values())

    @property
    def partitions(self) -> list[int]:
        """Those that it reads now. Any thread: one atomic copy."""
        return list(self._assignments)

    def stop_fetching(self) -> None:
        """No further record is delivered; completions are still committed until `stop`."""
        self._fetching = False

    def _step(self) -> None:
        if not self._stash and not self._paused:
            is_quiet = all(each.is_quiet for each in self._assignments.values())
            self._read(QUIET_POLL_S if is_quiet else POLL_S)
        if self._stash or self._paused:
            granted = self._credit()
            if granted:
                self._fetch(granted)
            else:
                self._starve()
        self._commits.turn()
        self._hold_back()

    def _read(self, timeout_s: float) -> None:
        message = self._consumer.poll(timeout_s)
        if message is None:
            self._note_silence()
        else:
            self._stash += self._errors.records([message])

    def _note_silence(self) -> None:
        """Nothing waits here. Where a fetch was answered all the same, nothing stood: what comes from its end on is new."""
        for partition, assignment in self._assignments.items():
            if assignment.claim_below is None:
                end = self._known_end(partition)
                if end is not None and end == assignment.empty_until:
                    assignment.claim_below = end
                assignment.empty_until = end  # asked twice: the end is known a moment before what stands there comes

    def _credit(self) -> int:
        if not self._fetching:
            return 0
        if self._needs_barrier:
            if not self._barrier(0.5):
                return 0
            self._needs_barrier = False
        taken_over = False
        for each in self._assignments.values():
            if each.is_taken_over:
                taken_over = True
                break
        return self._inlet.take(self.lane, self.priority, FETCH_RECORDS_MAX, taken_over=taken_over)

    def _hold_back(self) -> None:
        """A partition whose oldest task runs for long gives no more than so many records behind it; the others go on."""
        for partition, assignment in self._assignments.items():
            is_held_back = partition in self._held_back
            limit = self._open_offsets_max // 2 if is_held_back else self._open_offsets_max
            if is_held_back != (len(assignment.window) >= limit):
                part = [TopicPartition(self.topic, partition)]
                if is_held_back:
                    self._held_back.discard(partition)
                    self._consumer.resume(part)
                else:
                    self._held_back.add(partition)
                    self._consumer.pause(part)

    def _fetch(self, granted: int) -> None:
        """Uses the credit: the stash first, then what the library has."""
        self._starved_at, self._wait_s = None, WAIT_S[0]
        messages = self._stash[:granted]
        del self._stash[: len(messages)]
        if self._paused:
            if not messages and time.monotonic() - self._changed_at >= self._pause_after_s:
                self._set_paused(False)
        elif len(messages) < granted:
            messages += self._consumer.consume(granted - len(messages), 0)
        if self._needs_barrier:  # assigned within this very call
            self._stash[:0] = messages
            messages = []
        unused = granted - self._hand_over(messages)
        if unused:
            self._inlet.give_back(self.lane, self.priority, unused)
        if self._paused:
            self._read(POLL_S)

    def _starve(self) -> None:
        """Waits for credit and goes on serving rebalances."""
        now = time.monotonic()
        if self._starved_at is None:
            self._starved_at = now
        if self._paused:
            self._read(POLL_S)
            return
        long = now - self._starved_at >= self._pause_after_s or len(self._stash) >= STASH_RECORDS_MAX
        if long and now - self._changed_at >= self._pause_after_s:
            self._set_paused(True)
        elif now >= self._next_stash and len(self._stash) < STASH_RECORDS_MAX:
            self._next_stash = now + STASH_EVERY_S
            self._read(0)
        self._thread.stopping.wait(self._wait_s)
        self._wait_s = min(2 * self._wait_s, WAIT_S[1])

    def _set_paused(self, paused: bool) -> None:
        parts = [
            TopicPartition(self.topic, partition) for partition in self._assignments if partition not in self._held_back
        ]
        if paused:
            self._consumer.pause(parts)
            self.pauses += 1
        else:
            self._consumer.resume(parts)
        self._paused, self._changed_at = paused, time.monotonic()

    def _hand_over(self, messages: Sequence[Message]) -> int:
        """-> how many were delivered. Records of a partition that was revoked are left out: its next owner reads them."""
        delivered = 0
        good = self._places.whole(self._errors.records(messages))
        for partition, run in groupby(good, Message.partition):
            if partition not in self._assignments:
                continue
            group = list(run)
            offsets = [message.offset() or 0 for message in group]
            try:
                self._assignments[partition].window.deliver(offsets)
            except ValueError:
                # The broker lost our place and the library went back: a new assignment, so that nothing is skipped.
                self._assign(partition)
                if len(group) > 1:
                    delivered += sum(self._hand_over([message]) for message in group)
                    continue
                self._assignments[partition].window.deliver(offsets)
            keys = [message.key() for message in group]
            values = [message.value() for message in group]
            assignment = self._assignments[partition]
            assignment.epochs.read(offsets[0], group[-1].leader_epoch())
            if assignment.claim_below is None:
                assignment.claim_below = self._claim_below(partition, offsets[0])
            stored_s = stored_at_s(group[0])
            self._inlet.deliver(
                RawRecords(assignment.place, keys, values, offsets, assignment.claim_below, stored_s, assignment.at_s)
            )
            delivered += len(group)
        return delivered

    def _claim_below(self, partition: int, first: int) -> int:
        """What its former owner may have begun: the first records, but none that came after the partition was ours. The end that is known
        without asking is that of the fetch which brought the first record, so at most a little later than the assignment."""
        end, window = self._known_end(partition), first + WINDOW_RECORDS_MAX
        return window if end is None else min(window, end)

    def _known_end(self, partition: int) -> int | None:
        """As the last answer to a fetch told it; None: none has come."""
        marks = self._consumer.get_watermark_offsets(TopicPartition(self.topic, partition), cached=True)
        return None if marks is None or marks[1] < 0 else marks[1]

    def _assign(self, partition: int) -> None:
        self._numbers += 1
        place = RecordPlace(self.lane, self.priority, self.topic, partition, self._numbers)
        self._assignments[partition] = Assignment(place, time.monotonic())

    def _assigned(self, _consumer: Consumer, parts: list[TopicPartition]) -> None:
        self._has_joined = True
        self._errors.joined()
        for part in parts:
            self._assign(part.partition)
        self._places.assigned(parts)
        if parts:
            self._needs_barrier = True
            self._paused = False  # new partitions are not paused; should there be no credit still, they will be

    def _revoked(self, _consumer: Consumer, parts: list[TopicPartition]) -> None:
        owned = [part.partition for part in parts if part.partition in self._assignments]
        deadline = time.monotonic() + REVOKE_DRAIN_S
        self._commits.take()
        while any(len(self._assignments[each].window) for each in owned) and time.monotonic() < deadline:
            time.sleep(DRAIN_POLL_S)
            self._commits.take()
        self._commits.commit(owned, wait=True)
        self._forget(parts)

    def _lost(self, _consumer: Consumer, parts: list[TopicPartition]) -> None:
        self._forget(parts)

    def _forget(self, parts: list[TopicPartition]) -> None:
        self._places.gone(parts)
        gone = {part.partition for part in parts}
        still = gone if self._paused else gone & self._held_back
        if still:  # the library would remember it until the partition comes back to us
            self._consumer.resume([TopicPartition(self.topic, partition) for partition in still])
        self._held_back -= gone
        for partition in gone:
            assignment = self._assignments.pop(partition, None)
            if assignment is not None:
                self._inlet.revoked(assignment.place)
        self._paused = self._paused and bool(self._assignments)
        self._stash = [message for message in self._stash if message.partition() not in gone]
