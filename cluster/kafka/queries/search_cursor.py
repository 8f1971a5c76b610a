"""Plans which offsets a search of Kafka reads, and tracks how far it has come.

A search is a sequence of *steps*. A step has at most one span of each partition, and its spans are read concurrently.
A `Cursor` holds the unread part of the steps.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from itertools import zip_longest

from quorate.cluster.values.errors import Refused
from quorate.cluster.values.log.records import PartitionId, Span, parse_place

Step = Mapping[PartitionId, Span]


class Cursor:
    """The offsets that a search has yet to read. Another search with the same cursor continues where the last stopped.

    Attributes:
        place: Where a forward search has stopped, as "PARTITION:OFFSET", for `one_by_one`. It is "" before the start.
    """

    def __init__(self, *steps: Step) -> None:
        self._steps = deque({each: span for each, span in step.items() if span.first < span.stop} for step in steps)
        self.place = ""

    @property
    def step(self) -> Step:
        """The unread spans of the current step."""
        return self._steps[0] if self._steps else {}

    @property
    def steps(self) -> list[Step]:
        """The unread spans of all steps."""
        return [step for step in self._steps if step]

    @property
    def is_finished(self) -> bool:
        return not any(self._steps)

    @property
    def unread(self) -> int:
        """The number of offsets that are left."""
        return sum(span.stop - span.first for step in self._steps for span in step.values())

    def next_offset(self, partition: PartitionId) -> int | None:
        """Return the partition's first unread offset, or None if the partition is finished."""
        return next((step[partition].first for step in self._steps if partition in step), None)

    def next_step(self) -> Step:
        """Move to the first unfinished step, and return its unread spans. There are none at the end of the search."""
        while self._steps and not self._steps[0]:
            self._steps.popleft()
        return dict(self.step)

    def advance(self, partition: PartitionId, first: int) -> None:
        """Record that the current step has read the partition's offsets below `first`."""
        self.place = f"{partition[1]}:{first}"
        if (span := self._steps[0].pop(partition, None)) and first < span.stop:
            self._steps[0][partition] = Span(first, span.stop)

    def retreat(self, partition: PartitionId, stop: int) -> None:
        """Record that the current step, reading backward, has read the partition's offsets from `stop` on."""
        if (span := self._steps[0].pop(partition, None)) and span.first < stop:
            self._steps[0][partition] = Span(span.first, stop)

    def restore(self, partition: PartitionId, span: Span) -> None:
        """Count offsets as unread again, which the current step has just read."""
        first, stop = self._steps[0].get(partition, span)
        self._steps[0][partition] = Span(min(first, span.first), max(stop, span.stop))


def one_by_one(spans: Step, place: str = "") -> list[Step]:
    """Return the steps that read one topic's partitions in order, from `place` on. Raises `Refused`.

    The place is the only state between two pages, so any node can continue the search of another node.
    """
    at_number, at_offset = parse_cursor(place) or (0, 0)
    return [
        {(topic, number): Span(max(first, at_offset) if number == at_number else first, stop)}
        for (topic, number), (first, stop) in sorted(spans.items())
        if number >= at_number
    ]


def starting_at(spans: Step, places: Iterable[tuple[int, int]]) -> Step:
    """Return one topic's spans from the lowest of each partition's (partition, offset) pairs on. Omit the others."""
    starts = dict(sorted(places, reverse=True))
    return {
        (topic, number): Span(max(first, starts[number]), stop)
        for (topic, number), (first, stop) in spans.items()
        if number in starts
    }


def side_by_side(spans: Mapping[PartitionId, Sequence[Span]]) -> list[Step]:
    """Return the steps that read the first span of every partition, then the second, and so on."""
    rows = zip_longest(*spans.values())
    return [{partition: span for partition, span in zip(spans, row, strict=True) if span} for row in rows]


def merge_nearby(spans: Iterable[Span], gap_max: int) -> list[Span]:
    """Merge ascending spans that are at most `gap_max` offsets apart. Reading through a gap can be faster than a seek."""
    merged: list[Span] = []
    for span in spans:
        is_near = merged and span.first - merged[-1].stop <= gap_max
        merged.append(Span(merged.pop().first, span.stop) if is_near else span)
    return merged


def parse_cursor(text: str) -> tuple[int, int] | None:
    """Return the two numbers of a client's cursor, or None for the first page. Raises `Refused`."""
    if (place := parse_place(text)) is None and text:
        raise invalid_cursor(text)
    return place


def invalid_cursor(text: str) -> Refused:
    return Refused(f"{text[:40]!r} is not a valid cursor: use an empty cursor for the first page")
