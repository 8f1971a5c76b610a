"""A cluster of node processes on this machine, with its broker: for `quorate up`, the demo and the tests.

Everything lives in one directory: cluster.json (ports, chosen once; pids), broker/, and per node its data
and node.log. Nodes are processes in sessions of their own, so that they outlive the command that started
them.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import time
from collections.abc import Callable, Generator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

import psutil

from quorate.cluster.client.client import Client
from quorate.cluster.local.cluster_file import (
    NodeState,
    description_of,
    is_running,
    last_words,
    named,
    process_of,
    read_state,
)
from quorate.cluster.local.dev_broker import BrokerError, DevBroker
from quorate.cluster.local.file_lock import held_alone
from quorate.cluster.local.free_ports import free_ports
from quorate.cluster.local.node_command import HOST, node_command
from quorate.cluster.local.process_ends import await_ends, children_of, send
from quorate.cluster.values.errors import QuorateError, SettingsError, Unavailable
from quorate.cluster.values.kafka_properties import ENVIRONMENT
from quorate.cluster.values.settings import RESULT_TTL_S
from quorate.executor import Guarantee
from quorate.executor.errors import needs_linux

HANDLERS = ("quorate.cluster.local.demo_handlers",)
READY_S = 60.0
STOP_S = 15.0  # a node's own grace is 10 s
LOOK_S = 0.1
LOCK_S = 90.0  # longer than one `up` takes


class LocalClusterError(QuorateError):
    """A process of the cluster did not start; the text says where its log is."""


class LocalCluster:
    """`up` continues what it finds in `directory`; the number of nodes and the ports stay as first chosen. `web`: each has a page.

    `voters`: so many of them, the first ones, are members; the others follow without a vote. 0: all are members.

    For a proxy between the nodes: `peer_host` is where they dial one another, on the port that each has on loopback, and
    `kafka_by_node` the address of Kafka for each of them, in their order. `environment(name)`: more variables for a node.

    `take_over_topics` is the node setting of that name. It applies to this start only and is not remembered."""

    def __init__(
        self,
        directory: Path | str,
        nodes: int = 3,
        handlers: Sequence[str] = (),
        *,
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
        environment: Callable[[str], Mapping[str, str]] = lambda _: {},
        take_over_topics: str = "",
    ) -> None:
        self.directory = Path(directory).resolve()
        self._wanted: dict[str, Any] = {
            "nodes": nodes,
            "handlers": list(handlers),
            "kafka": kafka,
            "kafka_config": None if kafka_config is None else str(kafka_config.resolve()),
            "workers": workers,
            "prefix": prefix,
            "guarantee": guarantee,
            "result_ttl_s": result_ttl_s,
            "voters": voters,
        }
        self._has_web, self._peer_host, self._kafka_by_node = web, peer_host, kafka_by_node
        self._environment, self._take_over_topics = environment, take_over_topics
        self._children: list[subprocess.Popen[bytes]] = []

    @classmethod
    def attach(cls, directory: Path | str) -> LocalCluster:
        """The cluster that `up` made there. Raises `SettingsError` when there is none."""
        state = read_state(Path(directory))
        return cls(
            directory,
            len(state["nodes"]),
            state["handlers"],
            kafka=None if state["own_broker"] else state["kafka"],
            kafka_config=None if state["kafka_config"] is None else Path(state["kafka_config"]),
            workers=state["workers"],
            prefix=state["prefix"],
            guarantee=state["guarantee"],
            result_ttl_s=state["result_ttl_s"],
            voters=state["voters"],
        )

    def plan(self) -> dict[str, Any]:
        """Chooses names and ports and starts nothing; `up` keeps to them. Returns the description."""
        with self._locked():
            return description_of(self._load_or_plan())

    def up(self, timeout_s: float = READY_S) -> dict[str, Any]:
        """Starts what is missing; returns the description when every node is ready. Raises `LocalClusterError`.

        `timeout_s`: for the broker, once Kafka was fetched, and as long again for the nodes."""
        if (why := needs_linux("a cluster on this machine")) is not None:
            raise LocalClusterError(why)
        with self._locked():
            state = self._load_or_plan()
            self._start_broker(state, timeout_s)
            deadline = time.monotonic() + timeout_s
            for node in state["nodes"]:
                if not is_running(node):
                    try:
                        self._start(state, node)
                    finally:  # `down` must know it, also after Ctrl-C just now
                        self._save(state)
            self._await_ready(state, deadline)
            return description_of(state)

    def without_effect(self, chosen: Mapping[str, object]) -> list[str]:
        """A sentence for each option that the cluster in this directory was made without. `chosen`: by its name."""
        if not (self.directory / "cluster.json").exists():
            return []
        state = read_state(self.directory)
        made = {**state, "nodes": len(state["nodes"])}
        return [
            f"--{name} {value} has no effect: the cluster in {self.directory} was made with {made[name]}; give another --dir"
            for name, value in chosen.items()
            if value != made[name]
        ]

    def describe(self) -> dict[str, Any]:
        """The object that `up --json` prints."""
        return description_of(read_state(self.directory))

    def down(self) -> list[str]:
        """Ends nodes, then the broker; returns the names of what was running. Data stays."""
        with self._locked():
            state = read_state(self.directory)
            running = [node for node in state["nodes"] if is_running(node)]
            members = [process_of(node) for node in running]
            workers = [child for member in members for child in children_of(member)]
            for member in members:
                send(member, signal.SIGTERM)
            late = await_ends(members, STOP_S)
            for process in [*late, *workers]:
                send(process, signal.SIGKILL)
            await_ends([*late, *workers], 5.0)
            for child in self._children:  # one that ended by itself may still be letting go of its threads
                with suppress(subprocess.TimeoutExpired):
                    child.wait(5)
            self._reap()
            ended = [str(node["name"]) for node in running]
            broker = DevBroker.attach(self.directory / "broker") if state["own_broker"] else None
            if broker is not None:
                broker.stop()
                ended.append("kafka")
            return ended

    def kill(self, name: str) -> None:
        """SIGKILL to this node's process, as a crash would; returns when it is gone."""
        node = named(read_state(self.directory), name)
        if is_running(node):
            process = process_of(node)
            send(process, signal.SIGKILL)
            await_ends([process], 5.0)
        self._reap()

    def restart_node(self, name: str, *, timeout_s: float) -> None:
        """Ends its process as an orchestrator would, and starts it again; does not wait for it to be ready. Raises `Unavailable`."""
        node = named(read_state(self.directory), name)
        deadline = time.monotonic() + timeout_s
        if is_running(node):
            send(process_of(node), signal.SIGTERM)
        while is_running(node):
            if time.monotonic() >= deadline:
                raise Unavailable(f"node {name} did not end within {timeout_s:g} s")
            time.sleep(LOOK_S)
        self._reap()
        self.start_node(name)

    def await_end(self, name: str, *, timeout_s: float) -> int | None:
        """The exit code of a node that was told to end; None when it was not started here. Raises `Unavailable`."""
        node = named(read_state(self.directory), name)
        for child in self._children:
            if child.pid == node["pid"]:
                try:
                    return child.wait(timeout_s)
                except subprocess.TimeoutExpired:
                    raise Unavailable(f"node {name} did not end within {timeout_s:g} s") from None
        return None

    def start_node(self, name: str) -> int:
        """Starts it again after `kill`, without waiting for it to be ready; returns its pid."""
        with self._locked():
            state = read_state(self.directory)
            node = named(state, name)
            if not is_running(node):
                self._start(state, node)
                self._save(state)
            return int(node["pid"])

    def leave(self) -> None:
        """The processes go on without this object; for commands that end after `up`."""
        for child in self._children:
            child.returncode = 0  # else Popen complains about a process that is meant to outlive us
        self._children.clear()

    def _load_or_plan(self) -> dict[str, Any]:
        if (self.directory / "cluster.json").exists():
            known = read_state(self.directory)
            if not known["own_broker"]:
                known["kafka_config"] = self._wanted["kafka_config"] or known["kafka_config"]
            return self._with_handlers(known)
        count = int(self._wanted["nodes"])
        ports = free_ports(3 * count)
        state: dict[str, Any] = {
            "format": 1,
            "kafka": self._wanted["kafka"] or "",
            "kafka_config": self._wanted["kafka_config"],  # the file's name: what stands in it is for the nodes alone
            "own_broker": self._wanted["kafka"] is None,
            "broker_pid": None,
            "handlers": self._wanted["handlers"] or list(HANDLERS),
            "workers": self._wanted["workers"],
            "prefix": self._wanted["prefix"],
            "guarantee": self._wanted["guarantee"],
            "result_ttl_s": self._wanted["result_ttl_s"],
            "voters": self._wanted["voters"],
            "cwd": str(Path.cwd()),  # where handler modules are looked for, as `python -m` does
            "nodes": [
                {
                    "name": f"node{number + 1}",
                    "pid": 0,
                    "create_time": 0.0,
                    "peer": f"{self._peer_host}:{ports[2 * number]}",
                    "api": f"{HOST}:{ports[2 * number + 1]}",
                    "web": f"http://{HOST}:{ports[2 * count + number]}" if self._has_web else None,
                    "kafka": self._kafka_by_node[number] if self._kafka_by_node else None,
                    "data_dir": str(self.directory / f"node{number + 1}"),
                }
                for number in range(count)
            ],
        }
        self._save(state)
        return state

    def _with_handlers(self, state: dict[str, Any]) -> dict[str, Any]:
        """The state of a cluster that was here before, with other handlers if some are asked for. Raises `LocalClusterError`."""
        wanted = self._wanted["handlers"]
        if wanted and wanted != state["handlers"]:
            if any(map(is_running, state["nodes"])):
                raise LocalClusterError(
                    f"the cluster in {self.directory} runs with the handlers {','.join(state['handlers'])}: "
                    f"`quorate down --dir {self.directory}` first, then start it with others"
                )
            state["handlers"], state["cwd"] = wanted, str(Path.cwd())
            self._save(state)
        return state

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
        self._save(state)

    def _start(self, state: dict[str, Any], node: NodeState) -> None:
        folder = Path(node["data_dir"])
        folder.mkdir(parents=True, exist_ok=True)
        # Our own broker is open: what $QUORATE_KAFKA_.. say of another one would keep nodes out.
        ours = {name: value for name, value in os.environ.items() if not name.startswith(ENVIRONMENT)}
        given = ours if state["own_broker"] else os.environ
        with (folder / "node.log").open("ab") as log:
            child = subprocess.Popen(
                node_command(state, node, self._take_over_topics),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=state["cwd"],
                env={**given, **self._environment(node["name"])},
                start_new_session=True,
            )
        self._children.append(child)
        node["pid"] = child.pid
        node["create_time"] = psutil.Process(child.pid).create_time()

    def _await_ready(self, state: dict[str, Any], deadline: float) -> None:
        with Client(",".join(node["api"] for node in state["nodes"])) as client:
            while True:
                ready = {view.name for view in client.nodes() if view.ready}
                missing = [node for node in state["nodes"] if node["name"] not in ready]
                if not missing:
                    return
                for node in missing:
                    if not is_running(node):
                        self._reap()
                        raise LocalClusterError(f"{node['name']} ended while starting: {last_words(node)}")
                if time.monotonic() >= deadline:
                    names = ", ".join(node["name"] for node in missing)
                    raise Unavailable(f"{names} not ready in time: {last_words(missing[0])}")
                time.sleep(LOOK_S)

    def _save(self, state: dict[str, Any]) -> None:
        """Whole or not at all: a killed `up` must not leave half a file."""
        fresh = self.directory / "cluster.json.new"
        fresh.write_text(json.dumps(state, indent=1) + "\n", encoding="utf-8")
        fresh.replace(self.directory / "cluster.json")

    def _reap(self) -> None:
        """Collects our own ended children, else they stay zombies until this process ends."""
        self._children = [child for child in self._children if child.poll() is None]

    @contextmanager
    def _locked(self) -> Generator[None, None, None]:
        """One `up` or `down` at a time, also of other processes. Raises `Unavailable` after LOCK_S."""
        with ExitStack() as held:
            try:
                self.directory.mkdir(parents=True, exist_ok=True)
                held.enter_context(held_alone(self.directory / "cluster.lock", LOCK_S))
            except TimeoutError:
                raise Unavailable(f"another command works in {self.directory}: try later") from None
            except OSError as error:
                raise SettingsError(f"--dir {self.directory} cannot be used: {error.strerror}") from None
            yield
