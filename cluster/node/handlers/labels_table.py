"""The replicated table of labels, which lets all nodes route tasks alike and a new node start with known costs.

A label holds a handler's measured run time and CPU time, and the lane that was chosen from them.

Each node reports its own measurements, so the table has one row per handler, kind and node. Tasks are routed by the
*routing label*, which merges the rows of all nodes: each row votes for its lane with its number of samples, and in a
tie a lane for long tasks wins. The rows of a node that has left the cluster are removed, or they would vote forever.

The ledger calls `apply` for each committed command, `freeze` to write a snapshot, and `load` to restore one.

The rows are an immutable mapping in order of their last update, so any thread may read them and a snapshot needs no
copy. When the table is full, the handler with the most rows loses its oldest row. A handler with very many kinds
therefore cannot evict the rows of other handlers.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from types import MappingProxyType
from typing import Any, NamedTuple

import msgpack

from quorate.consensus import CommandRefused, Context
from quorate.executor import Label, Lane

OPCODE = 64  # identifies this table's commands in the ledger
LEARN, FORGET = "learn", "forget"
ROWS_MAX = 10_000  # about 3 MB; a node reports at most 65 rows per handler: 64 kinds, and tasks without a kind
ROWS_A_COMMAND_MAX = 32  # rows per `learn` command
NAME_CHARACTERS_MAX = 200  # for handlers and kinds; the same as in the executor
NODE_CHARACTERS_MAX = 255  # as in the ledger
WHY_CHARACTERS_MAX = 300  # for `Label.why`, the human-readable reason for the lane
SECONDS_MAX = 1e9
SAMPLES_MAX = 1 << 53
PIECE_ROWS = 256  # rows per piece of a snapshot

_LANES = {lane.value: lane for lane in Lane}


class LabelKey(NamedTuple):
    handler: str
    kind: str
    node: str  # its peer address


Rows = Mapping[LabelKey, Label]


class LabelsTable:
    """Stores the labels by handler, kind and node.

    Any thread may read `rows`. `on_change` is called on the Raft thread and must not block.
    """

    name = "labels"
    version = 1
    opcodes = (OPCODE,)

    def __init__(self, on_change: Callable[[], None] = lambda: None, *, rows_max: int = ROWS_MAX) -> None:
        self.rows: Rows = MappingProxyType({})
        self._on_change = on_change
        self._rows_max = rows_max

    def apply(self, command: list[Any], context: Context) -> Any:
        """Apply a command and return the number of rows."""
        match command:
            case [int(), "learn", str(node), list(new_rows)] if (
                0 < len(node) <= NODE_CHARACTERS_MAX and 0 < len(new_rows) <= ROWS_A_COMMAND_MAX
            ):
                rows = self._with_labels(node, [_label(row) for row in new_rows])
            case [int(), "forget", list(nodes)] if all(isinstance(node, str) for node in nodes):
                gone = frozenset(nodes)
                rows = {key: label for key, label in self.rows.items() if key.node not in gone}
            case _:
                raise CommandRefused(
                    f"labels come from a node by name, 1 to {ROWS_A_COMMAND_MAX} at a time; or name the nodes to forget"
                )
        self._replace(rows)
        return len(rows)

    def freeze(self) -> Iterator[bytes]:
        return _pieces(self.rows)

    def load(self, pieces: Sequence[bytes], version: int) -> None:
        rows = {}
        for piece in pieces:
            for node, row in msgpack.unpackb(piece):
                try:
                    label = _label(row)
                except CommandRefused as error:
                    raise ValueError(f"a label in the snapshot cannot be read: {error}") from None
                rows[LabelKey(label.handler, label.kind, str(node))] = label
        self._replace(rows)

    def _with_labels(self, node: str, labels: Sequence[Label]) -> dict[LabelKey, Label]:
        rows = dict(self.rows)
        for label in labels:
            key = LabelKey(label.handler, label.kind, node)
            rows.pop(key, None)  # move the row to the end
            rows[key] = label
        counts = Counter(key.handler for key in rows)
        while len(rows) > self._rows_max:
            crowded = max(counts, key=lambda handler: (counts[handler], handler))
            del rows[next(key for key in rows if key.handler == crowded)]
            counts[crowded] -= 1
        return rows

    def _replace(self, rows: dict[LabelKey, Label]) -> None:
        if rows != self.rows:
            self.rows = MappingProxyType(rows)
            self._on_change()


def learn(node: str, labels: Iterable[Label]) -> list[Any]:
    """Return the command that stores a node's labels."""
    return [OPCODE, LEARN, node, [_row(label) for label in labels]]


