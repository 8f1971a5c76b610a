"""Each judge of `quorate chaos` finds the fault that it is there for, and none in a history without it."""

from __future__ import annotations

from dataclasses import replace

import pytest

from quorate.cluster.chaos.checking.history import (
    AcceptedSubmit,
    Effect,
    History,
    InjectedFault,
    OffsetSample,
    TaskType,
    Transfer,
)
from quorate.cluster.chaos.checking.invariants import (
    INVARIANTS,
    OFFSETS_INVARIANT,
    USER_HANDLER_INVARIANT,
    check_invariants,
)
from quorate.cluster.chaos.checking.measurements import count_released_backlog, recovery_times
from quorate.cluster.chaos.checking.queries import has_never_run
from quorate.cluster.values.task import Cancellation, CancelState, TaskState
from quorate.executor import Guarantee


def accepted(key: int, task_type: TaskType, at_s: float = 10.0, **more: object) -> AcceptedSubmit:
    return AcceptedSubmit(number=key, task_type=task_type, key=key, requested_s=at_s, accepted_s=at_s + 0.01, **more)


def effect(key: int, task_type: TaskType, at_s: float = 10.1, number: int | None = None) -> Effect:
    return Effect(number=key if number is None else number, task_type=task_type, key=key, at_s=at_s)


def limited(key: int, began_s: float, at_s: float) -> Effect:
    return replace(effect(key, TaskType.LIMITED, at_s), began_s=began_s)


def quota(count: int, every_s: float, step: int) -> list[Effect]:
    """Return runs of 20 ms, whose numbers are `step` apart."""
    runs = [effect(200 + at, TaskType.QUOTA, 10.02 + every_s * at, number=2 + step * at) for at in range(count)]
    return [replace(run, began_s=run.at_s - 0.02) for run in runs]


def transfer(key: int, cents: int = 7) -> Transfer:
    return Transfer(number=key, key=key, at_s=10.2, source=0, target=1, cents=cents)


GOOD = History(
    accepted=[
        accepted(1, TaskType.AT_LEAST_ONCE),
        accepted(2, TaskType.EXACTLY_ONCE),
        accepted(3, TaskType.AT_MOST_ONCE),
        accepted(4, TaskType.AT_MOST_ONCE),
        accepted(5, TaskType.UNIQUE, unique="v"),
        accepted(5, TaskType.UNIQUE, 11.0, unique="v"),
        accepted(6, TaskType.DELAYED, delay_s=3.0),
        accepted(7, TaskType.USER_HANDLER),
        accepted(8, TaskType.USER_HANDLER),
        accepted(9, TaskType.SLOW),
        accepted(10, TaskType.CANCELLED, delay_s=3.0),
        accepted(11, TaskType.CANCELLED, delay_s=2.0),  # it was too late, or nobody knows
        accepted(12, TaskType.LIMITED),
        accepted(13, TaskType.LIMITED),
    ],
    effects=[
        effect(1, TaskType.AT_LEAST_ONCE),
        effect(1, TaskType.AT_LEAST_ONCE),  # a second run is allowed
        effect(3, TaskType.AT_MOST_ONCE),
        effect(5, TaskType.UNIQUE),
        effect(6, TaskType.DELAYED, 13.0),
        effect(9, TaskType.SLOW, 22.0),
        effect(11, TaskType.CANCELLED, 12.1),
        limited(12, 10.01, 10.05),
        limited(13, 10.05, 10.1),
        *(effect(20 + second, TaskType.SCHEDULED, number=4000 + 1000 * second) for second in range(3)),
        effect(30, TaskType.OUTBOX, number=1),
        effect(31, TaskType.OUTBOX, number=3),
        effect(99, TaskType.AT_LEAST_ONCE),  # of a submit that was never answered
    ],
    transfers=[transfer(2)],
    balances={0: 93, 1: 107},
    opening_cents=100,
    states=dict.fromkeys((1, 2, 3, 5, 6, 7, 9, 11, 12, 13), TaskState.DONE)
    | {4: TaskState.DEAD, 8: TaskState.RETRYING, 10: TaskState.CANCELLED},
    schedule_firings=3,
    cancelled={10},
    committed_orders={1, 3},
    rolled_back_orders={2},
    concurrency_limit=1,
)


