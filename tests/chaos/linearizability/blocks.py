"""Checks the `reserve` calls of a history, each of which takes a block of keys from one counter.

A counter needs no linearizability search. Three rules are enough: blocks never overlap; a call that starts after
another has returned gets higher keys; and every gap between blocks belongs to unanswered calls. The last rule detects a
call that took effect twice.
"""

from __future__ import annotations

import itertools
from collections.abc import Sequence

from tests.chaos.linearizability.history import RecordedCall

OPEN_SIZES_MAX = 1 << 20


def check_blocks(calls: Sequence[RecordedCall], *, first_key: int = 1) -> list[str]:
    """Describe each violation. A `reserve` call has the argument "count" and the answer [first, stop]."""
    requests = [call for call in calls if call.operation == "reserve"]
    answered = [call for call in requests if call.returned_ns is not None]
    lost = [int(call.arguments["count"]) for call in requests if call.returned_ns is None]
    faults = [
        f"a block of {call.arguments['count']} keys was asked for, {call.answer} was answered: {call}"
        for call in answered
        if call.answer[1] - call.answer[0] != call.arguments["count"]
    ]
    return faults + _overlaps(answered) + _out_of_order(answered) + _holes(answered, lost, first_key)


def _overlaps(answered: Sequence[RecordedCall]) -> list[str]:
    by_first = sorted(answered, key=lambda call: (call.answer[0], call.answer[1]))
    return [
        f"keys {second.answer[0]} to {min(first.answer[1], second.answer[1]) - 1} were handed out twice: {first} and {second}"
        for first, second in itertools.pairwise(by_first)
        if second.answer[0] < first.answer[1]
    ]


def _out_of_order(answered: Sequence[RecordedCall]) -> list[str]:
    """Check that keys increase in real-time order, across all sessions."""
    faults: list[str] = []
    by_return = sorted(answered, key=lambda call: call.returned_ns or 0)
    index, highest = 0, None
    for call in sorted(answered, key=lambda call: call.invoked_ns):
        while index < len(by_return) and (by_return[index].returned_ns or 0) < call.invoked_ns:
            if highest is None or by_return[index].answer[0] > highest.answer[0]:
                highest = by_return[index]
            index += 1
        if highest is not None and call.answer[0] < highest.answer[1]:
            faults.append(f"a later call was given lower keys: {call} after {highest}")
    return faults


def _holes(answered: Sequence[RecordedCall], lost: Sequence[int], first_key: int) -> list[str]:
    """Check that each gap is a sum of unanswered calls' sizes, and that all gaps together do not exceed them."""
    holes: list[tuple[int, int]] = []
    end = first_key
    for first, stop in sorted(call.answer for call in answered):
        if first > end:
            holes.append((end, first))
        end = max(end, stop)
    sizes = {0}
    for count in lost:
        sizes |= {size + count for size in sizes if size + count <= OPEN_SIZES_MAX}
    faults = [
        f"keys {first} to {stop - 1} belong to no call, answered or not: a call took effect twice"
        for first, stop in holes
        if stop - first not in sizes
    ]
    if not faults and sum(stop - first for first, stop in holes) > sum(lost):
        faults.append(f"the holes {holes} are larger than all {len(lost)} unanswered calls: one took effect twice")
    return faults
