"""Runs three ledger node processes on loopback, and controls them with JSON lines on standard input and output.

Each process embeds one Raft member and calls it from its own threads. The same protocol drives Quorate's nodes
(`bench.harness.ledger_node`) and stock pysyncobj (`bench.peers.stock_pysyncobj`), so both get the same load.
"""

from __future__ import annotations

import contextlib
import json
import queue
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType
from typing import Any

import psutil

from quorate.cluster.local.free_ports import free_ports

IN_MEMORY = ("tmpfs", "ramfs", "devtmpfs")
ANSWER_WITHIN_S = 120.0
POLL_INTERVAL_S = 0.02
STOP_WITHIN_S = 15.0


def disk_directory(where: Path | None) -> Path:
    """Create a directory on a disk, so that flushes have a real cost. Raises `SystemExit` for a memory file system."""
    parent = (where or Path("/var/tmp")).resolve()
    mounts = [
        mount
        for mount in psutil.disk_partitions(all=True)
        if parent == Path(mount.mountpoint) or Path(mount.mountpoint) in parent.parents
    ]
    # The longest mount point is the one that holds `parent`.
    if mounts and max(mounts, key=lambda mount: len(mount.mountpoint)).fstype in IN_MEMORY:
        raise SystemExit(f"{parent} is held in memory, so flushing costs nothing there: give --directory on a disk")
    return Path(tempfile.mkdtemp(prefix="quorate-bench-", dir=parent))


@dataclass(frozen=True, slots=True, kw_only=True)
class Memory:
    now_bytes: int
    peak_bytes: int


class NodeProcess:
    """One node, run as `python -m module`. Its standard error goes to `log`."""

    def __init__(self, module: str, arguments: Sequence[str], log: Path) -> None:
        self._answers: queue.SimpleQueue[dict[str, Any] | None] = queue.SimpleQueue()
        self._log = log
        with log.open("ab") as file:
            self._child = subprocess.Popen(
                [sys.executable, "-m", module, *arguments],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=file,
                text=True,
            )
        self._reader = threading.Thread(target=self._read, name="answers", daemon=True)
        self._reader.start()

    @property
    def process(self) -> psutil.Process:
        return psutil.Process(self._child.pid)

    @property
    def alive(self) -> bool:
        return self._child.poll() is None

    def memory(self) -> Memory:
        """Return the current and the peak resident memory."""
        lines = Path(f"/proc/{self._child.pid}/status").read_text().splitlines()
        peak = next(line for line in lines if line.startswith("VmHWM:"))
        return Memory(now_bytes=self.process.memory_info().rss, peak_bytes=int(peak.split()[1]) * 1024)

    def ask(self, do: str, **arguments: Any) -> dict[str, Any]:
        """Send a command and wait for its response."""
        assert self._child.stdin is not None
        self._child.stdin.write(json.dumps({"do": do, **arguments}) + "\n")
        self._child.stdin.flush()
        try:
            answer = self._answers.get(timeout=ANSWER_WITHIN_S)
        except queue.Empty:
            raise RuntimeError(f"a node did not answer within {ANSWER_WITHIN_S:g} s: {self._log_tail()}") from None
        if answer is None:
            raise RuntimeError(f"a node ended: {self._log_tail()}")
        if "error" in answer:
            raise RuntimeError(f"a node failed: {answer['error']}")
        return answer

    def kill(self) -> float:
        """Kill the process with SIGKILL, and return the monotonic time of the signal."""
        at = time.monotonic()
        self._child.send_signal(signal.SIGKILL)
        self.stop()
        return at

    def stop(self) -> None:
        """Stop the process. Idempotent."""
        assert self._child.stdin is not None
        with contextlib.suppress(BrokenPipeError):
            self._child.stdin.close()  # the node exits at the end of its input
        try:
            self._child.wait(STOP_WITHIN_S)
        except subprocess.TimeoutExpired:
            self._child.kill()
            self._child.wait()
        self._reader.join()

    def _read(self) -> None:
        """Queue each response, and then None when the process closes its output."""
        assert self._child.stdout is not None
        with self._child.stdout as lines:
            for line in lines:
                self._answers.put(json.loads(line))
        self._answers.put(None)

    def _log_tail(self) -> str:
        return self._log.read_text(errors="replace").strip()[-500:] or "it said nothing"


class NodeGroup:
    """A context manager that starts the nodes and waits until they are ready. It removes `directory` on exit.

    Each node runs `module` with its own address, all addresses, its data directory and then `arguments`.
    """

    def __init__(self, module: str, directory: Path, *arguments: str, nodes: int = 3) -> None:
        self._module, self.directory, self._arguments = module, directory, arguments
        self.addresses = [f"127.0.0.1:{port}" for port in free_ports(nodes)]
        self.nodes: dict[str, NodeProcess] = {}

    def __enter__(self) -> NodeGroup:
        try:
            for address in self.addresses:
                self.start(address)
            for node in self.nodes.values():
                node.ask("ready")
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(self, *_: type[BaseException] | BaseException | TracebackType | None) -> None:
        self.stop()

    def data_directory(self, address: str) -> Path:
        return self.directory / f"node-{self.addresses.index(address) + 1}"

    def start(self, address: str) -> NodeProcess:
        """Start or restart the node at `address`, without waiting until it is ready."""
        directory = self.data_directory(address)
        self.directory.mkdir(parents=True, exist_ok=True)
        arguments = [address, ",".join(self.addresses), str(directory), *self._arguments]
        node = NodeProcess(self._module, arguments, self.directory / f"{directory.name}.log")
        self.nodes[address] = node
        return node

    def leader(self, timeout_s: float = 30.0) -> str:
        """Wait until all running nodes agree on a running leader, and return its address."""
        deadline = time.monotonic() + timeout_s
        while time.monotonic() < deadline:
            leaders = {node.ask("leader")["leader"] for node in self.nodes.values() if node.alive}
            if len(leaders) == 1 and (leader := leaders.pop()) and self.nodes[leader].alive:
                return str(leader)
            time.sleep(POLL_INTERVAL_S)
        raise RuntimeError(f"no leader within {timeout_s:g} s")

    def follower(self) -> str:
        leader = self.leader()
        return next(address for address in self.addresses if address != leader and self.nodes[address].alive)

    def cpu_s(self) -> float:
        """Return the total user and system CPU time of the running nodes."""
        times = [node.process.cpu_times() for node in self.nodes.values() if node.alive]
        return float(sum(one.user + one.system for one in times))

    def stop(self) -> None:
        for node in self.nodes.values():
            node.stop()
        shutil.rmtree(self.directory, ignore_errors=True)
