"""Measure lost and repeated tasks, and the recovery time, when a busy node is killed.

Usage: `python -m bench.recovery [--json] [--quick]`

Three nodes receive 2,000 tasks that take 2 ms each. After one third of the tasks have run, one node is killed with
SIGKILL and restarted immediately. Each run of a task appends the task's key (its ID) to a file. That is its *effect*,
which is counted independently of the cluster. Every round tests at-least-once and exactly-once tasks, and kills a
different node.
"""

from __future__ import annotations

import shutil
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from bench.handlers.guarantee_handlers import read_effects
from bench.harness.backlog import bench_broker
from bench.harness.measurement import bench_options, figure, print_report
from bench.harness.node_group import disk_directory
from bench.harness.running_cluster import running_cluster
from quorate.cluster.local.audit import AuditResult, audit_tasks
from quorate.cluster.local.kafka_jars import BrokerError
from quorate.cluster.values.errors import WaitTimeout
from quorate.cluster.values.task import TaskState

MODULES = ("bench.handlers.guarantee_handlers",)
NODES = 3
TASKS = 2_000
WARM_TASKS = 600
FRACTION_BEFORE_KILL = 1 / 3
POLL_INTERVAL_S = 0.005
STARTED_WITHIN_S = 30.0
DONE_WITHIN_S = 60.0
FINAL = (TaskState.DONE, TaskState.DEAD, TaskState.CANCELLED)
HANDLERS = {"at_least_once": "work_repeatable", "exactly_once": "work_once"}


@dataclass(frozen=True, slots=True, kw_only=True)
class Recovery:
    """The result of one kill. `all_done_s` counts from the kill, and is None if it exceeded `DONE_WITHIN_S`."""

    audit: AuditResult
    all_done_s: float | None
    done_before: int  # tasks that had run before the kill


def recover(kafka: str, directory: Path, handler: str, *, victim: int) -> Recovery:
    """Run the workload, kill node number `victim` (from 0) and measure the recovery. `directory` must be new."""
    effects = directory / "effects"
    with running_cluster(directory / "cluster", MODULES, kafka) as running:
        client, killed = running.client, str(running.nodes[victim]["name"])
        warm = client.submit_many(handler, [(str(directory / "warm"),)] * WARM_TASKS)
        client.wait([handle.key for handle in warm], timeout_s=DONE_WITHIN_S)
        keys = [handle.key for handle in client.submit_many(handler, [(str(effects),)] * TASKS)]
        done_before = await_runs(effects, round(TASKS * FRACTION_BEFORE_KILL))
        killed_at = time.monotonic()
        running.cluster.kill(killed)
        running.cluster.start_node(killed)
        all_done_s = None
        try:
            client.wait(keys, timeout_s=DONE_WITHIN_S)
        except WaitTimeout:
            still_open = {one.key for one in client.statuses(keys) if one.state not in FINAL}
        else:
            all_done_s, still_open = time.monotonic() - killed_at, set()
    return Recovery(
        audit=audit_tasks(
            submitted=keys, executed=set(keys) - still_open, effects=[key for key, _ in read_effects(effects)]
        ),
        all_done_s=all_done_s,
        done_before=done_before,
    )


def await_runs(effects: Path, wanted: int) -> int:
    """Wait until the file `effects` has at least `wanted` entries, and return how many it has."""
    deadline = time.monotonic() + STARTED_WITHIN_S
    while (count := len(read_effects(effects))) < wanted:
        if time.monotonic() > deadline:
            raise RuntimeError(f"{count} of {wanted} tasks had run after {STARTED_WITHIN_S:g} s")
        time.sleep(POLL_INTERVAL_S)
    return count


def lost(recovery: Recovery) -> int:
    """Count the tasks that were not executed, or were executed without an effect."""
    return recovery.audit.lost + recovery.audit.missing_effects


def figures_of(rounds: Sequence[dict[str, Recovery]], skip_reason: str) -> dict[str, Any]:
    """Return all figures. `skip_reason` explains those that were not measured."""
    at_least_once, exactly_once = ([one[name] for one in rounds if name in one] for name in HANDLERS)
    late = f"not all was done within {DONE_WITHIN_S:g} s"

    def all_done(recoveries: Sequence[Recovery], target: float | None = None) -> dict[str, Any]:
        seconds = [one.all_done_s for one in recoveries if one.all_done_s is not None]
        # A median of only the successful rounds would mislead.
        complete = seconds if len(seconds) == len(recoveries) else []
        return figure(complete, "s", target, at_most=True, skip_reason=late if recoveries else skip_reason)

    return {
        "lost": figure(
            [lost(one) for one in (*at_least_once, *exactly_once)], "", 0, at_most=True, skip_reason=skip_reason
        ),
        "doubled_exactly_once": figure(
            [one.audit.doubled_effects for one in exactly_once], "", 0, at_most=True, skip_reason=skip_reason
        ),
        "repeated_at_least_once": figure(
            [one.audit.doubled_effects for one in at_least_once], "", 100, at_most=True, skip_reason=skip_reason
        ),
        "all_done_s": all_done(at_least_once, 3.0),
        "all_done_s_exactly_once": all_done(exactly_once, 3.0),
        "done_before_the_kill": figure(
            [one.done_before for one in (*at_least_once, *exactly_once)], "", skip_reason=skip_reason
        ),
    }


def main() -> None:
    parser = bench_options(__doc__)
    parser.add_argument("--only", choices=tuple(HANDLERS), help="one of the two guarantees")
    options = parser.parse_args()
    rounds: list[dict[str, Recovery]] = []
    runs = 1 if options.quick else 3
    skip_reason = f"only {options.only} was asked for" if options.only else ""
    directory = disk_directory(options.directory)
    try:
        for run in range(runs):
            rounds.append({})
            for name, handler in HANDLERS.items():
                if options.only not in (None, name):
                    continue
                with bench_broker(options.directory) as kafka:
                    rounds[-1][name] = recover(kafka, directory / f"{name}-{run}", handler, victim=run % NODES)
    except BrokerError as error:
        rounds, skip_reason = [], f"no broker: {error}"
    finally:
        shutil.rmtree(directory, ignore_errors=True)
    print_report("recovery", runs, figures_of(rounds, skip_reason), as_json=options.json)


if __name__ == "__main__":
    main()
