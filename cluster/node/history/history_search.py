"""Filters the run history for a query, block by block, newest first.

The history is a Kafka topic. Each record is a *block*: a batch of ended runs from one node, with a summary of their
keys, handlers, states and times.

A cursor is "OFFSET:ROW". The next page starts in the block at that offset, and searches backward from the run before
position ROW. Any node can therefore continue a search that another node started.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from quorate.cluster.values.errors import RecordError, Refused
from quorate.cluster.values.formats.history_block import EndedRun, HistoryBlock, RunState, decode_block
from quorate.cluster.values.log.records import StoredRecord
from quorate.cluster.values.views import RunView, TaskFilter

LATE_MS = 120_000  # tolerance between a block's timestamp and its runs, for Kafka outages and clock skew


@dataclass(slots=True, kw_only=True)
class HistorySearch:
    """The state of one search.

    Attributes:
        chosen: The query: the filter that a run must match.
        back_to_ms: How far back in time the search has reached.
        left_out: The number of runs in the searched blocks that were counted but not recorded.
        unreadable: The number of records that are malformed or were written by a newer version.
        is_over: Whether no older block can match.
    """

    chosen: TaskFilter
    limit: int
    found: list[RunView] = field(default_factory=list)
    cursor: str = ""
    back_to_ms: int = 0
    left_out: int = 0
    unreadable: int = 0
    is_over: bool = False
    _cancelled: set[int] = field(default_factory=set)  # a cancellation is first recorded without a description

    @property
    def is_full(self) -> bool:
        return len(self.found) >= self.limit

    def scan(self, record: StoredRecord, rows: int | None = None) -> None:
        """Search one block, or only its first `rows` runs."""
        chosen = self.chosen
        if record.stored_ms < chosen.since_ms - LATE_MS:
            self.is_over = True
            return
        self.cursor = f"{record.offset}:0"
        try:
            block = decode_block(record.value)
            runs = block.runs()[:rows] if self._may_match(block) else []
        except RecordError:
            self.unreadable += 1
            return
        self.back_to_ms = block.first_ms
        at = len(runs)
        while at and not self.is_full:
            at -= 1
            if self._matches(run := runs[at]) and (run.handler or run.key not in self._cancelled):
                self.found.append(_view(run, block.node))
                self._cancelled.update([run.key] if run.state == RunState.CANCELLED else ())
        self.cursor = f"{record.offset}:{at}"
        # Count a block's unrecorded runs once, when it has been searched to its start.
        if not at and self._matches_node_and_time(block):
            self.left_out += block.left_out

    def _may_match(self, block: HistoryBlock) -> bool:
        """Return whether the block can contain a match, judging by its summary."""
        chosen = self.chosen
        return (
            self._matches_node_and_time(block)
            and (not chosen.keys or any(block.key_min <= key <= block.key_max for key in chosen.keys))
            and (not chosen.handler or chosen.handler in block.handlers)
            and (not chosen.state or chosen.state in block.states)
            and block.mentions(list(filter(None, (chosen.error, chosen.tenant))))
        )

    def _matches_node_and_time(self, block: HistoryBlock) -> bool:
        """Return whether the block matches the requested node and time range."""
        chosen = self.chosen
        is_before_end = not chosen.until_ms or block.first_ms < chosen.until_ms
        return chosen.node in ("", block.node) and block.last_ms >= chosen.since_ms and is_before_end

    def _matches(self, run: EndedRun) -> bool:
        chosen = self.chosen
        return (
            (not chosen.keys or run.key in chosen.keys)
            and chosen.handler in ("", run.handler)
            and chosen.tenant in ("", run.tenant)
            and chosen.state in ("", run.state)
            and run.ended_ms >= chosen.since_ms
            and (not chosen.until_ms or run.ended_ms < chosen.until_ms)
            and (not chosen.error or chosen.error.casefold() in run.error.casefold())
        )


def validate_filter(chosen: TaskFilter) -> None:
    """Raise `Refused` if the filter names an unknown state."""
    if chosen.state not in ("", *RunState):
        raise Refused(f"unknown state {chosen.state[:20]!r}: use one of {', '.join(RunState)}")


def _view(run: EndedRun, node: str) -> RunView:
    fields = run._asdict()
    return RunView(node=node, run_s=fields.pop("run_ms") / 1000, **fields)
