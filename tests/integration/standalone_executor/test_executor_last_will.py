"""Tests the last will: a command that the fork server runs once the program has died and all its workers are gone."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import traceback
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from quorate.executor.running.runners.fork_server_client import ForkServerClient
from tests.integration.standalone_executor.executor_harness import ExecutorHarness, is_alive, kill
from tests.waiting import until, until_exists

pytestmark = pytest.mark.timeout(60)

# Records which processes in the file "pids" are still alive. Zombies count as dead.
WILL = """
import os, pathlib, sys
folder = pathlib.Path(sys.argv[1])
def lives(pid):
    try:
        return pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False
left = [pid for pid in (folder / "pids").read_text().split() if lives(pid)]
with open(folder / "executed", "a") as file:
    file.write(f"{sys.argv[2]} {left}\\n")
"""


def will(folder: Path, name: str) -> list[str]:
    return [sys.executable, "-c", WILL, str(folder), name]


class Apart:
    """A forked process that calls `live` and then waits to be killed. `pids` holds what `live` returned."""

    def __init__(self, folder: Path, live: Callable[[], list[int]]) -> None:
        self._is_over = False
        self._pid = os.fork()
        if self._pid == 0:
            try:
                pids = live()
                (folder / "pids.new").write_text(" ".join(str(pid) for pid in (*pids, os.getpid())))
                (folder / "pids.new").rename(folder / "pids")
                signal.pause()
            except BaseException:
                traceback.print_exc()
            finally:
                os._exit(1)
        until_exists(folder / "pids")
        self.pids = [int(pid) for pid in (folder / "pids").read_text().split()[:-1]]

    def end(self) -> None:
        if not self._is_over:
            self._is_over = True
            os.kill(self._pid, signal.SIGKILL)
            os.waitpid(self._pid, 0)


LiveApart = Callable[[Callable[[], list[int]]], Apart]


@pytest.fixture
def live_apart(tmp_path: Path) -> Iterator[LiveApart]:
    with contextlib.ExitStack() as stack:

        def make(live: Callable[[], list[int]]) -> Apart:
            apart = Apart(tmp_path, live)
            stack.callback(apart.end)
            return apart

        yield make


def begin_what_cannot_end_itself(one: ExecutorHarness, folder: Path) -> list[int]:
    """Start one task that ignores interrupts and one that holds the GIL. Return the workers' process IDs."""
    one.offer("deaf", str(folder / "started"), str(folder / "never"))
    one.offer("keep_the_interpreter", str(folder / "started too"))
    until_exists(folder / "started")
    until_exists(folder / "started too")
    return list(one.pids())


def test_last_will_runs_once_after_the_program_and_its_workers_are_dead(
    tmp_path: Path, module: str, live_apart: LiveApart
) -> None:
    def live() -> list[int]:
        one = ExecutorHarness([module], workers=2)
        one.executor.last_will(will(tmp_path, "first"))
        one.executor.last_will(will(tmp_path, "last"))
        return begin_what_cannot_end_itself(one, tmp_path)

    program = live_apart(live)
    assert all(is_alive(pid) for pid in program.pids)
    program.end()
    until_exists(tmp_path / "executed")
    until(lambda: (tmp_path / "executed").read_text(), "it says nothing")
    assert (tmp_path / "executed").read_text() == "last []\n"


def test_last_will_does_not_run_after_a_stop_or_a_withdrawal(tmp_path: Path, module: str) -> None:
    (tmp_path / "pids").touch()
    for withdraw in (False, True):
        one = ExecutorHarness([module])
        one.executor.last_will(will(tmp_path, "stopped"))
        if withdraw:
            one.executor.last_will([])
        fork_server = one.executor.fork_server_pid
        one.executor.stop(0.0)
        assert fork_server is not None
        until(lambda fork_server=fork_server: not is_alive(fork_server), "the fork server is still there")
        assert not (tmp_path / "executed").exists()


def test_a_replacement_fork_server_runs_no_last_will_because_it_cannot_track_earlier_workers(
    tmp_path: Path, module: str, live_apart: LiveApart
) -> None:
    def live() -> list[int]:
        one = ExecutorHarness([module], workers=2)
        one.executor.last_will(will(tmp_path, "never"))
        first = one.executor.fork_server_pid
        assert first is not None
        kill(first)
        until(lambda: one.executor.fork_server_pid not in (first, None), "there is no second fork server")
        one.executor.last_will(will(tmp_path, "never"))
        before = one.pids()
        kill(max(before))
        until(lambda: one.pids() - before, "the second fork server forks none")
        second = one.executor.fork_server_pid
        assert second is not None
        return [*one.pids(), second]

    program = live_apart(live)
    program.end()
    for pid in program.pids:
        until(lambda pid=pid: not is_alive(pid), f"process {pid} is still there")
    assert not (tmp_path / "executed").exists()


def test_last_will_waits_for_the_program_to_exit_even_after_its_socket_closes(
    tmp_path: Path, live_apart: LiveApart
) -> None:
    """A closed socket does not prove that the program is dead."""

    def live() -> list[int]:
        server = ForkServerClient()
        server.last_will(will(tmp_path, "late"))
        server.socket.close()
        return [server.pid]

    program = live_apart(live)
    (fork_server,) = program.pids
    until(lambda: not sockets(fork_server), "it does not let go")
    for _ in range(3):  # gives a fork server that does not wait time to run the will too early
        subprocess.run(will(tmp_path / "elsewhere", "check"), stderr=subprocess.DEVNULL, check=False)
    program.end()
    until(lambda: (tmp_path / "executed").exists() and (tmp_path / "executed").read_text(), "no will")
    # the fork server itself runs the will
    assert (tmp_path / "executed").read_text() == f"late [{str(fork_server)!r}]\n"


def sockets(pid: int) -> list[str]:
    links = []
    for each in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):  # closed meanwhile
            links.append(os.readlink(each))
    return [link for link in links if "socket" in link]
