"""A node process that runs a release from its source, or today's code, over the same directory."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tarfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import psutil

from quorate.cluster.local.file_lock import exclusive_lock
from tests.commands import Command
from tests.waiting import until

RELEASED = Path(__file__).parents[2] / "released"
ROOT = Path(__file__).parents[3]
HANDLERS = Path(__file__).parent / "handlers"
STOP_S = 60.0


def unpack(path: Path, folder: Path) -> None:
    with tarfile.open(path) as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)  # Python 3.11.3 and older have no filters
        archive.extractall(folder)


def unpack_release(release: str, folder: Path) -> Path:
    """Unpack the source of a release into `folder`, and return the folder."""
    unpack(RELEASED / f"{release}-source.tar.xz", folder)
    return folder


def shared_release(release: str) -> Path:
    """Return the source of a release, which all tests share so that it is unpacked and compiled only once."""
    folder = ROOT / "build" / "released" / release
    folder.parent.mkdir(parents=True, exist_ok=True)
    with exclusive_lock(folder.with_name("lock"), STOP_S):
        if not folder.exists():
            unpack_release(release, folder.with_name(f"{release}-partial")).rename(folder)
    return folder


def start_command(version, released, words, log, handlers=HANDLERS):
    """Start a `quorate` command of today's code, or of the release whose source is in `released`."""
    path = ROOT if version == "today" else released
    env = os.environ | {"PYTHONPATH": f"{path}{os.pathsep}{handlers}"}
    if version == "today":
        return Command(*words, log=log, cwd=path, env=env)
    command = [sys.executable, "-m", "quorate.cluster.cli.main"]
    with log.open("ab") as output:
        return subprocess.Popen([*command, *words], cwd=path, env=env, stdout=output, stderr=output)


class VersionedNode:
    """One node. `released` comes from `shared_release`, and `options` are added to its `quorate node` command.

    It loads the handlers of `handlers/rolling.py`, unless `options` names a module in the folder `handlers`.
    With `--workers-listen` among the options, it has no handlers.
    """

    def __init__(
        self, folder: Path, released: Path, listen: str, api: str, options: Sequence[str], handlers: Path = HANDLERS
    ) -> None:
        self._handlers = handlers
        self.name, self.listen, self.api = folder.name, listen, api
        self.data_dir, self._log = folder, folder.with_suffix(".log")
        self.released = released
        self._arguments = ["node", "--name", self.name, "--listen", listen, "--api", api, "--data-dir", str(folder)]
        if "--workers-listen" not in options:
            self._arguments += ["--handlers", "rolling", "--workers", "1"]
        self._arguments += options
        self.todays_options: Sequence[str] = ()
        self._process: subprocess.Popen[bytes] | Command | None = None

    @property
    def is_running(self) -> bool:
        return self._process is not None

    def start(self, version: str = "today", options: Sequence[str] = ()) -> None:
        words = [*self._arguments, *options, *(self.todays_options if version == "today" else ())]
        self._process = start_command(version, self.released, words, self._log, self._handlers)

    def refusal(self) -> str:
        """Start the node, and return the error with which it exits."""
        self.start()
        assert self._process.wait(STOP_S) > 0, self.last_words()
        self._process = None
        return self.log().splitlines()[-1]

    @contextmanager
    def frozen(self) -> Iterator[None]:
        self._process.send_signal(signal.SIGSTOP)
        until(lambda: psutil.Process(self._process.pid).status() == psutil.STATUS_STOPPED, "the node is frozen")
        try:
            yield
        finally:
            self._process.send_signal(signal.SIGCONT)

    def stop(self) -> None:
        if self._process is not None:
            self._process.terminate()
            assert self._process.wait(STOP_S) == 0, self.last_words()
            self._process = None

    def kill(self) -> None:
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None

    def log(self) -> str:
        return self._log.read_text()

    def last_words(self) -> str:
        return f"{self.name}: {self.log()[-2000:]}"
