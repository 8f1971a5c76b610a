"""Which calls of a chaos run must be served, and which may fail."""

from dataclasses import replace

from quorate.cluster.chaos.checking.availability import AFTERMATH_S, CANCEL, find_unserved_calls
from quorate.cluster.chaos.checking.history import History, InjectedFault, MadeCall, NodeSample

NODES = frozenset("abc")
SILENCE = InjectedFault(kind="silence", names=("a",), began_s=100.0, ended_s=120.0, is_one_machine=True)
SLOW = MadeCall(caller="new Client", name="explain", began_s=101.0, ended_s=116.0)
FAILED = replace(SLOW, ended_s=104.0, error="Unavailable")


def sample(at_s, responding=NODES, ready=NODES):
    return NodeSample(began_s=at_s, ended_s=at_s + 0.1, responding=set(responding), ready=set(ready))


def count(call, faults=(SILENCE,), samples=None, nodes=NODES):
    samples = samples or [sample(99.0), sample(102.0, "bc", "")]
    history = History(accepted=(), effects=(), calls=[call], faults=faults, nodes=nodes, node_samples=samples)
    return len(list(find_unserved_calls(history)))


def other(began_s, ended_s):
    return InjectedFault(kind="kill the broker", names=(), began_s=began_s, ended_s=ended_s)


def test_a_call_must_neither_fail_nor_be_slow_while_one_machine_is_lost():
    assert [count(call) for call in (SLOW, FAILED, replace(SLOW, ended_s=110.0))] == [1, 1, 0]


def test_the_time_before_a_machine_was_lost_is_not_part_of_the_delay():
    calls = [replace(SLOW, began_s=97.2, ended_s=ended_s) for ended_s in (108.1, 110.1)]
    assert [count(call, samples=[sample(96.0)]) for call in calls] == [0, 1]


def test_a_call_that_was_overdue_before_a_machine_was_lost_is_not_excused():
    assert count(replace(SLOW, began_s=89.0, ended_s=101.0), samples=[sample(88.0)]) == 1


def test_only_the_first_loss_of_a_machine_starts_the_delay():
    stray = replace(SILENCE, kind="start a stray node", names=(), began_s=108.0)
    assert count(SLOW, [stray]) == 1
    assert count(SLOW, [replace(SILENCE, ended_s=107.0), replace(SILENCE, began_s=108.0)]) == 1


def test_a_cancellation_may_be_slow_but_must_not_fail():
    assert [count(replace(call, name=CANCEL)) for call in (SLOW, FAILED)] == [0, 1]


def test_a_call_may_fail_if_a_second_node_was_down():
    earlier = replace(SILENCE, names=("b",), began_s=90.0, ended_s=98.0)
    assert count(FAILED, [earlier, SILENCE]) == 1
    assert count(FAILED, [earlier, SILENCE], [sample(89.0), sample(99.0, ready="ac")]) == 0
    assert count(FAILED, samples=[sample(99.0), sample(102.0, "c", "")]) == 0


def test_a_call_may_fail_during_other_faults_and_just_after_them():
    assert count(FAILED, [other(90.0, 99.0 - AFTERMATH_S + 1), SILENCE]) == 0
    assert count(FAILED, [other(90.0, 99.0 - AFTERMATH_S - 1), SILENCE]) == 1
    assert count(FAILED, [replace(SILENCE, maintenance="a member is removed")]) == 0


def test_a_fault_that_starts_when_a_call_is_overdue_does_not_excuse_it():
    assert [count(SLOW, [SILENCE, other(at_s, 130.0)]) for at_s in (110.0, 112.0)] == [0, 1]


def test_two_nodes_have_no_quorum_without_one():
    assert count(FAILED, nodes=frozenset("ab")) == 0
