"""Renders the results of the failure matrix as tables, between two markers in docs/develop/failure-matrix.md."""

from __future__ import annotations

import textwrap
from collections.abc import Iterable
from itertools import groupby
from pathlib import Path
from typing import Final

from quorate.executor import Guarantee
from tests.matrix.cells import Cell, End, Ending, Fault, why_inapplicable
from tests.matrix.points import POINTS, Point
from tests.matrix.results import Result, Results

PAGE: Final = Path(__file__).parents[2] / "docs" / "develop" / "failure-matrix.md"
BEGIN: Final = "<!-- the matrix: written by `make matrix` -->\n"
END: Final = "<!-- the end of the matrix -->\n"
GUARANTEES: Final = (Guarantee.EXACTLY_ONCE, Guarantee.AT_LEAST_ONCE, Guarantee.AT_MOST_ONCE)
ORDER: Final = (End.DONE, End.DEAD, End.ABANDONED, End.IN_DOUBT)
NO_WORKER: Final = "·"


def write_page(results: Results, page: Path = PAGE) -> None:
    text = page.read_text(encoding="utf-8")
    before, _, rest = text.partition(BEGIN)
    _, _, after = rest.partition(END)
    page.write_text(before + BEGIN + render(results) + END + after, encoding="utf-8")


def matrix_of(page: Path = PAGE) -> str:
    """Return the text between the markers."""
    return page.read_text(encoding="utf-8").partition(BEGIN)[2].partition(END)[0]


def render(results: Results) -> str:
    played = sum(result.real is not None for result in results.values())
    head = f"\nAll {len(results)} cells were simulated, and {played} of them were also run with real processes.\n"
    return head + "".join(_of_guarantee(guarantee, results) for guarantee in GUARANTEES)


def _of_guarantee(guarantee: Guarantee, results: Results) -> str:
    faults = " | ".join(fault.value for fault in Fault)
    lines = [
        f"\n## {guarantee.value}\n",
        f"| point | what has happened | {faults} | decided in |",
        "|---" * (len(Fault) + 3) + "|",
        *(_row(point, guarantee, results) for point in POINTS if guarantee in point.guarantees),
    ]
    left_out = [point for point in POINTS if guarantee not in point.guarantees]
    for why, group in groupby(sorted(left_out, key=_why_not), _why_not):
        omitted = f"These points are omitted because {why}: {', '.join(point.name for point in group)}."
        lines.append("\n" + textwrap.fill(omitted, width=120, break_on_hyphens=False))
    return "\n".join(lines) + "\n"


def _why_not(point: Point) -> str:
    return point.why_not


def _row(point: Point, guarantee: Guarantee, results: Results) -> str:
    texts = [_cell(Cell(point=point, guarantee=guarantee, fault=fault), results) for fault in Fault]
    decided_in = f"[{Path(point.decided_in).name}](../../{point.decided_in})"
    return f"| {point.name} | {point.description} | {' | '.join(texts)} | {decided_in} |"


def _cell(cell: Cell, results: Results) -> str:
    if why_inapplicable(cell) is not None:
        return NO_WORKER
    return format_result(results[cell.name])


def format_result(result: Result) -> str:
    simulated = f"{format_endings(result.simulated)}, {result.simulated_s:.0f} s"
    if result.real is None:
        return simulated
    real = f"**{format_endings([result.real])}, {result.real_s:.0f} s**"
    return f"{simulated} {real}"


def format_endings(endings: Iterable[Ending]) -> str:
    """Format outcomes as, for example, "1 done", "1–2 done" or "1 done, 0 dead"."""
    effects: dict[End, list[int]] = {}
    for each in endings:
        effects.setdefault(each.end, []).append(each.effects)
    return ", ".join(f"{_span(effects[end])} {end.value}" for end in ORDER if end in effects)


def _span(counts: list[int]) -> str:
    least, most = min(counts), max(counts)
    return str(least) if least == most else f"{least}–{most}"
