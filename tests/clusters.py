"""The clusters of real node processes that tests use.

Tests get a `Clusters` from the fixture `module_clusters` if they can share a cluster, and from `clusters` if they damage
it or need other settings. With `clusters_of_each_layout`, a module's tests run twice: with the handlers on the voters,
and on workers. Either fixture kills the processes and deletes the topics, even after a failed start.
"""

import os
from contextlib import ExitStack, suppress
from functools import cached_property
from pathlib import Path

from quorate.cluster.client.client import Client
from quorate.cluster.local.cluster_file import is_running, read_state
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.local.local_cluster import LocalCluster
from quorate.cluster.local.node_command import QUORATE
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.timings import DEFAULT_TIMINGS
from tests import commands, shared_broker
from tests.chaos.upgrades.versioned_node import ROOT, shared_release
from tests.waiting import WITHIN_S, until

PLACES = ("voters", "workers")  # the values of `handlers_on`
WORKERS_TOKEN = "a token that only the tests know"
RELEASED_WORKER = """
import signal, sys
sys.path.remove('')  # the working directory has today's code
from quorate.executor.rpc import Access, RemoteWorker, read_token
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
with RemoteWorker({node!r}, {modules!r}, access=Access(token=read_token(None))) as worker:
    worker.wait()
"""
DEFAULT_HANDLER = "count_syntax"  # a local cluster has it if it gets no modules


class Cluster(LocalCluster):
    """A `LocalCluster` with a client, commands and remote workers. Its nodes are forked, as in `commands.py`.

    `env` has variables for all nodes and workers. With `handlers_on="workers"`, the nodes do not load the handlers, and
    accept the workers of `start_worker` instead.
    """

    def __init__(
        self,
        directory,
        nodes,
        handlers,
        *,
        kafka,
        prefix,
        handlers_on="voters",
        timings=DEFAULT_TIMINGS,
        env=None,
        environment=lambda _: {},
        **options,
    ):
        assert handlers_on in PLACES
        self.kafka, self.prefix = kafka, prefix
        self.names = [f"node{number + 1}" for number in range(nodes)]
        self.env = dict(env or {})
        self.workers_addresses = {}
        self.workers = []
        self._timings = timings
        self._handlers = handlers
        self._cleanup = ExitStack()
        if handlers_on == "workers":
            self.workers_addresses = dict(zip(self.names, free_addresses(nodes), strict=True))
            self.env["QUORATE_WORKERS_TOKEN"] = WORKERS_TOKEN

        def variables_of(name):
            address = self.workers_addresses.get(name)
            return self.env | ({"QUORATE_WORKERS_LISTEN": address} if address else {}) | environment(name)

        on_nodes = handlers if handlers_on == "voters" else ()
        super().__init__(directory, nodes, on_nodes, kafka=kafka, prefix=prefix, environment=variables_of, **options)
        self.apis = [node["api"] for node in self.plan()["nodes"]]
        self.addresses = ",".join(self.apis)

    @property
    def nodes(self):
        """The nodes as `quorate up --json` describes them, with their current PIDs."""
        return self.describe()["nodes"]

    @property
    def runner_names(self):
        """The names of the nodes or workers that run the handlers."""
        return [f"worker{number + 1}" for number in range(len(self.workers))] or self.names

    @cached_property
    def client(self):
        return self.connect()

    def connect(self, addresses="", **options):
        """Return a new client, by default for all nodes. It is closed with the cluster."""
        return self._cleanup.enter_context(Client(addresses or self.addresses, **{"timeout_s": WITHIN_S, **options}))

    def run(self, *words):
        return commands.run(*words, "--api", self.addresses)

    def output_of(self, *words, status=0):
        return commands.output_of(*words, "--api", self.addresses, status=status)

    def start_worker(self, *nodes, options=(), cwd=".", **variables):
        """Start a worker without waiting for it. It is named `worker1` and so on, and logs to `worker.log`.

        It connects to the API of any node, or else to the `--workers-listen` of one of `nodes`.
        """
        where = ("--node", ",".join(map(self.workers_addresses.get, nodes))) if nodes else ("--api", self.addresses)
        options = *where, "--name", f"worker{len(self.workers) + 1}", "--handlers", ",".join(self._handlers), *options
        return self._keep(commands.Command("worker", *options, cwd=cwd, **self._worker_process(variables)))

    def start_remote_worker(self, node="node1", **variables):
        """Start the Python worker of 0.7.0 that uses `workers.proto`, so that its tasks run under its node's session."""
        program = RELEASED_WORKER.format(node=self.workers_addresses[node], modules=list(self._handlers))
        variables["PYTHONPATH"] = os.pathsep.join(map(str, (shared_release("0.7"), ROOT)))
        return self._keep(commands.Program(program, **self._worker_process(variables)))

    def _worker_process(self, variables):
        env = os.environ | self.env | {"QUORATE_API": self.addresses} | variables
        return {"log": self.directory / "worker.log", "env": env}

    def _keep(self, worker):
        self._cleanup.callback(worker.close)
        self.workers.append(worker)
        return worker

    def until_workers(self, count):
        """Wait until each node lists this many ready workers."""

        def lists_them(client):
            with suppress(Unavailable):  # a new client gives a node that is starting only three seconds
                return sum(each.ready for each in client.workers()) == count

        for api in self.apis:
            with Client(api, timeout_s=WITHIN_S) as client:
                until(lambda: lists_them(client), f"{api} lists {count} workers")

    def until_worker_of(self, node):
        def has_handlers():
            return any(set(view.handlers) - {DEFAULT_HANDLER} for view in self.client.nodes() if view.name == node)

        until(has_handlers, f"a worker has connected to {node}")

    def close(self):
        """Close the clients, and kill the workers and nodes, which is a second faster than `down`."""
        try:
            self._cleanup.close()
        finally:
            for node in filter(is_running, read_state(self.directory)["nodes"]):
                commands.kill_tree(node["pid"])
                self.kill(node["name"])

    def _spawn(self, command, cwd, env, log):
        return commands.Command(*command[len(QUORATE) :], log=log, cwd=cwd, env=env, timings=self._timings)


class Clusters(ExitStack):
    """Creates clusters in `folder`, and closes them on exit. `kafka` is the address of the default broker."""

    def __init__(self, folder: Path, kafka: str, handlers_on="voters"):
        self.handlers_on = handlers_on
        super().__init__()
        self.folder = folder
        self.kafka = kafka

    def plan(self, nodes=1, handlers=(), *, name="cluster", kafka=None, prefix=None, **options) -> Cluster:
        """Return a cluster that is not started yet, in the subfolder `name`. The options are those of `Cluster`."""
        prefix = prefix or shared_broker.unique_prefix()
        if (kafka := kafka or self.kafka) == self.kafka:
            self.callback(shared_broker.delete_topics, kafka, prefix)
        options.setdefault("handlers_on", self.handlers_on)
        cluster = Cluster(self.folder / name, nodes, handlers, kafka=kafka, prefix=prefix, **options)
        self.callback(cluster.close)
        return cluster

    def start(self, nodes=1, handlers=(), **options) -> Cluster:
        """Return a cluster that is ready to run tasks. With `handlers_on="workers"`, it has as many workers as nodes."""
        cluster = self.plan(nodes, handlers, **options)
        cluster.up(2 * WITHIN_S)
        if cluster.workers_addresses:
            for _ in cluster.names:
                cluster.start_worker()
            cluster.until_workers(nodes)
        return cluster
