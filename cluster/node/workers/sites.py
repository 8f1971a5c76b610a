"""Answers questions about the tasks on a node and on its workers together.

A *site* is one of them: an executor with its flow.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping
from concurrent.futures import wait
from heapq import nlargest
from typing import NamedTuple

from quorate.cluster.node.flow.executor_flow import ExecutorFlow
from quorate.cluster.node.flow.flow_thread import FlowThread
from quorate.cluster.node.interfaces import AnyExecutor
from quorate.cluster.node.workers.executor_proxy import ANSWER_S
from quorate.cluster.node.workers.hosted_workers import HostedWorkers
from quorate.cluster.values.formats.envelope import Envelope
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.reasons import Reason, deciding
from quorate.cluster.values.workers.protocol import Reply
from quorate.executor import Executor, HandlerRuns, Lane, LaneStatistics
from quorate.executor.internal_api import RunningTask


class Site(NamedTuple):
    name: str
    flow: ExecutorFlow
    executor: AnyExecutor


class Sites:
    """Thread-safe.

    Attributes:
        flow: The flow thread.
        own: The node's own site.
        workers: Its workers.
    """

    def __init__(self, name: str, flow: FlowThread, executor: Executor, workers: HostedWorkers) -> None:
        self.flow = flow
        self.own = Site(name, flow.own, executor)
        self.workers = workers
        self._executor = executor

    def _all(self) -> list[Site]:
        connected = (worker for worker in self.workers.connected if worker.is_connected)
        return [self.own, *(Site(worker.name, worker.flow, worker.executor) for worker in connected)]

    def names(self) -> list[str]:
        return [site.name for site in self._all()]

    def handlers(self) -> Collection[str]:
        return {*self._executor.handlers, *self.handlers_of_workers()}

    def handlers_of_workers(self) -> Collection[str]:
        manifests = {
            worker.manifest.digest: worker.handlers for worker in self.workers.connected if worker.is_connected
        }
        return set[str]().union(*manifests.values())

    def of(self, key: int, handler: str = "") -> Site:
        """Return the site that has a task in flight, or else one that has its handler, or else the node's own."""
        sites = self._all()
        found = [site for site in sites if site.flow.tasks.origin(key) is not None]
        return next(iter(found or [site for site in sites if handler in site.executor.handlers]), self.own)

    def envelope(self, key: int) -> Envelope | None:
        return self.of(key).flow.tasks.envelope(key)

    def reasons(self, queue: QueueId, key: int) -> list[Reason]:
        """Return why neither the node nor any of its workers starts a task."""
        flows = [each.flow for each in self.workers.connected if each.is_taking and queue.handler in each.handlers]
        own = self.own.flow.reasons(queue, key)
        return deciding([own, *(flow.reasons(queue, key) for flow in flows)]) if flows else own

    def longest(self, count: int) -> list[tuple[Site, RunningTask]]:
        running = ((site, task) for site in self._all() for task in site.executor.longest(count))
        return nlargest(count, running, key=lambda row: row[1].running_s)

    def runners_of_workers(self, reasons: int) -> dict[str, Reply]:
        """Return the processes and the latest scheduling decisions of each worker that answers in time."""
        connected = (worker for worker in self.workers.connected if worker.is_connected)
        asked = {answer: each.name for each in connected if (answer := each.executor.ask_runners(reasons))}
        answered, _ = wait(asked, ANSWER_S)
        return {
            name: answer.result() for answer, name in asked.items() if answer in answered and not answer.cancelled()
        }

    def lanes(self, own: Mapping[Lane, LaneStatistics]) -> Mapping[Lane, LaneStatistics]:
        return self.workers.totals.lanes_with(own, [each.load for each in self.workers.connected if each.is_connected])

    def runs(self) -> Mapping[str, HandlerRuns]:
        return self.workers.totals.runs_with(self._executor.runs())

    def retried(self) -> Counter[str]:
        return self.workers.counts("retried") + Counter(self.own.flow.tasks.retried())

    def died(self) -> Counter[str]:
        return self.workers.counts("died") + self.own.flow.tasks.died()

    @property
    def counters(self) -> dict[str, int]:
        of_workers = self.workers.counts("counters")
        return {name: count + of_workers[name] for name, count in self.flow.counters.items()}
