"""Ends a chaos run: waits for the cluster to recover from the faults, and collects what it reports."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

from quorate.cluster.chaos.checking.history import History, InjectedFault, TaskType
from quorate.cluster.chaos.checking.leaks import excessive_resource_use
from quorate.cluster.chaos.checking.queries import is_settled
from quorate.cluster.chaos.load.dead_retries import DeadRetries
from quorate.cluster.chaos.load.limits_and_schedule import end_schedule, release_backlog
from quorate.cluster.chaos.load.submitter import Submitter
from quorate.cluster.chaos.load.workload import LIMIT, read_effects
from quorate.cluster.chaos.sandbox import Sandbox
from quorate.cluster.client.call_parts import key_parts
from quorate.cluster.client.client import Client
from quorate.cluster.clocks import polling
from quorate.cluster.values.errors import QuorateError, Refused
from quorate.cluster.values.task import TaskState

READY_WAIT_S = 30.0  # the longest wait for all nodes before the backlog is released
RECOVERY_TIMEOUT_S = 60.0  # time for all nodes to become ready and all tasks to finish after the last fault
FINAL_LOAD_S = 2.0  # final period of load on the recovered cluster
POLL_S = 0.5
CLIENT_TIMEOUT_S = 10.0
EXPLAINED_MAX = 5  # how many unfinished tasks the cluster is asked to explain


def await_recovery(
    sandbox: Sandbox, submitter: Submitter, dead_retries: DeadRetries, faults: Sequence[InjectedFault], effects: Path
) -> History:
    """Wait up to `RECOVERY_TIMEOUT_S` for the cluster to recover and finish all tasks. Return the history so far."""
    deadline = time.monotonic() + RECOVERY_TIMEOUT_S
    unready_nodes = sandbox.await_ready(time.monotonic() + READY_WAIT_S)
    backlog_released_s = time.time()
    with Client(sandbox.addresses, timeout_s=CLIENT_TIMEOUT_S) as client:
        release_backlog(client, deadline)
    time.sleep(min(FINAL_LOAD_S, max(0.0, deadline - time.monotonic())))
    accepts_submits = submitter.stop(max(0.0, deadline - time.monotonic()))
    if submitter.is_user_task_refused:
        raise Refused(submitter.refused)
    task_types = {submit.key: submit.task_type for submit in submitter.accepted}
    with Client(sandbox.addresses, timeout_s=CLIENT_TIMEOUT_S) as client:
        states = _await_settled(client, task_types, deadline)
        unsettled = _unsettled(task_types, states)
        explanations = _explain(client, unsettled[:EXPLAINED_MAX])
        schedule_firings = end_schedule(client, effects, max(deadline, time.monotonic() + CLIENT_TIMEOUT_S))
    unready_nodes = unready_nodes and sandbox.await_ready(deadline)
    sandbox.orders.end(partial(read_effects, effects), deadline)
    retried = {submit.number for submit in submitter.accepted if task_types.get(submit.key) is TaskType.RETRIED}
    dead_retries.await_effects(retried, effects, deadline)
    if unready_nodes and not sandbox.is_aborted.is_set():
        sandbox.abort_silent_nodes()
    return History(
        accepted=submitter.accepted,
        effects=(),
        states=states,
        explanations=explanations,
        unready_nodes=unready_nodes,
        accepts_submits=accepts_submits,
        refused=submitter.refused,
        faults=faults,
        recovery_timeout_s=RECOVERY_TIMEOUT_S,
        schedule_firings=schedule_firings,
        cancelled=submitter.cancelled,
        committed_orders=sandbox.orders.committed,
        rolled_back_orders=sandbox.orders.rolled_back,
        concurrency_limit=LIMIT,
        dead_retries=len(dead_retries.new_keys),
        backlog_released_s=backlog_released_s,
        leaks=excessive_resource_use(sandbox.processes()),
    )


def _await_settled(client: Client, task_types: Mapping[int, TaskType], deadline: float) -> dict[int, TaskState]:
    """Return each key's state once all have settled or the deadline passes. Empty if no node answers.

    A task has *settled* if it has finished. A task of the user's handler may also be retrying or awaiting an operator.
    """
    states: dict[int, TaskState] = {}
    unsettled = list(task_types)
    for _ in polling(deadline - time.monotonic(), POLL_S):
        with suppress(QuorateError):
            for part in key_parts(unsettled):  # each has its own timeout, because it may wait for a slow broker
                states |= {status.key: status.state for status in client.statuses(part)}
        if not (unsettled := _unsettled(task_types, states)):
            break
    return states


def _explain(client: Client, keys: Sequence[int]) -> dict[int, str]:
    """Return the cluster's explanation of why each of these tasks has not finished."""
    explanations: dict[int, str] = {}
    for key in keys:
        try:
            explanations[key] = " ".join(why.sentence for why in client.explain(key).whys)
        except QuorateError as error:
            explanations[key] = str(error)
    return explanations


def _unsettled(task_types: Mapping[int, TaskType], states: Mapping[int, TaskState]) -> list[int]:
    return [key for key, kind in task_types.items() if not is_settled(kind, states.get(key, TaskState.UNKNOWN))]
