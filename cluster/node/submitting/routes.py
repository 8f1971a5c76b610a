"""Decides where a new task is stored, or why it is refused, and encodes its record.

A record is a *header* that names the task's queue, followed by an envelope with the task itself. It goes to the task
topic or, if the task is delayed, to a delay topic.
"""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from quorate.cluster.node.load.backlog_counts import ClusterBacklog, LaneBacklog
from quorate.cluster.node.retries.retry_record import HEADROOM_BYTES
from quorate.cluster.node.submitting.admission import Admission
from quorate.cluster.node.submitting.known_handlers import KnownHandlers
from quorate.cluster.values.formats.delayed_record import Delayed, encode_delayed
from quorate.cluster.values.formats.envelope import (
    KIND_CHARACTERS_MAX,
    TENANT,
    Envelope,
    encode_envelope,
    with_arguments,
)
from quorate.cluster.values.formats.log_record import header_of, queue_of
from quorate.cluster.values.log.delay_tiers import tier_s
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.topics import DUE, delay_topic, tasks_topic
from quorate.cluster.values.refusals import encode_new_task, tenant_digest
from quorate.cluster.values.task import NewTask, Submitted
from quorate.cluster.values.timing import WhenDue, times_of
from quorate.executor.internal_api import CallShape, call_shape


class Route(NamedTuple):
    """Where and how similar tasks are stored. `Routes.of` decides which tasks are similar."""

    topic: str
    header: bytes  # for tasks without options that affect the queue
    queue: QueueId
    options: Mapping[str, object]  # the envelope options for the tasks' delivery guarantee and hidden arguments


class Routes:
    """Routes tasks, and refuses them while the backlog is too large. Thread-safe.

    Args:
        prefix: The prefix of the cluster's topic names.
        known: Validates the handlers' names and calls.
        lane_for: Returns the lane for a handler and a task's `kind`.
        max_backlog_s: Returns the backlog, in seconds of work, above which tasks are refused.
    """

    def __init__(
        self, prefix: str, known: KnownHandlers, lane_for: Callable[[str, str], str], max_backlog_s: Callable[[], float]
    ) -> None:
        self._prefix = prefix
        self.known = known
        self._lane_for = lane_for
        self._max_backlog_s = max_backlog_s
        self._admission = Admission()
        self._lock = threading.Lock()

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
                task.awaits_handler,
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
        # The tenant normally goes in the header. A delayed record has no header, so its tenant goes in the envelope.
        value = encode_new_task(task, route.options, int(now), expires_ms, with_tenant=due_ms is not None)
        values = with_arguments(value, arguments) if len(arguments) > 1 else [value]
        if due_ms is None:
            if task.tenant or expires_ms or task.order_key or task.after:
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
        if refused := self.known.refuse_names(queue.handler, priority) or self._admit(queue, 1, is_retry=True):
            return refused
        options = {name: value for name, value in envelope.options.items() if name != TENANT}  # the header names it
        value = encode_envelope(replace(envelope, options=options), headroom_bytes=HEADROOM_BYTES)
        return tasks_topic(self._prefix), header_of(queue) + value

    def _route(
        self,
        handler: str,
        kind: str,
        priority: str,
        guarantee: str,
        is_delayed: bool,
        call: CallShape | None,
        unsure: tuple[str, ...],
        awaits_handler: bool,
        count: int,
    ) -> Route | Submitted:
        """Return the route for `count` similar tasks, or a refusal if they are invalid or the backlog is too large.

        `call` has the number of their positional arguments and the names of their keyword arguments. `unsure` lists
        the keywords that look like misspelled options. The tasks are refused unless the handler has such parameters.
        """
        options = self.known.options_or_refusal(
            handler, call, priority, guarantee, unsure, awaits_handler=awaits_handler
        )
        if isinstance(options, Submitted):
            return options
        kind = kind[:KIND_CHARACTERS_MAX]  # a longer one is refused when its envelope is encoded
        queue = QueueId(handler, kind, priority, str(self._lane_for(handler, kind)))
        refused = None if is_delayed else self._admit(queue, count)
        return refused or Route(tasks_topic(self._prefix), header_of(queue), queue, options)

    def _admit(self, queue: QueueId, count: int, *, is_retry: bool = False) -> Submitted | None:
        with self._lock:
            return self._admission.admit(queue.handler, queue.lane, count, self._max_backlog_s(), is_retry=is_retry)
