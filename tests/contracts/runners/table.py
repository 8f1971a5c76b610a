"""What the contract's results look like in docs/use/languages.md, between two marks; what stands around them is written by hand.

`python -m tests.contracts.runners` plays the contract and writes the table.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final

from tests.contracts.runners.case import Case
from tests.contracts.runners.runner import Runner

PAGE: Final = Path(__file__).parents[3] / "docs" / "use" / "languages.md"
BEGIN: Final = "<!-- the contract: written by `make contract` -->\n"
END: Final = "<!-- the end of the contract -->\n"
KEPT, BROKEN, NOT_PLAYED = "✓", "(**broken**)", "(?)"

Results = Mapping[tuple[str, str], bool]  # by names of runner and case: whether it keeps it


def render(cases: Iterable[Case], runners: Iterable[Runner], results: Results) -> str:
    """Return a row for each case with its exceptions, the reasons for them, and then the cases of a single runner."""
    cases, runners = list(cases), list(runners)
    notes: dict[str, int] = {}
    lines = [f"\nThe runner types are {', '.join(runner.name for runner in runners)}."]
    lines += _rows("Behavior", [case for case in cases if not case.only_of], runners, results, notes)
    lines += ["", *(f"{number}. {why}" for why, number in notes.items())]
    for runner in runners:
        own = [case for case in cases if case.only_of == runner.name]
        lines += _rows(f"Behavior of {runner.name}", own, [runner], results, notes) if own else []
    return "\n".join(lines).rstrip("\n") + "\n"


def _rows(
    title: str, cases: Iterable[Case], runners: Sequence[Runner], results: Results, notes: dict[str, int]
) -> list[str]:
    rows = [f"\n| {title} | Exceptions |", "|---|---|"]
    for case in cases:
        cells = {runner.name: _cell(case, runner, results, notes) for runner in runners}
        exceptions = ", ".join(f"{name} {cell}" for name, cell in cells.items() if cell != KEPT)
        rows.append(f"| {case.says} | {exceptions or 'None'} |")
    return rows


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