def forget(nodes: Iterable[str]) -> list[Any]:
    """Return the command that removes the labels of nodes that have left the cluster."""
    return [OPCODE, FORGET, sorted(nodes)]


def reported_by(rows: Rows, node: str) -> dict[tuple[str, str], Label]:
    """Return the labels that a node has reported, by handler and kind."""
    return {(key.handler, key.kind): label for key, label in rows.items() if key.node == node}


def routing_labels(rows: Rows) -> list[Label]:
    """Merge all nodes' labels into one per handler and kind, for routing tasks and as a new node's initial labels."""
    groups: dict[tuple[str, str], list[Label]] = {}
    for key, label in rows.items():
        groups.setdefault((key.handler, key.kind), []).append(label)
    return [_routing_label(group) for _, group in sorted(groups.items())]


def _routing_label(labels: Sequence[Label]) -> Label:
    """Merge the nodes' labels for one handler and kind: choose the lane, and combine the labels that name it."""
    votes = Counter[Lane]()
    for label in labels:
        votes[label.lane] += max(label.samples, 1)
    lane = max(votes, key=lambda each: (votes[each], each.is_long, each.value))
    chosen = [label for label in labels if label.lane is lane]
    most_sampled = max(chosen, key=lambda label: (label.samples, label.why))
    if len(chosen) == 1:
        return most_sampled
    weights = [max(label.samples, 1) for label in chosen]
    return replace(
        most_sampled,
        mean_s=_weighted_mean([label.mean_s for label in chosen], weights),
        p95_s=max(label.p95_s for label in chosen),
        cpu_s=_weighted_mean([label.cpu_s for label in chosen], weights),
        samples=sum(label.samples for label in chosen),
    )


def _weighted_mean(values: Sequence[float], weights: Sequence[int]) -> float:
    return sum(value * weight for value, weight in zip(values, weights, strict=True)) / sum(weights)


def is_storable(label: Label) -> bool:
    """Return whether the table accepts a label. One that it refuses would fail the whole command."""
    try:
        return bool(_label(_row(label)))
    except CommandRefused:
        return False


def _row(label: Label) -> list[Any]:
    return [
        label.handler,
        label.kind,
        label.lane.value,
        label.why[:WHY_CHARACTERS_MAX],
        label.mean_s,
        label.p95_s,
        label.cpu_s,
        label.samples,
    ]


def _label(row: Any) -> Label:
    """Validate and decode a row. Raises `CommandRefused`."""
    match row:
        case [str(handler), str(kind), str(lane), str(why), mean_s, p95_s, cpu_s, int(samples)] if (
            0 < len(handler) <= NAME_CHARACTERS_MAX
            and len(kind) <= NAME_CHARACTERS_MAX
            and lane in _LANES
            and len(why) <= WHY_CHARACTERS_MAX
            and all(_is_seconds(value) for value in (mean_s, p95_s, cpu_s))
            and 0 <= samples <= SAMPLES_MAX
        ):
            return Label(
                handler=handler,
                kind=kind,
                lane=_LANES[lane],
                why=why,
                mean_s=float(mean_s),
                p95_s=float(p95_s),
                cpu_s=float(cpu_s),
                samples=int(samples),
            )
        case _:
            raise CommandRefused(f"no label can be read from {str(row)[:100]!r}")


def _is_seconds(value: Any) -> bool:
    return isinstance(value, (int, float)) and 0 <= value <= SECONDS_MAX


def _pieces(rows: Rows) -> Iterator[bytes]:
    items = list(rows.items())
    for start in range(0, len(items), PIECE_ROWS):
        part = [[key.node, _row(label)] for key, label in items[start : start + PIECE_ROWS]]
        yield bytes(msgpack.packb(part))
