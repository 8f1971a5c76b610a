"""Run-length encoding of sets of task keys, for the API call that counts tasks by state.

Runs are in ascending order. Each is two numbers: its distance from the end of the previous run, and its length. Tasks
that were submitted together have adjacent keys, so 100,000 of them usually take a few dozen numbers.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator, Sequence

COUNT_KEYS_MAX = 200_000  # per call; costs a node about 10 ms if no task has finished
KEY_MAX = 2**63 - 1


def encode_runs(keys: Iterable[int]) -> list[int]:
    """Encode keys given in any order, ignoring duplicates."""
    return encode_ascending(sorted(set(keys)))


def encode_ascending(ordered: Sequence[int]) -> list[int]:
    """Encode strictly ascending keys. The time grows with the number of runs, not of keys."""
    runs: list[int] = []
    at = end = 0
    while at < len(ordered):
        first, length, step = ordered[at], 1, 1
        while step:  # search for the run's end, with steps that double while they stay in the run and otherwise halve
            last = at + length + step - 1
            if last < len(ordered) and ordered[last] - first == last - at:
                length, step = length + step, 2 * step
            else:
                step //= 2
        runs += (first - end, length)
        at, end = at + length, first + length
    return runs


def decode_runs(runs: Sequence[int], *, keys_max: int = COUNT_KEYS_MAX) -> list[range]:
    """Return the ranges of keys. Raises `ValueError` with a message for the client."""
    # Every length (odd positions) must be positive, and so must every distance (even positions). The first distance is
    # checked below.
    if len(runs) % 2 or min(runs[1::2], default=0) < 1 or min(runs[2::2], default=1) < 1:
        raise ValueError("malformed runs of keys: expected distance, count, distance, count, ...")
    if sum(runs[1::2]) > keys_max:
        raise ValueError(f"too many keys in one call ({sum(runs[1::2])}): send at most {keys_max}")
    found = list(_ranges(runs))
    if runs[0] < 1 or found[-1].stop > KEY_MAX:
        raise ValueError("keys must be positive 63-bit integers")
    return found


def keys_outside(runs: Sequence[int], subset: Sequence[int]) -> Iterator[int]:
    """Yield the keys of `runs` that are not in `subset`, without visiting those that are."""
    skipped = deque(_ranges(subset))
    for run in _ranges(runs):
        start = run.start
        while skipped and skipped[0].start < run.stop:
            yield from range(start, skipped[0].start)
            start = skipped.popleft().stop
        yield from range(start, run.stop)


def _ranges(runs: Sequence[int]) -> Iterator[range]:
    end = 0
    for distance, count in zip(runs[::2], runs[1::2], strict=True):
        yield range(end + distance, end + distance + count)
        end += distance + count
