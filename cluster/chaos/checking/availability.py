"""Checks that the loss of one machine neither fails a call nor delays it by more than `DELAY_MAX_S`.

A call is *covered* if the cluster was healthy before it, and at most one machine was lost from then until the call
ended or was overdue. Other calls may have lacked a quorum or Kafka, and are not checked.
"""

from __future__ import annotations

import math
from collections.abc import Iterable

from quorate.cluster.chaos.checking.checkers import Violation
from quorate.cluster.chaos.checking.history import History, MadeCall

DELAY_MAX_S = 10.0
CANCEL = "cancel"  # may wait for the lease of a lost node, but must not fail
AFTERMATH_S = 5.0  # for which other faults still count, because nodes are ready before they have reconnected to Kafka


def find_unserved_calls(history: History) -> Iterable[Violation]:
    for call in covered_calls(history):
        subject = f"{call.name} on a {call.caller}, at time {call.began_s:.3f},"
        if call.error:
            yield Violation(f"{subject} failed after {call.took_s:.1f} s: {call.error}")
        elif call.ended_s > _due_s(call, history):
            yield Violation(f"{subject} took {call.took_s:.1f} s")


def covered_calls(history: History) -> list[MadeCall]:
    return [call for call in history.calls if _is_covered(call, history)]


def _due_s(call: MadeCall, history: History) -> float:
    """Return when the call becomes overdue. The time that it took before a machine was lost is not a delay."""
    if call.name == CANCEL:
        return math.inf
    losses_s = (
        fault.began_s
        for fault in history.faults
        if fault.is_one_machine and fault.names and fault.began_s - DELAY_MAX_S <= call.began_s <= fault.ended_s
    )
    return max(call.began_s, min(losses_s, default=call.began_s)) + DELAY_MAX_S


def _is_covered(call: MadeCall, history: History) -> bool:
    healthy = (sample for sample in reversed(history.node_samples) if sample.ready >= history.nodes)
    since_s = next((sample.began_s for sample in healthy if sample.ended_s <= call.began_s), None)
    if since_s is None:
        return False
    # A later fault does not excuse a call that was already overdue, but it may be why the call then failed.
    until_s = min(call.ended_s, _due_s(call, history))
    lost: set[str] = set()
    for fault in history.faults:
        is_tolerated = fault.is_one_machine and not fault.maintenance
        ended_s = fault.ended_s if is_tolerated else max(fault.ended_s, fault.maintenance_ended_s) + AFTERMATH_S
        if fault.began_s <= until_s and ended_s >= since_s:
            if not is_tolerated:
                return False
            lost.update(fault.names)
    for sample in history.node_samples:  # a node can also exit long after the fault that causes it
        if since_s <= sample.began_s <= until_s:
            lost |= history.nodes - sample.responding
    return len(lost) <= (1 if len(history.nodes) >= 3 else 0)
