"""The compact encoding of a sequence of task keys, such as the tasks that another one runs after.

It is a msgpack array with two numbers for each run of consecutive keys: the distance from the end of the previous run,
which may be negative, and the run's length. For example, `[7, 3, -6, 1]` stands for 7, 8, 9 and 4.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import chain

import msgpack

KEYS_END = 1 << 63


def pack_keys(keys: Iterable[int]) -> bytes:
    """Encode keys, keeping their order and any repetitions."""
    numbers: list[int] = []
    end = 0
    for key in keys:
        if numbers and key == end:
            numbers[-1] += 1
        else:
            numbers += key - end, 1
        end = key + 1
    return bytes(msgpack.packb(numbers))


def key_runs(encoded: bytes) -> list[range]:
    """Return the runs of consecutive keys. Empty bytes have none. Raises `ValueError` if the encoding is invalid."""
    try:
        numbers = msgpack.unpackb(encoded) if encoded else []
    except Exception as error:  # msgpack raises several unrelated classes for broken bytes
        raise ValueError("the keys are not valid msgpack") from error
    if type(numbers) is not list or len(numbers) % 2 or not {*map(type, numbers)} <= {int}:
        raise ValueError("expected a distance and a length for each run of keys")
    runs, end = [], 0
    for distance, length in zip(numbers[::2], numbers[1::2], strict=True):
        first, end = end + distance, end + distance + length
        if not 0 < first < end <= KEYS_END:
            raise ValueError("task keys are positive 63-bit integers")
        runs.append(range(first, end))
    return runs


def unpack_keys(encoded: bytes) -> tuple[int, ...]:
    return tuple(chain.from_iterable(key_runs(encoded)))
