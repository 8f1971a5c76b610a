"""Decides where a new task is stored, or why it is refused, and encodes its record.

A record is a *header* that names the task's queue, followed by an envelope with the task itself. It goes to the task
topic or, if the task is delayed, to a delay topic. During an upgrade from version 0.1 or 0.2, records are written
without a header to the topics of those versions.
"""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from quorate.cluster.node.limits.operator_rules import OperatorRules
from quorate.cluster.node.load.backlog_counts import ClusterBacklog, LaneBacklog
from quorate.cluster.node.submitting.admission import Admission
from quorate.cluster.node.submitting.known_handlers import KnownHandlers
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.formats.delayed_record import Delayed, encode_delayed
from quorate.cluster.values.formats.envelope import (
    KIND_CHARACTERS_MAX,
    TENANT,
    Envelope,
    encode_envelope,
    with_arguments,
)
from quorate.cluster.values.formats.log_record import header_of, queue_of
from quorate.cluster.values.guarantees import guarantee_options
from quorate.cluster.values.log.delay_tiers import tier_s
from quorate.cluster.values.log.legacy_topics import lane_topic
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.topics import DUE, delay_topic, tasks_topic
from quorate.cluster.values.refusals import encode_new_task, tenant_digest
from quorate.cluster.values.task import NewTask, Submitted
from quorate.cluster.values.timing import WhenDue, times_of
from quorate.executor import Guarantee, Handler
from quorate.executor.internal_api import CallShape, call_shape


class Route(NamedTuple):
    """Where and how similar tasks are stored. `Routes.of` decides which tasks are similar."""

    topic: str
    header: bytes  # for tasks without options that affect the queue; empty during an upgrade from version 0.1 or 0.2
    queue: QueueId
    options: Mapping[str, str]  # the envelope options that express the tasks' delivery guarantee


