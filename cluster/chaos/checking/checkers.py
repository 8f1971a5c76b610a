"""The checkers of a chaos run: one function per invariant, which finds its violations. `invariants.py` lists them.

The checkers trust effects more than the cluster. They use the task states that the cluster reports only where effects
cannot answer the question, such as whether a task has finished.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterable
from itertools import chain, pairwise

from quorate.cluster.chaos.checking.history import AcceptedSubmit, Effect, History, TaskType
from quorate.cluster.chaos.checking.queries import (
    MAY_HAVE_NO_EFFECT,
    distinct_submits,
    executed_orders,
    first_effect_times,
    is_settled,
    keys_with_effects,
)
from quorate.cluster.values.task import TaskState
from quorate.executor import Guarantee

# The shortest fault that can cost a node its session. A session lasts 11 s and was last renewed at most 2.5 s before
# the fault. That leaves 8.5 s, rounded down here.
SESSION_LOSS_S = 8.0
CATCH_UP_S = 5.0  # time for a returning node to catch up with the ledger
CLOCK_TOLERANCE_S = 0.002  # nodes store times in whole milliseconds


class Violation:
    """One violation of an invariant: a message for people, and the keys of the tasks that are involved."""

    def __init__(self, message: str, *keys: int) -> None:
        self.message = message
        self.keys = keys


def find_lost(history: History) -> Iterable[Violation]:
    """Find accepted tasks that had no effect, although they should have had one.

    At-most-once and cancelled tasks may end without an effect. They are lost only if the cluster reports them as done
    or does not know them.
    """
    with_effects = keys_with_effects(history)
    for submit in distinct_submits(history):
        state, is_lost = history.states.get(submit.key, TaskState.UNKNOWN), submit.key not in with_effects
        if submit.task_type in (TaskType.USER_HANDLER, TaskType.RETRIED):
            is_lost = state is TaskState.UNKNOWN  # their own checkers count the effects
        elif submit.task_type in (TaskType.CANCELLED, TaskType.AT_MOST_ONCE):
            is_lost &= submit.key not in history.cancelled and state in (TaskState.DONE, TaskState.UNKNOWN)
        if is_lost:
            yield Violation(
                f"{_name(submit)} was accepted but never took effect; its state is {state.value}", submit.key
            )


def find_premature_commits(history: History) -> Iterable[Violation]:
    """Find tasks whose Kafka offset was committed before they had run, so that a crash would have lost them.

    The run repeatedly samples which tasks the nodes would read from Kafka again after a crash. Their keys are the
    sample's `open_keys`.
    """
    samples, first_run = history.offset_samples, first_effect_times([*history.effects, *history.transfers])
    for submit in distinct_submits(history):
        # Every sample that was taken entirely between the submit and the first effect must contain the key.
        first = bisect_right(samples, submit.accepted_s, key=lambda sample: sample.began_s)
        stop = bisect_right(samples, first_run.get(submit.key, math.inf), key=lambda sample: sample.ended_s)
        passed = next((sample for sample in samples[first:stop] if submit.key not in sample.open_keys), None)
        if passed is not None and submit.task_type not in MAY_HAVE_NO_EFFECT:
            message = f"{_name(submit)} had not run at time {passed.ended_s:.3f}, but committed offsets had passed it"
            yield Violation(message, submit.key)


def find_duplicate_transfers(history: History) -> Iterable[Violation]:
    """Find bank transfers, which are exactly-once tasks, that were committed more than once."""
    return _repeated((transfer.key for transfer in history.transfers), "transfer {} was executed {} times")


def find_wrong_balances(history: History) -> Iterable[Violation]:
    """Find balances that do not match the transfers, and any change in the total balance."""
    expected = dict.fromkeys(history.balances, history.opening_cents)
    for transfer in history.transfers:
        expected[transfer.source] = expected.get(transfer.source, 0) - transfer.cents
        expected[transfer.target] = expected.get(transfer.target, 0) + transfer.cents
    for account, cents in sorted(expected.items()):
        if (balance := history.balances.get(account)) != cents:
            yield Violation(f"account {account} has {balance} cents, but its transfers add up to {cents}")
    total, opening = sum(history.balances.values()), history.opening_cents * len(history.balances)
    if total != opening:
        yield Violation(f"the total balance is {total} cents, but was {opening} at the start")


def find_repeated_at_most_once(history: History) -> Iterable[Violation]:
    return _repeated(_keys(history, TaskType.AT_MOST_ONCE), "at-most-once task {} was started {} times")


def find_duplicate_slow_effects(history: History) -> Iterable[Violation]:
    """Find slow exactly-once tasks with two effects.

    A slow task runs long enough for another node to take it over. That node runs it again if its line is not in the
    file. If the first attempt were still running, both would write the line, so the cluster must prevent the overlap.
    """
    return _duplicate_effects(history, TaskType.SLOW)


def find_duplicate_moved_effects(history: History) -> Iterable[Violation]:
    """Find exactly-once tasks that the cluster moved before they ran, and that had more than one effect.

    `BACKLOGGED` tasks wait so long that they are copied to the end of their Kafka partition. `SPECIAL` tasks are passed
    to the only node that has their handler.
    """
    return chain(_duplicate_effects(history, TaskType.BACKLOGGED), _duplicate_effects(history, TaskType.SPECIAL))


def find_duplicate_batched_effects(history: History) -> Iterable[Violation]:
    return _duplicate_effects(history, TaskType.BATCHED)


def find_duplicate_remote_effects(history: History) -> Iterable[Violation]:
    """Find overlapping claimed runs on remote workers, in the same way as `find_duplicate_slow_effects`."""
    return _duplicate_effects(history, TaskType.REMOTE)


def find_wrong_dead_retries(history: History) -> Iterable[Violation]:
    """Find tasks that did not take effect exactly once, together with their retries from the dead-letter queue."""
    counts = Counter(effect.number for effect in history.effects if effect.task_type is TaskType.RETRIED)
    for submit in distinct_submits(history):
        if submit.task_type is TaskType.RETRIED and (count := counts[submit.number]) != 1:
            yield Violation(f"task {submit.key} and its retries took effect {count} times", submit.key)


def _duplicate_effects(history: History, task_type: TaskType) -> Iterable[Violation]:
    return _repeated(_keys(history, task_type), f"{task_type.value} exactly-once task {{}} took effect {{}} times")


def _keys(history: History, task_type: TaskType) -> Iterable[int]:
    return (effect.key for effect in history.effects if effect.task_type is task_type)


def _repeated(keys: Iterable[int], message: str) -> Iterable[Violation]:
    """Report each key that occurs more than once. `message` is formatted with the key and its count."""
    return [Violation(message.format(key, count), key) for key, count in Counter(keys).items() if count > 1]


def find_split_unique_values(history: History) -> Iterable[Violation]:
    """Find unique values whose submits created more than one task."""
    keys: dict[str, set[int]] = defaultdict(set)
    for submit in history.accepted:
        if submit.unique:
            keys[submit.unique].add(submit.key)
    for value, found in keys.items():
        if len(found) > 1:
            yield Violation(f"the unique value {value!r} created {len(found)} tasks: {sorted(found)}", *sorted(found))


def find_early_runs(history: History) -> Iterable[Violation]:
    """Find delayed tasks that ran early, allowing for clock faults on both the accepting and the executing node."""
    delayed = {submit.key: submit for submit in history.accepted if submit.delay_s}
    clock_faults = [fault for fault in history.faults if fault.clock_off_s]
    for effect in history.effects:
        if (task := delayed.get(effect.key)) is not None:
            early_s = task.requested_s + task.delay_s - effect.at_s
            overlapping = (
                fault for fault in clock_faults if fault.ended_s >= task.requested_s and fault.began_s <= effect.at_s
            )
            clock_error_s = max((fault.clock_off_s for fault in overlapping), default=0.0)
            if early_s > CLOCK_TOLERANCE_S + 2 * clock_error_s:
                message = f"delayed task {effect.key} ran {early_s:.3f} s too early"
                yield Violation(message, effect.key)


def find_cancelled_runs(history: History) -> Iterable[Violation]:
    """Find tasks that ran although they had been cancelled.

    A node that has lost its session may still start the tasks that it holds. Runs are therefore allowed from
    `SESSION_LOSS_S` into a fault until `CATCH_UP_S` after its end.
    """
    long_faults = [fault for fault in history.faults if fault.ended_s - fault.began_s >= SESSION_LOSS_S]
    excused = [(fault.began_s + SESSION_LOSS_S, fault.ended_s + CATCH_UP_S) for fault in long_faults]
    for effect in history.effects:
        if effect.key in history.cancelled and not any(first <= effect.at_s <= last for first, last in excused):
            yield Violation(f"task {effect.key} ran at time {effect.at_s:.3f}, although it was cancelled", effect.key)


def find_over_limit(history: History) -> Iterable[Violation]:
    """Find violations of the concurrency limit. Interrupted runs left no effect and are not counted."""
    runs = [effect for effect in history.effects if effect.task_type is TaskType.LIMITED]
    # Sweep over the starts (+1) and ends (-1) of the runs. A run ends with its effect, at `at_s`. At equal times, an
    # end sorts first.
    events = sorted([(run.began_s, 1, run.key) for run in runs] + [(run.at_s, -1, run.key) for run in runs])
    running = 0
    for at_s, change, key in events:
        running += change
        if change > 0 and running > history.concurrency_limit:
            message = (
                f"{running} tasks ran concurrently at time {at_s:.3f}, but the limit is {history.concurrency_limit}"
            )
            yield Violation(message, key)


def find_out_of_order(history: History) -> Iterable[Violation]:
    """Find runs that overlapped or overtook an earlier task with the same order key.

    Tasks that share an order key must run one at a time in submit order. `effect.number` is the sequence number of the
    submit, and the run lasted from `effect.began_s` to `effect.at_s`.
    """
    order_keys = {submit.key: submit.order_key for submit in history.accepted if submit.order_key}
    runs: dict[str, list[Effect]] = defaultdict(list)
    for effect in sorted(history.effects, key=lambda effect: (effect.number, effect.at_s)):
        if effect.key in order_keys:
            runs[order_keys[effect.key]].append(effect)
    for order_key, sequence in runs.items():
        for earlier, later in pairwise(sequence):
            if (early_s := earlier.at_s - later.began_s) > 0:
                run = f"an earlier run with order key {order_key!r}, of task {earlier.key}"
                message = f"task {later.key} started {early_s:.3f} s before the end of {run}"
                yield Violation(message, earlier.key, later.key)


def find_wrong_debouncing(history: History) -> Iterable[Violation]:
    """Find submits that their task did not cover, and runs that overlapped or had outdated arguments.

    The `number` of a run's effect is that of the submit whose arguments it had.
    """
    submits = {submit.number: submit for submit in history.accepted if submit.debounce_key}
    newest_numbers: dict[int, int] = {}  # by task key
    runs: dict[str, list[Effect]] = defaultdict(list)  # by debounce key
    for effect in sorted(history.effects, key=lambda effect: effect.began_s):
        if effect.task_type is TaskType.DEBOUNCED:
            newest_numbers[effect.key] = max(effect.number, newest_numbers.get(effect.key, 0))
            if effect.number in submits:
                runs[submits[effect.number].debounce_key].append(effect)
    for number, submit in submits.items():
        if newest_numbers.get(submit.key, 0) < number:
            yield Violation(f"task {submit.key} never ran with the arguments of submit {number} or later", submit.key)
    for debounce_key, sequence in runs.items():
        for earlier, later in pairwise(sequence):
            if later.began_s < earlier.at_s or later.number < earlier.number:
                problem = "overlapped" if later.began_s < earlier.at_s else "had older arguments than"
                message = f"task {later.key} {problem} an earlier run with debounce key {debounce_key!r}, of task {earlier.key}"
                yield Violation(message, earlier.key, later.key)


def find_wrong_firings(history: History) -> Iterable[Violation]:
    """Find missed or repeated firings of the chaos run's periodic schedule, which creates one task per second.

    The number of firings that ran must also equal the number that the cluster reports.
    """
    if history.schedule_firings is None:
        yield Violation(f"the schedule could not be read within {history.recovery_timeout_s:g} s of the last fault")
        return
    # The `number` of a scheduled task's effect is its fire time in ms.
    runs = Counter(effect.number for effect in history.effects if effect.task_type is TaskType.SCHEDULED)
    expected_ms = range(min(runs), max(runs) + 1, 1000) if runs else range(0)
    for at_ms in sorted({*expected_ms, *runs}):
        if runs[at_ms] != 1 or at_ms not in expected_ms:
            yield Violation(f"the schedule ran {runs[at_ms]} times for the firing at {at_ms / 1000:.3f}")
    if len(runs) != history.schedule_firings:
        yield Violation(f"the schedule fired {history.schedule_firings} times, but {len(runs)} firings ran")


def find_wrong_orders(history: History) -> Iterable[Violation]:
    """Find committed orders whose task never ran, and rolled-back orders whose task ran.

    An order here is a simulated purchase: a database transaction that also stores a task in the outbox table, from
    which the task is submitted.
    """
    ran = executed_orders(history)
    for number in history.committed_orders - ran:
        yield Violation(f"order {number} was committed, but its task never ran")
    for number in ran & history.rolled_back_orders:
        yield Violation(f"the task of order {number} ran, although the order was rolled back")


def find_leaks(history: History) -> Iterable[Violation]:
    """Report the excessive resource use and the leftover processes that were recorded during the run."""
    return map(Violation, history.leaks)


def find_wrong_user_effects(history: History) -> Iterable[Violation]:
    """Check the effects of the user's own task function (handler) against its delivery guarantee.

    `--witness` says where that handler leaves its effects. A failed task may or may not have one.
    """
    for submit in (one for one in history.accepted if one.task_type is TaskType.USER_HANDLER):
        count = (history.user_effect_counts or {}).get(submit.number, 0)
        task = f"task {submit.key} (submit {submit.number})"
        if not count and history.states.get(submit.key) is TaskState.DONE:
            yield Violation(f"your {task} is done, but --witness shows no effect for it", submit.key)
        elif count > 1 and history.user_guarantee is not Guarantee.AT_LEAST_ONCE:
            yield Violation(f"your {history.user_guarantee} {task} took effect {count} times", submit.key)


def find_recovery_failures(history: History) -> Iterable[Violation]:
    """Find signs that the cluster did not recover from the faults.

    These are nodes that were not ready in time, a refused or unanswered submit, a fault's `trouble` (such as a node
    that exited unexpectedly or did not come back), and unfinished tasks.
    """
    overdue = f"{history.recovery_timeout_s:g} s after the last fault"
    for name in history.unready_nodes:
        yield Violation(f"{name} was not ready in time after the last fault")
    if history.refused:
        yield Violation(history.refused)
    if not history.accepts_submits:
        yield Violation(f"a submit was still unanswered {overdue}")
    for fault in history.faults:
        if fault.trouble:
            yield Violation(f"{fault.kind} ({', '.join(fault.names)}): {fault.trouble}")
    for submit in distinct_submits(history):
        state = history.states.get(submit.key, TaskState.UNKNOWN)
        if not is_settled(submit.task_type, state):
            why = history.explanations.get(submit.key, "")
            yield Violation(f"{_name(submit)} was still {state.value} {overdue}{why and ': '}{why}", submit.key)


def _name(submit: AcceptedSubmit) -> str:
    return f"task {submit.key} ({submit.task_type.value})"
