"""Derives a task's status from its claim in the ledger.

The claim takes precedence over the nodes' reports, because a quorum agreed on it and the reports can be a second old.
"""

from __future__ import annotations

from dataclasses import replace

from quorate.cluster.values.task import TaskState, TaskStatus
from quorate.consensus import Claim, ClaimState


def claimed_status(status: TaskStatus, claim: Claim, *, is_open: bool, node: str, why: str) -> TaskStatus:
    """Return `status`, which comes from the nodes' reports, updated with the claim.

    `is_open` is whether the claiming session may still run the task, and `node` is that session's node. `why` is the
    reason if the task is in doubt.
    """
    updated = replace(status, attempt=claim.attempt, session=claim.session)
    match claim.state:
        case ClaimState.IN_DOUBT:
            return replace(updated, state=TaskState.IN_DOUBT, node=node or None, error=why, progress=None)
        case ClaimState.ENDED:  # the attempt failed, and its retry has not been claimed yet
            return replace(updated, state=TaskState.RETRYING, node=None, session=0, progress=None)
        case ClaimState.HELD if is_open:
            return replace(updated, state=TaskState.RUNNING, node=status.node or node or None)
        case ClaimState.HELD:  # the session was closed, so another node will take the task over
            return replace(updated, state=TaskState.WAITING, node=node or None, progress=None)
        case ClaimState.RELEASED:
            return status  # the claim was released before the run, so the task waits like any other
