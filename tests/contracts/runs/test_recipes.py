"""The recipes in `examples/README.md` work as written."""

import re
import sqlite3
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry
from prometheus_client.multiprocess import MultiProcessCollector

from quorate.executor import Status
from tests.integration.standalone_executor.executor_harness import ExecutorHarness

PAGE = Path(__file__).parents[3] / "examples/README.md"
HANDLERS = """
from sqlalchemy import text

@handler(concurrency=1)
def add_row(value, fails):
    Session.execute(text("insert into rows values (:value)"), {"value": value})
    if fails:
        raise ValueError("after the insert")
    Session.commit()

@handler
async def import_in_loop():
    ORDERS.inc()

@handler
def debug():
    breakpoint()
    return 1
"""


@pytest.fixture
def harness(tmp_path, monkeypatch):
    _, sessions, metrics, _ = re.findall(r"```python\n(.*?)```", PAGE.read_text(), re.DOTALL)
    (tmp_path / "recipes.py").write_text(sessions + metrics + HANDLERS)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setenv("DATABASE_URL", f"sqlite:///{tmp_path}/shop.sqlite")
    monkeypatch.setenv("PROMETHEUS_MULTIPROC_DIR", str(tmp_path))
    harness = ExecutorHarness(["recipes"])
    yield harness
    harness.executor.stop(0.0)


def test_a_task_does_not_commit_the_row_of_a_failed_one(harness, tmp_path):
    database = sqlite3.connect(tmp_path / "shop.sqlite")
    database.execute("create table rows (value)")
    assert harness.run("add_row", 1, True).status is Status.FAILED
    harness.value("add_row", 2, False)
    assert database.execute("select * from rows").fetchall() == [(2,)]
    database.close()


def test_a_counter_is_summed_over_the_workers(harness, tmp_path):
    harness.value("import_order")
    harness.value("import_in_loop")
    MultiProcessCollector(registry := CollectorRegistry(), path=str(tmp_path))
    assert registry.get_sample_value("shop_orders_total") == 2


def test_a_breakpoint_fails_the_task_with_a_hint(harness):
    assert "quorate.testing" in harness.run("debug").error
