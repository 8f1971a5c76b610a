"""A partition of a lane while this node has it: its open offsets, and which records a former owner may have begun (pure)."""

from __future__ import annotations

from quorate.cluster.kafka.consuming.leader_epochs import LeaderEpochs
from quorate.cluster.kafka.consuming.offset_window import OffsetWindow
from quorate.cluster.values.records import RecordPlace


class Assignment:
    """`claim_below`: None until the first record is read, or none stands there. `empty_until`: nothing came though this end is known.
    `flushing`: an offset, and the flush that it waits for. `unseen`: one that was committed, and that Kafka did not show when asked."""

    __slots__ = ("at_s", "claim_below", "empty_until", "epochs", "flushing", "place", "unseen", "window")

    def __init__(self, place: RecordPlace, at_s: float = 0.0) -> None:
        self.place, self.at_s = place, at_s
        self.window = OffsetWindow()
        self.epochs = LeaderEpochs()
        self.claim_below: int | None = None
        self.empty_until: int | None = None
        self.flushing: tuple[int, int] | None = None
        self.unseen: int | None = None

    def confirm(self, offset: int | None) -> bool:
        """`offset`: what Kafka has of this group. False: a commit got lost, and is to be repeated. Between two questions lie seconds: one
        that is on its way is not taken for lost."""
        sent, window = self.window.committed, self.window
        if sent is None or (offset is not None and offset >= sent):
            self.unseen = None
            return True
        is_lost, self.unseen = self.unseen == sent, sent
        if is_lost:
            window.committed = None
        return not is_lost

    @property
    def is_quiet(self) -> bool:
        """Nothing is open, nothing is to be committed, and it is known where new records begin."""
        window = self.window
        return not (len(window) or self.flushing or self.claim_below is None) and window.to_commit() is None

    @property
    def is_taken_over(self) -> bool:
        """The next record may have begun under a former owner."""
        position = max(self.window.position, self.empty_until or 0)
        return self.claim_below is None or position < self.claim_below
