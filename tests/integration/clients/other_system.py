"""Simulates macOS or Windows in this interpreter, and then uses Quorate as a developer would there.

Usage: `python -m tests.integration.clients.other_system win32 FOLDER`. Platform-specific names are removed before
Quorate is imported. Third-party libraries are imported first, because they have their own builds for these systems.
"""

from __future__ import annotations

import asyncio
import builtins
import contextlib
import io
import os
import select
import selectors
import signal
import socket
import ssl  # noqa: F401
import subprocess  # noqa: F401
import sys
import urllib.request  # noqa: F401
import zoneinfo  # noqa: F401
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import confluent_kafka  # noqa: F401
import cronsim  # noqa: F401 - they choose their own parts by the system, when they are imported
import google.protobuf.message_factory  # noqa: F401
import msgpack  # noqa: F401
import psutil  # noqa: F401
import pyroaring  # noqa: F401
import pysyncobj  # noqa: F401
import rich.progress  # noqa: F401
from typer.testing import CliRunner

from tests.integration.clients.memory_server import served

LINUX_ONLY: dict[Any, tuple[str, ...]] = {
    os: (
        "memfd_create eventfd eventfd_read eventfd_write pidfd_open sched_getaffinity sched_setaffinity pipe2 "
        "EFD_CLOEXEC EFD_NONBLOCK MFD_CLOEXEC fdatasync posix_fadvise posix_fallocate O_TMPFILE splice copy_file_range"
    ),
    signal: "pidfd_send_signal",
    select: "epoll EPOLLIN EPOLLOUT",
    socket: "SOCK_CLOEXEC SOCK_NONBLOCK SO_PEERCRED",
}
POSIX_ONLY: dict[Any, tuple[str, ...]] = {
    os: (
        "fork forkpty register_at_fork getpgid getpgrp setsid setpgid killpg getuid geteuid getgid getegid uname pread pwrite "
        "mkfifo chown lchown fchown nice wait waitid wait3 wait4 WNOHANG O_CLOEXEC O_DIRECTORY O_NONBLOCK O_SYNC sysconf "
        "getloadavg statvfs sendfile set_blocking fchmod"
    ),
    signal: (
        "SIGALRM SIGKILL SIGUSR1 SIGUSR2 SIGHUP SIGCHLD SIGSTOP SIGCONT setitimer getitimer ITIMER_REAL alarm pause "
        "pthread_kill pthread_sigmask sigwait siginterrupt"
    ),
    select: "poll POLLIN POLLOUT",
    socket: "AF_UNIX",
}
POSIX_MODULES = frozenset(["fcntl", "resource", "termios", "tty", "pty", "pwd", "grp", "syslog", "readline"])


class _Hidden:
    """An import hook for `sys.meta_path` that hides the POSIX-only modules."""

    @staticmethod
    def find_spec(name: str, path: object = None, target: object = None) -> None:
        if name in POSIX_MODULES:
            raise ModuleNotFoundError(f"No module named {name!r}", name=name)


def pretend(system: str) -> None:
    assert not [name for name in sys.modules if name.startswith("quorate.")]
    family, pair = socket.AF_UNIX, socket.socketpair
    setattr(socket, "socketpair", lambda: pair(family))  # noqa: B010 - for asyncio's own use, as everywhere
    setattr(selectors, "DefaultSelector", selectors.SelectSelector)  # noqa: B010
    hidden = [LINUX_ONLY, POSIX_ONLY] if system == "win32" else [LINUX_ONLY]
    for names in hidden:
        for module, words in names.items():
            for name in words.split():
                if hasattr(module, name):
                    delattr(module, name)
    if system == "win32":
        for name in POSIX_MODULES:
            sys.modules.pop(name, None)
        sys.meta_path.insert(0, _Hidden)  # type: ignore[arg-type]
    for module, name in ((builtins, "open"), (os, "open")):
        setattr(module, name, _without_proc(getattr(module, name)))
    sys.platform = system


def _without_proc(real: Any) -> Any:
    def open_(path: Any, *args: Any, **kwargs: Any) -> Any:
        if str(path).startswith(("/proc", "/sys")):
            raise FileNotFoundError(2, "there is no such file on this system", path)
        return real(path, *args, **kwargs)

    return open_


def main(words: Sequence[str]) -> None:
    """Use the portable features, and print the errors of the features that need Linux."""
    system, folder = words
    pretend(system)

    import quorate
    from quorate import AsyncClient, Client, Context, NodeSettings, TaskState, checks, handler, testing
    from quorate.cluster.cli import entry
    from quorate.cluster.cli.main import app
    from quorate.cluster.testing.memory_cluster import MemoryCluster
    from quorate.executor.handlers.registry import registered

    @handler(timeout_s=5.0)
    def add(a: int, b: int) -> int:
        return a + b

    @handler
    async def double(number: int) -> int:
        return 2 * number

    for name in quorate.__all__:  # none of them needs Linux to be imported
        assert getattr(quorate, name) is not None

    report = checks.file(Path(folder).resolve() / "{key}.csv")

    @handler(guarantee="exactly-once", check=report)
    def write_report(text: str, context: Context) -> None:
        report.write(context, text.encode())
        raise ConnectionError("nobody heard that it is written")

    assert testing.run(add, 2, 3).value == 5
    with testing.in_memory(at_once=True) as memory, Client() as client:
        assert client.submit(add, 2, 3).result() == 5
        assert client.submit("double", 2).result() == 4
        assert client.submit(write_report, "1;2").result() is None
        client.schedules.add("daily", "double", [1], cron="@daily", zone="Europe/Berlin")
        memory.advance(86_400)
        assert len(memory.submitted) == 4

        async def session() -> object:
            async with AsyncClient() as awaited:
                return await (await awaited.submit(add, 1, 1)).result()

        assert asyncio.run(session()) == 2

    cluster = MemoryCluster({"add": registered()["add"].declaration}, now_ms=lambda: 0)
    with served(cluster) as address, Client(address) as client:
        assert client.submit(add, 2, 3).status().state is TaskState.WAITING
        submit = CliRunner().invoke(app, ["submit", "add", "--args", "[2, 3]", "--api", address])
        assert submit.exit_code == 0, submit.output
    assert len(cluster.submitted) == 2

    sys.argv = ["quorate", "--version"]
    with contextlib.redirect_stdout(io.StringIO()) as version, contextlib.suppress(SystemExit):
        entry.main()
    assert version.getvalue().startswith("quorate ")

    nobody = NodeSettings(listen="", kafka="", data_dir=Path())
    for use in (quorate.Executor, lambda: quorate.Node(nobody)):
        try:
            use()
        except Exception as error:
            print(f"{type(error).__name__}: {error}")


if __name__ == "__main__":
    main(sys.argv[1:])
