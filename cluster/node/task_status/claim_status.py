"""Derives a task's status from its claim or outcome in the ledger.

The claim takes precedence over the nodes' reports, because a quorum agreed on it and the reports can be a second old.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import replace

from quorate.cluster.node.dependencies.links import Outcomes, original_of
from quorate.cluster.values.task import TaskCounts, TaskState, TaskStatus
from quorate.consensus import Claim, ClaimState, Outcome

# Any other outcome is reported as `TaskState.DEAD`.
STATES = {Outcome.DONE: TaskState.DONE, Outcome.CANCELLED: TaskState.CANCELLED, Outcome.EXPIRED: TaskState.EXPIRED}


def ended_status(key: int, state: TaskState, ledger: Outcomes) -> TaskStatus:
    """Return the status of a cancelled or expired task. The unused key of a duplicate is one of the cancelled."""
    original = original_of(key, ledger)
    error = f"key {key} was not used, because its task is a duplicate of task {original}" if original else None
    return TaskStatus(key=key, state=state, error=error)


def claimed_state(state: ClaimState, *, is_open: bool) -> TaskState:
    """Return the state of a task whose claim has this state. `is_open` is as for `claimed_status`."""
    match state:
        case ClaimState.IN_DOUBT:
            return TaskState.IN_DOUBT
        case ClaimState.ENDED:  # the attempt failed, and its retry has not been claimed yet
            return TaskState.RETRYING
        case ClaimState.HELD if is_open:
            return TaskState.RUNNING
        case _:  # the claim was released, or its session was closed and another node will take the task over
            return TaskState.WAITING


def claimed_status(status: TaskStatus, claim: Claim, *, is_open: bool, node: str, why: str) -> TaskStatus:
    """Return `status`, which comes from the nodes' reports, updated with the claim.

    `is_open` is whether the claiming session may still run the task, and `node` is that session's node. `why` is the
    reason if the task is in doubt.
    """
    if claim.state is ClaimState.RELEASED:
        return status  # the claim was released before the run, so the task waits like any other
    state = claimed_state(claim.state, is_open=is_open)
    updated = replace(status, state=state, attempt=claim.attempt, session=claim.session)
    match state:
        case TaskState.IN_DOUBT:
            return replace(updated, node=node or None, error=why, progress=None)
        case TaskState.RETRYING:
            return replace(updated, node=None, session=0, progress=None)
        case TaskState.RUNNING:
            return replace(updated, node=node or status.node or None)
        case _:
            return replace(updated, node=node or None, progress=None)


def task_counts(ended: Mapping[Outcome, int], unfinished: int, states: Counter[TaskState]) -> TaskCounts:
    """Return a client's counts. An unfinished task is waiting, unless `states` has it running, retrying or in doubt."""
    in_doubt, retrying, running = states[TaskState.IN_DOUBT], states[TaskState.RETRYING], states[TaskState.RUNNING]
    return TaskCounts(
        done=ended[Outcome.DONE],
        dead=ended[Outcome.DEAD] + ended[Outcome.ABANDONED],
        cancelled=ended[Outcome.CANCELLED],
        expired=ended[Outcome.EXPIRED],
        in_doubt=in_doubt,
        retrying=retrying,
        running=running,
        waiting=unfinished - in_doubt - retrying - running,
    )
