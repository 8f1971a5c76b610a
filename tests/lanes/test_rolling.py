"""Handler versions change during each workload: no task is lost or sent to the wrong source, and old versions stop."""

from __future__ import annotations

import pytest

from tests.lanes.plan import SHAPES, draw_plan
from tests.lanes.rolling import RollingWorld

pytestmark = [pytest.mark.timeout(900), pytest.mark.slow]


@pytest.mark.parametrize("seed", range(len(SHAPES)))
def test_versions_roll_over_in_any_workload(seed: int, first_seed: int) -> None:
    world = RollingWorld(draw_plan(first_seed + seed))
    world.run()
    assert world.rolled > 0
    assert world.unloads > 0 or len(world.plan.kinds) == 1
