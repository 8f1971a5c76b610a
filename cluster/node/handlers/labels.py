"""Shares what each node has learned about the cost of its handlers, so that all nodes route tasks alike.

A node's executor measures the runs of each handler, and produces a label with the measured cost and the lane that
follows from it. A handler's tasks can be divided by their `kind` option, and each kind then has its own label.

The labels of all nodes are stored in a table of the ledger (`KeyService`). One thread copies labels in both directions:

- Once a second, it proposes the executor's new labels to the ledger. That fails without a quorum, and tasks are then
  routed by the labels already known.
- When the table changes, it merges the nodes' labels into one per handler and kind, and passes those to the executor.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Iterable, Mapping
from operator import attrgetter

from quorate.cluster.node.handlers.label_changes import labels_to_replicate
from quorate.cluster.node.handlers.labels_table import LabelsTable, Rows, forget, learn, reported_by, routing_labels
from quorate.cluster.node.members.worker_catalog import WorkerCatalog
from quorate.cluster.node.members.workers_table import WorkersTable
from quorate.cluster.values.log.topics import lane_of
from quorate.cluster.watched_thread import Failed, WatchedThread
from quorate.consensus import ConsensusError, KeyService, NoQuorum, OutcomeUnknown
from quorate.executor import Executor, Handler, Label, Lane

PROPOSE_EVERY_S = 1.0
BATCH_S = 0.1  # table changes within this time are handled together
COMMAND_TIMEOUT_S = 2.0
RETRY_S = 5.0  # after a failed proposal

_log = logging.getLogger(__name__)


class ClusterLabels:
    """The cluster's labels on this node. Any thread may call `lane_for`, even before `start`.

    `node` is this node's peer address. `failed` is called with the exception if the thread dies.

    Attributes:
        routing: The merged labels that the executor was last given. Replaced as a whole.
    """

    def __init__(self, node: str, *, failed: Failed, catalog: WorkerCatalog | None = None) -> None:
        self._catalog = catalog or WorkerCatalog(WorkersTable())
        self._has_changed = threading.Event()
        self.table = LabelsTable(self._has_changed.set)
        self._node = node
        self._lanes: Mapping[tuple[str, str], Lane] = {}  # by handler and kind; replaced as a whole
        self.routing: list[Label] = []
        self._means_s: Mapping[str, float] = {}
        self._applied_rows: Rows | None = None  # the table's rows when they were last merged
        self._handlers: Mapping[str, Handler] = {}
        self._thread = WatchedThread(
            "labels", self._run, failed, self._has_changed.set, COMMAND_TIMEOUT_S + PROPOSE_EVERY_S
        )
        self.stop = self._thread.stop

    def start(self, ledger: KeyService, executor: Executor, of_workers: Callable[[], Iterable[Label]] = tuple) -> None:
        """Start the thread. `of_workers` returns the labels of this node's workers, which count as its own."""
        self._ledger, self._executor, self._handlers = ledger, executor, executor.handlers
        self._of_workers = of_workers
        self._thread.start()

    def lane_for(self, handler: str, kind: str) -> Lane:
        """Return a task's lane: the declared one, else the learned one, else the default for the handler's type."""
        declared = self._handlers.get(handler) or self._catalog.declared.get(handler)
        if declared is not None and declared.lane is not None:
            return declared.lane
        learned = self._lanes.get((handler, kind))
        if learned is not None:
            return learned
        return Lane(lane_of(None, is_async=declared is not None and declared.is_async))

    def mean_s(self, handler: str) -> float:
        """Return a handler's replicated mean run time, or 0. It outlasts the executors that have measured it."""
        return self._means_s.get(handler, 0.0)

    def _run(self) -> None:
        propose_at = time.monotonic() + PROPOSE_EVERY_S
        while not self._thread.stopping.is_set():
            if self._has_changed.wait(max(0.0, propose_at - time.monotonic())):
                self._thread.stopping.wait(BATCH_S)
            self._has_changed.clear()
            self._update_executor()
            if time.monotonic() >= propose_at and not self._thread.stopping.is_set():
                propose_at = time.monotonic() + (PROPOSE_EVERY_S if self._propose() else RETRY_S)

    def _update_executor(self) -> None:
        """Merge the labels in the table. If the result has changed, log the new lanes and update the executor."""
        rows = self.table.rows
        if rows is self._applied_rows:
            return
        self._applied_rows = rows
        routing = routing_labels(rows)
        if routing == self.routing:
            return
        for label in routing:
            before = self._lanes.get((label.handler, label.kind))
            if before is not label.lane:
                values = label.handler, label.kind, label.lane, before, label.why
                _log.info("routing_label handler=%s kind=%s lane=%s before=%s why=%s", *values)
        self.routing = routing
        self._means_s = {label.handler: label.mean_s for label in sorted(routing, key=attrgetter("samples"))}
        self._lanes = {(label.handler, label.kind): label.lane for label in routing}
        self._executor.tell(routing)

    def _propose(self) -> bool:
        """Propose new labels and, on the leader, remove those of former members. Return False if that failed."""
        measured = sorted([*self._executor.labels(), *self._of_workers()], key=attrgetter("samples"))
        best = {(label.handler, label.kind): label for label in measured}
        changed = labels_to_replicate(best.values(), reported_by(self.table.rows, self._node))
        commands = [learn(self._node, changed)] if changed else []
        former_nodes = {key.node for key in self.table.rows} - set(self._ledger.nodes()) - {self._node}
        if former_nodes and self._ledger.statistics().is_leader:
            commands.append(forget(former_nodes))
        try:
            for command in commands:
                self._ledger.command(command, timeout_s=COMMAND_TIMEOUT_S)
        except (NoQuorum, OutcomeUnknown) as error:
            _log.debug("labels_not_told why=%s", error)  # a missing quorum is reported elsewhere
            return False
        except ConsensusError as error:
            _log.warning("labels_not_told why=%s", error)
            return False
        return True
