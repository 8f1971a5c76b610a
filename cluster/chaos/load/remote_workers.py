"""Runs the remote workers of a chaos run: processes of `quorate worker`, each with its own session."""

from __future__ import annotations

import subprocess
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from quorate.cluster.client.client import Client
from quorate.cluster.clocks import polling
from quorate.cluster.local.node_command import QUORATE
from quorate.cluster.values.errors import QuorateError, Unavailable
from quorate.cluster.values.views import WorkerView

HANDLERS = "quorate.cluster.chaos.load.remote_handlers"
NAMES = ("worker1", "worker2")  # with two, a faulty cluster could run a task concurrently
SLOTS = 128
START_TIMEOUT_S = 120.0
BUSY_WITHIN_S = 10.0  # the workers may have just started, or lost their hosts
POLL_S = 0.25


class RemoteWorkers:
    """The workers reach the nodes at `addresses`, and write their log to `folder`.

    Attributes:
        processes: The latest process of each worker, by name.
    """

    def __init__(self, addresses: Sequence[str], folder: Path) -> None:
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self._addresses = ",".join(addresses)
        self._log = folder / "remote-workers.log"

    def start(self) -> None:
        """Start the workers that are not running."""
        for name in NAMES:
            if name not in self.processes or self.processes[name].poll() is not None:
                options = ["--api", self._addresses, "--name", name, "--handlers", HANDLERS, "--slots", str(SLOTS)]
                with self._log.open("ab") as log:
                    self.processes[name] = subprocess.Popen(
                        [*QUORATE, "worker", *options], stdin=subprocess.DEVNULL, stdout=log, stderr=log
                    )

    def await_sessions(self, client: Client) -> None:
        """Wait until each worker has a session and is ready. Raises `Unavailable`."""
        for _ in polling(START_TIMEOUT_S, POLL_S):
            if {view.name for view in _views(client) if view.ready}.issuperset(NAMES):
                return
            if self.exited():
                break
        raise Unavailable(f"the remote workers did not connect; their log ends with: {self.log_tail()}")

    def busiest(self, client: Client) -> WorkerView | None:
        """Return the worker that runs the most tasks, or None if none runs any within `BUSY_WITHIN_S`."""
        for _ in polling(BUSY_WITHIN_S, POLL_S):
            if busy := [view for view in _views(client) if view.running and view.node]:
                return max(busy, key=lambda view: view.running)
        return None

    def exited(self) -> list[str]:
        return [name for name, process in self.processes.items() if process.poll() is not None]

    def log_tail(self) -> str:
        return self._log.read_text(errors="replace")[-300:]

    def close(self) -> None:
        for process in self.processes.values():
            process.kill()
            process.wait()


def _views(client: Client) -> list[WorkerView]:
    with suppress(QuorateError):
        return client.workers()
    return []