class Routes:
    """Routes tasks, and refuses them while the backlog is too large. Thread-safe. `Submits` describes the arguments."""

    def __init__(
        self,
        prefix: str,
        known: KnownHandlers,
        *,
        handlers: Mapping[str, Handler],
        guarantee: Guarantee,
        lane_for: Callable[[str, str], str],
        max_backlog_s: Callable[[], float],
        rules: Callable[[], OperatorRules],
        writes_task_log: Callable[[], bool],
    ) -> None:
        self._prefix, self._known, self._handlers, self._guarantee = prefix, known, handlers, guarantee
        self._lane_for, self._max_backlog_s, self._rules = lane_for, max_backlog_s, rules
        self._writes_task_log = writes_task_log
        self._admission, self._lock = Admission(), threading.Lock()

    def update_backlog(self, backlog: ClusterBacklog) -> None:
        with self._lock:
            self._admission.update(backlog)

    def cluster_backlog(self) -> ClusterBacklog:
        """Return the latest count of the cluster's backlog."""
        return self._admission.seen

    def backlog(self, lane: str) -> LaneBacklog:
        with self._lock:
            return self._admission.backlog(lane)

    def of(self, tasks: Sequence[NewTask], copies: int = 1) -> list[Route | Submitted]:
        """Return each task's route or refusal, computed once per combination of handler, kind and options."""
        combinations = [
            (
                task.handler,
                task.kind,
                task.priority,
                task.guarantee,
                bool(task.delay_s or task.at_ms),
                call_shape(task.arguments),
                task.unsure,
            )
            for task in tasks
        ]
        counts = {combinations[0]: 1} if len(combinations) == 1 else Counter(combinations)
        routes = {combination: self._route(*combination, copies * count) for combination, count in counts.items()}
        return [routes[combination] for combination in combinations]

    def encode(
        self, task: NewTask, arguments: Sequence[bytes], route: Route, now: float
    ) -> tuple[str, list[bytes], int]:
        """Encode a task with each of `arguments`, and return the topic, records and due time. Raises `RecordError`.

        Times are in Unix milliseconds. A task that is not delayed is due at `now`.
        """
        due_ms, expires_ms = times_of(task, now)
        header = route.header
        is_upgrading = not header
        is_delayed = due_ms is not None
        # The tenant normally goes in the header. A delayed record has no header, so its tenant goes in the envelope.
        # During an upgrade no record has a header, and the tenant is stored only if the handler has a per-tenant limit.
        tenant_in_envelope = (task.handler in self._rules().tenants) if is_upgrading else is_delayed
        value = encode_new_task(task, route.options, int(now), expires_ms, with_tenant=tenant_in_envelope)
        values = with_arguments(value, arguments) if len(arguments) > 1 else [value]
        if due_ms is None:
            if header and (task.tenant or expires_ms or task.order_key or task.after):
                # These options put the task in a different queue, so it needs its own header.
                handler, kind, priority, lane = route.queue[:4]
                tenant, expires, ordered = tenant_digest(task.tenant), bool(expires_ms), bool(task.order_key)
                header = header_of(
                    QueueId(handler, kind, priority, lane, tenant, expires, None, ordered, bool(task.after))
                )
            return route.topic, [header + one for one in values], int(now)
        # `DUE` is the highest priority, for tasks that are to run as soon as they are due.
        priority_when_due = DUE if task.when_due == WhenDue.RUN else task.priority
        topic = delay_topic(self._prefix, tier_s(due_ms - int(now)))
        return topic, [encode_delayed(Delayed(due_ms, priority_when_due, one)) for one in values], due_ms

    def prepare_retry(self, envelope: Envelope, priority: str) -> tuple[str, bytes] | Submitted:
        """Return the topic and record for the retry of a dead task, or the refusal. Raises `RecordError`."""
        queue = queue_of(envelope, priority, str(self._lane_for(envelope.handler, envelope.kind)))
        if refused := self._known.refuse_names(queue.handler, priority) or self._admit(queue, 1):
            return refused
        topic, header = self._destination(queue)
        if header:  # the header names the tenant, so the envelope need not
            envelope = replace(
                envelope, options={name: value for name, value in envelope.options.items() if name != TENANT}
            )
        return topic, header + encode_envelope(envelope)

    def check(self, handler: str, call: CallShape | None, priority: str, guarantee: str) -> None:
        """Validate a task that a schedule will submit later, ignoring the current load. Raises `Refused`."""
        handler = self._known.resolve_rename(handler)
        refused = self._known.refuse_names(handler, priority) or self._known.refuse_call(handler, call, ())
        if refused is not None:
            raise Refused(refused.error or refused.code)
        guarantee_options(self._handlers.get(handler), self._guarantee, guarantee)

    def _route(
        self,
        handler: str,
        kind: str,
        priority: str,
        guarantee: str,
        is_delayed: bool,
        call: CallShape | None,
        unsure: tuple[str, ...],
        count: int,
    ) -> Route | Submitted:
        """Return the route for `count` similar tasks, or a refusal if they are invalid or the backlog is too large.

        `call` has the number of their positional arguments and the names of their keyword arguments. `unsure` lists
        the keywords that look like misspelled options. The tasks are refused unless the handler has such parameters.
        """
        refused = self._known.refuse_names(handler, priority) or self._known.refuse_call(handler, call, unsure)
        if refused is not None:
            return refused
        try:
            options = guarantee_options(self._handlers.get(handler), self._guarantee, guarantee)
        except Refused as error:
            return Submitted(key=0, error=str(error), code="invalid")
        kind = kind[:KIND_CHARACTERS_MAX]  # a longer one is refused when its envelope is encoded
        queue = QueueId(handler, kind, priority, str(self._lane_for(handler, kind)))
        refused = None if is_delayed else self._admit(queue, count)
        return refused or Route(*self._destination(queue), queue, options)

    def _admit(self, queue: QueueId, count: int) -> Submitted | None:
        with self._lock:
            return self._admission.admit(queue.handler, queue.lane, count, self._max_backlog_s())

    def _destination(self, queue: QueueId) -> tuple[str, bytes]:
        """Return the topic and the record header for tasks of this queue."""
        if self._writes_task_log():
            return tasks_topic(self._prefix), header_of(queue)
        return lane_topic(self._prefix, queue.lane, queue.priority), b""
