"""What the contract's results look like in README.md, between two marks; what stands around them is written by hand.

`python -m tests.contracts.runners` plays the contract and writes the table.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final

from tests.contracts.runners.case import Case
from tests.contracts.runners.runner import Runner

PAGE: Final = Path(__file__).with_name("README.md")
BEGIN: Final = "<!-- the contract: written by `make contract` -->\n"
END: Final = "<!-- the end of the contract -->\n"
KEPT, BROKEN, NOT_PLAYED = "✓", "**broken**", "?"

Results = Mapping[tuple[str, str], bool]  # by names of runner and case: whether it keeps it


def render(cases: Iterable[Case], runners: Iterable[Runner], results: Results) -> str:
    """Return a table with a row per case and a column per runner, its notes, and the cases of a single runner."""
    cases, runners = list(cases), list(runners)
    notes: dict[str, int] = {}
    lines = _rows([case for case in cases if not case.only_of], runners, results, notes)
    lines += ["", *(f"{number}. {why}" for why, number in notes.items())]
    for runner in runners:
        own = [case for case in cases if case.only_of == runner.name]
        lines += _rows(own, [runner], results, notes) if own else []
    return "\n".join(lines).rstrip("\n") + "\n"


def _rows(cases: Iterable[Case], runners: Sequence[Runner], results: Results, notes: dict[str, int]) -> list[str]:
    return [
        f"\n| Behavior | {' | '.join(runner.name for runner in runners)} |",
        "|---" * (len(runners) + 1) + "|",
        *(
            f"| {case.says} | {' | '.join(_cell(case, runner, results, notes) for runner in runners)} |"
            for case in cases
        ),
    ]


def _cell(case: Case, runner: Runner, results: Results, notes: dict[str, int]) -> str:
    why = runner.excused.get(case.name)
    if why is not None:
        return f"({notes.setdefault(why, len(notes) + 1)})"
    kept = results.get((runner.name, case.name))
    return NOT_PLAYED if kept is None else KEPT if kept else BROKEN


def table_of(page: Path = PAGE) -> str:
    """What stands between the marks."""
    return page.read_text(encoding="utf-8").partition(BEGIN)[2].partition(END)[0]


def write(table: str, page: Path = PAGE) -> None:
    """Puts it between the marks."""
    text = page.read_text(encoding="utf-8")
    before, _, rest = text.partition(BEGIN)
    page.write_text(before + BEGIN + table + END + rest.partition(END)[2], encoding="utf-8")
