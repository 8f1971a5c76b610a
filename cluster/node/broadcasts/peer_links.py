"""The exchange of broadcasts with one other node, over the link that also carries Raft.

That link takes only small messages, and drops them when it is congested. So broadcasts travel in *pieces*, and the next
piece waits for the receipt of the previous one. A lost piece is not sent again.

Each piece also announces the channels that have listeners on its sender. A node with listeners sends a piece at least
every `ANNOUNCE_EVERY_S`, which repairs a lost announcement and informs a peer that has restarted.
"""

from __future__ import annotations

import math
from contextlib import suppress

import msgspec

from quorate.cluster.node.broadcasts.listeners import BroadcastQueue
from quorate.cluster.values.broadcasts import Broadcast, decode, encode
from quorate.cluster.values.errors import Refused

MAGIC = b"\xc1B"  # no msgpack value starts like this, which tells these from the other messages between nodes
PIECE_BYTES = 64 << 10  # with the channels and the framing, a piece stays below the link's limit of 128 KiB
RECEIPT_WITHIN_S = 1.0
ANNOUNCE_EVERY_S = 2.0
ANNOUNCEMENT_EXPIRES_S = 10.0


class Piece(msgspec.Struct, array_like=True, frozen=True, tag=0):
    """Encoded broadcasts. The first of `parts` may continue one from the previous piece, and the last may be cut."""

    number: int
    channels: frozenset[str]
    parts: list[bytes]
    is_continued: bool
    is_cut: bool


class Receipt(msgspec.Struct, array_like=True, frozen=True, tag=1):
    number: int


_DECODER: msgspec.msgpack.Decoder[Piece | Receipt] = msgspec.msgpack.Decoder(Piece | Receipt)


def encode_for_peer(message: Piece | Receipt) -> bytes:
    return MAGIC + encode(message)


def decode_from_peer(data: bytes) -> Piece | Receipt | None:
    """Decode a message that starts with `MAGIC`. Return None if it is invalid, or of a later version."""
    try:
        return _DECODER.decode(memoryview(data)[len(MAGIC) :])
    except (msgspec.DecodeError, UnicodeDecodeError):
        return None


class Outgoing:
    """The messages and announcements for one peer.

    Attributes:
        queue: The messages of which nothing has been sent.
        confirmed: The channels in the last piece that the peer has confirmed.
    """

    def __init__(self) -> None:
        self.queue = BroadcastQueue()
        self.confirmed: frozenset[str] = frozenset()
        self._announced: frozenset[str] = frozenset()
        self._rest = memoryview(b"")  # of the message that the last piece has cut
        self._number = 0
        self._sent_s = -math.inf
        self._awaits_receipt = False

    @property
    def is_idle(self) -> bool:
        return not (self.queue or self._rest or self._announced)

    def has_confirmed(self, channels: frozenset[str]) -> bool:
        """Return whether the peer knows of these channels, and no piece in flight withdraws one."""
        return channels <= self.confirmed and channels <= self._announced

    def confirm(self, receipt: Receipt) -> None:
        if receipt.number == self._number:
            self._awaits_receipt = False
            self.confirmed = self._announced

    def next_piece(self, channels: frozenset[str], now: float) -> Piece | None:
        """Return the piece to send now, if any. `channels` have listeners on this node."""
        if self._awaits_receipt and now - self._sent_s < RECEIPT_WITHIN_S:
            return None
        is_repeated = bool(channels) and (self._awaits_receipt or now - self._sent_s >= ANNOUNCE_EVERY_S)
        if not (self.queue or self._rest or channels != self._announced or is_repeated):
            return None
        is_continued, parts, bytes_left = bool(self._rest), [], PIECE_BYTES
        while bytes_left > 0 and (self._rest or self.queue):
            encoded = self._rest or memoryview(encode(self.queue.pop()))
            parts.append(bytes(encoded[:bytes_left]))
            self._rest = encoded[bytes_left:] or memoryview(b"")  # an empty slice would keep the message in memory
            bytes_left -= len(parts[-1]) + 2
        self._number += 1
        self._announced, self._sent_s, self._awaits_receipt = channels, now, True
        return Piece(self._number, channels, parts, is_continued, is_cut=bool(self._rest))


class Incoming:
    """What one peer has sent. `channels` have listeners on that peer."""

    def __init__(self) -> None:
        self.channels: frozenset[str] = frozenset()
        self._number = 0
        self._received_s = -math.inf
        self._start: list[bytes] = []  # the parts of the message that the last piece has cut

    def is_expired(self, now: float) -> bool:
        return now - self._received_s >= ANNOUNCEMENT_EXPIRES_S

    def receive(self, piece: Piece, now: float) -> list[Broadcast]:
        """Return the messages that the piece completes. A message of which a part was lost is skipped."""
        start = self._start if piece.number == self._number + 1 else []
        self.channels, self._number, self._received_s = piece.channels, piece.number, now
        groups = [[part] for part in piece.parts]
        if piece.is_continued and groups:
            groups[0] = [*start, *groups[0]] if start else []
        self._start = groups.pop() if piece.is_cut and groups else []
        messages = []
        for group in filter(None, groups):
            with suppress(Refused):
                messages.append(decode(b"".join(group), Broadcast))
        return messages
