"""Reads and writes results.json, the recorded outcomes of the failure matrix that `make matrix` produces."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final

from tests.matrix.cells import Cell, End, Ending, cells, why_inapplicable
from tests.matrix.simulated import play

FILE: Final = Path(__file__).with_name("results.json")
SEEDS: Final = range(8)


@dataclass(frozen=True, slots=True, kw_only=True)
class Result:
    """The outcome of one cell.

    Attributes:
        simulated, simulated_s: The endings of all seeds, and the longest time until one of them.
        real, real_s: The ending with real processes and the time until it, or None if the cell was only simulated.
    """

    simulated: frozenset[Ending] = frozenset()
    simulated_s: float = 0.0
    real: Ending | None = None
    real_s: float = 0.0


Results = Mapping[str, Result]  # by the cell's name


class Broken(Exception):
    """A simulated cell violated an invariant or never reached its point."""


def simulate(cell: Cell, seeds: Iterable[int] = SEEDS) -> Result:
    """Raises Broken."""
    played = [play(cell, seed) for seed in seeds]
    broken = [(each.seed, each.broken) for each in played if each.broken is not None]
    if broken:
        raise Broken(f"{cell.name}: {broken}")
    endings = frozenset(each.ending for each in played if each.ending is not None)
    if not endings:
        raise Broken(f"{cell.name}: no seed came there")
    return Result(simulated=endings, simulated_s=max(each.settled_s for each in played))


def with_real(result: Result, ending: Ending, settled_s: float) -> Result:
    return replace(result, real=ending, real_s=settled_s)


def applicable() -> list[Cell]:
    return [cell for cell in cells() if why_inapplicable(cell) is None]


def read(file: Path = FILE) -> dict[str, Result]:
    """Return the recorded results, or none if the file is missing."""
    if not file.exists():
        return {}
    return {name: _result(fields) for name, fields in json.loads(file.read_text(encoding="utf-8")).items()}


def write(results: Results, file: Path = FILE) -> None:
    """Write the results in cell order, dropping cells that no longer exist."""
    lines = [
        f"{json.dumps(cell.name)}: {json.dumps(_fields(results[cell.name]))}"
        for cell in applicable()
        if cell.name in results
    ]
    file.write_text("{\n" + ",\n".join(lines) + "\n}\n", encoding="utf-8")


def _fields(result: Result) -> dict[str, Any]:
    fields: dict[str, Any] = {
        "simulated": sorted([each.effects, each.end.value] for each in result.simulated),
        "simulated_s": round(result.simulated_s, 1),
    }
    if result.real is not None:
        fields |= {"real": [result.real.effects, result.real.end.value], "real_s": round(result.real_s, 1)}
    return fields


def _result(fields: Mapping[str, Any]) -> Result:
    real = fields.get("real")
    return Result(
        simulated=frozenset(map(_ending, fields["simulated"])),
        simulated_s=fields["simulated_s"],
        real=None if real is None else _ending(real),
        real_s=fields.get("real_s", 0.0),
    )


def _ending(pair: list[Any]) -> Ending:
    return Ending(effects=int(pair[0]), end=End(pair[1]))
