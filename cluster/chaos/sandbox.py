"""The sandbox of a chaos run: its temporary nodes, workers, brokers and network.

Faults act on the cluster through this class. Signals are sent by process ID, and only to processes that this run
started.

A node stores its copy of the ledger in journal files. It opens a session in the ledger once its copy has caught up.
"""

from __future__ import annotations

import random
import shutil
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from signal import SIGABRT, SIGKILL, Signals

import psutil

from quorate.cluster.chaos.brokers import Brokers
from quorate.cluster.chaos.injection.machines import SimulatedMachines
from quorate.cluster.chaos.injection.network import Network, proxy_address
from quorate.cluster.chaos.load.orders import Orders
from quorate.cluster.chaos.load.remote_workers import RemoteWorkers
from quorate.cluster.client.client import Client
from quorate.cluster.clocks import polling
from quorate.cluster.local.cluster_file import last_log_line, node_named, process_of, read_state
from quorate.cluster.local.local_cluster import LocalCluster
from quorate.cluster.local.processes import children_of, send_signal
from quorate.cluster.values.errors import QuorateError, Unavailable
from quorate.cluster.values.views import NodeView, WorkerView

LEADER_WITHIN_S = 3.0  # short, so that a cluster without a leader does not delay a fault for long
WORKER_WITHIN_S = 10.0  # the node may have just started
TASKS_END_S = 60.0  # without a grace period, a restart counts as failed if the running tasks take longer
SHUTDOWN_S = 20.0  # time for a node to shut down, in addition to its grace period
# How long to wait for a node to catch up with the ledger, or to exit because it cannot write to it. This is generous,
# because on a busy machine the other nodes may still be starting.
LEDGER_TIMEOUT_S = 60.0
POLL_S = 0.1
LARGE_SUBMIT_TIMEOUT_S, LARGE_TASK_BYTES = 2.0, 100_000
FEW_DESCRIPTORS = 3  # only stdin, stdout and stderr
LEDGER = "ledger"  # subdirectory of a node's data directory


