"""Decides which of this node's labels have changed enough to be replicated.

A change matters if it can affect another node's decisions: the lane is new or different, the mean has doubled or
halved, or the sample count, which is the label's weight when nodes disagree, has quadrupled. A handler therefore causes
only a few ledger commands per day.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from quorate.cluster.node.handlers.labels_table import NAME_CHARACTERS_MAX, ROWS_A_COMMAND_MAX
from quorate.executor import Label

SURE_SAMPLES = 50  # a label with fewer samples is unreliable
SURE_LONG_SAMPLES = 3  # a few long runs are enough evidence for a long lane
MEAN_FACTOR = 2.0
MEAN_MIN_S = 0.001  # changes below this mean do not matter
SAMPLES_FACTOR = 4


def labels_to_replicate(own: Iterable[Label], replicated: Mapping[tuple[str, str], Label]) -> list[Label]:
    """Return the labels to replicate, lane changes first, up to the size of one command.

    `replicated` has the labels that this node has already replicated, by handler and kind.
    """
    lanes: list[Label] = []
    rest: list[Label] = []
    for label in own:
        before = replicated.get((label.handler, label.kind))
        if not _is_reliable(label) or len(label.kind) > NAME_CHARACTERS_MAX:
            continue
        if before is None or before.lane is not label.lane:
            lanes.append(label)
        elif _has_changed(label, before):
            rest.append(label)
    return [*lanes, *rest][:ROWS_A_COMMAND_MAX]


def _is_reliable(label: Label) -> bool:
    return label.samples >= (SURE_LONG_SAMPLES if label.lane.is_long else SURE_SAMPLES)


def _has_changed(label: Label, before: Label) -> bool:
    shorter, longer = sorted(max(each.mean_s, MEAN_MIN_S) for each in (label, before))
    return longer >= MEAN_FACTOR * shorter or label.samples >= SAMPLES_FACTOR * max(before.samples, 1)
