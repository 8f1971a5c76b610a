"""A cluster of node processes and a broker on this machine, for `quorate up`, the demo and the tests.

One directory holds everything: `cluster.json` with the ports and PIDs, `broker/`, each node's data and `node.log`, and
each worker's log. Nodes and workers run in their own process sessions, so that they outlive the command that started
them.
"""

from __future__ import annotations

import os
import signal
import subprocess
import time
from collections.abc import Callable, Generator, Mapping, Sequence
from contextlib import contextmanager, suppress
from itertools import filterfalse
from pathlib import Path
from typing import Any

import psutil

from quorate.cluster.clocks import polling
from quorate.cluster.local.cluster_file import (
    LocalClusterError,
    NodeState,
    description_of,
    is_running,
    last_log_line,
    locked,
    log_of,
    node_named,
    process_of,
    read_state,
    write_shell_variables,
    write_state,
)
from quorate.cluster.local.cluster_plan import SHARED_SETTINGS, ClusterPlan
from quorate.cluster.local.dev_broker import BrokerError, DevBroker
from quorate.cluster.local.node_command import HOST, node_command, worker_command
from quorate.cluster.local.processes import await_exits, children_of, send_signal
from quorate.cluster.local.readiness import POLL_S, await_nodes, await_workers
from quorate.cluster.values.configuration.kafka_properties import ENVIRONMENT
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.settings import RESULT_TTL_S
from quorate.executor import Guarantee
from quorate.executor.internal_api import needs_linux

__all__ = ["LocalCluster", "LocalClusterError"]

READY_S = 60.0
GRACE_S = 5.0
STOP_S = 10.0  # after the second signal, which leaves tasks five seconds for cleaning up
SIGNALS_APART_S = 1.0  # a node takes signals that are closer together for one
REPORT_EVERY_S = 5.0


