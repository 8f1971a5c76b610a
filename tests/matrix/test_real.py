"""The riskiest cells of the failure matrix, with real processes. `make matrix` runs many more.

All cells share one cluster, whose killed nodes are restarted after each.
"""

from __future__ import annotations

import contextlib
import os
import signal
from collections.abc import Iterator

import pytest

from quorate.executor import Guarantee
from tests.matrix.cells import Cell, Ending, Fault, why_not_allowed
from tests.matrix.chosen import few
from tests.matrix.cluster import NAMES, Cluster
from tests.matrix.points import BY_NAME
from tests.matrix.real import CellRunner, has_ended

pytestmark = [pytest.mark.timeout(300), pytest.mark.slow]

Played = dict[int, tuple[Cell, Ending]]


@pytest.fixture(scope="module")
def cluster(kafka_parts: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("matrix")) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def played() -> Played:
    return {}


@pytest.mark.parametrize("cell", few(), ids=lambda cell: cell.name)
def test_a_fault_in_mid_task_violates_no_guarantee(cell: Cell, cluster: Cluster, played: Played) -> None:
    result = CellRunner(cluster).play(cell)
    played[result.key] = cell, result.ending
    assert why_not_allowed(cell, result.ending) is None


def test_a_handler_on_a_frozen_machine_is_stopped_when_it_wakes(cluster: Cluster) -> None:
    # Given a handler that waits for an answer before its effect
    cell = Cell(point=BY_NAME["begun"], guarantee=Guarantee.EXACTLY_ONCE, fault=Fault.NODE_PAUSED)
    with CellRunner(cluster).at_the_point(cell) as (held, submit):
        # When its node and its worker are both frozen until another node has run the task
        node = held.report.node
        machine = cluster.process_ids(node)
        for pid in machine:
            os.kill(pid, signal.SIGSTOP)
        try:
            with cluster.client_of([name for name in NAMES if name != node]) as others:
                cluster.wait_until(lambda: has_ended(others, submit.key), 40.0, "the task done elsewhere")
        finally:
            for pid in machine:
                with contextlib.suppress(ProcessLookupError):  # the node woke first and has killed its workers
                    os.kill(pid, signal.SIGCONT)

        # Then the worker exits before its effect
        assert held.await_gone(5.0)
    assert cluster.effects(submit.join()) == 1


def test_no_effect_came_late(cluster: Cluster, played: Played) -> None:
    """No paused node or orphaned worker had an effect after its cell ended."""
    later = {key: cluster.effects(key) for key in played}
    assert {
        key: (cell.name, later[key]) for key, (cell, before) in played.items() if later[key] != before.effects
    } == {}
