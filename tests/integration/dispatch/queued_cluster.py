"""A real cluster with the handlers of `queued_handlers`, and the record of what they started."""

from __future__ import annotations

import time
import uuid
from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple

from quorate.cluster.client.client import Client
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.local.dev_broker import START_S
from quorate.cluster.values.formats.envelope import Envelope, encode_key
from quorate.cluster.values.log.topics import PARTITIONS, tasks_topic
from quorate.cluster.values.task import TaskState
from quorate.executor import encode_arguments
from tests.clusters import Clusters
from tests.integration.dispatch import queued_handlers
from tests.integration.dispatch.logged_tasks import task_record
from tests.integration.dispatch.spread_submits import submit_spread
from tests.integration.limits.test_steering import owned
from tests.waiting import until

WITHIN_S = 60.0
VOTERS = ("node1", "node2", "node3")
CACHE_MB = 8
REPORTED_MAX = 20


class Start(NamedTuple):
    key: int
    node: str
    checksum: int


class QueuedCluster:
    """Three voters and any number of non-voting nodes. `workers` has one entry per node. Call `start` first."""

    def __init__(self, clusters: Clusters, workers: Sequence[int]) -> None:
        self.kafka, self.folder = clusters.kafka, clusters.folder
        self.log, self.gate = self.folder / "starts", self.folder / "gate"
        settings = {"QUORATE_CACHE_MB": str(CACHE_MB), "QUORATE_GRACE_S": "120", "QUORATE_MAX_BACKLOG_S": "1000000"}
        self.local = clusters.plan(
            len(workers),
            (queued_handlers.__name__,),
            voters=len(VOTERS),
            workers_by_node=workers,
            environment=lambda name: {queued_handlers.NODE_VARIABLE: name, **settings},
        )
        self.topic = tasks_topic(self.local.prefix)
        self.nodes = {node["name"]: node for node in self.local.nodes}
        self.client = self.local.connect(",".join(self.nodes[name]["api"] for name in VOTERS), timeout_s=WITHIN_S)

    def start(self, *names: str) -> None:
        """Start these nodes, and wait until they are ready and the voters share the partitions."""
        for name in names:
            self.local.start_node(name)
        with Client(",".join(self.nodes[name]["api"] for name in names)) as client:
            until(lambda: sum(view.ready for view in client.nodes()) == len(names), f"{names} are ready", START_S)
        until(lambda: [len(self.owned(name)) for name in VOTERS] == [PARTITIONS // 3] * 3, "partitions are shared")

    def reset(self) -> None:
        """Remove all limits and pauses, and begin a new record of starts with a closed gate."""
        self.gate.touch()
        view = self.client.limits()
        for change in view.paused:
            self.client.resume(change.subject)
        for change in view.numbers:
            self.client.clear_limit(change.subject)
        name = uuid.uuid4().hex
        self.log, self.gate = self.folder / f"starts-{name}", self.folder / f"gate-{name}"
        self.log.touch()
        self._await_limits()

    def limit(self, subject: str, value: int | None = None) -> None:
        """Set a limit, or pause the subject if there is no value, and wait until every voter knows it."""
        if value is None:
            self.client.pause(subject)
        else:
            self.client.set_limit(subject, value)
        self._await_limits()

    def submit(self, handler: str, count: int, options: Any = None, **arguments: object) -> list[int]:
        """Submit tasks, divided evenly among the partitions, and return their keys."""
        calls = [{"log": str(self.log), **arguments}] * count
        return list(submit_spread(self.client, handler, calls, **(options or {})).keys)

    def store(self, handler: str, keys: Sequence[int], **options: object) -> None:
        """Write tasks to Kafka directly, as a node would have that accepted them earlier."""
        arguments, now_ms = encode_arguments((str(self.log),), {}), time.time_ns() // 1_000_000
        value = task_record(Envelope(handler=handler, arguments=arguments, submitted_ms=now_ms, options=options))
        records = [(self.topic, encode_key(key), value) for key in keys]
        producer = TaskProducer(self.kafka, acks="all", name="test")
        try:
            assert producer.produce_many(records, timeout_s=WITHIN_S) == [None] * len(keys)
        finally:
            producer.stop()

    def finish(self, keys: Sequence[int]) -> None:
        """Wait for these tasks, and check that each of them started exactly once."""
        self.client.wait(keys, WITHIN_S)
        nodes: dict[int, list[str]] = {key: [] for key in keys}
        for start in self.starts(keys):
            nodes[start.key].append(start.node)
        wrong = {key: names for key, names in nodes.items() if len(names) != 1}
        assert not wrong, self._describe(wrong)

    def starts(self, keys: Sequence[int]) -> list[Start]:
        """Return the starts of these tasks in the order in which they happened."""
        wanted, lines = set(keys), self.log.read_text().split("\n")[:-1]
        found = (Start(int(key), node, int(checksum)) for key, node, checksum in map(str.split, lines))
        return [start for start in found if start.key in wanted]

    def await_starts(self, keys: Sequence[int], count: int) -> None:
        until(lambda: len(self.starts(keys)) >= count, f"{count} tasks have started", WITHIN_S)

    def states(self, keys: Sequence[int]) -> set[TaskState]:
        return {status.state for status in self.client.statuses(keys)}

    def await_backlog(self, tasks: int) -> None:
        until(lambda: self._backlog() == tasks, f"{tasks} tasks remain")

    def await_backlog_of_at_least(self, tasks: int) -> None:
        """Use this after a large submit: the client repeats a slow request, and the backlog counts both records."""
        until(lambda: self._backlog() >= tasks, f"at least {tasks} tasks remain", progress=self._backlog)

    def counted(self, counter: str, *names: str) -> list[int]:
        """Return a counter of each of these nodes, by default of the voters."""
        names, counts = names or VOTERS, dict[str, int]()
        with Client(",".join(self.nodes[name]["api"] for name in names)) as client:

            def have_all_replied() -> bool:  # the client omits nodes that reply late
                counts.update({view.name: view.counters[counter] for view in client.nodes()})
                return counts.keys() >= set(names)

            until(have_all_replied, f"{names} have replied")
        return [counts[name] for name in names]

    def owned(self, name: str) -> set[int]:
        return owned(Path(self.nodes[name]["data_dir"]) / "node.log")

    def _describe(self, wrong: dict[int, list[str]]) -> str:
        """Return where these tasks started and how they ended, and the last lines of each node's log."""
        statuses = self.client.statuses(list(wrong)[:REPORTED_MAX])
        lines = [f"{len(wrong)} tasks did not start exactly once"]
        lines += [f"key {one.key} is {one.state.value} and started on {wrong[one.key]}" for one in statuses]
        for name, node in self.nodes.items():
            if (log := Path(node["data_dir"]) / "node.log").exists():
                lines += [f"{name}: {line}" for line in log.read_text().splitlines()[-REPORTED_MAX:]]
        return "\n".join(lines)

    def _backlog(self) -> int:
        views = self.client.lanes()  # omits the nodes that reply late
        return sum(one.tasks for one in views[0].backlog) if views else -1

    def _await_limits(self) -> None:
        def agree() -> bool:
            views = []
            for name in VOTERS:
                with Client(self.nodes[name]["api"]) as client:
                    views.append(client.limits())
            return views == views[:1] * len(VOTERS)

        until(agree, "all voters know the limits")