class LocalCluster:
    """A cluster of node processes and a Kafka broker on this machine, as started by `quorate up`.

    The processes keep running after your program exits, unless you call `down`. If `directory` already holds a cluster,
    `up` resumes it with its original nodes, ports and settings. Only `handlers`, the Celery options and
    `kafka_config` can be changed later.

    The nodes run with automatic rollback of handler versions turned off. A `Client()` that a handler creates without an
    address connects to this cluster.

    Args:
        directory: Directory for the cluster's description, data and logs.
        nodes: Number of nodes, which are named `node1`, `node2` and so on.
        handlers: Modules that declare the handlers. A new cluster defaults to the demo handlers.
        celery_app: A Celery application whose tasks the nodes run, as in `celery -A`.
        celery_queues: The Celery queues that they consume. By default, all that the application declares.
        kafka: Bootstrap addresses of an existing Kafka cluster. None starts a `DevBroker`.
        kafka_config: File of Kafka client properties for an existing Kafka cluster.
        workers: Number of worker processes per node.
        prefix: Prefix of the Kafka topic names.
        guarantee: Delivery guarantee for handlers that do not declare one.
        result_ttl_s: How long results are kept, in seconds.
        web: Whether each node serves the web UI.
        voters: Number of nodes that vote, counted from `node1`. The others are non-voting. 0 makes all nodes voters.
        peer_host: Host at which the nodes reach each other, for use with a proxy that forwards to the same ports on
            loopback.
        kafka_by_node: A separate Kafka address for each node, in node order, for use with a proxy.
        workers_by_node: A separate number of worker processes for each node, in node order, instead of `workers`.
        environment: A function that takes the name of a node or worker, and returns further environment variables.
        take_over_topics: Token that lets the nodes take over the Kafka topics of a stopped cluster, as in the node
            setting of the same name. It applies to this start only and is not saved.
        worker_count: Number of `quorate worker` programs, which are named `worker1`, `worker2` and so on. Unless it is
            0, they run the handlers, and the nodes load none.
    """

    def __init__(
        self,
        directory: Path | str,
        nodes: int = 3,
        handlers: Sequence[str] = (),
        *,
        celery_app: str = "",
        celery_queues: Sequence[str] = (),
        kafka: str | None = None,
        kafka_config: Path | None = None,
        workers: int = 1,
        prefix: str = "quorate",
        guarantee: str = Guarantee.AT_LEAST_ONCE.value,
        result_ttl_s: float = RESULT_TTL_S,
        web: bool = False,
        voters: int = 0,
        peer_host: str = HOST,
        kafka_by_node: Sequence[str] = (),
        workers_by_node: Sequence[int] = (),
        environment: Callable[[str], Mapping[str, str]] = lambda _: {},
        take_over_topics: str = "",
        worker_count: int = 0,
    ) -> None:
        self.directory = Path(directory).resolve()
        settings = {
            "handlers": list(handlers),
            "celery_app": celery_app,
            "celery_queues": list(celery_queues),
            "kafka": kafka,
            "kafka_config": None if kafka_config is None else str(kafka_config.resolve()),
            "workers": workers,
            "prefix": prefix,
            "guarantee": guarantee,
            "result_ttl_s": result_ttl_s,
            "voters": voters,
            "worker_count": worker_count,
        }
        self._plan = ClusterPlan(
            directory=self.directory,
            nodes=int(nodes),
            settings=settings,
            has_web=web,
            peer_host=peer_host,
            kafka_by_node=kafka_by_node,
            workers_by_node=workers_by_node,
        )
        self._environment = environment
        self._take_over_topics = take_over_topics
        self._children: list[subprocess.Popen[bytes]] = []

    @classmethod
    def attach(cls, directory: Path | str) -> LocalCluster:
        """Open an existing local cluster, whether or not it is running.

        Args:
            directory: The cluster's directory.

        Returns:
            The cluster, with its saved settings.

        Raises:
            SettingsError: The directory holds no cluster, or its description cannot be read.
        """
        state = read_state(Path(directory))
        return cls(
            directory,
            len(state["nodes"]),
            kafka=None if state["own_broker"] else state["kafka"],
            kafka_config=None if state["kafka_config"] is None else Path(state["kafka_config"]),
            **{name: state[name] for name in SHARED_SETTINGS},
        )

    def plan(self) -> dict[str, Any]:
        """Choose and save the names and ports that `up` will use, without starting anything.

        Returns:
            The cluster's description, as from `describe`.
        """
        with locked(self.directory):
            return description_of(self._plan.load_or_create())

    def up(self, timeout_s: float = READY_S) -> dict[str, Any]:
        """Start the broker and any nodes and workers that are not running, and wait until all are ready.

        Args:
            timeout_s: Seconds to wait for the broker, and again for the nodes. The download of Kafka is not counted.

        Returns:
            The cluster's description, as from `describe`.

        Raises:
            LocalClusterError: A process failed to start, the cluster is running with other handlers, or the system is
                not Linux.
            SettingsError: The directory cannot be used.
            Unavailable: A node was not ready in time, or another command is using the directory.
        """
        if (why := needs_linux("a cluster on this machine")) is not None:
            raise LocalClusterError(why)
        with locked(self.directory):
            state = self._plan.load_or_create()
            self._start_broker(state, timeout_s)
            deadline = time.monotonic() + timeout_s
            self._start_missing(state, state["nodes"])
            write_shell_variables(self.directory, state)
            with self._reaping_on_failure():
                await_nodes(state, deadline)
            self._start_workers(state, deadline)
            return description_of(state)

    def without_effect(self, chosen: Mapping[str, object]) -> list[str]:
        """Find the options that will be ignored because the existing cluster was created with other values.

        Args:
            chosen: The requested values by option name, such as `{"nodes": 5}`.

        Returns:
            One warning message for each ignored option.
        """
        if not (self.directory / "cluster.json").exists():
            return []
        state = read_state(self.directory)
        saved = {**state, "nodes": len(state["nodes"])}
        return [
            f"--{name.replace('_', '-')} {value} has no effect: the cluster in {self.directory} was created with "
            f"{saved[name]}; use another --dir"
            for name, value in chosen.items()
            if value != saved[name]
        ]

    def describe(self) -> dict[str, Any]:
        """Describe the cluster's broker and nodes.

        Returns:
            The object that `quorate up --json` prints.

        Raises:
            SettingsError: The directory holds no cluster.
        """
        return description_of(read_state(self.directory))

    def down(self, grace_s: float = GRACE_S, waiting: Callable[[str], None] = lambda _: None) -> list[str]:
        """Stop the workers, the nodes, and then the broker if the cluster has its own. All data is kept.

        Args:
            grace_s: Seconds to wait for running tasks, or `math.inf`. The default suits the end of a test. After this
                time, or a `KeyboardInterrupt`, the tasks are interrupted. Ten seconds later, the process is killed.
            waiting: Called every few seconds during that wait, with a message for each process that is still running.

        Returns:
            The names of the workers and nodes that were running, followed by `"kafka"` if the broker was stopped.

        Raises:
            SettingsError: The directory holds no cluster.
            Unavailable: Another command is using the directory.
        """
        with locked(self.directory):
            state = read_state(self.directory)
            # The workers go first, because they need a node to record their last outcomes.
            stopped = [name for kind in ("worker_programs", "nodes") for name in _stop(state[kind], grace_s, waiting)]
            for child in self._children:  # a child that exited by itself may still be ending its threads
                with suppress(subprocess.TimeoutExpired):
                    child.wait(5)
            self._reap()
            broker = DevBroker.attach(self.directory / "broker") if state["own_broker"] else None
            if broker is not None:
                broker.stop()
                stopped.append("kafka")
            return stopped

    def restart_workers(
        self, timeout_s: float = READY_S, grace_s: float = GRACE_S, waiting: Callable[[str], None] = lambda _: None
    ) -> list[str]:
        """Stop the workers gracefully and start them again, so that they run the current code.

        Args:
            timeout_s: Seconds to wait for the new workers.
            grace_s: Seconds to wait for running tasks, as in `down`.
            waiting: Receives messages during that wait, as in `down`.

        Returns:
            The names of the workers.

        Raises:
            LocalClusterError: A worker failed to start, for example because its handlers cannot be imported.
            SettingsError: The directory holds no cluster.
            Unavailable: A worker did not connect in time, or another command is using the directory.
        """
        with locked(self.directory):
            state = read_state(self.directory)
            _stop(state["worker_programs"], grace_s, waiting)
            self._reap()
            self._start_workers(state, time.monotonic() + timeout_s)
            return [worker["name"] for worker in state["worker_programs"]]

    def kill(self, name: str) -> None:
        """Kill a node with SIGKILL to simulate a crash, and wait for it to exit.

        Args:
            name: The node's name, such as `node1`.

        Raises:
            SettingsError: There is no such node.
        """
        node = node_named(read_state(self.directory), name)
        if process := process_of(node):
            send_signal(process, signal.SIGKILL)
            await_exits([process], 5.0)
        self._reap()

    def restart_node(self, name: str, *, timeout_s: float) -> None:
        """Shut a node down gracefully with SIGTERM and start it again, without waiting for it to be ready.

        Args:
            name: The node's name.
            timeout_s: Seconds to wait for the old process to exit.

        Raises:
            SettingsError: There is no such node.
            Unavailable: The node did not exit in time.
        """
        node = node_named(read_state(self.directory), name)
        if process := process_of(node):
            send_signal(process, signal.SIGTERM)
        if all(is_running(node) for _ in polling(timeout_s, POLL_S)):
            raise Unavailable(f"node {name} did not exit within {timeout_s:g} s")
        self._reap()
        self.start_node(name)

    def await_end(self, name: str, *, timeout_s: float) -> int | None:
        """Wait for a node to exit.

        Args:
            name: The node's name.
            timeout_s: Deadline in seconds.

        Returns:
            The exit status, or None if the node's process is not a child that this object still tracks.

        Raises:
            SettingsError: There is no such node.
            Unavailable: The node did not exit in time.
        """
        node = node_named(read_state(self.directory), name)
        for child in self._children:
            if child.pid == node["pid"]:
                try:
                    return child.wait(timeout_s)
                except subprocess.TimeoutExpired:
                    raise Unavailable(f"node {name} did not exit within {timeout_s:g} s") from None
        return None

    def start_node(self, name: str) -> int:
        """Start a node if it is not running, without waiting for it to be ready.

        Args:
            name: The node's name.

        Returns:
            The node's process ID.

        Raises:
            SettingsError: There is no such node.
            Unavailable: Another command is using the directory.
        """
        with locked(self.directory):
            state = read_state(self.directory)
            node = node_named(state, name)
            if not is_running(node):
                self._start(state, node)
                write_state(self.directory, state)
            return int(node["pid"])

    def leave(self) -> None:
        """Detach from the node processes, so that your program can exit without a warning while they keep running."""
        for child in self._children:
            child.returncode = 0  # else Popen complains about a process that is meant to outlive us
        self._children.clear()

    def _start_broker(self, state: dict[str, Any], timeout_s: float) -> None:
        if not state["own_broker"]:
            return
        folder = self.directory / "broker"
        broker = DevBroker.attach(folder)
        try:
            if broker is None:
                port = int(state["kafka"].rpartition(":")[2]) if state["kafka"] else 0
                broker = DevBroker(folder, port=port)
                state["kafka"] = broker.start(timeout_s=timeout_s)
        except BrokerError as error:
            raise LocalClusterError(f"the broker did not start: {error}") from error
        state["broker_pid"] = broker.pid
        write_state(self.directory, state)

    def _start_missing(self, state: dict[str, Any], programs: Sequence[NodeState]) -> None:
        for program in filterfalse(is_running, programs):
            try:
                self._start(state, program)
            finally:  # `down` needs the PID, even after a Ctrl-C at this point
                write_state(self.directory, state)

    def _start_workers(self, state: dict[str, Any], deadline: float) -> None:
        self._start_missing(state, state["worker_programs"])
        with self._reaping_on_failure():
            await_workers(state, deadline)

    def _start(self, state: dict[str, Any], node: NodeState) -> None:
        """Start the process of a node or a worker, and record its PID in `node`. The caller saves `state`."""
        log_of(node).parent.mkdir(parents=True, exist_ok=True)
        # Our own broker has no authentication, so QUORATE_KAFKA_* settings for another broker would lock the nodes out.
        without_kafka = {name: value for name, value in os.environ.items() if not name.startswith(ENVIRONMENT)}
        inherited = without_kafka if state["own_broker"] else os.environ
        local = {"QUORATE_NO_ROLLBACK": "1", "QUORATE_API": ",".join(peer["api"] for peer in state["nodes"])}
        is_worker = node in state["worker_programs"]
        command = worker_command(state, node) if is_worker else node_command(state, node, self._take_over_topics)
        environment = {**inherited, **local, **self._environment(node["name"])}
        child = self._spawn(command, state["cwd"], environment, log_of(node))
        self._children.append(child)
        node["pid"] = child.pid
        node["create_time"] = psutil.Process(child.pid).create_time()

    def _spawn(self, command: list[str], cwd: str, env: Mapping[str, str], log: Path) -> subprocess.Popen[bytes]:
        with log.open("ab") as file:
            return subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=file, stderr=file, cwd=cwd, env=env, start_new_session=True
            )

    def _reap(self) -> None:
        """Reap exited children, which would otherwise stay zombies until this process exits."""
        self._children = [child for child in self._children if child.poll() is None]

    @contextmanager
    def _reaping_on_failure(self) -> Generator[None, None, None]:
        try:
            yield
        except LocalClusterError:  # a child has exited during startup
            self._reap()
            raise


def _stop(programs: Sequence[NodeState], grace_s: float, waiting: Callable[[str], None]) -> list[str]:
    """Stop these nodes or workers with their child processes, and return the names of those that were running."""
    running = list(filter(is_running, programs))
    processes = list(filter(None, map(process_of, running)))
    children = [child for process in processes for child in children_of(process)]
    for process in processes:
        send_signal(process, signal.SIGTERM)
    ends_s = time.monotonic() + max(grace_s, SIGNALS_APART_S)
    with suppress(KeyboardInterrupt):
        while processes and (left_s := ends_s - time.monotonic()) > 0:
            processes = await_exits(processes, min(left_s, REPORT_EVERY_S))
            for program in filter(is_running, running):
                waiting(f"waiting for {program['name']}: {last_log_line(program)}")
    for process in processes:
        send_signal(process, signal.SIGTERM)  # the second signal interrupts the tasks
    left = [*await_exits(processes, STOP_S), *children]
    for process in left:
        send_signal(process, signal.SIGKILL)
    await_exits(left, 5.0)
    return [str(program["name"]) for program in running]
