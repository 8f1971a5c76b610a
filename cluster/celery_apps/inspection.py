"""The replies to `ping` and `inspect` for `--celery-app`, from the nodes' reports.

Each node with a Celery application, its own or that of its workers, is one Celery worker named `celery@NODE`.
`celery worker` answers for itself, except for `scheduled`, because delayed tasks wait in the cluster.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cached_property
from itertools import chain, islice
from typing import Any

from kombu import Exchange, Queue
from kombu.utils import json

from quorate.cluster.celery_apps.broker import Broker
from quorate.cluster.celery_apps.messages import Message, handler_of, split_handler, unpack
from quorate.cluster.values.task import CELERY_MESSAGE, TaskState
from quorate.cluster.values.views import NodeView, UnfinishedView
from quorate.executor import decode_arguments

LISTED_MAX = 10_000
BUILT_IN = "celery.accumulate"  # a task of every application, which only `--celery-app` declares by name
QUERIED_STATES = {
    TaskState.RUNNING: "active",
    TaskState.WAITING: "reserved",
    TaskState.DELAYED: "scheduled",
    TaskState.RETRYING: "scheduled",
}


def worker_name(node: str) -> str:
    return f"celery@{node}"


def message_of(arguments: bytes | None) -> Message | None:
    """Return the message in a task's encoded arguments, if they have one."""
    packed = decode_arguments(arguments)[1].get(CELERY_MESSAGE) if arguments else None
    return unpack(packed) if packed else None


def celery_workers(broker: Broker) -> dict[str, Sequence[str]]:
    """Return the queues of each `celery worker` in the broker's namespace, by name."""
    workers = (worker for worker in broker.query_client().workers() if worker.node)
    return {worker.name: queues for worker in workers if (queues := broker.own_names(worker.queues))}


