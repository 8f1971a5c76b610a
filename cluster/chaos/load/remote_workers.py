"""Runs the remote workers of a chaos run."""

from __future__ import annotations

import os
import secrets
import subprocess
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from quorate.cluster.client.client import Client
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.local.node_command import QUORATE
from quorate.cluster.values.errors import Unavailable

HANDLERS = "quorate.cluster.chaos.load.remote_handlers"
# Two workers can run a task concurrently. The other nodes have none, so that they keep their last will.
WORKERS_MAX = 2
SLOTS = 32
START_TIMEOUT_S = 120.0
POLL_S = 0.25


class RemoteWorkers:
    """One worker for each of the first of `nodes`. They write their log to `folder`."""

    def __init__(self, nodes: Sequence[str], folder: Path) -> None:
        self._addresses = dict(zip(nodes, free_addresses(WORKERS_MAX), strict=False))
        self._token = {"QUORATE_WORKERS_TOKEN": secrets.token_hex()}
        self._log = folder / "remote-workers.log"
        self._processes: list[subprocess.Popen[bytes]] = []

    def environment(self, node: str) -> dict[str, str]:
        """Return the environment variables that let a node accept its worker, if it has one."""
        return {**self._token, "QUORATE_WORKERS_LISTEN": self._addresses[node]} if node in self._addresses else {}

    def start(self, client: Client) -> None:
        """Start the workers, and wait until their nodes have the handler. Raises `Unavailable`."""
        command = [*QUORATE, "worker"]
        with self._log.open("ab") as log:
            for address in self._addresses.values():
                options = ["--node", address, "--handlers", HANDLERS, "--slots", str(SLOTS)]
                process = subprocess.Popen(
                    command + options, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=os.environ | self._token
                )
                self._processes.append(process)
        deadline = time.monotonic() + START_TIMEOUT_S
        while time.monotonic() < deadline and all(process.poll() is None for process in self._processes):
            with suppress(Unavailable):
                if {node.name for node in client.nodes() if "chaos_remote" in node.handlers} >= self._addresses.keys():
                    return
            time.sleep(POLL_S)
        raise Unavailable(f"the remote workers did not connect; their log ends with: {self._log.read_text()[-300:]}")

    def close(self) -> None:
        for process in self._processes:
            process.kill()
            process.wait()