def test_a_good_history_breaks_no_promise() -> None:
    assert check_invariants(GOOD) == {
        promise: [] for promise in INVARIANTS if promise not in (USER_HANDLER_INVARIANT, OFFSETS_INVARIANT)
    }
    samples = [OffsetSample(began_s=11.0, ended_s=11.1, open_keys={6, 9})]
    assert check_invariants(replace(GOOD, user_effect_counts={7: 2, 8: 3}, offset_samples=samples)) == {
        promise: [] for promise in INVARIANTS
    }


@pytest.mark.parametrize(
    ("task_type", "effect_keys", "violated"),
    [
        (TaskType.BATCHED, [50, 50], ["batched exactly-once tasks have one effect"]),
        (TaskType.REMOTE, [50, 50], ["remote exactly-once tasks have one effect"]),
        (TaskType.RETRIED, [51], []),
        (TaskType.RETRIED, [50, 51], ["a dead task and its retries have one effect"]),
        (TaskType.RETRIED, [], ["a dead task and its retries have one effect"]),
    ],
)
def test_batched_remote_and_retried_tasks_must_take_effect_once(task_type, effect_keys, violated) -> None:
    history = replace(
        GOOD,
        accepted=[*GOOD.accepted, accepted(50, task_type)],
        effects=[*GOOD.effects, *(effect(key, task_type, number=50) for key in effect_keys)],
        states={**GOOD.states, 50: TaskState.DEAD if task_type is TaskType.RETRIED else TaskState.DONE},
    )
    assert [name for name, found in check_invariants(history).items() if found] == violated


@pytest.mark.parametrize(
    ("part_keys", "message"),
    [
        ([61, 62, 63, 64, 65, 65], ""),
        ([61, 62, 63, 64, 65, 66], "the task of submit 60 created 6 subtasks instead of 5"),
        ([61, 62, 63, 64, 64], "task 60 finished after only 4 of its 5 subtasks"),
    ],
)
def test_a_parent_must_have_each_of_its_parts_once(part_keys: list[int], message: str) -> None:
    effects = [effect(60, TaskType.FAN_OUT, 11.0), *(effect(key, TaskType.PART, number=60) for key in part_keys)]
    violations = check_invariants(replace(GOOD, effects=effects))["a repeated fan-out has the same parts"]
    assert "".join(violation.message for violation in violations) == message


@pytest.mark.parametrize(
    ("summary_s", "hook_keys", "message"),
    [
        (99.0, [67, 67], ""),
        (0.0, [67], "task 66 ran after only 0 of its 5 dependencies"),
        (99.0, [67, 68], "submit 60 led to 2 hook tasks"),
    ],
)
def test_a_summary_must_follow_its_parts_and_a_hook_be_one_task(
    summary_s: float, hook_keys: list[int], message: str
) -> None:
    effects = [effect(key, TaskType.PART, number=60) for key in range(61, 66)]
    effects += [effect(66, TaskType.SUMMARY, summary_s, number=60)]
    effects += [effect(key, TaskType.HOOK, number=60) for key in hook_keys]
    violations = check_invariants(replace(GOOD, effects=effects))["dependents run once, after their dependencies"]
    assert "".join(violation.message for violation in violations) == message


def test_a_witness_is_judged_by_the_guarantee_of_the_handler() -> None:
    [lost] = check_invariants(replace(GOOD, user_effect_counts={8: 1}))[USER_HANDLER_INVARIANT]
    assert "task 7 (submit 7) is done, but --witness shows no effect" in lost.message
    [doubled] = check_invariants(replace(GOOD, user_effect_counts={7: 2}, user_guarantee=Guarantee.AT_MOST_ONCE))[
        USER_HANDLER_INVARIANT
    ]
    assert "your at-most-once task 7 (submit 7) took effect 2 times" in doubled.message


