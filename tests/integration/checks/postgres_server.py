"""A real PostgreSQL server for tests, with its own data directory and a Unix socket instead of a port.

PostgreSQL refuses to run as root, so under root it runs as "nobody". An installation that this user cannot read, such
as one in root's home directory, is copied first.
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Any

NOBODY = 65534
DEBIAN = Path("/usr/lib/postgresql")  # a folder for each major version there, none of them on the PATH
START_S = 30.0


class PostgresMissing(Exception):
    """There is no PostgreSQL on this machine; the text says what to install."""


def binaries() -> Path:
    """Return the folder with `initdb` and `postgres`, from the PATH or else Debian's newest. Raises PostgresMissing."""
    found = shutil.which("postgres")
    versions = [folder for folder in DEBIAN.glob("*") if folder.name.isdecimal()]
    newest_first = sorted(versions, key=lambda folder: int(folder.name), reverse=True)
    for place in [*([Path(found).resolve().parent] if found else []), *(folder / "bin" for folder in newest_first)]:
        if (place / "initdb").exists() and (place / "postgres").exists():
            return place
    raise PostgresMissing("no PostgreSQL: install Debian's package `postgresql`, or put another `postgres` on the PATH")


class PostgresServer:
    """One server; `start` and `stop` as often as a test likes, `remove` at the end.

    For a benchmark, its files can be in `parent`, it can listen on a loopback `port`, and it can flush commits to disk.
    """

    def __init__(self, *, parent: Path | None = None, port: int = 0, is_durable: bool = False) -> None:
        self.folder = Path(tempfile.mkdtemp(prefix="quorate-pg-", dir=parent))  # short, as a socket's path must be
        self._port, self._is_durable = port, is_durable
        self._options: dict[str, Any] = {"cwd": self.folder, "env": {"PATH": os.defpath, "LC_ALL": "C"}}
        if os.geteuid() == 0:
            os.chown(self.folder, NOBODY, NOBODY)
            self._options |= {"user": NOBODY, "group": NOBODY, "extra_groups": []}
        self._bin = self._runnable(binaries())
        self._process: subprocess.Popen[bytes] | None = None

    def _runnable(self, folder: Path) -> Path:
        try:
            subprocess.run([folder / "postgres", "--version"], check=True, stdout=subprocess.DEVNULL, **self._options)
        except PermissionError:
            shutil.copytree(folder.parent, self.folder / "installed", symlinks=True)
            return self.folder / "installed" / folder.name
        return folder

    def _call(self, program: str, *arguments: str) -> None:
        done = subprocess.run(
            [self._bin / program, *arguments], capture_output=True, text=True, timeout=60, check=False, **self._options
        )
        assert done.returncode == 0, done.stderr

    @property
    def dsn(self) -> str:
        address = f"host=127.0.0.1 port={self._port}" if self._port else f"host={self.folder}"
        return f"{address} user=quorate dbname=postgres connect_timeout=5"

    def start(self) -> None:
        if not (self.folder / "data").exists():
            self._call("initdb", "-D", "data", "-U", "quorate", "-A", "trust", "-N", "-E", "UTF8", "--locale=C")
        with (self.folder / "log").open("ab") as log:
            self._process = subprocess.Popen(
                [
                    self._bin / "postgres",
                    "-D",
                    "data",
                    "-k",
                    str(self.folder),
                    "-c",
                    "listen_addresses=127.0.0.1" if self._port else "listen_addresses=",
                    "-c",
                    "fsync=on" if self._is_durable else "fsync=off",
                    *(["-p", str(self._port)] if self._port else []),
                ],
                stderr=log,
                stdout=log,
                **self._options,
            )
        end_s = time.monotonic() + START_S
        while subprocess.run([self._bin / "pg_isready", "-q", "-d", self.dsn], check=False, **self._options).returncode:
            log_so_far = (self.folder / "log").read_text()[-2000:]
            assert self._process.poll() is None, log_so_far
            assert time.monotonic() < end_s, log_so_far

    def stop(self) -> None:
        """Stop the server immediately, dropping all connections."""
        if self._process is not None:
            self._process.send_signal(signal.SIGQUIT)
            self._process.wait(20)
            self._process = None

    def remove(self) -> None:
        self.stop()
        shutil.rmtree(self.folder, ignore_errors=True)
