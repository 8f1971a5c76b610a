"""Editing the handlers of a local cluster: `handlers reload`, `up --reload`, and never running older code silently."""

from __future__ import annotations

import os
import py_compile
import signal
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from quorate import Client, Executor, TaskDead
from quorate.cluster.cli.outcome import EXIT_FAILED
from quorate.cluster.local.cluster_file import api_addresses
from quorate.executor.engine.source_versions import RUNS
from tests import commands
from tests.shared_broker import delete_topics, unique_prefix
from tests.waiting import until

pytestmark = [pytest.mark.timeout(240), pytest.mark.slow]

WITHIN_S = 90.0
STALE_API = {"QUORATE_API": "127.0.0.1:1"}  # left over from another cluster
COMMAND = (sys.executable, "-m", "quorate.cluster.cli.main")
SHOP = """
from dataclasses import dataclass
from quorate import Client, handler

@dataclass
class Order:
    number: int

@handler(retry=None)
def answer():
    return {answer}

@handler(convert=True)
def parent(order: Order):
    with Client() as client:
        return client.submit(child, order).result(60)

@handler
def child(order: Order):
    return order.number
"""
# The import announces itself, and then waits until the test deletes the file.
HELD = """
import os, time
open("importing", "w").close()
while os.path.exists("hold"): time.sleep(0.01)
"""


@dataclass
class Project:
    folder: Path
    client: Client

    def save(self, answer: str, more: str = "") -> None:
        (self.folder / "shop.py").write_text(SHOP.format(answer=answer) + more)

    def answer(self) -> object:
        return self.client.submit("answer").result(WITHIN_S)

    def reload(self, *words: str) -> subprocess.CompletedProcess[str]:
        first = api_addresses(self.folder / "cluster").partition(",")[0]
        return commands.run("handlers", "reload", "--api", first, *words, cwd=self.folder, env=os.environ | STALE_API)


@pytest.fixture(scope="module")
def project(kafka: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Project]:
    folder = tmp_path_factory.mktemp("project")
    (folder / "shop.py").write_text(SHOP.format(answer=0))
    prefix = unique_prefix()
    options = ("--nodes", "2", "--handlers", "shop", "--kafka", kafka, "--prefix", prefix)
    try:
        started = commands.run("up", "--dir", "cluster", *options, cwd=folder, env=os.environ | STALE_API)
        assert started.returncode == 0, started.stderr
        with Client(api_addresses(folder / "cluster")) as client:
            yield Project(folder, client)
    finally:
        commands.run("down", "--dir", "cluster", cwd=folder, env=os.environ | STALE_API)
        delete_topics(kafka, prefix)


def test_a_handler_submits_to_its_own_cluster_and_json_becomes_a_dataclass(project: Project) -> None:
    key = commands.run(
        "submit",
        "parent",
        "--args",
        '[{"number": 7}]',
        "--dir",
        "cluster",
        cwd=project.folder,
        env=os.environ | STALE_API,
    ).stdout
    assert project.client.result(int(key), WITHIN_S) == 7


def test_a_reload_fails_on_a_syntax_error_and_otherwise_waits_for_every_node(project: Project) -> None:
    before = project.answer()
    project.save("1 +")
    failed = project.reload()
    assert failed.returncode == EXIT_FAILED
    assert "the new code is not live on node1, node2" in failed.stderr
    assert f"SyntaxError: invalid syntax (at {project.folder / 'shop.py'}:11)" in failed.stderr
    assert project.answer() == before

    project.save("'fixed'")
    done = project.reload()
    assert (done.returncode, done.stdout) == (0, "the new code is live on node1, node2\n"), done.stderr
    sources = [view.sources[0] for view in project.client.handlers()]
    assert [(one.version == one.newest, one.state, one.why) for one in sources] == [(True, "ready", "")] * 2
    assert project.answer() == "fixed"


def test_a_reload_during_another_one_loads_the_later_save(project: Project) -> None:
    (project.folder / "hold").touch()
    project.save("'earlier'", HELD)
    try:
        assert "reloading on node1, node2" in project.reload("--no-wait").stdout
        until((project.folder / "importing").exists, "no worker imports the module", WITHIN_S)
        project.save("'later'")
        assert project.reload("--timeout", "60s").returncode == 0
    finally:
        (project.folder / "hold").unlink()
    assert project.answer() == "later"


def test_code_whose_tasks_fail_is_not_rolled_back(project: Project) -> None:
    project.save("1 / 0")
    assert project.reload().returncode == 0
    for handle in [project.client.submit("answer") for _ in range(4 * RUNS)]:
        with pytest.raises(TaskDead, match="ZeroDivisionError"):
            handle.result(WITHIN_S)
    assert [view.sources[0].why for view in project.client.handlers()] == ["", ""]


def test_up_in_another_checkout_does_not_pretend_to_run_its_code(project: Project, tmp_path: Path) -> None:
    (tmp_path / "shop.py").write_text(SHOP.format(answer="'other'"))
    refused = commands.run(
        "up", "--dir", str(project.folder / "cluster"), "--handlers", "shop", cwd=tmp_path, env=os.environ | STALE_API
    )
    assert refused.returncode == EXIT_FAILED
    assert f"already running with the handlers shop from {project.folder}" in refused.stderr


def test_up_with_reload_follows_every_save_and_recovers_from_a_syntax_error(project: Project, tmp_path: Path) -> None:
    log = tmp_path / "log"

    def await_lines(text: str, count: int) -> None:
        until(lambda: log.read_text().count(text) >= count, f"{text!r} was not printed", WITHIN_S)

    project.save("'saved before'")
    with log.open("w") as output:
        watching = subprocess.Popen(
            [*COMMAND, "up", "--dir", "cluster", "--reload"],
            cwd=project.folder,
            stdout=output,
            stderr=output,
            preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),  # as from a terminal
        )
    try:
        await_lines("the new code is live", 1)
        assert project.answer() == "saved before"
        project.save("1 +")
        await_lines("SyntaxError", 1)
        project.save("'recovered'")
        await_lines("the new code is live", 2)
        watching.send_signal(signal.SIGINT)
        assert watching.wait(WITHIN_S) == 0
        assert project.answer() == "recovered"
    finally:
        watching.kill()
        watching.wait()
        print(log.read_text())


def test_a_worker_does_not_run_the_bytecode_of_an_earlier_save_in_the_same_second(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    source, second_ns = tmp_path / "quick_saves.py", 1_700_000_000 * 10**9
    text = "from quorate import handler\nhandler(name='saved_{}')(lambda: None)\n"
    source.write_text(text.format(1))
    os.utime(source, ns=(second_ns, second_ns))
    bytecode = py_compile.compile(str(source), invalidation_mode=py_compile.PycInvalidationMode.TIMESTAMP)
    os.utime(str(bytecode), ns=(second_ns, second_ns + 10**8))
    source.write_text(text.format(2))
    os.utime(source, ns=(second_ns, second_ns + 2 * 10**8))
    monkeypatch.syspath_prepend(tmp_path)
    with Executor(["quick_saves"], workers=1) as executor:
        executor.start()
        assert list(executor.handlers) == ["saved_2"]
