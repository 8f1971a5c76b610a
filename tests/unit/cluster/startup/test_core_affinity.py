"""Where the threads of a busy node are kept."""

from __future__ import annotations

from collections.abc import Mapping

import pytest

from quorate.cluster.node.core_affinity import choose_core


@pytest.mark.parametrize(
    ("home", "own", "busy", "wanted"),
    [
        pytest.param(None, 0.1, {0: 0.1, 1: 0.0}, None, id="a quiet node stays free"),
        pytest.param(None, 0.9, {0: 0.7, 1: 0.4}, 1, id="a busy one goes where least is done"),
        pytest.param(None, 0.9, {3: 1.0}, None, id="not with a single core"),
        pytest.param(None, 0.9, {}, None, id="nor before the cores were looked at"),
        pytest.param(1, 0.5, {0: 0.1, 1: 0.5}, 1, id="it stays through a lull"),
        pytest.param(1, 0.1, {0: 0.1, 1: 0.1}, None, id="until it is quiet"),
        pytest.param(1, 0.9, {0: 0.5, 1: 1.0}, 1, id="its own work is no reason to go"),
        pytest.param(1, 0.5, {0: 0.1, 1: 1.0}, 0, id="that of others is"),
        pytest.param(1, 0.5, {0: 0.4, 1: 1.0}, 1, id="if it is much less elsewhere"),
        pytest.param(1, 0.9, {0: 0.9, 2: 0.3}, 2, id="or if the core was taken from it"),
    ],
)
def test_the_core(home: int | None, own: float, busy: Mapping[int, float], wanted: int | None) -> None:
    assert choose_core(home, own, busy) == wanted
