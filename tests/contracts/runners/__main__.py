"""Plays the contract on every runner that this machine has, and writes the table in README.md: `make contract`."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest


class Tally:
    """A plugin of pytest that notes which cases were kept."""

    def __init__(self) -> None:
        self.results: dict[tuple[str, str], bool] = {}

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.when == "call" or report.failed:
            runner, _, case = report.nodeid.partition("[")[2].rstrip("]").rpartition("-")
            self.results[runner, case] = report.passed


def main() -> int:
    tally = Tally()
    code = pytest.main(["-q", str(Path(__file__).parent / "test_runners.py"), *sys.argv[1:]], plugins=[tally])
    # Not before: pytest wants to be the first that imports Hypothesis, of which it has a plugin.
    from tests.contracts.runners.parts import CASES, RUNNERS
    from tests.contracts.runners.table import render, write

    write(render(CASES.values(), RUNNERS.values(), tally.results))
    return int(code)


if __name__ == "__main__":
    sys.exit(main())
