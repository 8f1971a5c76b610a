"""The node repeats a fork request that a dead fork server left unanswered, so that request must have started no worker.

Otherwise two workers would share one pair of sockets, and the node could not kill the first one.
"""

from __future__ import annotations

import os
import select
import signal
import socket
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import psutil
import pytest

from quorate.executor import Form
from quorate.executor.handlers.source import Source
from quorate.executor.running.runners.fork_server_client import ForkServerClient
from quorate.executor.running.runners.runner_process import RunnerProcess
from quorate.executor.scheduling.pools.instructions import Start
from tests.integration.standalone_executor.executor_harness import is_alive
from tests.waiting import WITHIN_S, until

# Without a handler, the worker would refuse the module and exit.
MODULE = """
from pathlib import Path

from quorate.executor import handler

Path(__file__).with_name("imported").touch()


@handler
def idle():
    pass
"""


@pytest.fixture
def server() -> Iterator[ForkServerClient]:
    with closing(ForkServerClient()) as started:
        yield started


@pytest.fixture
def runner(tmp_path: Path) -> Iterator[RunnerProcess]:
    """Return a runner whose worker creates the file `imported` when it starts."""
    (tmp_path / "announced.py").write_text(MODULE)
    source = Source(name="announced", parts=("announced",), options=(("path", str(tmp_path)),))
    with closing(RunnerProcess(Start(runner=1, source=source, form=Form.PROCESS, slots=1))) as created:
        yield created


def test_a_worker_does_not_start_unless_its_fork_was_reported(
    server: ForkServerClient, runner: RunnerProcess, tmp_path: Path
) -> None:
    server.socket.shutdown(socket.SHUT_RD)  # the fork server fails to send its report, and exits
    runner.ask_for_fork(server)
    until(lambda: not is_alive(server.pid), "the fork server and its children have exited")
    assert not (tmp_path / "imported").exists()


def test_a_report_is_received_even_if_the_fork_server_dies_with_unread_requests(
    server: ForkServerClient, runner: RunnerProcess, tmp_path: Path
) -> None:
    # Given a running worker, whose report the node has not read yet
    runner.ask_for_fork(server)
    until((tmp_path / "imported").exists, "the worker has started")
    assert select.select([server.socket], [], [], WITHIN_S)[0]
    # When the fork server dies without reading the next request
    os.kill(server.pid, signal.SIGSTOP)
    until(lambda: psutil.Process(server.pid).status() == psutil.STATUS_STOPPED, "the fork server is suspended")
    server.last_will(())
    os.kill(server.pid, signal.SIGKILL)
    until(lambda: not is_alive(server.pid), "the fork server has died")
    # Then
    events, is_server_alive = server.receive()
    [((kind, _, pid), pidfds)] = events
    assert (kind, is_server_alive) == ("forked", False)
    runner.forked(pid, pidfds)
    runner.kill_as_crash()
