"""Which partition a record goes to: always the same one for a key, and keys that were drawn together go together (pure).

A broker takes the requests of one connection one after the other, and the client library makes one request a partition. The three tasks
of a small submit would cost three trips where they hash to three partitions: that was a third of the time until a task started. Keys are
drawn in blocks, so four neighbours share a partition here, and the next four go as far away as can be. Tasks of the long lanes are spread
one by one: of few long ones each should find a node of its own.
"""

from __future__ import annotations

from quorate.cluster.values.topics import LANES

TOGETHER = 4
_LONG = tuple(f".{lane}." for lane in LANES if lane.endswith("-long"))
# Times this, neighbours are spread evenly, and no stride of keys meets one partition only
_GOLDEN = 0x9E37_79B9_7F4A_7C15
_BITS_64 = (1 << 64) - 1
KEY_BYTES = 8


def keys_together(topic: str) -> int:
    return 1 if any(lane in topic for lane in _LONG) else TOGETHER


def partition_of(key: bytes, together: int, partitions: int) -> int:
    """-1, the library's own choice, for what is no key of ours."""
    if len(key) != KEY_BYTES:
        return -1
    spread = int.from_bytes(key, "big") // together * _GOLDEN & _BITS_64
    return (spread >> 32) * partitions >> 32
