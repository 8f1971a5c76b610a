"""Provides a virtual environment and a Redis server for each peer, a task queue that Quorate is compared with.

The environments are installed with pip in the cache directory.

Redis must be installed (Debian's `redis-server`). By default it runs without persistence, which favors the peers.
"""

from __future__ import annotations

import hashlib
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from types import TracebackType

from quorate.cluster.local.free_ports import free_ports
from quorate.cluster.local.kafka_jars import cache_directory

INSTALL_WITHIN_S = 300.0
START_WITHIN_S = 15.0
STOP_WITHIN_S = 10.0
POLL_INTERVAL_S = 0.02


class PeerMissing(Exception):
    """A peer cannot be measured on this machine. The message says why."""


def environment(name: str, requirements: Sequence[str]) -> Path:
    """Return the `bin` directory of an environment with these packages, created on first use. Raises `PeerMissing`."""
    tag = hashlib.sha256("\n".join(requirements).encode()).hexdigest()[:8]
    directory = cache_directory() / "peers" / f"{name}-{tag}"
    if (directory / "installed").exists():
        return directory / "bin"
    print(f"installing {', '.join(requirements)} into {directory}", file=sys.stderr)
    shutil.rmtree(directory, ignore_errors=True)
    pip = [str(directory / "bin" / "python"), "-m", "pip", "install", "--quiet", "--disable-pip-version-check"]
    try:
        for command in ([sys.executable, "-m", "venv", str(directory)], [*pip, *requirements]):
            subprocess.run(command, check=True, capture_output=True, text=True, timeout=INSTALL_WITHIN_S)
    except (OSError, subprocess.SubprocessError) as error:
        output = getattr(error, "stderr", "") or str(error)
        raise PeerMissing(
            f"{', '.join(requirements)} could not be installed: {output.strip().splitlines()[-1][:200]}"
        ) from None
    (directory / "installed").touch()
    return directory / "bin"


def redis_server() -> Path:
    """Return the path of `redis-server`. Raises `PeerMissing`."""
    found = shutil.which("redis-server")
    if found is None:
        raise PeerMissing("there is no redis-server on the PATH: apt-get install redis-server")
    return Path(found)


class Redis:
    """A context manager that runs a private Redis server and yields its URL."""

    def __init__(self, directory: Path, *, flushes: bool = False) -> None:
        self._directory, self._flushes = directory, flushes
        [self._port] = free_ports(1)
        self._child: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> str:
        arguments = ["--port", str(self._port), "--bind", "127.0.0.1", "--save", ""]
        arguments += ["--appendonly", "yes" if self._flushes else "no", "--appendfsync", "always"]
        with (self._directory / "redis.log").open("ab") as log:
            self._child = subprocess.Popen(
                [str(redis_server()), *arguments], cwd=self._directory, stdout=log, stderr=log
            )
        deadline = time.monotonic() + START_WITHIN_S
        while True:
            try:
                socket.create_connection(("127.0.0.1", self._port), timeout=1.0).close()
                return f"redis://127.0.0.1:{self._port}/0"
            except OSError:
                if time.monotonic() > deadline or self._child.poll() is not None:
                    self.__exit__(None, None, None)
                    raise PeerMissing("the Redis server did not start") from None
            time.sleep(POLL_INTERVAL_S)

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._child is not None:
            self._child.terminate()
            try:
                self._child.wait(STOP_WITHIN_S)
            except subprocess.TimeoutExpired:
                self._child.kill()
                self._child.wait()