class Inspection:
    """One command with its `arguments`. Each report is fetched once for the replies of all workers."""

    def __init__(self, broker: Broker, arguments: Mapping[str, Any]) -> None:
        self._broker = broker
        self._arguments = arguments

    @cached_property
    def workers(self) -> dict[str, NodeView]:
        """The nodes that consume a queue, including those that the broker URL does not list."""
        nodes = {node.api: node for node in self._broker.query_client().nodes()}
        if others := {peer.api for node in nodes.values() for peer in node.peers if peer.connected} - {"", *nodes}:
            nodes |= {node.api: node for node in self._broker.query_client(",".join(sorted(others))).nodes()}
        return {worker_name(node.name): node for node in nodes.values() if self._queues(node)}

    @cached_property
    def celery_workers(self) -> dict[str, Sequence[str]]:
        return celery_workers(self._broker)

    def ping(self, worker: str) -> Any:
        return {"ok": "pong"}

    def active_queues(self, worker: str) -> Any:
        return [Queue(name, Exchange(name), name).as_dict(recurse=True) for name in self._queues(self.workers[worker])]

    def _queues(self, node: NodeView) -> list[str]:
        built_in = (queue for task, queue in map(split_handler, _handlers(node)) if task == BUILT_IN)
        return sorted(self._broker.own_names(built_in))

    def registered(self, worker: str) -> Any:
        names = (split_handler(each)[0] for each in _handlers(self.workers[worker]) if self._broker.queue_of(each))
        return sorted({task for task in names if not task.startswith(("celery.", "*"))})

    def stats(self, worker: str) -> Any:
        node, total = self.workers[worker], dict[str, int]()
        for report in self._broker.query_client(node.api).runs():
            for runs in report.handlers:
                if self._broker.queue_of(runs.handler) and runs.started:
                    task = split_handler(runs.handler)[0]
                    total[task] = total.get(task, 0) + runs.started
        pool = {"implementation": "quorate", "processes": list(node.worker_pids)}
        return {"pid": node.pid, "uptime": node.counters["uptime_s"], "total": total, "pool": pool}

    def active(self, worker: str) -> Any:
        tasks = (task for task in self._running if self._running_on(task) == worker)
        return [self._describe(worker, task) for task in tasks]

    def reserved(self, worker: str) -> Any:
        """Return no tasks, because a waiting task stays in its queue and belongs to no worker."""
        return []

    def scheduled(self, worker: str) -> Any:
        return [
            {"eta": message["headers"]["eta"], "priority": 6, "request": self._describe(worker, task)}
            for task in self._delayed
            if worker == (self._first_consumer(task.handler) or self._first_celery_worker(task.handler))
            if (message := message_of(task.arguments))
        ]

    def query_task(self, worker: str) -> Any:
        return {
            task_id: [state, self._describe(worker, task)]
            for task_id, state, task in self._queried
            if worker == (self._running_on(task) if task.node else self._first_consumer(task.handler))
        }

    def _running_on(self, task: UnfinishedView) -> str:
        """Return the Celery worker of a running task. A task on a `quorate worker` counts for that worker's host."""
        return self._hosts.get(task.node, worker_name(task.node))

    @cached_property
    def _hosts(self) -> dict[str, str]:
        return {
            hosted.name: name for name, node in self.workers.items() for hosted in node.workers if not hosted.queues
        }

    @cached_property
    def _running(self) -> list[UnfinishedView]:
        return list(self._list("running"))

    @cached_property
    def _delayed(self) -> list[UnfinishedView]:
        return list(islice(chain(self._list("delayed"), self._list("retrying")), LISTED_MAX))

    def _list(self, state: str) -> Iterator[UnfinishedView]:
        for page in self._broker.client.unfinished(state, with_arguments=True):
            yield from (task for task in page.tasks if self._broker.queue_of(task.handler) and _alias(task))

    @cached_property
    def _queried(self) -> list[tuple[str, str, UnfinishedView]]:
        """The unfinished tasks among the requested IDs, each with its state as Celery names it."""
        client, found = self._broker.client, []
        running = {_alias(task): task for task in self._running}
        for task_id in map(str, self._arguments["ids"]):
            if task_id in running:
                found.append((task_id, "active", running[task_id]))
            elif (key := self._broker.find(task_id)) and (state := client.status(key).state) in QUERIED_STATES:
                view = client.explain(key)
                task = UnfinishedView(
                    key=key, state="", handler=view.handler, arguments=view.arguments, description=view.description
                )
                if self._broker.queue_of(task.handler):
                    found.append((task_id, QUERIED_STATES[state], task))
        return found

    def _first_consumer(self, handler: str) -> str | None:
        """Return the worker under which a task that no worker holds is listed."""
        built_in = handler_of(BUILT_IN, split_handler(handler)[1])
        return min((name for name, node in self.workers.items() if built_in in _handlers(node)), default=None)

    def _first_celery_worker(self, handler: str) -> str | None:
        queue = self._broker.queue_of(handler)
        return min((name for name, queues in self.celery_workers.items() if queue in queues), default=None)

    def _describe(self, worker: str, task: UnfinishedView) -> dict[str, Any]:
        """Describe a task as `Request.info` does. Only a plain JSON body is decoded."""
        name, queue = split_handler(task.handler)[0], self._broker.queue_of(task.handler)
        message = message_of(task.arguments) or {"headers": {}, "content-type": "", "properties": {}}
        headers = message["headers"]
        args, kwargs = headers.get("argsrepr"), headers.get("kwargsrepr")
        priority = message["properties"].get("priority")
        is_plain = message["content-type"] == "application/json" and not headers.get("compression")
        if is_plain and not self._arguments.get("safe"):
            args, kwargs, _ = json.loads(message["body"])
        return {
            "id": headers.get("id") or _alias(task),
            "name": headers.get("shadow") or name,
            "type": name,
            "args": args,
            "kwargs": kwargs,
            "hostname": worker,
            "time_start": task.started_ms / 1000 or None,
            "acknowledged": False,
            "delivery_info": {"exchange": "", "routing_key": queue, "priority": priority, "redelivered": False},
            "worker_pid": None,
        }


INSPECTIONS: Mapping[str, Callable[[Inspection, str], Any]] = {
    name: getattr(Inspection, name)
    for name in ("ping", "active_queues", "registered", "stats", "active", "reserved", "scheduled", "query_task")
}


def _handlers(node: NodeView) -> set[str]:
    return set(node.handlers) - set(node.disconnected_handlers)


def _alias(task: UnfinishedView) -> str:
    return (task.description and task.description.alias) or ""
