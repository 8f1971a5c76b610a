"""Accepts new tasks: each is either refused with a reason, or gets a key and is stored in Kafka.

`submit` takes these steps:

1. Validate each task, refuse it if the backlog is too large, and choose its topic and queue (its `_Route`). This is
   done once for all tasks with the same handler and options. A refusal is returned as a `Submitted` with an error.
2. Give each task a key, unless the client has reserved one. Keys come from the ledger.
3. Encode the record: a *header* that names the task's queue, followed by an envelope with the task itself.
4. Write the record to the task topic or, if the task is delayed, to a delay topic.

Two options make a task go through the ledger before it is written (`confirmed_store.py`): `unique`, an idempotency key,
and `order_key`, which makes the tasks that share it run one at a time. Tasks with a `debounce_key` get their key from
the ledger as they are written (`debounced_store.py`).

During an upgrade from version 0.1 or 0.2, records are written without a header to the topics of those versions.
"""

from __future__ import annotations

import threading
import time
from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.node.limits.operator_rules import OperatorRules
from quorate.cluster.node.load.backlog_counts import ClusterBacklog, LaneBacklog
from quorate.cluster.node.members.handler_directory import HandlerDirectory
from quorate.cluster.node.permits.needs import refuse_cost
from quorate.cluster.node.submitting.admission import Admission
from quorate.cluster.node.submitting.call_check import rebuilds_models
from quorate.cluster.node.submitting.confirmed_store import ToStore, bind_and_store, why_ledger_failed
from quorate.cluster.node.submitting.debounced_store import Debounced
from quorate.cluster.node.submitting.debounced_submits import DebouncedSubmits
from quorate.cluster.node.submitting.key_blocks import KeyBlocks
from quorate.cluster.node.submitting.known_handlers import KnownHandlers
from quorate.cluster.values.errors import RecordError, Refused, Unavailable
from quorate.cluster.values.formats.delayed_record import Delayed, encode_delayed
from quorate.cluster.values.formats.envelope import (
    KEY_MAX,
    KIND_CHARACTERS_MAX,
    TENANT,
    Envelope,
    encode_envelope,
    encode_key,
    with_arguments,
)
from quorate.cluster.values.formats.log_record import header_of, queue_of
from quorate.cluster.values.guarantees import guarantee_options
from quorate.cluster.values.log.delay_tiers import tier_s
from quorate.cluster.values.log.legacy_topics import lane_topic
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.topics import DUE, delay_topic, tasks_topic
from quorate.cluster.values.refusals import (
    DEBOUNCING_NEEDS_UPGRADE,
    encode_new_task,
    order_digest,
    predecessor_refusal,
    refuse_key,
    refuse_options,
    tenant_digest,
    unique_until_ms,
)
from quorate.cluster.values.similar_tasks import SimilarTasks, has_prefix, keys_of, must_arrive_in_order
from quorate.cluster.values.task import UNIQUE_VALUE, NewTask, Submitted
from quorate.cluster.values.timing import WhenDue, times_of
from quorate.consensus import ConsensusError, KeyService
from quorate.executor import Guarantee, Handler
from quorate.executor.encoding.payload import PAYLOAD_BYTES_MAX, CallShape, call_shape, model_refusal

RESERVE_KEYS_MAX = 65_536
BARRIER_S = 2.0  # the longest wait for this node's replica of the ledger to catch up with the leader
FULL_ORDER_RETRY_S = 1.0  # the client should wait this long if an order key has too many unfinished tasks
PROMPT_RECORDS_MAX = 16  # a call with at most this many records is sent without lingering
NOT_ACKNOWLEDGED = "Kafka did not acknowledge task {key} ({reason}): submit it again under the same key"
OWNERSHIP_UNCONFIRMED = "a quorum has not yet confirmed that this cluster owns the Kafka topics"


class _Route(NamedTuple):
    """Where and how similar tasks are stored. `Submits._routes` decides which tasks are similar."""

    topic: str
    header: bytes  # for tasks without a tenant, expiry or order key; empty during an upgrade from version 0.1 or 0.2
    queue: QueueId
    options: Mapping[str, str]  # the envelope options that express the tasks' delivery guarantee


