"""Which runs of the history somebody is shown: block after block is looked at, the newest first (pure).

A cursor is "OFFSET:ROW": the block where the next page begins, and how many of its first runs are not looked at yet. So any node can go on
with a page that another one began.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from quorate.cluster.values.errors import RecordError, Refused
from quorate.cluster.values.history_block import EndedRun, HistoryBlock, RunState, decode_block
from quorate.cluster.values.records import StoredRecord, parse_place
from quorate.cluster.values.views import RunView, TaskFilter

SAMPLED = (
    RunState.DONE,
    RunState.CANCELLED,
    RunState.EXPIRED,
)  # states of which a part is left out when there are too many
LATE_MS = 120_000  # a block may be stored so long after its runs ended: Kafka was away, or clocks differ


@dataclass(slots=True, kw_only=True)
class HistorySearch:
    """One call. `is_over`: older blocks have nothing of what is looked for. `unreadable`: records of no node, or of a newer one."""

    chosen: TaskFilter
    limit: int
    found: list[RunView] = field(default_factory=list)
    cursor: str = ""
    back_to_ms: int = 0
    left_out: int = 0
    unreadable: int = 0
    is_over: bool = False

    @property
    def is_full(self) -> bool:
        return len(self.found) >= self.limit

    def look(self, record: StoredRecord, rows: int | None = None) -> None:
        """`rows`: only its first so many runs."""
        chosen = self.chosen
        if record.stored_ms < chosen.since_ms - LATE_MS:
            self.is_over = True
            return
        self.cursor = f"{record.offset}:0"
        try:
            block = decode_block(record.value)
            runs = block.runs()[:rows] if self._may_have(block) else []
        except RecordError:
            self.unreadable += 1
            return
        self.back_to_ms = block.first_ms
        at = len(runs)
        while at and not self.is_full:
            at -= 1
            if self._is_chosen(runs[at]):
                self.found.append(_view(runs[at], block.node))
        self.cursor = f"{record.offset}:{at}"
        if not at and self._is_of_then(block) and chosen.state in ("", *SAMPLED) and not chosen.error:
            self.left_out += block.left_out

    def _may_have(self, block: HistoryBlock) -> bool:
        """By its index."""
        chosen = self.chosen
        return (
            self._is_of_then(block)
            and (not chosen.keys or any(block.key_min <= key <= block.key_max for key in chosen.keys))
            and (not chosen.handler or chosen.handler in block.handlers)
            and (not chosen.state or chosen.state in block.states)
        )

    def _is_of_then(self, block: HistoryBlock) -> bool:
        """Of the node and the time that are asked for."""
        chosen = self.chosen
        is_before_end = not chosen.until_ms or block.first_ms < chosen.until_ms
        return chosen.node in ("", block.node) and block.last_ms >= chosen.since_ms and is_before_end

    def _is_chosen(self, run: EndedRun) -> bool:
        chosen = self.chosen
        return (
            (not chosen.keys or run.key in chosen.keys)
            and chosen.handler in ("", run.handler)
            and chosen.state in ("", run.state)
            and run.ended_ms >= chosen.since_ms
            and (not chosen.until_ms or run.ended_ms < chosen.until_ms)
            and (not chosen.error or chosen.error.casefold() in run.error.casefold())
        )


def refuse_filter(chosen: TaskFilter) -> None:
    """Raises `Refused`."""
    if chosen.state not in ("", *RunState):
        raise Refused(f"unknown state {chosen.state[:20]!r}: use one of {', '.join(RunState)}")


def parse_cursor(cursor: str) -> tuple[int, int] | None:
    """(offset of the block, rows that are left of it, maybe none); None: from the newest on. Raises `Refused`."""
    if not cursor:
        return None
    place = parse_place(cursor)
    if place is None:
        raise Refused(f"{cursor[:40]!r} is not a valid cursor: use an empty cursor for the first page")
    return place


def _view(run: EndedRun, node: str) -> RunView:
    return RunView(
        key=run.key,
        handler=run.handler,
        kind=run.kind,
        state=run.state,
        attempt=run.attempt,
        node=node,
        submitted_ms=run.submitted_ms,
        ended_ms=run.ended_ms,
        run_s=run.run_ms / 1000,
        error=run.error,
        again_ms=run.again_ms,
    )
