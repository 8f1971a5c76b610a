"""The real cluster of the failure matrix: three nodes with breakpoints, a broker, and a witness that counts effects.

The nodes exit when this process does, because their stdin closes.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterable
from contextlib import ExitStack, suppress
from pathlib import Path
from types import TracebackType
from typing import Final

import psutil

from quorate.cluster.client.client import Client
from quorate.cluster.local.dev_broker import DevBroker
from quorate.cluster.local.free_ports import free_addresses
from tests.chaos.key_service.witness import WitnessProcess, read_log
from tests.matrix.breakpoints import NODE, OUTCOME, BreakpointServer
from tests.matrix.cells import End

ROOT: Final = Path(__file__).parents[2]
NAMES: Final = ("node1", "node2", "node3")
HANDLERS: Final = "tests.matrix.handlers"
READY_S: Final = 60.0
END_S: Final = 20.0
NOWHERE: Final = "nowhere"
POLL_S: Final = 0.05
CALL_S: Final = 20.0
ANSWER_S: Final = 1.0


class NotReady(Exception):
    """A node did not start or has exited. The message includes the end of its log."""


class Cluster:
    def __init__(self, folder: Path, *, handlers: str = HANDLERS) -> None:
        self.folder, self._handlers = folder, handlers
        addresses = free_addresses(2 * len(NAMES))
        self.peers = dict(zip(NAMES, addresses[: len(NAMES)], strict=True))
        self.apis = dict(zip(NAMES, addresses[len(NAMES) :], strict=True))
        self.broker = DevBroker(folder / "broker")
        self.witness = WitnessProcess(folder / "effects")
        self._nodes: dict[str, subprocess.Popen[bytes]] = {}
        self._stack = ExitStack()

    def __enter__(self) -> Cluster:
        with ExitStack() as stack:
            stack.callback(self.broker.stop)
            self.broker.start()
            stack.enter_context(self.witness)
            self.breakpoints = stack.enter_context(BreakpointServer())
            stack.callback(self.kill, NAMES)
            for name in NAMES:
                self.start(name)
            self.await_ready(NAMES)
            self.client = stack.enter_context(self.client_of(NAMES))
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_: type[BaseException] | BaseException | TracebackType | None) -> None:
        self._stack.close()

    # -- nodes

    def start(self, name: str) -> None:
        data_dir = self.folder / name
        data_dir.mkdir(exist_ok=True)
        options = {
            "--listen": self.peers[name],
            "--peers": ",".join(self.peers.values()),
            "--kafka": self.broker.bootstrap,
            "--handlers": self._handlers,
            "--data-dir": str(data_dir),
            "--api": self.apis[name],
            "--name": name,
            "--workers": "1",
        }
        arguments = [part for option in options.items() for part in option]
        with (data_dir / "node.log").open("ab") as log:
            self._nodes[name] = subprocess.Popen(
                [sys.executable, "-m", "tests.matrix.launcher", self.breakpoints.address, "node", *arguments],
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                cwd=ROOT,
                env={**os.environ, NODE: name, "PYTHONPATH": str(ROOT)},
                start_new_session=True,
            )

    def kill(self, names: Iterable[str]) -> None:
        """Send SIGKILL to all these nodes, then wait for them to exit."""
        ended = [self._nodes.pop(name) for name in names if name in self._nodes]
        for process in ended:
            process.send_signal(signal.SIGKILL)
        for process in ended:
            process.wait(END_S)
            assert process.stdin is not None
            with suppress(BrokenPipeError):  # unread input
                process.stdin.close()

    def send_signal(self, name: str, number: signal.Signals) -> None:
        self._nodes[name].send_signal(number)

    def process_ids(self, name: str) -> list[int]:
        """Return the process IDs of the node and all its descendants."""
        node = psutil.Process(self._nodes[name].pid)
        return [node.pid, *(child.pid for child in node.children(recursive=True))]

    def start_missing(self) -> None:
        """Start the nodes that are not running, and wait until all are ready."""
        for name in NAMES:
            if name not in self._nodes:
                self.start(name)
        self.await_ready(NAMES)

    def await_ready(self, names: Iterable[str]) -> None:
        """Wait until these nodes are ready and know a leader."""
        wanted = set(names)
        with self.client_of(NAMES) as client:

            def are_ready() -> bool:
                for name in wanted:
                    code = self._nodes[name].poll()
                    if code is not None:
                        raise NotReady(f"{name} ended with {code}: {self._log_tail(name)}")
                views = [view for view in client.nodes() if view.ready and view.leader is not None]
                return wanted <= {view.name for view in views}

            self.wait_until(are_ready, READY_S, f"{', '.join(sorted(wanted))} ready")

    def leader(self) -> str:
        found = ""

        def has_leader() -> bool:
            nonlocal found
            found = next((view.name for view in self.client.nodes() if view.is_leader), "")
            return bool(found)

        self.wait_until(has_leader, READY_S, "a leader")
        return found

    def client_of(self, names: Iterable[str]) -> Client:
        """Return a client that uses only these nodes and reserves one key at a time."""
        return Client(",".join(self.apis[name] for name in names), timeout_s=CALL_S, keys_block=1)

    def stop_at(self, point: str, key: int, nodes: Iterable[str]) -> None:
        """Set a breakpoint that holds the first of `nodes` to reach `point` with this key."""
        self.breakpoints.hold(point, frozenset(nodes))
        for name in self._nodes:
            self._write(name, f"{point} {key}")

    def stop_nowhere(self) -> None:
        self.stop_at(NOWHERE, 0, ())

    # -- observations

    def end_of(self, key: int) -> End | None:
        """Return how the key ended according to any node's ledger, or None if it has not ended."""
        for name in self._nodes:
            end = self._query_end(name, key)
            if end is not None:
                return end
        return None

    def _query_end(self, name: str, key: int) -> End | None:
        """Ask one node how the key ended. Also returns None if the node does not answer."""
        self.breakpoints.forget_answer(name, key)
        self._write(name, f"{OUTCOME} {key}")
        answer = self.breakpoints.await_answer(name, key, ANSWER_S)
        return End(answer) if answer else None

    def _write(self, name: str, line: str) -> None:
        """Write a line to the node's stdin, unless it has exited."""
        pipe = self._nodes[name].stdin
        assert pipe is not None
        with suppress(BrokenPipeError):
            pipe.write(line.encode() + b"\n")
            pipe.flush()

    def effects(self, key: int) -> int:
        return sum(line.split()[0] == str(key) for line in read_log(self.witness.log))

    def wait_until(self, condition: Callable[[], bool], timeout_s: float, what: str) -> None:
        deadline = time.monotonic() + timeout_s
        while not condition():
            if time.monotonic() >= deadline:
                logs = "; ".join(f"{name}: {self._log_tail(name)}" for name in self._nodes)
                raise NotReady(f"not within {timeout_s:g} s: {what} ({logs})")
            time.sleep(POLL_S)

    def _log_tail(self, name: str) -> str:
        log = (self.folder / name / "node.log").read_bytes()[-2000:]
        lines = log.decode("utf-8", "replace").strip().splitlines()
        return " | ".join(lines[-3:])
