"""Every cell of the failure matrix reaches its point in the simulation and has an allowed outcome.

Repeat a cell with `play(cell, seed, is_traced=True)`.
"""

from __future__ import annotations

import pytest

from quorate.executor import Guarantee
from tests.matrix.cells import Cell, Fault, cells, why_inapplicable, why_not_allowed
from tests.matrix.points import BY_NAME
from tests.matrix.results import applicable
from tests.matrix.simulated import play

pytestmark = [pytest.mark.timeout(900), pytest.mark.slow]

SEEDS = range(4)


@pytest.mark.parametrize("fault", Fault, ids=lambda fault: fault.value)
@pytest.mark.parametrize("guarantee", Guarantee, ids=lambda guarantee: guarantee.value)
def test_every_cell_comes_to_its_point_and_keeps_its_guarantee(
    guarantee: Guarantee, fault: Fault, first_seed: int
) -> None:
    found = [cell for cell in applicable() if cell.guarantee is guarantee and cell.fault is fault]
    assert found
    for cell in found:
        played = [play(cell, seed) for seed in ([first_seed] if first_seed else SEEDS)]
        assert [(cell.name, each.seed, each.broken) for each in played if each.broken] == []
        endings = [each.ending for each in played if each.ending is not None]
        assert endings or first_seed, f"{cell.name} was never reached: name the reason in the table, or mend its site"
        assert [(cell.name, why) for each in endings if (why := why_not_allowed(cell, each))] == []


def test_omitted_cells_are_really_unreachable() -> None:
    left_out = [cell for cell in cells() if cell.guarantee not in cell.point.guarantees]
    assert left_out
    assert all(why_inapplicable(cell) for cell in left_out)
    # The fault makes no difference until its point is reached.
    left_out = [cell for cell in left_out if cell.fault is Fault.NODE_KILLED]
    reached = [cell.name for cell in left_out for seed in SEEDS if play(cell, seed).ending is not None]
    assert reached == []


@pytest.mark.parametrize(
    ("mutant", "point", "guarantee", "fault"),
    [
        ("skipped-check", "after-effect", Guarantee.EXACTLY_ONCE, Fault.NODE_KILLED),
        ("begins-after-the-lease", "before-run", Guarantee.EXACTLY_ONCE, Fault.NODE_PAUSED),
        ("offset-before-the-mark", "mark-sent", Guarantee.AT_LEAST_ONCE, Fault.NODE_KILLED),
        ("fail-before-the-retry", "before-retry", Guarantee.AT_LEAST_ONCE, Fault.NODE_KILLED),
        ("former-owner-completes", "after-retry", Guarantee.AT_LEAST_ONCE, Fault.NODE_PAUSED),
        ("retry-ends-with-the-first", "before-retry", Guarantee.AT_LEAST_ONCE, Fault.BROKER_KILLED),
    ],
)
def test_a_cell_detects_the_mutant_of_its_rule(mutant: str, point: str, guarantee: Guarantee, fault: Fault) -> None:
    cell = Cell(point=BY_NAME[point], guarantee=guarantee, fault=fault)
    played = (play(cell, seed, mutant) for seed in range(24))
    assert any(each.broken or (each.ending is not None and why_not_allowed(cell, each.ending)) for each in played)
