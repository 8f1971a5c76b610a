"""Where a search continues. A cursor holds the whole position, so any node can continue another node's search."""

from __future__ import annotations

import enum
from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Collection
from typing import Annotated, Self

import msgspec

from quorate.cluster.kafka.queries.search_cursor import Cursor, invalid_cursor
from quorate.cluster.values.log.records import Span

CURSOR_CHARACTERS_MAX = 100_000

_Count = Annotated[int, msgspec.Meta(ge=0, le=2**62)]


class Stage(enum.IntEnum):
    """The sources of a search, in order. Tasks move in this direction too, so none escapes by moving."""

    UNFINISHED = 0
    DEAD = 1
    HISTORY = 2
    END = 3


class Position(msgspec.Struct, frozen=True, array_like=True):
    """The stage, and the part of it that is left.

    Attributes:
        steps: The unread spans as (topic, partition, first, stop), or None if the stage has not started.
        rows: In the history, how many runs of the last unread block are left, or None for all.
    """

    stage: Stage = Stage.UNFINISHED
    steps: list[list[tuple[str, _Count, _Count, _Count]]] | None = None
    rows: _Count | None = None

    @classmethod
    def parse(cls, cursor: str) -> Self:
        """Raise `Refused` for an invalid cursor."""
        try:
            data = urlsafe_b64decode(cursor[:CURSOR_CHARACTERS_MAX] + "==")
            return msgspec.msgpack.decode(data, type=cls) if cursor else cls()
        except (ValueError, msgspec.DecodeError):
            raise invalid_cursor(cursor) from None

    @property
    def cursor(self) -> str:
        return "" if self.stage is Stage.END else urlsafe_b64encode(msgspec.msgpack.encode(self)).decode().rstrip("=")

    def unread(self, partitions: Collection[tuple[str, int]]) -> Cursor | None:
        """Return the unread spans, or None if the stage has not started. A cursor can name only these `partitions`."""
        if self.steps is None:
            return None
        return Cursor(*({row[:2]: Span(*row[2:]) for row in step if row[:2] in partitions} for step in self.steps))

    def at(self, unread: Cursor, rows: int | None = None) -> Position:
        """Return the position within this stage, or the start of the next one if nothing is left."""
        if unread.is_finished:
            return self.next_stage()
        return Position(self.stage, [[(*one, *span) for one, span in step.items()] for step in unread.steps], rows)

    def next_stage(self) -> Position:
        return Position(Stage(self.stage + 1))
