"""A few seeds of the dispatch simulation, for `make test`. `test_seeds.py` has the rest."""

from __future__ import annotations

import pytest

from tests.dispatch.run import play_seed


@pytest.mark.parametrize("seed", range(98, 106))
def test_a_random_scenario_keeps_the_invariants(seed: int) -> None:
    result = play_seed(seed)
    assert result.clean, result.why
