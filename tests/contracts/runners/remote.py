"""Runners that come by themselves: workers in Java and Go, each a program of its own that connects to the harness's executor.

A worker that dies is started again, as whatever looks after services does.
"""

from __future__ import annotations

import functools
import os
import shutil
import subprocess
import tempfile
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from pathlib import Path
from types import MappingProxyType

import pytest

from bench.harness.compilers import CompilerMissing, compiled_java
from quorate.cluster.local.file_lock import exclusive_lock
from quorate.consensus import TlsFiles, make_authority, make_node_certificate, make_worker_certificate
from quorate.executor.rpc import Access
from quorate.executor.running.languages.java import API_JAR
from tests.contracts.runners.harness import RunnerHarness
from tests.waiting import until

ROOT = Path(__file__).parents[3]
HERE = Path(__file__).parent
NODE = "127.0.0.1:7400"  # as its certificate names it
SLOTS = "8"
RETURN_S = 2.5  # a worker that crashed is not waited for as long as a real one; leases last no longer than this
BUILD_S = 300.0  # the first time, with everything still to be fetched

API = ("-DgroupId=io.quorate", "-DartifactId=quorate", "-Dversion=1.0.0", "-Dpackaging=jar")

_BUILDING = threading.Lock()

Command = Sequence[object]


def remote(command: Callable[[], Command]) -> Callable[[Path], AbstractContextManager[RunnerHarness]]:
    """A harness with one worker, which shows a certificate. `command`: how it is started, with NODE for the node's address."""

    @contextmanager
    def start(folder: Path) -> Iterator[RunnerHarness]:
        begin = list(map(str, command()))
        make_authority(folder)
        make_node_certificate(folder, NODE)
        make_worker_certificate(folder, "w1")
        node, worker = TlsFiles.of_node(folder, NODE), TlsFiles.of_worker(folder, "w1")
        access = Access(ca=node.ca, certificate=node.certificate, key=node.key)
        shows = {
            "QUORATE_WORKERS_CA": str(worker.ca),
            "QUORATE_WORKERS_CERTIFICATE": str(worker.certificate),
            "QUORATE_WORKERS_KEY": str(worker.key),
            "QUORATE_WORKERS_SLOTS": SLOTS,
        }
        harness = RunnerHarness()
        try:
            address = f"127.0.0.1:{harness.executor.listen('127.0.0.1:0', access, return_s=RETURN_S)}"
            program = [part.replace("NODE", address) for part in begin]
            with kept_alive(program, folder / "worker.log", environment=shows):
                until(lambda: "echo" in harness.executor.handlers, "the worker did not come")
                yield harness
        finally:
            harness.executor.stop(0.0)

    return start


@contextmanager
def kept_alive(
    command: Sequence[str],
    log: Path,
    *,
    pass_fds: Sequence[int] = (),
    environment: Mapping[str, str] = MappingProxyType({}),
) -> Iterator[None]:
    """A program that is started again whenever it ends."""
    ended = threading.Event()
    running: list[subprocess.Popen[bytes]] = []

    def keep() -> None:
        with log.open("ab") as output:
            while not ended.is_set():
                process = subprocess.Popen(
                    command,
                    stdout=output,
                    stderr=output,
                    cwd=ROOT,
                    pass_fds=pass_fds,
                    env={**os.environ, **environment, "PYTHONPATH": str(ROOT)},
                )
                running.append(process)
                if ended.is_set():  # the teardown may have missed this process
                    process.kill()
                process.wait()

    thread = threading.Thread(target=keep, name="keeper")
    thread.start()
    try:
        yield
    finally:
        ended.set()
        if running:
            running[-1].kill()
        thread.join()


GO_FOLDER = functools.cache(partial(tempfile.mkdtemp, prefix="quorate-go-"))


def go_worker() -> Command:
    if shutil.which("go") is None:
        pytest.skip("no Go, so no worker in Go")
    with _BUILDING:
        program = Path(GO_FOLDER()) / "contract"
    _build("go", "build", "-o", program, HERE / "contract.go", folder=ROOT / "examples/go-worker")
    return program, "NODE"


def java_worker() -> Command:
    if shutil.which("mvn") is None:
        pytest.skip("no Maven, so no worker in Java")
    try:
        (handlers,) = compiled_java(HERE / "Contract.java").parts
    except CompilerMissing as missing:
        pytest.skip(str(missing))
    project = ROOT / "examples/java-worker"
    program, built = (
        project / "target/java-worker.jar",
        project / "target/.built",
    )  # Maven may end between its jar and their libraries
    sources = [API_JAR, project / "pom.xml", ROOT / "executor/rpc/workers.proto", *project.glob("src/**/*.java")]
    built.parent.mkdir(exist_ok=True)
    with exclusive_lock(built.with_name(".lock"), 2 * BUILD_S):  # all pytest processes build in this folder
        if not built.exists() or built.stat().st_mtime < max(source.stat().st_mtime for source in sources):
            _build("mvn", "-q", "-B", "install:install-file", f"-Dfile={API_JAR}", *API, folder=project)
            _build("mvn", "-q", "-B", "package", folder=project)
            built.touch()
    return "java", "-XX:TieredStopAtLevel=1", "-jar", program, "NODE", handlers


def _build(*command: object, folder: Path) -> None:
    with _BUILDING:  # slow and quick cases begin at the same time
        trouble = _trouble(tuple(map(str, command)), folder)
    assert not trouble, trouble


@functools.cache
def _trouble(command: tuple[str, ...], folder: Path) -> str:
    """What the build said if it failed: it is not tried again for each case."""
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=BUILD_S, check=False)
    return "" if done.returncode == 0 else done.stdout + done.stderr
