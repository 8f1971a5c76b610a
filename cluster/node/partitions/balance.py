"""Balanced assignment of partition numbers to sessions, with as few moves as possible.

The owner of number 3 reads partition 3 of the task topic and of every delay topic.

This function is part of the replicated partitions table. Every node must get the same result for the same input, so a
change to it needs a new command.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

NOBODY = 0  # in place of a session
SPREAD = 3  # the delay topics have only the numbers below this, so those are spread first


def balanced(owners: Sequence[int], candidates: Collection[int]) -> list[int]:
    """Return a session for each partition number, given the current `owners`.

    The candidates' counts differ by at most one, both for all numbers and for the numbers below `SPREAD`.
    """
    if not candidates:
        return [NOBODY] * len(owners)
    held: dict[int, list[int]] = {session: [] for session in sorted(candidates)}
    for number, session in enumerate(owners):
        if session in held:
            held[session].append(number)
    first = {session: [number for number in numbers if number < SPREAD] for session, numbers in held.items()}
    rest = {session: [number for number in numbers if number >= SPREAD] for session, numbers in held.items()}
    # Even out the low numbers, and then all numbers. If they do not divide evenly, the extra ones stay where they are,
    # or else go to the sessions that have the fewest numbers.
    order = sorted(held, key=lambda session: (-len(first[session]), len(rest[session])))
    _even_out(first, range(min(SPREAD, len(owners))), order)
    held = {session: first[session] + rest[session] for session in held}
    _even_out(held, range(len(owners)), sorted(held, key=lambda session: (-len(held[session]), -len(first[session]))))
    planned = {number: session for session, numbers in held.items() for number in numbers}
    return [planned[number] for number in range(len(owners))]


def _even_out(held: dict[int, list[int]], numbers: range, order: Sequence[int]) -> None:
    """Even out `held`. Sessions give up their last numbers, and those early in `order` get one more than the others."""
    each, extra = divmod(len(numbers), len(order))
    quotas = {session: each + (rank < extra) for rank, session in enumerate(order)}
    for session, quota in quotas.items():
        del held[session][quota:]
    free = sorted(set(numbers).difference(*held.values()), reverse=True)
    for session, quota in quotas.items():
        held[session] += [free.pop() for _ in range(quota - len(held[session]))]
