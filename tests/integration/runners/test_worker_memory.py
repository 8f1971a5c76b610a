"""A worker that exceeds the memory limit is killed, its task gets the reason, and everything else keeps running."""

from __future__ import annotations

import queue
import re
import subprocess
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from quorate import Executor, TaskDead, TaskDied
from quorate.executor import ExecutorError, HandlerLoadError, Outcome, Status, Task, encode_arguments
from quorate.executor.retries import is_shared
from tests.clusters import Clusters
from tests.commands import QUORATE
from tests.contracts.runners.compiled import java_source
from tests.integration.runners import hungry_handlers
from tests.integration.runners.hungry_handlers import devour, devour_in_subprocess, reserve, share_with_forks
from tests.integration.standalone_executor.executor_harness import ExecutorHarness
from tests.waiting import until_exists

pytestmark = [pytest.mark.timeout(120), pytest.mark.slow]

LIMIT_MB = 200
WITHIN_S = 50.0
REASON = rf"killed for using \d+ MB of memory, above the worker memory limit of {LIMIT_MB} MB"


@pytest.fixture(scope="module")
def executor() -> Iterator[Executor]:
    limited = Executor([hungry_handlers.__name__], workers=1, worker_memory_mb=LIMIT_MB)
    limited.start()
    yield limited
    limited.stop(0.0)


def test_a_task_that_exceeds_the_limit_dies_with_the_reason(executor: Executor) -> None:
    for hungry in (devour, devour_in_subprocess):
        with pytest.raises(TaskDied, match=REASON):
            executor.submit(hungry, 2 * LIMIT_MB).result(WITHIN_S)


def test_reserved_address_space_and_thread_stacks_do_not_count(executor: Executor) -> None:
    assert executor.submit(reserve, 5 * LIMIT_MB, 100).result(WITHIN_S) == "1000"


def test_pages_shared_with_forked_children_count_once(executor: Executor) -> None:
    assert executor.submit(share_with_forks, LIMIT_MB // 3, 4).result(WITHIN_S) == LIMIT_MB // 3


def test_a_batch_that_exceeds_the_limit_while_it_is_decoded_fails_as_a_whole() -> None:
    harness = ExecutorHarness([hungry_handlers.__name__], worker_memory_mb=LIMIT_MB // 2)
    try:
        seqs = harness.offer_many("insert", [("row",)] * 4 + [([[]] * 800_000,)] * 8)
        faults = [harness.outcome(seq).fault for seq in seqs]
    finally:
        harness.executor.stop(0.0)
    assert all(fault is not None and is_shared(fault) for fault in faults)


def test_a_jvm_runs_with_a_larger_heap_than_the_limit() -> None:
    source, ended = replace(java_source(), options=(("-Xmx2g", ""), ("-Xms1g", ""))), queue.SimpleQueue[list[Outcome]]()
    with Executor(sources=[source], workers=1, worker_memory_mb=LIMIT_MB, on_outcomes=ended.put) as jvm:
        jvm.start(WITHIN_S)
        jvm.offer([Task(seq=1, key=1, attempt=1, handler="echo", arguments=encode_arguments((7,), {}))])
        assert [one.status for one in ended.get(timeout=WITHIN_S)] == [Status.DONE]


def test_a_limit_below_what_the_imports_need_is_reported_at_startup(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "large_model.py").write_text("import time\nMODEL = b'x' * 400_000_000\ntime.sleep(60)\n")
    monkeypatch.syspath_prepend(tmp_path)
    with pytest.raises(HandlerLoadError, match=REASON):
        Executor(["large_model"], workers=1, worker_memory_mb=LIMIT_MB).start(WITHIN_S)
    words = ["worker", "--node", "127.0.0.1:1", "--handlers", "large_model", "--worker-memory-mb", str(LIMIT_MB)]
    ended = subprocess.run(
        [QUORATE, *words], cwd=tmp_path, capture_output=True, text=True, timeout=WITHIN_S, check=False
    )
    assert re.search(REASON, ended.stderr.splitlines()[-1])
    with pytest.raises(ExecutorError, match="worker_memory_mb is 0"):
        Executor(worker_memory_mb=0)


def test_the_node_and_its_other_tasks_survive(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, clusters: Clusters
) -> None:
    monkeypatch.setenv("QUORATE_WORKER_MEMORY_MB", str(LIMIT_MB))
    cluster = clusters.start(1, (hungry_handlers.__name__,))
    client = cluster.client
    # Given a running task
    other = client.submit("wait_for", str(tmp_path / "go"))
    until_exists(tmp_path / "go.started")
    before = client.nodes()[0]
    # When another task exceeds the limit
    with pytest.raises(TaskDead) as failed:
        client.submit("devour", 2 * LIMIT_MB).result(timeout_s=WITHIN_S)
    # Then
    assert re.search(REASON, str(failed.value))
    (tmp_path / "go").touch()
    assert other.result(timeout_s=WITHIN_S) in before.worker_pids
    assert client.nodes()[0].pid == before.pid
