"""Some cells one after the other in one cluster with real processes, which ends with them."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.matrix.cells import Cell, Ending
from tests.matrix.cluster import Cluster, NotReady
from tests.matrix.real import Lives, NotReached, Striker

Played = tuple[Ending, float] | str  # how it ended and after how long, or why it says nothing


def play_in_one_cluster(cells: Sequence[Cell]) -> list[Played]:
    """Effects are counted once more when all cells are over: one that came late belongs to its cell."""
    played: list[Played] = ["its cluster did not come up"] * len(cells)
    keys: dict[int, int] = {}
    with TemporaryDirectory(prefix="matrix") as folder, Cluster(Path(folder)) as cluster:
        striker = Striker(cluster)
        for place, cell in enumerate(cells):
            try:
                struck = striker.play(cell)
            except (Lives, NotReached, NotReady) as error:
                played[place] = str(error)
            else:
                keys[place] = struck.key
                played[place] = (struck.ending, struck.settled_s)
            print(f"  {cell.name}: {_said(played[place])}", flush=True)
        for place, key in keys.items():
            before = played[place]
            assert isinstance(before, tuple)
            played[place] = (Ending(end=before[0].end, effects=cluster.effects(key)), before[1])
    return played


def _said(played: Played) -> str:
    if isinstance(played, str):
        return played
    ending, settled_s = played
    return f"{ending.effects} {ending.end.value}, {settled_s:.1f} s"