class Submits:
    """Validates and stores tasks. Thread-safe.

    Args:
        prefix: The prefix of the cluster's topic names.
        ledger: This node's access to the ledger.
        producer: The producer for large calls, which batches records.
        prompt_producer: The producer for small calls, which sends without lingering.
        durable_producer: A producer that waits for all replicas.
        handlers: This node's handlers, by name.
        guarantee: The cluster's default guarantee.
        lane_for: Returns the lane for a handler and a task's `kind`.
        max_backlog_s: Returns the backlog, in seconds of work, above which tasks are refused.
        directory: Returns the handlers of the other nodes.
        rules: Returns the operators' current rules, such as renames.
        writes_task_log: Returns whether the cluster has switched from the topics of older versions to the task topic.
        may_issue_keys: Waits up to the given seconds until keys may be issued, and returns whether they may.
        absent: Returns the handlers of remote workers that have not reconnected since this node restarted. Tasks for
            these handlers are still accepted.
        debounced: Stores the tasks that have a debounce key. Without it, they are refused.
    """

    def __init__(
        self,
        prefix: str,
        ledger: KeyService,
        producer: TaskProducer,
        prompt_producer: TaskProducer,
        durable_producer: TaskProducer,
        *,
        handlers: Mapping[str, Handler],
        guarantee: Guarantee,
        lane_for: Callable[[str, str], str],
        max_backlog_s: Callable[[], float],
        directory: Callable[[], HandlerDirectory],
        rules: Callable[[], OperatorRules],
        writes_task_log: Callable[[], bool],
        may_issue_keys: Callable[[float], bool] = lambda _timeout_s: True,
        absent: Callable[[], Collection[str]] = tuple,
        debounced: DebouncedSubmits | None = None,
    ) -> None:
        self._prefix, self._ledger = prefix, ledger
        self._producer, self._prompt_producer, self._durable_producer = producer, prompt_producer, durable_producer
        self._blocks, self._debounced = KeyBlocks(ledger), debounced
        self._may_issue_keys, self._known = may_issue_keys, KnownHandlers(handlers, directory, rules, absent)
        self.resolve_rename = self._known.resolve_rename
        self._handlers, self._guarantee = handlers, guarantee
        self._lane_for, self._max_backlog_s, self._rules = lane_for, max_backlog_s, rules
        self._writes_task_log = writes_task_log
        self._lock = threading.Lock()
        self._admission = Admission()  # refuses tasks while the backlog is too large
        # Submits with a `unique` value: "bound" counts new values, and "met" duplicates. "stored_again" counts the
        # duplicates that were written to Kafka anyway, because the first submit's write had not been confirmed.
        self.counters = dict.fromkeys(("unique_bound", "unique_met", "unique_stored_again"), 0)
        self._stored_counts: Counter[str] = Counter()

    def update_backlog(self, backlog: ClusterBacklog) -> None:
        with self._lock:
            self._admission.update(backlog)

    def cluster_backlog(self) -> ClusterBacklog:
        """Return the latest count of the cluster's backlog."""
        return self._admission.seen

    def backlog(self, lane: str) -> LaneBacklog:
        with self._lock:
            return self._admission.backlog(lane)

    def stored_counts(self) -> Mapping[str, int]:
        """Return the number of tasks that this node has stored, by handler."""
        with self._lock:
            return self._stored_counts.copy()

    def submit(self, tasks: Sequence[NewTask], *, timeout_s: float) -> list[Submitted]:
        """Store tasks, and return a result for each. Raises `Unavailable` if keys are needed without a quorum."""
        deadline = time.monotonic() + timeout_s
        tasks = self._known.renamed(tasks)
        is_behind = self._is_replica_behind(tasks, timeout_s)
        if isinstance(tasks, SimilarTasks) and self._share_one_verdict(tasks):
            return self._submit_similar(tasks, deadline)
        tasks = list(tasks)
        routes = self._routes(tasks)
        # One answer per task. Refused tasks have theirs already, and the others have None for now.
        answers = [self._refuse_task(task, route, is_behind) for task, route in zip(tasks, routes, strict=True)]
        keys_needed = sum(1 for task, refusal in zip(tasks, answers, strict=True) if refusal is None and not task.key)
        new_keys = iter(self.issue_keys(keys_needed, max(0.0, deadline - time.monotonic())))
        now_ms = time.time() * 1000
        # Most tasks are written directly: `records` has their topic, key and value, and `indexes` their positions in
        # `tasks`. Those with `unique` or `order_key` are collected in `ledger_tasks` instead, by position.
        records: list[tuple[str, int, bytes]] = []
        indexes: list[int] = []
        ledger_tasks: dict[int, ToStore] = {}
        debounced: dict[int, Debounced] = {}
        failed_orders: set[str] = set()  # after a refusal, later tasks with the same order key are refused too
        for index, (task, route) in enumerate(zip(tasks, routes, strict=True)):
            if answers[index] is not None:
                failed_orders.add(task.order_key)
                continue
            assert isinstance(route, _Route), "else it was refused"
            key = task.key or next(new_keys)
            if task.order_key and task.order_key in failed_orders:
                answers[index] = predecessor_refusal(key)
                continue
            try:
                if task.debounce_key:
                    envelope = encode_new_task(task, route.options, int(now_ms), 0, with_tenant=True)
                    debounced[index] = Debounced(replace(task, key=key), envelope, route.queue.lane)
                    continue
                topic, [value], due_ms = self._encode(task, [task.arguments], route, now_ms)
            except RecordError as error:
                answers[index] = Submitted(key=key, error=str(error), code="too-large")
                failed_orders.add(task.order_key)
                continue
            if task.unique or task.order_key:
                unique = UNIQUE_VALUE + task.unique if task.unique else ""
                until_ms = unique_until_ms(task, due_ms) if task.unique else 0
                ledger_tasks[index] = ToStore(unique, key, until_ms, topic, value, order_digest(task.order_key))
                continue
            records.append((topic, key, value))
            indexes.append(index)
        if records:
            topics, keys, values = zip(*records, strict=True)
            for index, stored in zip(indexes, self._store(topics, keys, values, deadline), strict=True):
                answers[index] = stored
        if ledger_tasks:
            self._store_via_ledger(ledger_tasks, answers, max(0.1, deadline - time.monotonic()))
        if debounced:
            for index, stored in zip(debounced, self._store_debounced([*debounced.values()], deadline), strict=True):
                answers[index] = stored
        answered = [answer for answer in answers if answer is not None]
        self._count_stored(tasks, answered)
        return self._known.with_warnings(tasks, answered)

    def _share_one_verdict(self, tasks: SimilarTasks) -> bool:
        """Return whether the tasks need nothing from the ledger, and validating one of them validates all."""
        return (
            not (tasks.shared.unique or must_arrive_in_order(tasks) or has_prefix(tasks.arguments))
            and 0 < min(tasks.keys) <= max(tasks.keys) < self._ledger.high_water()
            and max(map(len, tasks.arguments)) < PAYLOAD_BYTES_MAX // 2
            and len(set(map(call_shape, tasks.arguments))) == 1
        )

    def _submit_similar(self, tasks: SimilarTasks, deadline: float) -> list[Submitted]:
        """Validate and encode one task, and store a copy of its record for each task's arguments."""
        task = tasks[0]
        prepared = self._prepare(task, tasks.arguments)
        if isinstance(prepared, Submitted):
            return [replace(prepared, key=key) for key in tasks.keys]
        topic, values = prepared
        answers = self._store([topic] * len(tasks), tasks.keys, values, deadline)
        with self._lock:
            self._stored_counts[task.handler] += [answer.error for answer in answers].count(None)
        return self._known.with_warnings([task] * len(tasks), answers)

    def _store(
        self, topics: Sequence[str], keys: Sequence[int], values: Sequence[bytes], deadline: float
    ) -> list[Submitted]:
        producer = self._prompt_producer if len(keys) <= PROMPT_RECORDS_MAX else self._producer
        records = list(zip(topics, map(encode_key, keys), values, strict=True))
        reasons = producer.produce_many(records, timeout_s=max(0.1, deadline - time.monotonic()))
        return [
            Submitted(key=key)
            if reason is None
            else Submitted(key=key, error=NOT_ACKNOWLEDGED.format(key=key, reason=reason), code="unavailable")
            for key, reason in zip(keys, reasons, strict=True)
        ]

    def _count_stored(self, tasks: Sequence[NewTask], answers: Sequence[Submitted]) -> None:
        """Count the tasks that were neither refused nor duplicates (`was_bound`)."""
        with self._lock:
            for task, answer in zip(tasks, answers, strict=True):
                if answer.error is None and not answer.was_bound:
                    self._stored_counts[task.handler] += 1

    def reserve(self, count: int, *, timeout_s: float) -> range:
        """Reserve consecutive keys for a client to use in later submits. Raises `Unavailable`."""
        if not 1 <= count <= RESERVE_KEYS_MAX:
            raise Unavailable(f"cannot reserve {count} keys in one call: the count must be 1 to {RESERVE_KEYS_MAX}")
        try:
            return self._ledger.reserve(count, timeout_s=self._await_key_permission(timeout_s))
        except (ConsensusError, TimeoutError) as error:
            raise Unavailable(f"cannot reserve keys: {why_ledger_failed(self._ledger, error)}") from error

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
        handler = self.resolve_rename(handler)
        refused = self._known.refuse_names(handler, priority) or self._known.refuse_call(handler, call, ())
        if refused is not None:
            raise Refused(refused.error or refused.code)
        guarantee_options(self._handlers.get(handler), self._guarantee, guarantee)

    def prepare(self, task: NewTask) -> tuple[str, bytes] | Submitted:
        """Validate and encode a schedule's task without storing it. Return its topic and record, or the refusal."""
        [task] = self._known.renamed([task])
        prepared = self._prepare(task, [task.arguments])
        return prepared if isinstance(prepared, Submitted) else (prepared[0], prepared[1][0])

    def _prepare(self, task: NewTask, arguments: Sequence[bytes]) -> tuple[str, list[bytes]] | Submitted:
        [route] = self._routes([task], len(arguments))
        refusal = self._refuse_task(task, route, self._is_replica_behind([task], BARRIER_S))
        if refusal is not None:
            return refusal
        assert isinstance(route, _Route), "else it was refused"
        try:
            return self._encode(task, arguments, route, time.time() * 1000)[:2]
        except RecordError as error:
            return Submitted(key=task.key, error=str(error), code="too-large")

    def issue_keys(self, count: int, timeout_s: float) -> list[int]:
        """Return `count` new keys from the blocks that this node reserves for itself. Raises `Unavailable`."""
        if count == 0:
            return []
        deadline = time.monotonic() + timeout_s
        if not self._may_issue_keys(timeout_s):
            raise Unavailable(f"cannot reserve keys for new tasks: {OWNERSHIP_UNCONFIRMED}")
        try:
            return self._blocks.issue_keys(count, timeout_s=max(0.0, deadline - time.monotonic()))
        except (ConsensusError, TimeoutError) as error:
            raise Unavailable(f"cannot reserve keys for new tasks: {why_ledger_failed(self._ledger, error)}") from error

    def _encode(
        self, task: NewTask, arguments: Sequence[bytes], route: _Route, now: float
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
            if header and (task.tenant or expires_ms or task.order_key):
                # These options put the task in a different queue, so it needs its own header.
                handler, kind, priority, lane = route.queue[:4]
                tenant, expires, ordered = tenant_digest(task.tenant), bool(expires_ms), bool(task.order_key)
                header = header_of(QueueId(handler, kind, priority, lane, tenant, expires, ordered=ordered))
            return route.topic, [header + one for one in values], int(now)
        # `DUE` is the highest priority, for tasks that are to run as soon as they are due.
        priority_when_due = DUE if task.when_due == WhenDue.RUN else task.priority
        topic = delay_topic(self._prefix, tier_s(due_ms - int(now)))
        return topic, [encode_delayed(Delayed(due_ms, priority_when_due, one)) for one in values], due_ms

    def _store_via_ledger(
        self, records: Mapping[int, ToStore], answers: list[Submitted | None], timeout_s: float
    ) -> None:
        """Store the tasks with a unique value or an order key, and put each result at its index in `answers`."""
        stored = bind_and_store(self._ledger, self._durable_producer, list(records.values()), timeout_s=timeout_s)
        for (index, request), result in zip(records.items(), stored, strict=True):
            if result.is_full:
                answers[index] = Submitted(
                    key=request.key, error=result.error, code="resource-exhausted", retry_after_s=FULL_ORDER_RETRY_S
                )
            elif result.error is not None:  # report the caller's own key, with which it may retry on any node
                answers[index] = Submitted(key=request.key, error=result.error, code="unavailable")
            else:
                answers[index] = Submitted(key=result.key, was_bound=result.was_bound)
        unique_results = [
            result
            for request, result in zip(records.values(), stored, strict=True)
            if request.value and result.error is None  # `value` is the task's `unique` value
        ]
        with self._lock:
            self.counters["unique_bound"] += sum(not result.was_bound for result in unique_results)
            self.counters["unique_met"] += sum(result.was_bound for result in unique_results)
            self.counters["unique_stored_again"] += sum(result.was_stored_again for result in unique_results)

    def _store_debounced(self, submits: Sequence[Debounced], deadline: float) -> list[Submitted]:
        if self._debounced is None or not self._writes_task_log():
            error = DEBOUNCING_NEEDS_UPGRADE
        elif not self._may_issue_keys(max(0.0, deadline - time.monotonic())):
            error = f"cannot reserve keys for new tasks: {OWNERSHIP_UNCONFIRMED}"
        else:
            return self._debounced.store(submits, deadline)
        return [Submitted(key=submit.task.key, error=error, code="unavailable") for submit in submits]

    def _routes(self, tasks: Sequence[NewTask], copies: int = 1) -> list[_Route | Submitted]:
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
    ) -> _Route | Submitted:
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
        return refused or _Route(*self._destination(queue), queue, options)

    def _admit(self, queue: QueueId, count: int) -> Submitted | None:
        with self._lock:
            return self._admission.admit(queue.handler, queue.lane, count, self._max_backlog_s())

    def _destination(self, queue: QueueId) -> tuple[str, bytes]:
        """Return the topic and the record header for tasks of this queue."""
        if self._writes_task_log():
            return tasks_topic(self._prefix), header_of(queue)
        return lane_topic(self._prefix, queue.lane, queue.priority), b""

    def _refuse_task(self, task: NewTask, route: _Route | Submitted, is_behind: bool) -> Submitted | None:
        """Return why this task is refused, because of its route, its options or its key, or None."""
        if isinstance(route, Submitted):
            return Submitted(key=task.key, error=route.error, code=route.code, retry_after_s=route.retry_after_s)
        if (reason := model_refusal(task.arguments)) and rebuilds_models(self._known.versions(task.handler)):
            return Submitted(key=task.key, error=reason, code="invalid")
        if task.order_key and not route.header:
            error = "order_key is not available until all nodes are upgraded to version 0.3"
            return Submitted(key=task.key, error=error, code="invalid")
        refused = refuse_options(task, time.time() * 1000)
        if task.cost != 1 and not refused:
            refused = refuse_cost(task, self._known.limits(task.handler), self._rules())
        return refused or refuse_key(task.key, self._ledger.high_water(), is_behind=is_behind)

    def _is_replica_behind(self, tasks: Sequence[NewTask], timeout_s: float) -> bool:
        """Return whether this node's replica of the ledger may be too old to validate the keys that the client chose.

        Keys from `high_water()` upward have not been issued, as far as the replica knows. If a task has such a key, the
        replica first tries to catch up with the leader (`barrier`).
        """
        if max((key for key in keys_of(tasks) if key <= KEY_MAX), default=0) < self._ledger.high_water():
            return False
        try:
            self._ledger.barrier(timeout_s=min(BARRIER_S, timeout_s))
        except (ConsensusError, TimeoutError):
            return True
        return False

    def _await_key_permission(self, timeout_s: float) -> float:
        """Wait until keys may be issued, and return the remaining time. Raises `TimeoutError`."""
        deadline = time.monotonic() + timeout_s
        if not self._may_issue_keys(timeout_s):
            raise TimeoutError(OWNERSHIP_UNCONFIRMED)
        return max(0.0, deadline - time.monotonic())
