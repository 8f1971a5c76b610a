"""The same task module has the same outcomes in a real Celery worker, on a real node, and in the in-memory cluster."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from quorate.cluster.local.cluster_file import read_state
from quorate.cluster.local.local_cluster import LocalCluster
from quorate.testing import in_memory
from tests.integration.celery_apps.celery_scenarios import NEED_A_NODE, SCENARIOS, celery_worker, write_module
from tests.shared_broker import new_prefix

pytestmark = [pytest.mark.timeout(300), pytest.mark.filterwarnings("ignore:update_state"), pytest.mark.slow]


@pytest.fixture(scope="module")
def under_celery(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Any]:
    with celery_worker(tmp_path_factory.mktemp("celery")) as tasks:
        yield tasks


@pytest.fixture(scope="module")
def under_quorate(tmp_path_factory: pytest.TempPathFactory) -> Any:
    return write_module(tmp_path_factory.mktemp("quorate"), "quorate.celery")


@pytest.fixture(scope="module")
def on_a_node(under_quorate: Any, tmp_path_factory: pytest.TempPathFactory, kafka: str) -> Iterator[Any]:
    folder = tmp_path_factory.mktemp("node")
    cluster = LocalCluster(
        folder,
        1,
        (under_quorate.__name__,),
        kafka=kafka,
        prefix=new_prefix(),
        environment=lambda _: {"QUORATE_API": read_state(folder)["nodes"][0]["api"]},  # tasks submit tasks
    )
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTHONPATH", str(Path(under_quorate.__file__).parent), prepend=":")
        try:
            (node,) = cluster.up()["nodes"]
            under_quorate.app.conf.broker_url = f"quorate://{node['api']}"
            yield under_quorate
        finally:
            under_quorate.app.close()
            under_quorate.app.conf.broker_url = None
            cluster.down()


@pytest.mark.parametrize("name", SCENARIOS)
def test_in_a_celery_worker(under_celery: Any, name: str, tmp_path: Path) -> None:
    assert SCENARIOS[name].play(under_celery, str(tmp_path)) == SCENARIOS[name].expected


@pytest.mark.parametrize("name", [name for name in SCENARIOS if name not in NEED_A_NODE])
def test_in_memory(under_quorate: Any, name: str, tmp_path: Path) -> None:
    with in_memory(at_once=True):
        assert SCENARIOS[name].play(under_quorate, str(tmp_path)) == SCENARIOS[name].expected


@pytest.mark.parametrize("name", SCENARIOS)
def test_on_a_node(on_a_node: Any, name: str, tmp_path: Path) -> None:
    assert SCENARIOS[name].play(on_a_node, str(tmp_path)) == SCENARIOS[name].expected
