"""The epoch that is committed with an offset: that of the record before it, or a later one."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from quorate.cluster.kafka.consuming.leader_epochs import UNKNOWN, LeaderEpochs


def test_of_what_was_not_read_or_not_told_nothing_is_known() -> None:
    epochs = LeaderEpochs()
    assert epochs.before(5) == UNKNOWN
    epochs.read(5, None)
    epochs.read(6, -1)
    assert epochs.before(7) == UNKNOWN
    epochs.read(7, 3)
    assert (epochs.before(7), epochs.before(8)) == (UNKNOWN, 3)


@given(st.lists(st.tuples(st.integers(1, 5), st.integers(0, 2)), min_size=1, max_size=30), st.data())
def test_it_is_never_too_low_nor_later_than_the_batch(batches: list[tuple[int, int]], data: st.DataObject) -> None:
    """Each batch: how many records, and by how much the epoch of its last one is higher."""
    epochs, offset, epoch = LeaderEpochs(), 0, 0
    taken_by: list[tuple[int, int]] = []  # of each record: its own epoch, at least, and that of its batch's last one
    committed = 0
    for count, higher in batches:
        taken_by += [(epoch, epoch + higher)] * count
        epoch += higher
        epochs.read(offset, epoch)
        offset += count
        committed = data.draw(st.integers(max(committed, 1), offset))
        lowest, highest = taken_by[committed - 1]
        assert lowest <= epochs.before(committed) <= highest
