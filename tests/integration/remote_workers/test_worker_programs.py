"""Remote workers in Java and Go shut down gracefully, and the Go example builds and runs."""

from __future__ import annotations

import hashlib
import os
import shutil
import signal
import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import pytest

from quorate.executor import Status
from tests.contracts.runners.remote import BUILD_S, Command, go_worker, java_worker
from tests.integration.standalone_executor.executor_harness import ExecutorHarness
from tests.waiting import until, until_exists

# The first build downloads many dependencies.
pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]

ROOT = Path(__file__).parents[3]
LEAVES_S = 20.0


@contextmanager
def working(harness: ExecutorHarness, command: Sequence[object], handler: str) -> Iterator[subprocess.Popen[bytes]]:
    """Start a worker, and wait until the executor knows `handler`."""
    node = f"127.0.0.1:{harness.executor.listen('127.0.0.1:0')}"
    program = [str(part).replace("NODE", node) for part in command]
    with subprocess.Popen(program, cwd=ROOT, env={**os.environ, "PYTHONPATH": str(ROOT)}) as worker:
        try:
            until(lambda: handler in harness.executor.handlers, "the worker did not come")
            yield worker
        finally:
            worker.kill()


@pytest.fixture
def harness() -> Iterator[ExecutorHarness]:
    harness = ExecutorHarness(())
    yield harness
    harness.executor.stop(0.0)


@pytest.mark.parametrize("command", [java_worker, go_worker])
def test_a_worker_finishes_its_running_task_after_sigterm(
    harness: ExecutorHarness, command: Callable[[], Command], tmp_path: Path
) -> None:
    with working(harness, command(), "wait") as worker:
        seq = harness.offer("wait", str(tmp_path / "started"), str(tmp_path / "go"))
        until_exists(tmp_path / "started")
        worker.send_signal(signal.SIGTERM)
        (tmp_path / "go").touch()
        assert harness.outcome(seq).status is Status.DONE
        assert worker.wait(LEAVES_S) in (0, 128 + signal.SIGTERM)  # the JVM's exit status includes the signal


def test_the_example_in_go_is_built_with_its_own_tools_and_runs(harness: ExecutorHarness, tmp_path: Path) -> None:
    if shutil.which("go") is None:
        pytest.skip("no Go, so no worker in Go")
    for command in (["go", "test", "./..."], ["go", "build", "-o", str(tmp_path / "shop"), "./cmd/shop"]):
        done = subprocess.run(
            command, cwd=ROOT / "examples/go-worker", capture_output=True, timeout=BUILD_S, check=False
        )
        assert done.returncode == 0, done.stdout + done.stderr
    (tmp_path / "file").write_bytes(b"some bytes")
    with working(harness, [tmp_path / "shop", "NODE"], "checksum"):
        found = harness.value("checksum", str(tmp_path / "file"))
        assert found == {"sha256": hashlib.sha256(b"some bytes").hexdigest(), "bytes": 10}
        missing = harness.run("checksum", str(tmp_path / "nothing"))
        assert missing.fault is not None
        assert missing.fault.is_final
