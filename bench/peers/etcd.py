"""Runs three etcd processes on loopback with default settings (every entry is flushed), and measures gRPC puts.

`bench.ledger` compares a put in etcd with a write to Quorate's own Raft group.
"""

from __future__ import annotations

import itertools
import json
import os
import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from types import TracebackType
from typing import Any

from bench.harness.node_group import POLL_INTERVAL_S
from bench.peers.grpc_calls import Calls
from quorate.cluster.local.free_ports import free_ports

READY_WITHIN_S = 30.0
PUT = "/etcdserverpb.KV/Put"
MISSING = "etcd is not installed (Debian: apt-get install etcd-server etcd-client)"


def installed() -> bool:
    return shutil.which("etcd") is not None and shutil.which("etcdctl") is not None


def version() -> str:
    text = subprocess.run(["etcd", "--version"], capture_output=True, text=True, timeout=10, check=True).stdout
    return text.splitlines()[0].rpartition(" ")[2]


def put_requests(value: bytes = b"1") -> Iterator[bytes]:
    """Yield encoded PutRequest messages forever. Field 1 is a new key each time, and field 2 is the value."""
    for number in itertools.count(time.time_ns()):
        key = b"claim/%d" % number
        yield b"\x0a" + bytes((len(key),)) + key + b"\x12" + bytes((len(value),)) + value


class EtcdGroup:
    """A context manager that starts etcd and waits for a leader. It removes `directory` on exit."""

    def __init__(self, directory: Path, *, nodes: int = 3) -> None:
        self.directory = directory
        ports = free_ports(2 * nodes)  # for each node, a client port and then a peer port
        self._peers = {f"etcd-{n + 1}": f"http://127.0.0.1:{ports[2 * n + 1]}" for n in range(nodes)}
        self.addresses = [f"127.0.0.1:{ports[2 * n]}" for n in range(nodes)]
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def __enter__(self) -> EtcdGroup:
        try:
            for address in self.addresses:
                self._start(address)
            self.leader()
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(self, *_: type[BaseException] | BaseException | TracebackType | None) -> None:
        self.stop()

    def _start(self, address: str) -> None:
        name = f"etcd-{self.addresses.index(address) + 1}"
        self.directory.mkdir(parents=True, exist_ok=True)
        options = {
            "--name": name,
            "--data-dir": str(self.directory / name),
            "--listen-client-urls": f"http://{address}",
            "--advertise-client-urls": f"http://{address}",
            "--listen-peer-urls": self._peers[name],
            "--initial-advertise-peer-urls": self._peers[name],
            "--initial-cluster": ",".join(f"{one}={url}" for one, url in self._peers.items()),
            "--logger": "zap",
            "--log-level": "error",
        }
        with (self.directory / f"{name}.log").open("ab") as log:
            self.processes[address] = subprocess.Popen(
                ["etcd", *(part for option in options.items() for part in option)], stdout=log, stderr=log
            )

    def leader(self) -> str:
        """Return the leader's address. Raises `RuntimeError` if none is elected in time."""
        deadline = time.monotonic() + READY_WITHIN_S
        while time.monotonic() < deadline:
            for address in self.addresses:
                status = self._status(address)
                if status and status["leader"] and status["leader"] == status["header"]["member_id"]:
                    return address
            time.sleep(POLL_INTERVAL_S)
        raise RuntimeError(f"etcd found no leader within {READY_WITHIN_S:g} s: see the logs in {self.directory}")

    def puts(self, *, callers: int, seconds: float) -> dict[str, Any]:
        """Keep `callers` puts in flight at the leader for `seconds`, and return their rate and latencies."""
        return Calls(self.leader(), PUT, put_requests()).run(callers=callers, seconds=seconds).as_json()

    def stop(self) -> None:
        for process in self.processes.values():
            process.kill()  # its data is discarded anyway
            process.wait()
        shutil.rmtree(self.directory, ignore_errors=True)

    def _status(self, address: str) -> dict[str, Any] | None:
        """Return a member's `etcdctl endpoint status`, or None if it does not respond."""
        command = ["etcdctl", "--endpoints", address, "endpoint", "status", "--write-out", "json"]
        done = subprocess.run(
            command, env={"ETCDCTL_API": "3", "PATH": os.environ["PATH"]}, capture_output=True, check=False
        )
        if done.returncode != 0:
            return None
        status: dict[str, Any] = json.loads(done.stdout)[0]["Status"]
        return status
