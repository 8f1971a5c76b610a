"""The checkers of a chaos run: one function per invariant, which finds its violations in a history.

A chaos run injects faults into a cluster under load, and its `History` records the submits, the faults and the
*effects*: the lines in a file and rows in a database that tasks wrote. A task is identified by its integer *key*, and
`work` is its type in the workload. `durable_submits` omits the tasks that a broker failover was allowed to lose.

The checkers rely on effects. The cluster's own reports are used only where there is no such evidence, such as for
whether a task has finished, or for a user's own task function (handler) whose effects `--witness` does not locate.
`invariants.py` lists the checkers.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections import Counter, defaultdict
from dataclasses import dataclass
from itertools import pairwise

from quorate.cluster.chaos.checking.history import Effect, History, TaskType
from quorate.cluster.chaos.checking.queries import (
    MAY_HAVE_NO_EFFECT,
    durable_submits,
    executed_orders,
    first_effect_times,
    is_settled,
    keys_with_effects,
    orders_at_risk,
)
from quorate.cluster.values.task import TaskState
from quorate.executor import Guarantee

# A session is a node's lease in the ledger, the state that Raft replicates. It lasts 11 s and was renewed up to
# 2.5 s before a fault, so it is lost at the earliest this long after the fault began.
SESSION_LOSS_S = 8.0
CATCH_UP_S = 5.0  # time for a returning node to catch up with the ledger
CLOCK_TOLERANCE_S = 0.002  # nodes store times in whole milliseconds


@dataclass(frozen=True, slots=True, kw_only=True)
class Violation:
    """A violation of an invariant. `keys` identifies the tasks involved."""

    message: str
    keys: tuple[int, ...] = ()


def find_lost(history: History) -> list[Violation]:
    """Find accepted tasks without an effect. An at-most-once task needs none if it is reported as dead."""
    with_effects = keys_with_effects(history)
    violations: list[Violation] = []
    for submit in durable_submits(history):
        state = history.states.get(submit.key, TaskState.UNKNOWN)
        if submit.work is TaskType.USER_HANDLER:
            is_lost = state is TaskState.UNKNOWN
        elif submit.work is TaskType.CANCELLED:
            is_lost = (
                submit.key not in with_effects
                and submit.key not in history.cancelled
                and state in (TaskState.DONE, TaskState.UNKNOWN)
            )
        elif submit.work is TaskType.AT_MOST_ONCE:
            is_lost = submit.key not in with_effects and state in (TaskState.DONE, TaskState.UNKNOWN)
        else:
            is_lost = submit.key not in with_effects
        if is_lost:
            message = f"task {submit.key} ({submit.work.value}) was accepted but never took effect; its state is {state.value}"
            violations.append(Violation(message=message, keys=(submit.key,)))
    return violations


def find_premature_commits(history: History) -> list[Violation]:
    """Find tasks that a committed offset or checkpoint passed before their effect, which a crash would have lost.

    A checkpoint is a stored list of a partition's unfinished tasks. Each offset sample has the `open_keys` that Kafka
    would still have delivered again at that time.
    """
    samples, first_run = history.offset_samples, first_effect_times([*history.effects, *history.transfers])
    violations: list[Violation] = []
    for submit in durable_submits(history):
        # Every sample that was taken entirely between the submit and the first effect must contain the key.
        first = bisect_right(samples, submit.accepted_s, key=lambda sample: sample.began_s)
        stop = bisect_right(samples, first_run.get(submit.key, math.inf), key=lambda sample: sample.ended_s)
        passed = next((sample for sample in samples[first:stop] if submit.key not in sample.open_keys), None)
        if passed is not None and submit.work not in MAY_HAVE_NO_EFFECT:
            message = (
                f"task {submit.key} ({submit.work.value}) had not run at time {passed.ended_s:.3f}, "
                "but committed offsets had passed it"
            )
            violations.append(Violation(message=message, keys=(submit.key,)))
    return violations


def find_duplicate_transfers(history: History) -> list[Violation]:
    """Find bank transfers, which are exactly-once tasks, that were committed more than once."""
    rows = Counter(transfer.key for transfer in history.transfers)
    return [
        Violation(message=f"transfer {key} was executed {count} times", keys=(key,))
        for key, count in rows.items()
        if count > 1
    ]


def find_wrong_balances(history: History) -> list[Violation]:
    """Find balances that do not match the transfers, and any change in the total balance."""
    expected = dict.fromkeys(history.balances, history.opening_cents)
    for transfer in history.transfers:
        expected[transfer.source] = expected.get(transfer.source, 0) - transfer.cents
        expected[transfer.target] = expected.get(transfer.target, 0) + transfer.cents
    violations = [
        Violation(
            message=f"account {account} has {history.balances.get(account)} cents, but its transfers add up to {cents}"
        )
        for account, cents in sorted(expected.items())
        if history.balances.get(account) != cents
    ]
    total, opening = sum(history.balances.values()), history.opening_cents * len(history.balances)
    if total != opening:
        violations.append(Violation(message=f"the total balance is {total} cents, but was {opening} at the start"))
    return violations


def find_repeated_at_most_once(history: History) -> list[Violation]:
    runs = Counter(effect.key for effect in history.effects if effect.work is TaskType.AT_MOST_ONCE)
    return [
        Violation(message=f"at-most-once task {key} was started {count} times", keys=(key,))
        for key, count in runs.items()
        if count > 1
    ]


def find_duplicate_slow_effects(history: History) -> list[Violation]:
    """Find slow exactly-once tasks with two effects.

    Their check for an earlier effect only looks, and cannot block an older attempt that is still running. The cluster
    itself must therefore keep attempts from overlapping.
    """
    return _duplicate_effects(history, TaskType.SLOW)


def find_duplicate_moved_effects(history: History) -> list[Violation]:
    """Find exactly-once tasks that took effect twice after being reread, rewritten or passed to another node."""
    return _duplicate_effects(history, TaskType.BACKLOGGED) + _duplicate_effects(history, TaskType.SPECIAL)


def _duplicate_effects(history: History, work: TaskType) -> list[Violation]:
    runs = Counter(effect.key for effect in history.effects if effect.work is work)
    return [
        Violation(message=f"{work.value} exactly-once task {key} took effect {count} times", keys=(key,))
        for key, count in runs.items()
        if count > 1
    ]


def find_split_unique_values(history: History) -> list[Violation]:
    """Find unique values (idempotency keys) whose submits created more than one task."""
    keys: dict[str, set[int]] = defaultdict(set)
    for submit in history.accepted:
        if submit.unique:
            keys[submit.unique].add(submit.key)
    return [
        Violation(
            message=f"the unique value {value!r} created {len(found)} tasks: {sorted(found)}", keys=tuple(sorted(found))
        )
        for value, found in keys.items()
        if len(found) > 1
    ]


def find_early_runs(history: History) -> list[Violation]:
    """Find delayed tasks that ran early, allowing for clock faults on both the accepting and the executing node."""
    delayed = {submit.key: submit for submit in history.accepted if submit.delay_s}
    clock_faults = [fault for fault in history.faults if fault.clock_off_s]
    violations: list[Violation] = []
    for effect in history.effects:
        if (task := delayed.get(effect.key)) is not None:
            # `asked_s` is the time just before the submit call.
            early_s = task.asked_s + task.delay_s - effect.at_s
            overlapping = (
                fault for fault in clock_faults if fault.ended_s >= task.asked_s and fault.began_s <= effect.at_s
            )
            if early_s > CLOCK_TOLERANCE_S + 2 * max((fault.clock_off_s for fault in overlapping), default=0.0):
                message = f"delayed task {effect.key} ran {early_s:.3f} s too early"
                violations.append(Violation(message=message, keys=(effect.key,)))
    return violations


def find_cancelled_runs(history: History) -> list[Violation]:
    """Find cancelled tasks that ran. A node cut off long enough to lose its session may still start tasks it holds."""
    long_faults = [fault for fault in history.faults if fault.ended_s - fault.began_s >= SESSION_LOSS_S]
    return [
        Violation(
            message=f"task {effect.key} ran at time {effect.at_s:.3f}, although it was cancelled", keys=(effect.key,)
        )
        for effect in history.effects
        if effect.key in history.cancelled
        and not any(
            fault.began_s + SESSION_LOSS_S <= effect.at_s <= fault.ended_s + CATCH_UP_S for fault in long_faults
        )
    ]


def find_over_limit(history: History) -> list[Violation]:
    """Find violations of the concurrency limit. Interrupted runs left no effect and are not counted."""
    runs = [effect for effect in history.effects if effect.work is TaskType.LIMITED]
    # Sweep over the starts (+1) and ends (-1) of the runs. At equal times, an end sorts first.
    events = sorted([(run.began_s, 1, run.key) for run in runs] + [(run.at_s, -1, run.key) for run in runs])
    running = 0
    violations: list[Violation] = []
    for at_s, change, key in events:
        running += change
        if change > 0 and running > history.limit:
            message = f"{running} tasks ran concurrently at time {at_s:.3f}, but the limit is {history.limit}"
            violations.append(Violation(message=message, keys=(key,)))
    return violations


def find_out_of_order(history: History) -> list[Violation]:
    """Find runs that overlapped or overtook an earlier task with the same order key.

    Tasks that share an order key must run one at a time in submit order, which is the order of `effect.number`.
    """
    order_keys = {submit.key: submit.order_key for submit in history.accepted if submit.order_key}
    runs: dict[str, list[Effect]] = defaultdict(list)
    for effect in sorted(history.effects, key=lambda effect: (effect.number, effect.at_s)):
        if effect.key in order_keys:
            runs[order_keys[effect.key]].append(effect)
    return [
        Violation(
            message=f"task {later.key} started {earlier.at_s - later.began_s:.3f} s before the end of an earlier run with "
            f"order key {order_key!r}, of task {earlier.key}",
            keys=(earlier.key, later.key),
        )
        for order_key, sequence in runs.items()
        for earlier, later in pairwise(sequence)
        if later.began_s < earlier.at_s
    ]


def find_wrong_firings(history: History) -> list[Violation]:
    """Check that the schedule ran once for every second, and as many times as the cluster reports."""
    if history.fired is None:
        return [
            Violation(
                message=f"the schedule could not be read within {history.recovery_timeout_s:g} s of the last fault"
            )
        ]
    # The `number` of a scheduled task's effect is its fire time in ms.
    runs = Counter(effect.number for effect in history.effects if effect.work is TaskType.SCHEDULED)
    expected_ms = range(min(runs), max(runs) + 1, 1000) if runs else range(0)
    violations = [
        Violation(message=f"the schedule ran {runs[at_ms]} times for the firing at {at_ms / 1000:.3f}")
        for at_ms in sorted({*expected_ms, *runs})
        if runs[at_ms] != 1 or at_ms not in expected_ms
    ]
    if len(runs) != history.fired:
        violations.append(Violation(message=f"the schedule fired {history.fired} times, but {len(runs)} firings ran"))
    return violations


def find_wrong_orders(history: History) -> list[Violation]:
    """Find committed orders whose task never ran, and rolled-back orders whose task ran.

    An order is a database transaction that also stores a task in the outbox table, from which it is submitted.
    """
    ran = executed_orders(history)
    missing = history.committed - ran - orders_at_risk(history)
    lost = [Violation(message=f"order {number} was committed, but its task never ran") for number in missing]
    early = [
        Violation(message=f"the task of order {number} ran, although the order was rolled back")
        for number in ran & history.rolled_back
    ]
    return lost + early


def find_leaks(history: History) -> list[Violation]:
    return [Violation(message=leak) for leak in history.leaks]


def find_wrong_user_effects(history: History) -> list[Violation]:
    """Check the effects of the user's handler against its guarantee. A failed task may or may not have an effect."""
    violations: list[Violation] = []
    for submit in history.accepted:
        count = (history.witnessed or {}).get(submit.number, 0)
        if submit.work is not TaskType.USER_HANDLER:
            continue
        if not count and history.states.get(submit.key) is TaskState.DONE:
            message = f"your task {submit.key} (submit {submit.number}) is done, but --witness shows no effect for it"
            violations.append(Violation(message=message, keys=(submit.key,)))
        elif count > 1 and history.user_guarantee is not Guarantee.AT_LEAST_ONCE:
            message = (
                f"your {history.user_guarantee} task {submit.key} (submit {submit.number}) took effect {count} times"
            )
            violations.append(Violation(message=message, keys=(submit.key,)))
    return violations


def find_recovery_failures(history: History) -> list[Violation]:
    """Find failures to recover in time after the last fault: unready nodes, unexpected exits and unfinished tasks."""
    late = f"{history.recovery_timeout_s:g} s after the last fault"
    violations = [
        Violation(message=f"{name} was not ready in time after the last fault") for name in history.missing_nodes
    ]
    if history.refused:
        violations.append(Violation(message=history.refused))
    if not history.accepts_submits:
        violations.append(Violation(message=f"a submit was still unanswered {late}"))
    violations += [
        Violation(message=f"{fault.kind} ({', '.join(fault.names)}): {fault.trouble}")
        for fault in history.faults
        if fault.trouble
    ]
    for submit in durable_submits(history):
        state = history.states.get(submit.key, TaskState.UNKNOWN)
        if not is_settled(submit.work, state):
            why = history.explained.get(submit.key, "")
            message = f"task {submit.key} ({submit.work.value}) was still {state.value} {late}{why and ': '}{why}"
            violations.append(Violation(message=message, keys=(submit.key,)))
    return violations
