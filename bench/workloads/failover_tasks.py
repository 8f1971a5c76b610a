"""Measures the effect on submits and tasks when the Raft leader is killed under load.

Three nodes with two workers each use a real broker. Clients submit at a steady rate and record when each submit is
answered, and the handler records when it runs. All processes share the machine's monotonic clock.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

from bench.handlers.guarantee_handlers import read_effects
from bench.harness.open_loop import open_loop
from bench.harness.running_cluster import running_cluster
from quorate.cluster.client.submitting.new_tasks import new_task
from quorate.cluster.local.audit import audit_tasks

HANDLERS = ("bench.handlers.guarantee_handlers",)
SUBMITTERS = 4
BATCH_TASKS = 50
WARM_UP_S = 3.0
AFTER_KILL_S = 6.0
FINISH_WITHIN_S = 60.0
# Execution has resumed once all tasks submitted this soon after the kill have run. They are enough to reach every
# Kafka partition.
RESUME_WINDOW_S = 0.5


@dataclass(frozen=True, slots=True, kw_only=True)
class Failover:
    """The result of one failover. `submits_answered_again_s` and `executions_resumed_s` count from the kill."""

    tasks_per_s: float  # acknowledged before the kill
    submits_answered_again_s: float
    # Until all tasks submitted just after the kill had run, including those in the dead node's partitions.
    executions_resumed_s: float
    executions_pause_s: float  # the longest period after the kill in which tasks waited but none ran
    lost: int  # acknowledged and never run
    run_twice: int  # allowed under at-least-once


def measure(directory: Path, tasks_per_s: float) -> Failover:
    """Start a cluster with its own broker, submit at a steady rate, and kill the leader after the warm-up."""
    file = directory / "runs"
    batch_times: list[tuple[float, float]] = []  # request and response time of each batch
    submitted_at: dict[int, float] = {}  # submit time by key (the task's ID), for acknowledged tasks
    with running_cluster(directory / "cluster", HANDLERS, kafka=None) as running:
        client = running.client
        # The handler "record_run" appends the task's key and the time to `file`.
        tasks = [new_task("record_run", (str(file),)) for _ in range(BATCH_TASKS)]
        client.wait([one.key for one in client.submit_tasks(tasks)], timeout_s=FINISH_WITHIN_S)  # warm-up
        ends_at = time.monotonic() + WARM_UP_S + AFTER_KILL_S

        def submit(_due: float) -> None:
            requested_at = time.monotonic()
            if requested_at > ends_at:
                return  # drop the remaining tasks if the machine cannot sustain the rate
            submitted = client.submit_tasks(tasks)
            batch_times.append((requested_at, time.monotonic()))
            submitted_at.update((one.key, requested_at) for one in submitted if one.error is None)

        # `open_loop` calls `submit` at a fixed rate, and passes it the time at which the call was due.
        load = {"per_s": tasks_per_s / BATCH_TASKS, "seconds": WARM_UP_S + AFTER_KILL_S, "threads": SUBMITTERS}
        submitting = threading.Thread(target=open_loop, args=(submit,), kwargs=load, name="submitting")
        submitting.start()
        time.sleep(WARM_UP_S)
        leader = next(view.name for view in client.nodes() if view.is_leader)
        acknowledged = len(submitted_at)
        killed_at = time.monotonic()
        running.cluster.kill(leader)
        submitting.join()
        client.wait(list(submitted_at), timeout_s=FINISH_WITHIN_S)
    return evaluate_failover(
        batch_times, submitted_at, read_effects(file), killed_at=killed_at, tasks_per_s=acknowledged / WARM_UP_S
    )


def evaluate_failover(
    batch_times: Sequence[tuple[float, float]],
    submitted_at: Mapping[int, float],
    runs: Sequence[tuple[int, float]],
    *,
    killed_at: float,
    tasks_per_s: float,
) -> Failover:
    """Evaluate a failover from the submits' (request, response) times and one (key, time) pair per run."""
    first_run: dict[int, float] = {}
    for key, ran_at in runs:
        first_run[key] = min(ran_at, first_run.get(key, ran_at))
    keys_after_kill = [
        key for key, requested_at in submitted_at.items() if 0 <= requested_at - killed_at < RESUME_WINDOW_S
    ]
    resumed_at = max(first_run[key] for key in keys_after_kill if key in first_run)
    run_times = [ran_at for ran_at in first_run.values() if killed_at < ran_at <= resumed_at]
    pauses = [later - earlier for earlier, later in pairwise(sorted([killed_at, *run_times]))]
    audit = audit_tasks(submitted=submitted_at, executed=first_run, effects=[key for key, _ in runs])
    first_answered_at = min(answered_at for requested_at, answered_at in batch_times if requested_at >= killed_at)
    return Failover(
        tasks_per_s=tasks_per_s,
        submits_answered_again_s=first_answered_at - killed_at,
        executions_resumed_s=resumed_at - killed_at,
        executions_pause_s=max(pauses),
        lost=audit.lost,
        run_twice=audit.doubled_effects,
    )
