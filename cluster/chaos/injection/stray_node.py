"""Runs a node that has the arguments of a voter, but is not one: what `kubectl scale` or a forgotten `--join` starts."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Mapping
from pathlib import Path

from quorate.cluster.local.cluster_file import last_log_line, read_state
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.local.node_command import node_command


class StrayNode:
    """A new node beside the local cluster in `directory`. `peer` and `api` are its addresses."""

    def __init__(self, directory: Path, environment: Mapping[str, str]) -> None:
        state = read_state(directory)
        self.peer, self.api = free_addresses(2)
        name = f"stray{len(list(directory.glob('stray*'))) + 1}"
        (folder := directory / name).mkdir()
        self._node = {"name": name, "peer": self.peer, "api": self.api, "web": None, "data_dir": str(folder)}
        command = [word for word in node_command(state, self._node) if word != "--join"]
        with (folder / "node.log").open("ab") as log:
            self._process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env={**os.environ, **environment}
            )

    def last_log_line(self) -> str:
        return last_log_line(self._node)

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()
