"""When is this task due? Any node can say, as the delay tiers stand in Kafka and nothing is kept beside it (shell).

A question reads what stands on a delay tier and was not read before; the index of it is forgotten a minute after the last question. So it
costs nothing between questions, and survives what Kafka survives. Many millions take longer than a question may: then the answer says so,
and the next one goes on where this one stopped.
"""

from __future__ import annotations

import contextlib
import logging
import math
import threading
import time
from collections import OrderedDict
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import NamedTuple

from confluent_kafka import Consumer, KafkaException, TopicPartition

from quorate.cluster.engine.delay.key_index import KeyIndex
from quorate.cluster.engine.life.retry_record import last_error
from quorate.cluster.kafka.queries.group_offsets import committed_of
from quorate.cluster.kafka.queries.lag import TopicEnds
from quorate.cluster.kafka.queries.span_reader import read_spans, span_consumer
from quorate.cluster.values.delayed_record import decode_delayed
from quorate.cluster.values.envelope import decode_envelope
from quorate.cluster.values.errors import RecordError, Unavailable
from quorate.cluster.values.kafka_access import KafkaAccess
from quorate.cluster.values.records import PartitionId, Span
from quorate.cluster.values.timing import WhenDue
from quorate.cluster.values.topics import DUE, delay_group, delay_topics

FIND_S = 3.0  # below the time that a client gives one node
FORGOTTEN_AFTER_S = 60.0
KNOWN_MAX = 50_000  # hours that were found lately: more than all who ask at once may want

_log = logging.getLogger(__name__)


class Due(NamedTuple):
    """By the wall clock, and what happens then. `error`: of the attempt before, "" if there was none. `handler` "": it is no task."""

    at_ms: int
    when_due: WhenDue
    error: str = ""
    handler: str = ""
    submitted_ms: int = 0


class DelayLookup:
    """Thread-safe; one question reads at a time, which bounds what they cost."""

    def __init__(self, kafka: KafkaAccess | str, prefix: str) -> None:
        self._kafka, self._topics, self._group = kafka, list(delay_topics(prefix)), delay_group(prefix)
        self._reading = threading.Lock()
        self._ends: TopicEnds | None = None
        self._reader: Consumer | None = None  # while there are questions
        self._index = KeyIndex()
        self._known: OrderedDict[int, Due] = OrderedDict()  # the newest last
        self._absent: dict[int, float] = {}  # for those who asked meanwhile: when a look began that did not find it
        self._pending: set[int] = set()
        self._asked_at = math.inf

    def find(self, keys: Collection[int], timeout_s: float) -> tuple[dict[int, Due], bool]:
        """Those of `keys` that are delayed; and whether all was looked through."""
        now = time.monotonic()
        deadline = now + min(timeout_s, FIND_S)
        self._pending.update(keys)  # the next look is for these too
        if not self._reading.acquire(timeout=max(0.0, deadline - now)):
            return {}, False
        try:
            is_whole = True
            if not all(self._is_known(key) or self._absent.get(key, 0.0) >= now for key in keys):
                wanted, self._pending = {*keys, *self._pending}, set()
                is_whole = self._look_for(wanted, deadline)
            self._pending.difference_update(keys)
            return {key: self._known[key] for key in keys if self._is_known(key)}, is_whole
        finally:
            self._reading.release()

    def forget(self) -> None:
        """Drop the cache and close the Kafka clients if there has been no lookup for a while. Call this periodically."""
        if time.monotonic() - self._asked_at > FORGOTTEN_AFTER_S and self._reading.acquire(blocking=False):
            self._index, self._known, self._asked_at = KeyIndex(), OrderedDict(), math.inf
            for client in (self._reader, self._ends):
                if client is not None:
                    client.close()
            self._reader = self._ends = None
            self._reading.release()

    def _look_for(self, keys: set[int], deadline: float) -> bool:
        self._asked_at = now = time.monotonic()
        wanted = {key for key in keys if not self._is_known(key)}
        for key in wanted:
            self._known.pop(key, None)
        is_whole = self._look(wanted, deadline)
        self._absent = {key: at for key, at in self._absent.items() if at > now - FIND_S}
        if is_whole:
            self._absent |= dict.fromkeys(wanted - self._known.keys(), now)
        while len(self._known) > KNOWN_MAX:
            self._known.popitem(last=False)
        return is_whole

    def _is_known(self, key: int) -> bool:
        """Once it was due it may wait again, for its next attempt."""
        return key in self._known and self._known[key].at_ms > time.time() * 1000

    def _look(self, wanted: set[int], deadline: float) -> bool:
        try:
            reader = self._reader = self._reader or self._made_reader(deadline)
            unread = self._unread(reader, deadline)
            again = self._index.spans(wanted)
            for number in range(max(map(len, again.values()), default=0)):
                some = {place: spans[number] for place, spans in again.items() if number < len(spans)}
                if not self._read(reader, some, wanted, deadline):
                    return False
            return self._read(reader, unread, wanted, deadline, self._index.read)
        except (KafkaException, Unavailable) as error:
            _log.debug("delays_not_looked_up why=%s", error)
            return False

    def _made_reader(self, deadline: float) -> Consumer:
        reader = span_consumer(self._kafka, group=self._group)
        # else it looks for the leaders a second after it was asked to read
        reader.list_topics(timeout=_left_s(deadline))
        return reader

    def _unread(self, consumer: Consumer, deadline: float) -> dict[PartitionId, Span]:
        """Completed first, ends second: what moves on meanwhile stands below the end of its next place."""
        if self._ends is None:
            self._ends = TopicEnds(self._kafka, self._topics)
        places = self._ends.read(_left_s(deadline))
        parts = [TopicPartition(*place) for place, end in places.items() if end > 0]
        committed = committed_of(consumer, parts, _left_s(deadline)) if parts else []
        ends = self._ends.read(_left_s(deadline))
        unread = {
            (part.topic, part.partition): self._index.unread(
                (part.topic, part.partition), max(0, part.offset), ends[part.topic, part.partition]
            )
            for part in committed
        }
        return {place: span for place, span in unread.items() if span.first < span.stop}

    def _read(
        self,
        reader: Consumer,
        spans: Mapping[PartitionId, Span],
        wanted: set[int],
        deadline: float,
        remember: Callable[[PartitionId, Sequence[int], Span], None] = lambda place, keys, span: None,
    ) -> bool:
        """Notes the hours of those that are wanted. False: not all was read in time, and some were not found. Raises `Unavailable`."""
        for place, messages, span in read_spans(reader, spans, silence_s=_left_s(deadline)):
            keys = [int.from_bytes(message.key() or b"", "big") for message in messages]
            if keys:
                remember(place, keys, span)
            for key, message in zip(keys, messages, strict=True):
                if key in wanted:
                    self._hear(key, message.value())
            if wanted <= self._known.keys():
                return True
            if time.monotonic() >= deadline:
                return False
        return True

    def _hear(self, key: int, value: bytes | None) -> None:
        """One that was due is on its way, or waits again, for its next attempt."""
        with contextlib.suppress(RecordError):
            delayed = decode_delayed(value)
            if delayed.due_ms > time.time() * 1000:
                when_due = WhenDue.RUN if delayed.queue == DUE else WhenDue.REQUEUE
                self._known[key] = Due(delayed.due_ms, when_due)  # also of what is no task
                one = decode_envelope(delayed.value)
                self._known[key] = Due(delayed.due_ms, when_due, last_error(one), one.handler, one.submitted_ms)


def _left_s(deadline: float) -> float:
    return max(0.1, deadline - time.monotonic())
