"""Tests of the failure matrix's own machinery: its points, hooks, recorded results, tables and breakpoints."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.executor import Guarantee
from tests.dispatch.sites import SITES
from tests.matrix import results
from tests.matrix.breakpoints import NODE, BreakpointServer, report
from tests.matrix.cells import Cell, End, Ending, Fault, cells, why_inapplicable, why_not_allowed
from tests.matrix.chosen import AT, FEW, few, many
from tests.matrix.hooks import HOOKS, READ, REPORTED, find
from tests.matrix.points import BY_NAME, POINTS
from tests.matrix.results import Result
from tests.matrix.table import format_result, matrix_of, render

ROOT = Path(__file__).parents[2]

REAL_CELLS_MIN = 60
DONE_ONCE = Ending(end=End.DONE, effects=1)


@pytest.mark.parametrize("target", sorted({hook.target for hook in HOOKS.values()} | {READ}))
def test_the_function_that_a_real_node_is_stopped_at_exists(target: str) -> None:
    owner, name = find(target)
    assert callable(vars(owner)[name])


def test_a_missing_function_is_noticed() -> None:
    with pytest.raises(AttributeError, match="no_more"):
        find("quorate.cluster.node.flow.flow_thread:FlowThread.no_more")


def test_every_point_has_a_simulated_site_and_a_real_breakpoint() -> None:
    names = [point.name for point in POINTS]
    assert len(set(names)) == len(names) == len(BY_NAME)
    assert SITES.keys() == set(names)
    assert HOOKS.keys() | REPORTED == set(names)
    assert HOOKS.keys().isdisjoint(REPORTED)


def test_every_omitted_cell_has_a_reason() -> None:
    for cell in cells():
        why = why_inapplicable(cell)
        assert why is None or len(why) > 10, cell.name


def test_the_cells_chosen_for_real_processes_make_sense() -> None:
    assert {name for names in AT.values() for name in names} <= BY_NAME.keys()
    assert len(few()) == len(FEW)
    assert {cell.name for cell in few()} <= {cell.name for cell in many()}
    assert {cell.fault for cell in few()} == set(Fault)


@pytest.mark.parametrize(
    ("guarantee", "ending", "is_allowed"),
    [
        (Guarantee.EXACTLY_ONCE, DONE_ONCE, True),
        (Guarantee.EXACTLY_ONCE, Ending(end=End.DONE, effects=2), False),
        (Guarantee.EXACTLY_ONCE, Ending(end=End.DONE, effects=0), False),
        (Guarantee.EXACTLY_ONCE, Ending(end=End.DEAD, effects=0), False),
        (Guarantee.EXACTLY_ONCE, Ending(end=End.ABANDONED, effects=1), False),
        (Guarantee.EXACTLY_ONCE, Ending(end=End.IN_DOUBT, effects=1), False),
        (Guarantee.AT_LEAST_ONCE, Ending(end=End.DONE, effects=2), True),
        (Guarantee.AT_LEAST_ONCE, Ending(end=End.DONE, effects=0), False),
        (Guarantee.AT_MOST_ONCE, Ending(end=End.ABANDONED, effects=0), True),
        (Guarantee.AT_MOST_ONCE, Ending(end=End.ABANDONED, effects=2), False),
    ],
)
def test_the_guarantee_decides_which_outcomes_are_allowed(
    guarantee: Guarantee, ending: Ending, is_allowed: bool
) -> None:
    cell = Cell(point=BY_NAME["after-effect"], guarantee=guarantee, fault=Fault.NODE_KILLED)
    assert (why_not_allowed(cell, ending) is None) is is_allowed


def test_results_are_formatted_briefly() -> None:
    both = frozenset({DONE_ONCE, Ending(end=End.DONE, effects=2), Ending(end=End.DEAD, effects=0)})
    assert format_result(Result(simulated=both, simulated_s=19.7)) == "1–2 done, 0 dead, 20 s"
    once = Result(simulated=frozenset({DONE_ONCE}), simulated_s=0.2, real=DONE_ONCE, real_s=6.7)
    assert format_result(once) == "1 done, 0 s **1 done, 7 s**"


def test_results_are_read_as_they_were_written(tmp_path: Path) -> None:
    file = tmp_path / "results.json"
    named = {
        cell.name: Result(simulated=frozenset({DONE_ONCE}), simulated_s=1.5, real=DONE_ONCE, real_s=7.0)
        for cell in results.applicable()[::2]
    }
    results.write(named, file)
    assert results.read(file) == named


def test_the_committed_results_are_complete_and_promise_no_more_than_the_guarantees() -> None:
    found = results.read()
    applicable = results.applicable()
    assert found.keys() == {cell.name for cell in applicable}
    for cell in applicable:
        result = found[cell.name]
        endings = [*result.simulated, *([] if result.real is None else [result.real])]
        assert result.simulated, cell.name
        assert [why for each in endings if (why := why_not_allowed(cell, each))] == [], cell.name
    real = [cell.name for cell in applicable if found[cell.name].real is not None]
    assert len(real) >= REAL_CELLS_MIN
    assert {cell.name for cell in many()} <= set(real)


def test_the_committed_table_is_the_one_of_the_committed_results() -> None:
    assert matrix_of() == render(results.read())


def test_each_point_names_a_file_that_decides() -> None:
    assert [point.name for point in POINTS if not (ROOT / point.decided_in).is_file()] == []


@pytest.fixture
def breakpoints(monkeypatch: pytest.MonkeyPatch) -> Iterator[BreakpointServer]:
    monkeypatch.setenv(NODE, "node1")
    with BreakpointServer() as breakpoints:
        yield breakpoints


def test_a_breakpoint_holds_only_the_first_process(breakpoints: BreakpointServer) -> None:
    # Given a breakpoint
    breakpoints.hold("begun", frozenset({"node1"}))

    # When one process reaches another point, and two reach this one
    report(breakpoints.address, "in-effect", 7)
    first = threading.Thread(target=report, args=(breakpoints.address, "begun", 7))
    first.start()
    held = breakpoints.await_held(10.0)
    assert held is not None
    report(breakpoints.address, "begun", 8)

    # Then only the first at this point is held, until it is released
    assert (held.report.point, held.report.key, held.report.node) == ("begun", 7, "node1")
    assert first.is_alive()
    held.release()
    first.join(10.0)
    assert not first.is_alive()


def test_a_breakpoint_ignores_other_nodes(breakpoints: BreakpointServer) -> None:
    breakpoints.hold("begun", frozenset({"node2"}))
    report(breakpoints.address, "begun", 7)
    assert breakpoints.await_held(0.0) is None
