"""Runs `quorate` commands and nodes in processes that are forked from a server which has already imported Quorate.

That saves most of the CPU time of a start. The processes share a hash seed and skip Python's own startup and shutdown,
so tests of installation, startup and signals run `QUORATE` with `subprocess` instead, and so does `quorate chaos`.
"""

import json
import multiprocessing
import os
import signal
import subprocess
import sys
import tempfile
from contextlib import suppress
from pathlib import Path

import psutil

from quorate.cluster.values.timings import DEFAULT_TIMINGS
from tests.waiting import restart_timeout

QUORATE = Path(sys.executable).with_name("quorate")
TIMEOUT_S = 150.0

_forks = multiprocessing.get_context("forkserver")
_forks.set_forkserver_preload(["tests.preloaded"])


def _main(*arguments):
    from tests.preloaded import run_command

    run_command(*arguments)


class Command:
    """A running command in its own session, with the methods of `Popen`. It appends its output to the given files."""

    def __init__(self, *words, log, errors=None, cwd=".", env=None, timings=DEFAULT_TIMINGS):
        self.args = ["quorate", *map(str, words)]
        outputs = Path(log).absolute(), Path(errors or log).absolute()
        for path in outputs:
            path.touch()
        arguments = self.args, Path(cwd).absolute(), dict(os.environ if env is None else env), outputs, timings
        self._process = _forks.Process(target=_main, args=arguments, daemon=True)
        self._process.start()
        self.pid = self._process.pid

    def poll(self):
        return self._process.exitcode

    def wait(self, timeout=TIMEOUT_S):
        self._process.join(timeout)
        if (status := self.poll()) is None:
            raise subprocess.TimeoutExpired(self.args, timeout)
        return status

    def send_signal(self, signum):
        if self.poll() is None:
            with suppress(ProcessLookupError):
                os.kill(self.pid, signum)

    def terminate(self):
        self.send_signal(signal.SIGTERM)

    def kill(self):
        self.send_signal(signal.SIGKILL)

    def close(self):
        """Kill the command and all its descendants."""
        if self.poll() is None:
            kill_tree(self.pid)
        self.wait()


class Program(subprocess.Popen):
    """Runs Python source like a `Command`."""

    def __init__(self, source, *, log, env):
        with open(log, "a") as output:
            super().__init__(
                [sys.executable, "-c", source], env=env, stdout=output, stderr=output, start_new_session=True
            )

    close = Command.close


def kill_tree(pid):
    """Kill a process and its descendants, so that no last will runs and no worker is left."""
    with suppress(psutil.NoSuchProcess):
        root = psutil.Process(pid)
        root.suspend()
        for process in [*root.children(recursive=True), root]:
            with suppress(psutil.NoSuchProcess):
                process.kill()


def run(*words, cwd=".", env=None):
    """Run a command to its end, and return a `CompletedProcess` with its output as text."""
    restart_timeout()  # each command has a timeout of its own
    with tempfile.TemporaryDirectory() as folder:
        stdout, stderr = Path(folder, "stdout"), Path(folder, "stderr")
        command = Command(*words, log=stdout, errors=stderr, cwd=cwd, env=env)
        try:
            return subprocess.CompletedProcess(command.args, command.wait(), stdout.read_text(), stderr.read_text())
        finally:
            command.close()


def _expect(status, ended):
    assert ended.returncode == status, f"{ended.args}: {ended.stdout}{ended.stderr}"
    return ended


def output_of(*words, status=0, **options):
    """Run a command that must exit with `status`, and return its standard output."""
    return _expect(status, run(*words, **options)).stdout


def error_of(*words, status, **options):
    """Run a command that must exit with `status`, and return its standard error."""
    return _expect(status, run(*words, **options)).stderr


def json_of(*words, **options):
    return json.loads(output_of(*words, "--json", **options))