@pytest.mark.parametrize(
    ("runs", "violations"),
    [
        ([(41, 1, 2), (41, 2, 3), (42, 3, 4), (43, 0, 9)], 0),
        ([(42, 1, 2), (41, 3, 4)], 1),
        ([(41, 1, 3), (42, 2, 4)], 1),
        ([(41, 1, 2), (42, 3, 4), (41, 5, 6)], 1),
    ],
    ids=["in order", "overtaken", "overlapping", "repeated late"],
)
def test_runs_with_one_order_key_must_follow_each_other(runs: list[tuple[int, int, int]], violations: int) -> None:
    submits = [accepted(key, TaskType.ORDER_KEY, order_key=name) for key, name in {41: "a", 42: "a", 43: "b"}.items()]
    effects = [replace(effect(key, TaskType.ORDER_KEY, end_s), began_s=start_s) for key, start_s, end_s in runs]
    history = replace(GOOD, accepted=submits, effects=effects)
    assert len(check_invariants(history)["tasks with one order key run in order"]) == violations


def without(key: int) -> list[Effect]:
    return [one for one in GOOD.effects if one.key != key]


@pytest.mark.parametrize(
    ("broken", "promise", "said"),
    [
        (replace(GOOD, effects=without(1)), "nothing that was accepted is lost", "task 1 "),
        (replace(GOOD, effects=without(5)), "nothing that was accepted is lost", "task 5 "),
        (replace(GOOD, effects=without(3)), "nothing that was accepted is lost", "task 3 "),
        (
            replace(GOOD, transfers=[], balances={0: 100, 1: 100}),
            "nothing that was accepted is lost",
            "task 2 (exactly-once)",
        ),
        (
            replace(GOOD, transfers=[transfer(2), transfer(2)], balances={0: 86, 1: 114}),
            "exactly-once transfers happen once",
            "transfer 2 was executed 2 times",
        ),
        (replace(GOOD, balances={0: 93, 1: 106}), "the sum of all accounts holds", "is 199 cents, but was 200"),
        (replace(GOOD, balances={0: 92, 1: 108}), "the sum of all accounts holds", "account 0 has 92 cents"),
        (
            replace(GOOD, effects=[*GOOD.effects, effect(3, TaskType.AT_MOST_ONCE)]),
            "at-most-once tasks never run twice",
            "task 3 was started 2 times",
        ),
        (
            replace(GOOD, effects=[*GOOD.effects, effect(9, TaskType.SLOW, 23.0)]),
            "exactly-once tasks whose check only looks have one effect",
            "task 9 took effect 2 times",
        ),
        *(
            (
                replace(GOOD, effects=[*GOOD.effects, effect(40, task_type), effect(40, task_type)]),
                "backlogged and lent exactly-once tasks have one effect",
                f"{task_type.value} exactly-once task 40 took effect 2 times",
            )
            for task_type in (TaskType.BACKLOGGED, TaskType.SPECIAL)
        ),
        *(
            (
                replace(
                    GOOD, accepted=[*GOOD.accepted, accepted(40, task_type)], states={**GOOD.states, 40: TaskState.DONE}
                ),
                "nothing that was accepted is lost",
                f"task 40 ({task_type.value})",
            )
            for task_type in (TaskType.BACKLOGGED, TaskType.SPECIAL)
        ),
        (
            replace(
                GOOD,
                accepted=[*GOOD.accepted, accepted(30, TaskType.UNIQUE, unique="v")],
                effects=[*GOOD.effects, effect(30, TaskType.UNIQUE)],
                states={**GOOD.states, 30: TaskState.DONE},
            ),
            "a unique value is one task",
            "'v' created 2 tasks: [5, 30]",
        ),
        (
            replace(GOOD, effects=[*GOOD.effects, effect(6, TaskType.DELAYED, 12.9)]),
            "delayed tasks are never early",
            "task 6 ran 0.100 s too early",
        ),
        (replace(GOOD, effects=without(11)), "nothing that was accepted is lost", "task 11 "),
        (
            replace(GOOD, effects=[*GOOD.effects, effect(10, TaskType.CANCELLED, 13.0)]),
            "what is cancelled does not run",
            "task 10 ran",
        ),
        (
            replace(GOOD, effects=[*without(13), limited(13, 10.04, 10.1)]),
            "a limit over all nodes holds",
            "2 tasks ran concurrently at time 10.04",
        ),
        (replace(GOOD, effects=[*GOOD.effects, *quota(2, 0.0, 2)]), "named limits hold", "two tasks of tenant-0"),
        (replace(GOOD, effects=[*GOOD.effects, *quota(2, 0.03, 3)]), "named limits hold", "6 units were used"),
        (
            replace(GOOD, effects=without(21)),
            "a schedule fires once for each second",
            "ran 0 times for the firing at 5.000",
        ),
        (
            replace(GOOD, schedule_firings=4),
            "a schedule fires once for each second",
            "fired 4 times, but 3 firings ran",
        ),
        (replace(GOOD, schedule_firings=None), "a schedule fires once for each second", "could not be read"),
        (
            replace(GOOD, effects=[*GOOD.effects, effect(22, TaskType.SCHEDULED, number=6000)]),
            "a schedule fires once for each second",
            "ran 2 times for the firing at 6.000",
        ),
        (
            replace(GOOD, committed_orders={1, 3, 4}),
            "tasks in transactions run if these are committed",
            "order 4 was committed",
        ),
        (replace(GOOD, rolled_back_orders={3}), "tasks in transactions run if these are committed", "order 3 ran"),
        (replace(GOOD, leaks=["node1 has 9,999 threads"]), "nothing is left behind or grows", "9,999 threads"),
        (
            replace(GOOD, states={**GOOD.states, 1: TaskState.WAITING}),
            "the cluster is whole and all tasks have ended",
            "task 1 (at-least-once) was still waiting",
        ),
        (
            replace(GOOD, unready_nodes=["node2"]),
            "the cluster is whole and all tasks have ended",
            "node2 was not ready",
        ),
        (
            replace(GOOD, refused="submit 9 was refused"),
            "the cluster is whole and all tasks have ended",
            "submit 9 was",
        ),
        (
            replace(GOOD, accepts_submits=False),
            "the cluster is whole and all tasks have ended",
            "a submit was still unanswered",
        ),
        (
            replace(
                GOOD,
                faults=[InjectedFault(kind="restart a node", names=("node1",), began_s=1, ended_s=2, trouble="no end")],
            ),
            "the cluster is whole and all tasks have ended",
            "restart a node (node1): no end",
        ),
    ],
)
def test_a_judge_finds_its_fault_and_the_others_stay_silent(broken: History, promise: str, said: str) -> None:
    found = {name: violations for name, violations in check_invariants(broken).items() if violations}
    assert found.keys() == {promise}
    assert said in " ".join(one.message for one in found[promise])