class Sandbox:
    """A running `cluster`, whose nodes reach each other and `brokers` through `network`.

    `machines` simulates clock and disk faults, and `orders` is the outbox workload, whose relay process can be killed.
    `grace_s` is the nodes' grace period for a shutdown, and `stray_environment` has the settings of any further node.

    Attributes:
        is_aborted: Set when the run is aborted, to stop a rolling restart or membership change that is in progress.
        prefix: The prefix of the topic names.
        peers: The Raft address of each node, by name.
        addresses: The nodes' API addresses, separated by commas.
        remote_workers: The processes of `quorate worker`, which reach the nodes through `network`.
    """

    def __init__(
        self,
        cluster: LocalCluster,
        brokers: Brokers,
        network: Network,
        machines: SimulatedMachines,
        orders: Orders,
        grace_s: float | None,
        stray_environment: Mapping[str, str] = {},
    ) -> None:
        self._cluster = cluster
        self.brokers = brokers
        self.network = network
        self.machines = machines
        self.orders = orders
        self._grace_s = TASKS_END_S if grace_s is None else grace_s
        self.is_aborted = threading.Event()
        self.directory = cluster.directory
        self.stray_environment = stray_environment
        state = read_state(cluster.directory)
        nodes = state["nodes"]
        self.prefix = str(state["prefix"])
        self.names = tuple(str(node["name"]) for node in nodes)
        self.peers = {str(node["name"]): str(node["peer"]) for node in nodes}
        self.addresses = ",".join(node["api"] for node in nodes)
        self.remote_workers = RemoteWorkers([proxy_address(node["api"]) for node in nodes], cluster.directory)
        # The limits to restore: the process, the resource, and its previous soft and hard limit.
        self._limited: list[tuple[psutil.Process, int, tuple[int, int]]] = []
        self._expected_exits: dict[str, int] = {}  # by node name: the ID of a process that a fault may cause to exit
        self._client = Client(self.addresses, timeout_s=5.0)

    def close(self) -> None:
        self._client.close()

    def address_of(self, name: str) -> str:
        return self.addresses.split(",")[self.names.index(name)]

    def views(self) -> list[NodeView]:
        """Return the status report of each node that answers."""
        try:
            return self._client.nodes()
        except QuorateError:
            return []

    def leader(self) -> str | None:
        """Return the leader's name, or None if there is none within `LEADER_WITHIN_S`."""
        for _ in polling(LEADER_WITHIN_S, POLL_S):
            if leaders := [view for view in self.views() if view.is_leader]:
                return max(leaders, key=lambda view: view.term).name
        return None

    def busiest_remote_worker(self) -> WorkerView | None:
        return self.remote_workers.busiest(self._client)

    def await_ready(self, deadline: float) -> list[str]:
        """Wait until all nodes are ready or the monotonic `deadline` passes. Return the unready ones with reasons."""
        while True:
            reasons = {view.name: view.why_not_ready for view in self.views()}
            not_ready = {name: reason for name in self.names if (reason := reasons.get(name, "no answer"))}
            if not not_ready or self.is_aborted.is_set() or time.monotonic() >= deadline:
                return [f"{name} ({reason})" for name, reason in not_ready.items()]
            self.restart_expected_exits()
            time.sleep(POLL_S)

    def signal(self, names: Sequence[str], signum: Signals) -> None:
        """Signal these nodes as nearly simultaneously as possible."""
        for process in [process for name in names if (process := self._process(name)) is not None]:
            send_signal(process, signum)

    def exited_nodes(self) -> dict[str, str]:
        """Return the last log line of each node that is not running."""
        state = read_state(self._cluster.directory)
        return {name: last_log_line(node_named(state, name)) for name in self.names if self._process(name) is None}

    def kill(self, names: Sequence[str]) -> None:
        """Send SIGKILL to these nodes and wait for them to exit."""
        self.signal(names, SIGKILL)
        for name in names:
            self._cluster.kill(name)

    def start(self, names: Sequence[str]) -> None:
        for name in names:
            self._cluster.start_node(name)

    def restart(self, name: str) -> None:
        """Stop a node gracefully and start it again. If that fails, abort the node and raise `Unavailable`."""
        try:
            self._cluster.restart_node(name, timeout_s=self._grace_s + SHUTDOWN_S)
        except Unavailable:
            self._abort(name)
            raise

    def abort_silent_nodes(self) -> None:
        """Abort the nodes that do not answer, so that their logs show where they hang."""
        for name in set(self.names) - {view.name for view in self.views()}:
            self._abort(name)

    def _abort(self, name: str) -> None:
        """Make a node dump the stack of each thread into its log. Its exit is not reported as a further failure."""
        self._expected_exits[name] = self._pid(name)
        self.signal([name], SIGABRT)

    def limit_descriptors(self, name: str) -> None:
        """Prevent the node from opening files and connections, even after it closes some. Open ones keep working."""
        self._limit(name, psutil.RLIMIT_NOFILE, lambda _: FEW_DESCRIPTORS)

    def limit_memory(self, name: str) -> None:
        """Limit the node to its current memory. It may exit long after the fault, as it finishes its tasks first."""
        self._expected_exits[name] = self._pid(name)
        self._limit(name, psutil.RLIMIT_DATA, lambda process: process.memory_info().data)

    def is_exit_expected(self, name: str) -> bool:
        """Return whether a fault may have caused the exit of this node's latest process."""
        pid = self._pid(name)
        return pid > 0 and self._expected_exits.get(name) == pid

    def restart_expected_exits(self, exclude: Sequence[str] = ()) -> None:
        """Restart the nodes that exited because of an earlier fault, as a supervisor would."""
        self.start([name for name in self.exited_nodes() if name not in exclude and self.is_exit_expected(name)])

    def _pid(self, name: str) -> int:
        """Return the node's process ID, or 0 if it was killed and has not been restarted."""
        return int(node_named(read_state(self._cluster.directory), name)["pid"] or 0)

    def submit_large_tasks(self, name: str) -> None:
        """Submit large tasks that do nothing, to make the node allocate memory."""
        with suppress(QuorateError), Client(self.address_of(name), timeout_s=LARGE_SUBMIT_TIMEOUT_S) as client:
            client.submit_many("chaos_burden", [(bytes(LARGE_TASK_BYTES),)] * 100)

    def _limit(self, name: str, resource: int, new_limit: Callable[[psutil.Process], int]) -> None:
        """Lower a resource limit of the node until `lift_limits` is called."""
        process = self._process(name)
        if process is not None:
            with suppress(psutil.NoSuchProcess):
                before = process.rlimit(resource)
                _, hard_limit = before
                process.rlimit(resource, (new_limit(process), hard_limit))
                self._limited.append((process, resource, before))

    def lift_limits(self) -> None:
        """Restore the limits that `limit_descriptors` and `limit_memory` lowered."""
        while self._limited:
            process, resource, before = self._limited.pop()
            with suppress(psutil.NoSuchProcess):
                process.rlimit(resource, before)

    def await_exits(self, names: Sequence[str]) -> None:
        """Wait for these nodes to exit, without sending a signal. Raises `Unavailable` on timeout."""
        for _ in polling(LEDGER_TIMEOUT_S, POLL_S):
            if not (running := [name for name in names if self._process(name) is not None]):
                return
            self.restart_expected_exits(exclude=names)
        raise Unavailable(f"{', '.join(running)} did not exit within {LEDGER_TIMEOUT_S:g} s")

    def remove_ledger(self, name: str) -> None:
        """Delete the ledger of a stopped node."""
        shutil.rmtree(self._folder(name) / LEDGER)

    def flip_bit(self, name: str) -> None:
        """Flip a random bit in the journal of a stopped node."""
        journal = max((self._folder(name) / LEDGER).glob("journal-*"))
        with journal.open("r+b") as file:
            position = random.randrange(journal.stat().st_size)
            file.seek(position)
            byte = file.read(1)[0]
            file.seek(position)
            file.write(bytes([byte ^ (1 << random.randrange(8))]))

    def start_damaged(self, name: str) -> None:
        """Start a node whose ledger is damaged, and wait until it has caught up. Raises `Unavailable`.

        If the node exits and reports the damage, delete its ledger, as its message advises, and start it again.
        """
        log = self._folder(name) / "node.log"
        log_start = log.stat().st_size
        self.start([name])
        deadline = time.monotonic() + LEDGER_TIMEOUT_S
        while not any(view.name == name and view.session is not None for view in self.views()):
            if name in self.exited_nodes():
                if b"is damaged" not in log.read_bytes()[log_start:]:
                    raise Unavailable(
                        f"{name} exited without reporting its damaged ledger: {self.exited_nodes()[name]}"
                    )
                self.remove_ledger(name)
                self.start([name])
                break
            if time.monotonic() >= deadline:
                raise Unavailable(f"{name} neither started nor exited within {LEDGER_TIMEOUT_S:g} s")
            self.restart_expected_exits()
            time.sleep(POLL_S)
        self.await_ledgers([name])

    def await_ledgers(self, names: Sequence[str]) -> None:
        """Wait until these nodes have a session, which shows that their ledgers caught up. Raises `Unavailable`."""
        for _ in polling(LEDGER_TIMEOUT_S, POLL_S):
            if {view.name for view in self.views() if view.session is not None}.issuperset(names):
                return
            self.restart_expected_exits()
        raise Unavailable(
            f"{', '.join(names)} did not copy the ledger from the other nodes within {LEDGER_TIMEOUT_S:g} s"
        )

    def worker(self, name: str) -> psutil.Process | None:
        """Return a worker process of this node, or None if it has none within `WORKER_WITHIN_S`."""
        for _ in polling(WORKER_WITHIN_S, POLL_S):
            node = self._process(name)
            worker_pids = {pid for view in self.views() if view.name == name for pid in view.worker_pids}
            if node is not None and (workers := [child for child in children_of(node) if child.pid in worker_pids]):
                return workers[0]
        return None

    def _folder(self, name: str) -> Path:
        return Path(node_named(read_state(self._cluster.directory), name)["data_dir"])

    def processes(self) -> dict[str, psutil.Process]:
        """Return the process of each running node."""
        return {name: process for name in self.names if (process := self._process(name)) is not None}

    def _process(self, name: str) -> psutil.Process | None:
        return process_of(node_named(read_state(self._cluster.directory), name))
