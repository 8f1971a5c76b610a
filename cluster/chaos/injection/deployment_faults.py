"""Defines the faults that come from a cluster's surroundings: a lost machine, a stray node and a broker's quota."""

from __future__ import annotations

import os
import signal
import subprocess
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

import psutil

from quorate.cluster.chaos.injection.faults import CUT, INSTANT, Fault, TargetUnavailable
from quorate.cluster.chaos.injection.network import Direction
from quorate.cluster.chaos.injection.plan import Maintenance, Target
from quorate.cluster.chaos.sandbox import LEDGER_TIMEOUT_S, POLL_S, Sandbox
from quorate.cluster.client.client import Client
from quorate.cluster.clocks import polling
from quorate.cluster.kafka.queries.record_keys import read_record_keys
from quorate.cluster.local.cluster_file import last_log_line, read_state
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.local.node_command import node_command
from quorate.cluster.local.processes import await_exits, children_of, send_signal
from quorate.cluster.values.errors import Exhausted, QuorateError, Unavailable
from quorate.cluster.values.log.topics import tasks_topic

READY_S = 30.0
# Kafka allows a burst of about ten seconds' quota, so this batch needs several of a client's attempts.
QUOTA_BYTES_S, BATCH_TASKS, TASK_BYTES = 400_000, 100, 100_000
BATCH_TIMEOUT_S = 90.0
RECORDS_PER_TASK_MAX = 1.2  # Kafka's own client may repeat a write


class StrayNode:
    """A new node beside the local cluster in `directory`. `peer` and `api` are its addresses.

    It has the arguments of a voter, but is not one: what `kubectl scale` or a forgotten `--join` starts.
    """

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


def _require_ready(sandbox: Sandbox) -> None:
    if unready := sandbox.await_ready(time.monotonic() + READY_S):
        raise TargetUnavailable(f"{', '.join(unready)} has not recovered from the previous fault")


def kill_frozen(processes: Sequence[psutil.Process]) -> None:
    """Kill stopped processes, listed with parents first, so that none runs again.

    Children go first, because the kernel resumes a stopped process group when its parent exits.
    """
    for process in reversed(processes):
        send_signal(process, signal.SIGKILL)


@dataclass(frozen=True, kw_only=True)
class SilenceMachine(Fault):
    """Makes a node and its workers silent for peers, Kafka and clients, and restarts it as after a power failure."""

    lasts_s: tuple[float, float] = (12.0, 25.0)  # longer than a lease, and often than the timeout of a search
    recovery_s: float = 3.0
    allowed_maintenance: tuple[Maintenance, ...] = ()
    is_one_machine: bool = True
    _frozen: list[psutil.Process] = field(init=False, default_factory=list, compare=False)

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        _require_ready(sandbox)
        sandbox.network.disrupt(names, Direction.ALL, CUT)
        for node in (process for name, process in sandbox.processes().items() if name in names):
            send_signal(node, signal.SIGSTOP)  # first, so that it starts no more workers
            self._frozen.extend([node, *children_of(node)])
        for process in self._frozen:
            send_signal(process, signal.SIGSTOP)

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        if not self._frozen:
            return
        kill_frozen(self._frozen)
        await_exits(self._frozen, LEDGER_TIMEOUT_S)
        self._frozen.clear()
        sandbox.kill(names)
        sandbox.network.reset(names)  # the data that the cut has held back is lost with the machine
        sandbox.network.heal()
        sandbox.start(names)


@dataclass(frozen=True, kw_only=True)
class StartStrayNode(Fault):
    """Starts another node with the voters as its peers and without `--join`, and kills it when the fault ends.

    It runs tasks meanwhile, and must not count itself as a voter.
    """

    target: Target = Target.NEW_NODE
    lasts_s: tuple[float, float] = (2.0, 6.0)
    recovery_s: float = 5.0
    allowed_maintenance: tuple[Maintenance, ...] = ()
    is_one_machine: bool = True
    _running: list[StrayNode] = field(init=False, default_factory=list, compare=False)

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        _require_ready(sandbox)
        self._running.append(stray := StrayNode(sandbox.directory, sandbox.stray_environment))
        with Client(stray.api) as client:
            for _ in polling(LEDGER_TIMEOUT_S, POLL_S):
                if any(view.session is not None for view in client.nodes()):
                    voters = sorted(member.node for member in client.members() if not member.without_vote)
                    if voters != sorted(sandbox.peers.values()):
                        raise Unavailable(f"the stray node {stray.peer} counts these voters: {', '.join(voters)}")
                    return
        raise Unavailable(f"the stray node did not join within {LEDGER_TIMEOUT_S:g} s: {stray.last_log_line()}")

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        while self._running:
            self._running.pop().kill()


@dataclass(frozen=True, kw_only=True)
class LimitBroker(Fault):
    """Gives the nodes a byte quota, and submits a batch that exceeds it. Each task must be written about once."""

    target: Target = Target.BROKER
    lasts_s: tuple[float, float] = INSTANT
    recovery_s: float = 25.0
    allowed_maintenance: tuple[Maintenance, ...] = ()

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        _require_ready(sandbox)
        sandbox.brokers.set_quota(QUOTA_BYTES_S)
        arguments = [(os.urandom(TASK_BYTES),) for _ in range(BATCH_TASKS)]  # random, so that it cannot be compressed
        try:
            with suppress(Exhausted), Client(sandbox.address_of(sandbox.names[0]), timeout_s=BATCH_TIMEOUT_S) as client:
                keys = set(client.submit_many("chaos_burden", arguments).keys)
                stored = read_record_keys(sandbox.brokers.bootstrap, [tasks_topic(sandbox.prefix)], timeout_s=READY_S)
                if (records := sum(key in keys for key in stored)) > RECORDS_PER_TASK_MAX * BATCH_TASKS:
                    raise Unavailable(f"it wrote {records} records")
        except QuorateError as error:
            raise Unavailable(f"a batch of {BATCH_TASKS} tasks went wrong: {error}") from error

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.brokers.set_quota(None)
