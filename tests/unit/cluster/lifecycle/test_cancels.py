"""Cancellation in its three cores: the replicated table, what a node does with unwanted keys, and what is told."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

import pytest

from quorate.cluster.node.cancels import cancels_table as cancels
from quorate.cluster.node.cancels.cancel_answer import (
    LedgerFacts,
    can_mark_cancelled,
    decide_answer,
    unacknowledged_sessions,
)
from quorate.cluster.node.cancels.cancelled_tasks import STOP_WAIT_S, CancelledTasks, CancelReport, Interrupts
from quorate.cluster.node.cancels.cancels_table import CancelRequest, CancelsState, CancelsTable, acknowledge, unwanted
from quorate.cluster.node.cancels.recent_runs import REMEMBERED_S, RecentRuns
from quorate.cluster.values.task import CancelState
from quorate.consensus import Claim, ClaimState, Outcome
from quorate.consensus.ledger.commands import Entry, Opcode, encode_entry
from quorate.consensus.ledger.machine import LedgerMachine


class Ledger:
    """The real machine with the table, keys 1 to 99 handed out, and two open sessions: 1 and 2."""

    def __init__(self) -> None:
        self.table = CancelsTable()
        self.machine = LedgerMachine([self.table])
        self._seq = 0
        for proposer, node in ((7, "a"), (8, "b")):
            self.do([Opcode.OPEN_SESSION, node, 1], proposer=proposer)
        self.do([Opcode.RESERVE, 1, 99])

    def do(self, command: list[Any], *, proposer: int = 7) -> Any:
        self._seq += 1
        answers = self.machine.apply(encode_entry(Entry(proposer, self._seq, 0, 0, [command])), 1).answers
        assert answers is not None
        return answers[0]

    @property
    def state(self) -> CancelsState:
        return self.table.state


@pytest.fixture
def ledger() -> Ledger:
    return Ledger()


# -- the table


def test_a_key_is_unwanted_until_it_is_executed_and_all_open_sessions_have_heard_of_it(ledger: Ledger) -> None:
    assert ledger.do(unwanted([3, 4], is_forced=False)) == 1
    assert ledger.state.unwanted == {3: CancelRequest(1, False), 4: CancelRequest(1, False)}
    ledger.do([Opcode.EXECUTE, 1, "done", [3, 1]])
    ledger.do(acknowledge(1, 1, []))
    assert ledger.state.unwanted.keys() == {3, 4}, "session 2 may have it in hand"
    ledger.do(acknowledge(2, 1, []))
    assert ledger.state.unwanted.keys() == {4}


def test_only_what_is_new_is_a_change_and_force_is_new(ledger: Ledger) -> None:
    ledger.do([Opcode.EXECUTE, 1, "done", [3, 1]])
    assert ledger.do(unwanted([3, 4, 100], is_forced=False)) == 1, "3 is executed, 100 was never handed out"
    assert ledger.do(unwanted([4], is_forced=False)) == 1
    assert ledger.do(unwanted([4], is_forced=True)) == 2
    assert ledger.do(unwanted([4], is_forced=False)) == 2
    assert ledger.state.unwanted == {4: CancelRequest(2, True)}


def test_sessions_are_remembered_while_they_are_open(ledger: Ledger) -> None:
    ledger.do(acknowledge(1, 5, [3]))
    ledger.do(acknowledge(2, 4, []))
    ledger.do(acknowledge(1, 2, []))
    assert ledger.state.acknowledged == {1: 5, 2: 4}
    ledger.do([Opcode.CLOSE_SESSION, 1])
    ledger.do(acknowledge(1, 6, [4]))
    assert ledger.state.acknowledged == {2: 4}
    assert ledger.state.started == {3: 1, 4: 1}, "what had begun there had begun"


def test_too_many_cancellations_at_a_time_are_refused(ledger: Ledger, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cancels, "UNWANTED_MAX", 3)
    ledger.do(unwanted([1, 2], is_forced=False))
    assert "2 tasks are being cancelled already" in ledger.do(unwanted([3, 4], is_forced=False))["refused"]
    assert ledger.do(unwanted([3], is_forced=False)) == 2


def test_only_the_newest_that_had_begun_are_kept(ledger: Ledger, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cancels, "STARTED_KEYS_MAX", 2)
    for key in (1, 2, 3):
        ledger.do(acknowledge(1, 1, [key]))
    assert ledger.state.started == {2: 1, 3: 1}


@pytest.mark.parametrize(
    "command",
    [
        [68],
        [68, "unwanted", [0], False],
        [68, "unwanted", [True], False],
        [68, "unwanted", [1], 1],
        [68, "unwanted", list(range(1, 4002)), False],
        [68, "looked", 1, 1, ["3"]],
        [68, "wanted", [1], False],
    ],
)
def test_a_malformed_command_changes_nothing(ledger: Ledger, command: list[Any]) -> None:
    before = ledger.state
    assert "malformed" in ledger.do(command)["refused"]
    assert ledger.state is before


def test_a_snapshot_carries_all_of_it_and_an_older_one_nothing(ledger: Ledger) -> None:
    ledger.do(unwanted([3, 4], is_forced=True))
    ledger.do(acknowledge(1, 1, [4]))
    other = CancelsTable()
    heard: list[int] = []
    other.on_change = lambda: heard.append(other.state.number)
    other.load(list(ledger.table.freeze()), 1)
    assert other.state == ledger.state
    other.load([], 0)
    assert (other.state, heard) == (CancelsState(), [1, 0])


# -- a node


class Hands:
    """What a node has in hand: key -> it runs, or waits to."""

    def __init__(self, **keys: bool) -> None:
        self.keys = {int(name[1:]): runs for name, runs in keys.items()}
        self.withdrawals = CancelledTasks()
        self.wishes: dict[int, CancelRequest] = {}
        self.now = 10.0

    def look(self, number: int, unwanted: dict[int, bool]) -> Interrupts:
        """Key -> by force. What is new is of this change."""
        for key, is_forced in unwanted.items():
            if key not in self.wishes or is_forced > self.wishes[key].is_forced:
                self.wishes[key] = CancelRequest(number, is_forced)
        return self.withdrawals.update(CancelsState(number=number, unwanted=self.wishes), self.find, self.now)

    def find(self, keys: Iterable[int]) -> Mapping[int, bool]:
        return {key: self.keys[key] for key in keys if key in self.keys}


def test_a_node_that_has_none_of_them_says_so_at_once() -> None:
    hands = Hands(k1=True)
    assert hands.look(1, {2: False}) == ([], [])
    assert hands.withdrawals.report() == CancelReport(1, ())


def test_what_runs_or_waits_is_taken_back_once_and_reported_when_it_has_gone() -> None:
    hands = Hands(k1=True, k2=True, k3=False)
    unwanted = {1: False, 2: True, 3: False}
    assert hands.look(1, unwanted) == ([1], [2]), "3 is being marked already"
    assert hands.withdrawals.report() == CancelReport(0, ())
    del hands.keys[2], hands.keys[3]
    assert hands.look(1, unwanted) == ([], [])
    assert hands.withdrawals.report() == CancelReport(0, ())
    del hands.keys[1]
    hands.look(1, unwanted)
    assert hands.withdrawals.report() == CancelReport(1, ())
    assert not hands.withdrawals.is_open


def test_a_run_that_had_begun_is_named_also_when_it_heeded() -> None:
    hands = Hands(k1=True, k2=True)
    hands.look(1, {1: False, 2: False})
    hands.withdrawals.ended(1)
    hands.keys.clear()
    hands.look(1, {1: False, 2: False})
    report = hands.withdrawals.report()
    assert report == CancelReport(1, (1,))
    hands.withdrawals.reported(report)
    assert hands.withdrawals.report() == CancelReport(1, ())


def test_a_run_that_does_not_heed_counts_as_begun_and_holds_up_nobody() -> None:
    hands = Hands(k1=True)
    hands.look(1, {1: False})
    hands.now += STOP_WAIT_S
    hands.look(1, {1: False})
    assert hands.withdrawals.report() == CancelReport(1, (1,))


def test_a_run_that_ended_before_the_change_arrived_is_named_if_the_ledger_has_no_trace_of_it() -> None:
    hands, overridden = Hands(k2=False, k3=False), {1}
    hands.withdrawals = CancelledTasks(overridden.__contains__)
    hands.look(1, {1: False, 2: False, 3: False})
    assert hands.withdrawals.report() == CancelReport(0, (1,))
    overridden.add(2)  # another node's mark was committed before this node's
    hands.keys.clear()
    hands.look(1, {})
    assert hands.withdrawals.report() == CancelReport(1, (1, 2))


def test_a_run_is_remembered_for_a_full_period_after_its_task_was_last_in_flight() -> None:
    runs = RecentRuns()
    runs.add([1, 2])
    remembered = []
    for period, in_flight in enumerate(([2, 3], [], [])):
        for now in (period * REMEMBERED_S, (period + 0.9) * REMEMBERED_S):
            runs.forget_old(in_flight, now)
        remembered.append([key for key in (1, 2, 3) if key in runs])
    assert remembered == [[1, 2], [2], []]


def test_a_later_change_does_not_hold_up_the_report_of_an_earlier_one() -> None:
    hands = Hands(k1=True, k2=True)
    hands.look(1, {1: False})
    hands.now += STOP_WAIT_S / 2
    hands.look(2, {1: False, 2: False})
    hands.now += STOP_WAIT_S / 2
    hands.look(2, {1: False, 2: False})
    assert hands.withdrawals.report() == CancelReport(1, (1,))


def test_of_changes_that_come_at_once_none_is_reported_before_its_keys() -> None:
    hands = Hands(k1=True)
    hands.wishes = {9: CancelRequest(1, False), 1: CancelRequest(2, False)}
    hands.look(3, {8: False})
    assert hands.withdrawals.report() == CancelReport(1, ())


def test_force_is_ordered_of_a_run_that_was_asked_to_stop_before() -> None:
    hands = Hands(k1=True)
    hands.look(1, {1: False})
    assert hands.look(2, {1: True}) == ([], [1])
    assert hands.look(3, {1: True, 5: False}) == ([], [])


@pytest.mark.parametrize("has_seen_the_first", [True, False])
def test_a_forced_cancellation_does_not_acknowledge_the_earlier_one_of_a_running_task(has_seen_the_first: bool) -> None:
    tasks = CancelledTasks()
    for number in (1, 2) if has_seen_the_first else (2,):
        state = CancelsState(number=number, unwanted={7: CancelRequest(number, is_forced=number == 2)})
        tasks.update(state, lambda _: {7: True}, now=0.0)
    assert tasks.report() == CancelReport(0, ())
    tasks.update(state, lambda _: {7: True}, now=STOP_WAIT_S)
    assert tasks.report() == CancelReport(2, (7,))


def test_under_a_new_session_what_runs_on_is_said_again() -> None:
    hands = Hands(k1=True)
    hands.look(1, {1: False})
    hands.now += STOP_WAIT_S
    hands.look(1, {1: False})
    hands.withdrawals.reported(hands.withdrawals.report())
    hands.withdrawals.renewed()
    assert hands.withdrawals.report() == CancelReport(1, (1,))


# -- what is told

SESSIONS = {1: ("a", True), 2: ("b", False)}


def known(
    outcome: Outcome | None = None, state: ClaimState | None = None, *, session: int = 1, key: int = 9
) -> LedgerFacts:
    claim = None if state is None else Claim(key, 0, 3, session, state, False)
    return LedgerFacts(key=key, outcome=outcome, claim=claim, issued=range(1, 100))


def told(one: LedgerFacts, begun: dict[int, int] | None = None, *, silent_nodes: tuple[str, ...] = ()) -> Any:
    answer = decide_answer(one, begun or {}, SESSIONS.__getitem__, silent_nodes=silent_nodes, attempt=one.attempt)
    return answer.state, answer.node


@pytest.mark.parametrize(
    ("one", "begun", "expected"),
    [
        (known(Outcome.CANCELLED), {}, (CancelState.CANCELLED, None)),
        (known(Outcome.CANCELLED), {9: 1}, (CancelState.CANCELLED, "a")),
        (known(Outcome.DONE), {9: 1}, (CancelState.TOO_LATE, None)),
        (known(Outcome.ABANDONED), {}, (CancelState.TOO_LATE, None)),
        (known(), {9: 1}, (CancelState.RUNNING, "a")),
        (known(), {9: 2}, (CancelState.UNSURE, "b")),
        (known(state=ClaimState.HELD), {}, (CancelState.RUNNING, "a")),
        (known(state=ClaimState.HELD, session=2), {}, (CancelState.UNSURE, "b")),
        (known(state=ClaimState.HELD, session=1), {9: 2}, (CancelState.RUNNING, "a")),
        (known(state=ClaimState.IN_DOUBT), {}, (CancelState.IN_DOUBT, "a")),
        (known(key=100), {}, (CancelState.UNKNOWN, None)),
    ],
)
def test_what_is_known_of_a_key_decides_what_is_told(
    one: LedgerFacts, begun: dict[int, int], expected: tuple[CancelState, str | None]
) -> None:
    assert told(one, begun) == expected


@pytest.mark.parametrize(("session", "silent", "words"), [(2, [], "b is gone"), (1, ["a"], "a is not responding")])
def test_the_caller_need_not_ask_again_for_a_task_whose_worker_is_away(
    session: int, silent: list[str], words: str
) -> None:
    facts = known(state=ClaimState.HELD, session=session)
    answer = decide_answer(facts, {}, SESSIONS.__getitem__, silent_nodes=silent, attempt=3, worker_sessions={1, 2})
    assert answer.state is CancelState.RUNNING
    assert answer.why == f"{words}, so the task will be cancelled when a worker takes it over"


def test_while_a_node_is_silent_nobody_says_that_it_does_not_run_there() -> None:
    answer = decide_answer(known(), {}, SESSIONS.__getitem__, silent_nodes=["c", "b"], attempt=0)
    assert (answer.state, bool(answer)) == (CancelState.UNSURE, False)
    assert "no reply from b, c" in answer.why


@pytest.mark.parametrize(
    ("one", "begun", "may"),
    [
        (known(), {}, True),
        (known(), {9: 2}, True),
        (known(), {9: 1}, False),
        (known(state=ClaimState.ENDED), {}, True),
        (known(state=ClaimState.ENDED), {9: 2}, False),
        (known(state=ClaimState.HELD, session=2), {}, False),
        (known(state=ClaimState.IN_DOUBT), {}, False),
        (known(Outcome.DONE), {}, False),
        (known(key=100), {}, False),
    ],
)
def test_only_what_runs_nowhere_may_be_marked(one: LedgerFacts, begun: dict[int, int], may: bool) -> None:
    assert can_mark_cancelled(one, begun, SESSIONS.__getitem__) is may


def test_a_session_is_silent_until_it_has_looked_at_this_change() -> None:
    state = CancelsState(number=4, acknowledged={1: 4, 2: 3})
    assert unacknowledged_sessions(state, 4, [1, 2, 3]) == [2, 3]
    assert unacknowledged_sessions(state, 3, [1, 2]) == []
