"""The table in README.md shows the contract as it is now."""

from __future__ import annotations

import pytest

from tests.contracts.runners.case import Case
from tests.contracts.runners.parts import CASES, RUNNERS
from tests.contracts.runners.runner import Runner
from tests.contracts.runners.table import render, table_of


def test_the_page_has_each_case_and_each_runner_and_each_is_kept() -> None:
    kept = {(runner, case): True for runner in RUNNERS for case in CASES}
    assert table_of() == render(CASES.values(), RUNNERS.values(), kept), "run `make contract`"


def test_every_excuse_is_for_a_case_that_exists_and_gives_a_reason() -> None:
    for runner in RUNNERS.values():
        assert runner.excused.keys() <= CASES.keys()
        assert all(runner.excused.values())


def test_what_is_broken_or_was_not_played_is_shown() -> None:
    case = Case(name="one", says="it counts", proof=lambda harness, folder: None)
    runners = [
        Runner(name=name, start=lambda folder: pytest.fail("not started here"), excused=excused)
        for name, excused in (("a", {}), ("b", {}), ("c", {}), ("d", {"one": "it cannot count"}))
    ]
    table = render([case], runners, {("a", "one"): True, ("b", "one"): False})
    assert "| it counts | ✓ | **broken** | ? | (1) |" in table
    assert "1. it cannot count" in table
