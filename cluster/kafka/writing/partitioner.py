"""Chooses the partition of a record: always the same one for a key, and the same one for neighboring keys.

The client library sends one request per partition, and a broker handles the requests of a connection in order. A small
submit whose tasks hash to three partitions would therefore take three round trips. Keys are reserved in blocks, so
consecutive keys share a partition. In the task topic the groups are large, so that a batch also wakes only one owner;
idle nodes borrow from it. They are as large in the results topic, whose index stores consecutive keys compactly. The
other topics have small groups, which every stored format uses.
"""

from __future__ import annotations

KEY_GROUP_SIZE = 4
TASK_KEY_GROUP_SIZE = 256
# The multiplier for Fibonacci hashing: it spreads consecutive groups evenly, and no stride of keys hits one partition
# only.
_GOLDEN = 0x9E37_79B9_7F4A_7C15
_BITS_64 = (1 << 64) - 1
KEY_BYTES = 8


def key_group_size(topic: str) -> int:
    """Return how many consecutive keys share a partition of this topic."""
    return TASK_KEY_GROUP_SIZE if topic.endswith((".tasks", ".results")) else KEY_GROUP_SIZE


def partition_of(key: bytes, group_size: int, partitions: int) -> int:
    """Return the partition of a task key. For any other key return -1, which lets the client library choose."""
    if len(key) != KEY_BYTES:
        return -1
    spread = int.from_bytes(key, "big") // group_size * _GOLDEN & _BITS_64
    # Scale the top 32 bits of the hash to the range of partitions.
    return (spread >> 32) * partitions >> 32
