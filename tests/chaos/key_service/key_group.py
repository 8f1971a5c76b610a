"""A Raft group of `KeyService` processes for the history tests, connected through a fault-injecting proxy.

A node keeps its address and data directory across restarts. Each of its processes, called a life, writes its own
history file. A process that exits without being killed is a bug, whatever the history shows.
"""

from __future__ import annotations

import json
import shutil
import threading
import time
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any

import pytest

from quorate.cluster.chaos.injection.proxy import Proxy
from quorate.cluster.local.free_ports import free_addresses
from tests.chaos.key_service.history_worker import Settings
from tests.chaos.key_service.line_process import LineProcess
from tests.chaos.key_service.witness import WitnessProcess, read_log
from tests.chaos.linearizability.history import RecordedCall, read_history

CALL_S = 20.0
SCRIPT = Path(__file__).with_name("history_worker.py")


LEADERSHIP = threading.Condition()  # notified when a node reports a change of role


class Life(LineProcess):
    """One process of a node. Tracks the leadership that the process reports."""

    def __init__(self, settings: Settings, errors: Path) -> None:
        self.leads_in_term: int | None = None
        self.was_killed = False
        self.terms_led: list[int] = []
        super().__init__(SCRIPT, [json.dumps(asdict(settings))], errors)

    def heard(self, line: list[Any]) -> None:
        match line:
            case ["leading", int(term)]:
                with LEADERSHIP:
                    self.leads_in_term = term
                    self.terms_led.append(term)
                    LEADERSHIP.notify_all()
            case ["following"]:
                with LEADERSHIP:
                    self.leads_in_term = None
                    LEADERSHIP.notify_all()

    def kill(self) -> None:
        self.was_killed = True
        super().kill()


class KeyNode:
    """A `faults.Node` that can be restarted. Once `work` is set, each new process starts its callers."""

    def __init__(self, directory: Path, settings: dict[str, Any]) -> None:
        self._directory, self._settings = directory, settings
        self.lives: list[Life] = []
        self.work: tuple[int, int] | None = None  # (first key, start time in ns) of the key window

    @property
    def life(self) -> Life:
        return self.lives[-1]

    def start(self) -> None:
        number = len(self.lives)
        settings = Settings(
            **self._settings,
            directory=str(self._directory),
            history=str(self.history(number)),
            seed=f"{self._settings['cluster']} {number}",
        )
        self.lives.append(Life(settings, self._directory.with_suffix(".stderr")))
        if self.work is not None:
            self.life.tell("load", *self.work)

    def history(self, number: int) -> Path:
        return self._directory.with_suffix(f".history{number}")

    def kill(self) -> None:
        self.life.kill()

    def lose_disk(self) -> None:
        """Delete the data directory of a killed node."""
        shutil.rmtree(self._directory)

    def pause(self) -> None:
        self.life.pause()

    def resume(self) -> None:
        self.life.resume()