def test_a_delayed_task_may_be_early_by_what_two_clocks_were_wrong() -> None:
    early = replace(GOOD, effects=[*without(6), effect(6, TaskType.DELAYED, 12.5)])
    wrong = InjectedFault(kind="set a clock", names=("node1",), began_s=11.0, ended_s=12.0, clock_off_s=0.3)
    assert check_invariants(replace(early, faults=[wrong]))["delayed tasks are never early"] == []
    for other in (replace(wrong, clock_off_s=0.2), replace(wrong, ended_s=9.0), replace(wrong, began_s=12.6)):
        assert check_invariants(replace(early, faults=[other]))["delayed tasks are never early"]


def test_a_broker_failover_excuses_no_lost_task() -> None:
    lost = {1, 2, 5, 6, 9}
    states = {**GOOD.states, **dict.fromkeys(lost, TaskState.WAITING)}
    broken = replace(
        GOOD,
        effects=[one for one in GOOD.effects if one.key not in lost],
        transfers=[],
        balances={0: 100, 1: 100},
        states=states,
    )
    died = InjectedFault(kind="fail over a broker", names=(), began_s=10.5, ended_s=20.0)
    assert len(check_invariants(replace(broken, faults=[died]))["nothing that was accepted is lost"]) == 5
    assert any(check_invariants(replace(GOOD, committed_orders={1, 3, 4}, faults=[died])).values())


