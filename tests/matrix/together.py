"""Runs several cells of the failure matrix, one after another, in one real cluster."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.matrix.cells import Cell, Ending
from tests.matrix.cluster import Cluster, NotReady
from tests.matrix.real import CellRunner, NotReached, WorkerOutlivedLease

Played = tuple[Ending, float] | str  # (outcome, seconds until it), or why there is no result


def play_in_one_cluster(cells: Sequence[Cell]) -> list[Played]:
    """Run the cells. Effects are counted again at the end, so that late ones are attributed to their cell."""
    played: list[Played] = ["its cluster did not come up"] * len(cells)
    keys: dict[int, int] = {}
    with TemporaryDirectory(prefix="matrix") as folder, Cluster(Path(folder)) as cluster:
        runner = CellRunner(cluster)
        for index, cell in enumerate(cells):
            try:
                result = runner.play(cell)
            except (WorkerOutlivedLease, NotReached, NotReady) as error:
                played[index] = str(error)
            else:
                keys[index] = result.key
                played[index] = (result.ending, result.settled_s)
            print(f"  {cell.name}: {_describe(played[index])}", flush=True)
        for index, key in keys.items():
            before = played[index]
            assert isinstance(before, tuple)
            played[index] = (Ending(end=before[0].end, effects=cluster.effects(key)), before[1])
    return played


def _describe(played: Played) -> str:
    if isinstance(played, str):
        return played
    ending, settled_s = played
    return f"{ending.effects} {ending.end.value}, {settled_s:.1f} s"