class KeyGroup:
    """A group of `count` nodes. Use it as a context manager, which stops all processes."""

    def __init__(self, directory: Path, count: int, *, seed: int, callers: int = 3) -> None:
        addresses = free_addresses(2 * count)
        self.addresses, binds = addresses[:count], addresses[count:]
        self.proxy = Proxy(dict(zip(self.addresses, binds, strict=True)), seed=seed)
        self.witness = WitnessProcess(directory / "witness")
        self._directory, self._seed, self._callers, self._binds = directory, seed, callers, binds
        self.nodes: list[KeyNode] = []
        self.first_key = self.keys_stop = 0

    def __enter__(self) -> KeyGroup:
        try:
            self.proxy.start()
            witness = self.witness.start()
            for node_index, (listen, bind) in enumerate(zip(self.addresses, self._binds, strict=True)):
                settings = {
                    "cluster": f"histories-{self._seed}",
                    "listen": listen,
                    "bind": bind,
                    "peers": self.addresses,
                    "witness": witness,
                    "callers": self._callers,
                }
                self.nodes.append(KeyNode(self._directory / f"node{node_index}", settings))
                self.nodes[-1].start()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        for node in self.nodes:
            for life in node.lives:
                life.close()
        self.witness.kill()
        self.proxy.stop()

    def leader(self) -> int | None:
        """Return the index of the node that reports leadership in the highest term."""
        node_indexes = [
            (node.life.leads_in_term, node_index)
            for node_index, node in enumerate(self.nodes)
            if node.life.running and node.life.leads_in_term is not None
        ]
        return max(node_indexes)[1] if node_indexes else None

    def await_leader(self, *, other_than: int | None = None, timeout_s: float = 10.0) -> int:
        """Wait for a leader and return its index. Fails the test on timeout."""

        def found() -> bool:
            return self.leader() not in (None, other_than)

        with LEADERSHIP:
            if not LEADERSHIP.wait_for(found, timeout_s):
                pytest.fail(f"no other leader within {timeout_s:g} s")
            leader = self.leader()
        assert leader is not None
        return leader

    def begin_work(self, keys: int) -> None:
        """Wait until the ledger is ready, reserve `keys` keys for all nodes, and start the callers."""
        self.probe_all(20.0)
        self.first_key, self.keys_stop = self.call(0, "reserve", {"count": keys})
        began_ns = time.monotonic_ns()
        for node in self.nodes:
            node.work = (self.first_key, began_ns)
            node.life.tell("load", *node.work)

    def end_work(self) -> None:
        """Stop the callers and wait for their last calls."""
        for node in self.nodes:
            node.life.tell("stop")
        for node in self.nodes:
            node.life.wait("stopped")

    def probe_all(self, timeout_s: float) -> list[float]:
        """Return how long each node takes to pass a barrier. Fails if one does not."""
        for node in self.nodes:
            node.life.tell("probe", timeout_s)
        answers = [node.life.wait("alive", "silent", timeout_s=2 * timeout_s + 5.0) for node in self.nodes]
        assert all(isinstance(answer[0], float) for answer in answers), f"not all nodes came back: {answers}"
        return [float(answer[0]) for answer in answers]

    def call(self, node_index: int, operation: str, arguments: dict[str, Any], timeout_s: float = CALL_S) -> Any:
        """Make one recorded call on a node and return the answer. Fails if there is none."""
        command = ("call", operation, arguments, timeout_s)
        [answer] = self.nodes[node_index].life.ask(*command, answers=("answer",), timeout_s=timeout_s + 5.0)
        return answer

    def call_expecting_error(
        self, node_index: int, operation: str, arguments: dict[str, Any], timeout_s: float
    ) -> tuple[str, str]:
        """Make a call that must fail, and return the error's class name and message."""
        life = self.nodes[node_index].life
        life.tell("call", operation, arguments, timeout_s)
        kind, *values = life.wait_line("answer", "no answer", timeout_s=timeout_s + 5.0)
        assert kind == "no answer", f"{operation} {arguments} was answered: {values}"
        name, message = values
        return name, message

    def read_all(self) -> None:
        """Make every node read all reserved keys after a barrier, and record these reads."""
        arguments = {"keys": list(range(self.first_key, self.keys_stop))}
        for node in self.nodes:
            node.life.tell("call", "is_executed", arguments, CALL_S)
        for node in self.nodes:
            node.life.wait("answer")

    def hashes_agree(self, timeout_s: float) -> bool:
        """Return whether all nodes report the same state hash at the same log index before the timeout.

        Session renewals advance the index between queries, so the reports of all rounds are compared.
        """
        deadline = time.monotonic() + timeout_s
        shown: dict[tuple[int, str], set[int]] = defaultdict(set)
        while time.monotonic() < deadline:
            for node_index, node in enumerate(self.nodes):
                applied, state_hash = node.life.ask("hash", answers=("hash",))
                shown[applied, state_hash].add(node_index)
                if len(shown[applied, state_hash]) == len(self.nodes):
                    return True
        return False

    def unexpected_exits(self) -> list[str]:
        """Describe each process that exited without being killed."""
        return [
            f"{listen} ended by itself with {life.process.returncode}: {life.last_words()}"
            for listen, node in zip(self.addresses, self.nodes, strict=True)
            for life in node.lives
            if not life.running and not life.was_killed
        ]

    def calls(self) -> list[RecordedCall]:
        files = [node.history(number) for node in self.nodes for number in range(len(node.lives))]
        return read_history([file for file in files if file.exists()])

    def runs(self) -> list[tuple[int, int]]:
        """Return the (key, attempt) of every claimed run that the witness recorded."""
        pairs = (line.split() for line in read_log(self.witness.log))
        return [(int(key), int(attempt)) for key, attempt in pairs]

    def terms(self) -> Sequence[int]:
        """Return the terms in which any process reported leadership."""
        return sorted(term for node in self.nodes for life in node.lives for term in life.terms_led)