def test_a_task_of_yours_is_lost_when_the_cluster_knows_nothing_of_it() -> None:
    states = {key: state for key, state in GOOD.states.items() if key != 7}
    assert check_invariants(replace(GOOD, states=states))["nothing that was accepted is lost"]


def test_a_recovery_lasts_until_all_that_was_accepted_before_has_run() -> None:
    fault = InjectedFault(kind="kill a node", names=("node1",), began_s=9.0, ended_s=10.05)
    late = replace(GOOD, effects=[*without(5), effect(5, TaskType.UNIQUE, 14.05)], faults=[fault])
    assert recovery_times(late) == [pytest.approx(4.0)]
    assert recovery_times(replace(late, faults=[replace(fault, ended_s=9.5)])) == [0.0]


def test_the_backlog_is_counted_at_its_release_and_is_no_part_of_a_recovery() -> None:
    history = History(
        accepted=[accepted(key, TaskType.BACKLOGGED) for key in (1, 2)],
        effects=[effect(1, TaskType.BACKLOGGED, 20.0), effect(2, TaskType.BACKLOGGED, 31.0)],
        faults=[InjectedFault(kind="kill a node", names=("node1",), began_s=11.0, ended_s=12.0)],
        backlog_released_s=30.0,
    )
    assert (count_released_backlog(history), recovery_times(history)) == (1, [0.0])


@pytest.mark.parametrize(
    ("answer", "never"),
    [
        (Cancellation(key=1, state=CancelState.CANCELLED), True),
        (Cancellation(key=1, state=CancelState.CANCELLED, node="node1"), False),  # interrupted behind its effect, maybe
        (Cancellation(key=1, state=CancelState.CANCELLED, attempt=1), False),
        (Cancellation(key=1, state=CancelState.TOO_LATE), False),
    ],
)
def test_only_what_had_not_begun_when_it_was_cancelled_has_never_run(answer: Cancellation, never: bool) -> None:
    assert has_never_run(answer) is never


@pytest.mark.parametrize(("lasted_s", "is_broken"), [(9.0, False), (4.0, True)])
def test_a_node_that_was_given_up_may_begin_what_was_cancelled_meanwhile(lasted_s: float, is_broken: bool) -> None:
    ran = effect(10, TaskType.CANCELLED, 20.0)
    fault = InjectedFault(kind="fill the disk of a node", names=("node1",), began_s=20.5 - lasted_s, ended_s=20.5)
    history = replace(GOOD, effects=[*GOOD.effects, ran], faults=[fault])
    assert bool(check_invariants(history)["what is cancelled does not run"]) is is_broken


@pytest.mark.parametrize(
    ("began_s", "ended_s", "open_keys", "passed"),
    [
        (11.0, 11.1, {6, 9}, []),  # those that need leave no mark may be passed
        (11.0, 11.1, {6}, [9]),
        (11.0, 11.1, set(), [6, 9]),
        (10.15, 10.16, {6, 9}, [2]),
        (12.9, 13.1, {9}, []),  # 6 ran meanwhile
        (10.0, 10.02, set(), []),  # all were accepted meanwhile
    ],
)
def test_a_task_has_an_open_record_from_its_submit_until_its_effect(began_s, ended_s, open_keys, passed):
    sample = OffsetSample(began_s=began_s, ended_s=ended_s, open_keys=open_keys)
    found = check_invariants(replace(GOOD, offset_samples=[sample]))[OFFSETS_INVARIANT]
    assert [key for breach in found for key in breach.keys] == passed
