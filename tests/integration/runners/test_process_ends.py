"""Tests `await_exits`, which waits for processes to exit."""

from __future__ import annotations

import errno
import os
import subprocess

import psutil
import pytest

from quorate.cluster.local.processes import await_exits


def test_await_ends_returns_the_processes_that_are_still_running() -> None:
    with subprocess.Popen(["sleep", "60"]) as stays, subprocess.Popen(["sleep", "0.1"]) as goes:
        processes = [psutil.Process(stays.pid), psutil.Process(goes.pid)]
        assert [process.pid for process in await_exits(processes, 2.0)] == [stays.pid]
        stays.kill()
        assert await_exits(processes, 20.0) == []


def test_await_ends_tolerates_a_process_that_is_being_reaped(monkeypatch: pytest.MonkeyPatch) -> None:
    """Since Linux 6.15, `pidfd_open` briefly fails with ENOENT for such a process."""
    really = os.pidfd_open
    answers = [FileNotFoundError(errno.ENOENT, "No such file or directory")]

    def pidfd_open(pid: int, flags: int = 0) -> int:
        if answers:
            raise answers.pop()
        return really(pid, flags)

    with subprocess.Popen(["sleep", "0.1"]) as goes:
        process = psutil.Process(goes.pid)
        monkeypatch.setattr(os, "pidfd_open", pidfd_open)
        assert await_exits([process], 20.0) == []
    assert answers == []
