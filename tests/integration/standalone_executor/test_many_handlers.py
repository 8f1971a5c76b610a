"""An executor with 10,000 handlers, in its own processes and in a remote worker."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from quorate.executor.handlers.source import PRELOAD, of_modules
from quorate.executor.rpc import workers_pb2 as pb
from tests.integration.remote_workers.raw_worker import RawWorker
from tests.integration.standalone_executor.executor_harness import ExecutorHarness
from tests.waiting import until

pytestmark = [pytest.mark.timeout(120), pytest.mark.slow]

HANDLERS = """
from quorate.executor import handler, on_worker_start

def declare(number):
    handler(name=f"h{number}", max_rate=1000)(lambda: number)

for number in range(COUNT): declare(number)
"""


@pytest.fixture(autouse=True)
def _modules(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "many.py").write_text(HANDLERS.replace("COUNT", "10_000"))
    (tmp_path / "late.py").write_text(HANDLERS.replace("COUNT", "1") + "on_worker_start(lambda: declare(7))")
    monkeypatch.syspath_prepend(tmp_path)


@pytest.mark.parametrize(("module", "count", "last"), [("many", 10_000, 9_999), ("late", 2, 7)])
def test_forked_workers_declare_all_handlers_including_those_of_start_hooks(module: str, count: int, last: int) -> None:
    harness = ExecutorHarness((), sources=[replace(of_modules((module,)), options=(PRELOAD,))])
    with harness.executor:
        assert len(harness.executor.handlers) == count
        assert harness.value(f"h{last}") == last


def test_a_remote_worker_may_have_ten_thousand_handlers() -> None:
    harness = ExecutorHarness(())
    with harness.executor:
        port = harness.executor.listen("127.0.0.1:0")
        worker = RawWorker(port, handlers=tuple(pb.HandlerTerms(name=f"h{number}") for number in range(10_000)))
        until(lambda: "h9999" in harness.executor.handlers, "the worker did not connect")
        harness.offer("h9999")
        assert worker.task().handler == "h9999"
        worker.end(worker.task().number)
        worker.hang_up()
