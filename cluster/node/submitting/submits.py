"""Accepts new tasks: each is either refused with a reason, or gets a key and is stored in Kafka.

`submit` takes these steps:

1. Validate each task, refuse it if the backlog is too large, and choose its topic and queue (`routes.py`). This is
   done once for all tasks with the same handler and options. A refusal is returned as a `Submitted` with an error.
2. Give each task a key, unless the client has reserved one. Keys come from the ledger (`key_blocks.py`).
3. Encode the record and write it to Kafka. A repeated submit joins its write in flight (`writes_in_flight.py`).

Two options make a task go through the ledger before it is written (`confirmed_store.py`): `unique`, an idempotency key,
and `order_key`, which makes the tasks that share it run one at a time. Tasks with a `debounce_key` get their key from
the ledger as they are written (`debounced_store.py`). An `alias` is assigned after the write (`alias_keeper.py`).
"""

from __future__ import annotations

import threading
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace

from quorate.cluster.kafka.writing.producer import Producers
from quorate.cluster.node.dependencies.links import answer_for_used_up_key
from quorate.cluster.node.members import features
from quorate.cluster.node.members.other_nodes import OtherNodes
from quorate.cluster.node.submitting.alias_keeper import AliasKeeper
from quorate.cluster.node.submitting.aliases import AliasRow
from quorate.cluster.node.submitting.catch_up import BARRIER_S, HANDLER_UNSURE, CatchUp
from quorate.cluster.node.submitting.confirmed_store import ToStore, bind_and_store, link_duplicates
from quorate.cluster.node.submitting.debounced_store import Debounced
from quorate.cluster.node.submitting.debounced_submits import DebouncedSubmits
from quorate.cluster.node.submitting.key_blocks import KeyBlocks
from quorate.cluster.node.submitting.key_gate import OWNERSHIP_UNCONFIRMED, KeyGate
from quorate.cluster.node.submitting.late_keys import record_late_keys
from quorate.cluster.node.submitting.routes import Route, Routes
from quorate.cluster.values.celery_revocations import may_gather_alias
from quorate.cluster.values.errors import RecordError, Unavailable
from quorate.cluster.values.formats.envelope import encode_key
from quorate.cluster.values.refusals import (
    STILL_WRITING,
    encode_new_task,
    order_digest,
    predecessor_refusal,
    unique_until_ms,
)
from quorate.cluster.values.similar_tasks import SimilarTasks, has_prefix, must_arrive_in_order
from quorate.cluster.values.task import UNIQUE_VALUE, NewTask, Submitted
from quorate.cluster.values.timing import times_of
from quorate.consensus import KeyService
from quorate.executor import PAYLOAD_BYTES_MAX
from quorate.executor.internal_api import CallShape, call_shape

FULL_ORDER_RETRY_S = 1.0  # the client should wait this long if an order key has too many unfinished tasks
PROMPT_RECORDS_MAX = 16  # a call with at most this many records is sent without lingering
NOT_ACKNOWLEDGED = "Kafka did not acknowledge task {key} ({reason}): submit it again under the same key"


class Submits:
    """Validates and stores tasks. Thread-safe.

    Args:
        routes: Knows the handlers, and chooses each task's topic and queue.
        ledger: This node's access to the ledger.
        producers: Write the records.
        others: Knows the versions of the other nodes, and the handlers of the workers.
        gate: Says when tasks may be stored and keys issued. By default, they always may.
        debounced: Stores the tasks that have a debounce key.
        aliases: Assigns aliases.

    Attributes:
        keys: Issues and reserves task keys.
    """

    def __init__(
        self,
        routes: Routes,
        ledger: KeyService,
        producers: Producers,
        others: OtherNodes,
        *,
        gate: KeyGate | None = None,
        debounced: DebouncedSubmits | None = None,
        aliases: AliasKeeper | None = None,
    ) -> None:
        self.routes = routes
        self._ledger = ledger
        self._producers = producers
        self._others = others
        self._gate = gate or KeyGate.opened()
        self._debounced = debounced
        self._aliases = aliases
        self._known = routes.known
        self.hidden = routes.known.hidden
        self._catch_up = CatchUp(ledger, self._gate, self._known, others)
        self.keys = KeyBlocks(ledger, self._gate)
        self._lock = threading.Lock()  # for the counts
        # Submits with a `unique` value: "bound" counts new values, and "met" duplicates. "stored_again" counts the
        # duplicates that waited for a write to Kafka, because the first submit's write had not been confirmed.
        self.counters = dict.fromkeys(("unique_bound", "unique_met", "unique_stored_again"), 0)
        self._stored_counts: Counter[str] = Counter()

    def stored_counts(self) -> Mapping[str, int]:
        """Return the number of tasks that this node has stored, by handler."""
        with self._lock:
            return self._stored_counts.copy()

    def submit(self, tasks: Sequence[NewTask], *, timeout_s: float) -> list[Submitted]:
        """Store tasks, and return a result for each. Raises `Unavailable` if keys are needed without a quorum."""
        deadline = time.monotonic() + timeout_s
        if not self._gate.is_owned.wait(timeout_s):
            raise Unavailable(f"cannot store tasks: {OWNERSHIP_UNCONFIRMED}")
        answers = self._submit(tasks, deadline)
        if (loss := self._gate.loss) is not None:
            stored = (answer.key for answer in answers if answer.error is None and not answer.was_bound)
            record_late_keys(self._ledger, loss, stored, min(BARRIER_S, max(0.1, (deadline - time.monotonic()) / 2)))
        return answers

    def _submit(self, tasks: Sequence[NewTask], deadline: float) -> list[Submitted]:
        is_behind = self._catch_up.is_behind(tasks, max(0.0, deadline - time.monotonic()))
        tasks = self._known.renamed(tasks)
        if isinstance(tasks, SimilarTasks) and self._share_one_verdict(tasks):
            return self._submit_similar(tasks, deadline)
        tasks = list(tasks)
        routes = self.routes.of(tasks)
        has_fingerprints = any(task.unique for task in tasks) and not self._others.older_than(
            features.UNIQUE_FINGERPRINTS
        )
        # One answer per task. Refused tasks have theirs already, and the others have None for now.
        answers = [self._refuse_task(task, route, is_behind) for task, route in zip(tasks, routes, strict=True)]
        keys_needed = sum(1 for task, refusal in zip(tasks, answers, strict=True) if refusal is None and not task.key)
        new_keys = iter(self.keys.issue_keys(keys_needed, max(0.0, deadline - time.monotonic())))
        now_ms = time.time() * 1000
        # Most tasks are written directly: `records` has their topic, key and value, and `indexes` their positions in
        # `tasks`. Those with `unique` or `order_key` are collected in `ledger_tasks` instead, by position.
        records: list[tuple[str, int, bytes]] = []
        indexes: list[int] = []
        ledger_tasks: dict[int, ToStore] = {}
        debounced: dict[int, Debounced] = {}
        failed_orders: set[str] = set()  # after a refusal, later tasks with the same order key are refused too
        for index, (task, route) in enumerate(zip(tasks, routes, strict=True)):
            if (answer := answers[index]) is not None:
                failed_orders.add(task.order_key if answer.error else "")
                continue
            assert isinstance(route, Route), "else it was refused"
            key = task.key or next(new_keys)
            if task.order_key and task.order_key in failed_orders:
                answers[index] = predecessor_refusal(key)
                continue
            try:
                if task.debounce_key:
                    envelope = encode_new_task(task, route.options, int(now_ms), 0, with_tenant=True)
                    debounced[index] = Debounced(replace(task, key=key), envelope, route.queue.lane)
                    continue
                topic, [value], due_ms = self.routes.encode(task, [task.arguments], route, now_ms)
            except RecordError as error:
                answers[index] = Submitted(key=key, error=str(error), code="too-large")
                failed_orders.add(task.order_key)
                continue
            if task.unique or task.order_key:
                unique = UNIQUE_VALUE + task.unique if task.unique else ""
                until_ms = unique_until_ms(task, due_ms) if task.unique else 0
                fingerprint = self._known.fingerprint(task) if task.unique and has_fingerprints else None
                order = order_digest(task.order_key)
                ledger_tasks[index] = ToStore(unique, key, until_ms, topic, value, order, fingerprint)
                continue
            records.append((topic, key, value))
            indexes.append(index)
        if any(tasks[index].is_key_known for index in ledger_tasks) and any(task.after for task in tasks):
            self._store_originals(tasks, ledger_tasks, answers, deadline)
        if records:
            topics, keys, values = zip(*records, strict=True)
            for index, stored in zip(indexes, self._store(topics, keys, values, deadline), strict=True):
                answers[index] = stored
        if ledger_tasks:
            self._store_via_ledger(tasks, ledger_tasks, answers, deadline)
        if debounced:
            for index, stored in zip(debounced, self._store_debounced([*debounced.values()], deadline), strict=True):
                answers[index] = stored
        answered = [answer for answer in answers if answer is not None]
        if any(task.alias for task in tasks):
            answered = self._with_aliases(tasks, answered, now_ms, deadline)
        self._count_stored(tasks, answered)
        return self._known.with_warnings(tasks, answered)

    def _with_aliases(
        self, tasks: Sequence[NewTask], answers: list[Submitted], now_ms: float, deadline: float
    ) -> list[Submitted]:
        """Assign the aliases of the stored tasks. If that fails, their submits count as failed, and are repeated.

        A duplicate of another task was not stored, so its alias names nothing.

        A delayed task's alias is never gathered, because it could not be repaired until the task is due.
        """
        rows = {
            index: AliasRow(task.alias, answer.key, times_of(task, now_ms)[0] or int(now_ms))
            for index, (task, answer) in enumerate(zip(tasks, answers, strict=True))
            if task.alias and answer.error is None and not (task.unique and answer.was_bound)
        }
        may_gather = all(
            row.due_ms <= now_ms and may_gather_alias(tasks[index].handler, tasks[index].arguments)
            for index, row in rows.items()
        )
        if self._aliases and (why := self._aliases.assign(list(rows.values()), deadline, may_gather=may_gather)):
            for index, row in rows.items():
                key = tasks[index].key or row.key
                error = f"the alias of task {key} was not stored ({why}): submit it again under the same key"
                answers[index] = Submitted(key=key, error=error, code="unavailable")
        return answers

    def _share_one_verdict(self, tasks: SimilarTasks) -> bool:
        """Return whether the tasks need nothing from the ledger, and validating one of them validates all."""
        return (
            not (
                tasks.shared.unique
                or tasks.shared.after
                or tasks.shared.alias
                or must_arrive_in_order(tasks)
                or has_prefix(tasks.arguments)
            )
            and (issued := self._ledger.reserved_keys()).start <= min(tasks.keys) <= max(tasks.keys) < issued.stop
            and max(map(len, tasks.arguments)) + len(tasks.shared.tenant.encode()) < PAYLOAD_BYTES_MAX // 2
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
        producer = self._producers.prompt if len(keys) <= PROMPT_RECORDS_MAX else self._producers.bulk
        records = list(zip(topics, map(encode_key, keys), values, strict=True))
        reasons = producer.produce_many(records, timeout_s=max(0.1, deadline - time.monotonic()), names=keys)
        return [
            Submitted(key=key)
            if reason is None
            else Submitted(
                key=key,
                error=NOT_ACKNOWLEDGED.format(key=key, reason=reason),
                code="unavailable",
                is_writing=reason == STILL_WRITING,
            )
            for key, reason in zip(keys, reasons, strict=True)
        ]

    def _count_stored(self, tasks: Sequence[NewTask], answers: Sequence[Submitted]) -> None:
        """Count the tasks that were neither refused nor duplicates (`was_bound`)."""
        with self._lock:
            for task, answer in zip(tasks, answers, strict=True):
                if answer.error is None and not answer.was_bound:
                    self._stored_counts[task.handler] += 1

    def check(self, handler: str, call: CallShape | None, priority: str, guarantee: str) -> None:
        """Validate a task that a schedule will submit later. Raises `Refused` and `Unavailable`."""
        self._catch_up.for_handler(handler)
        self._known.check(handler, call, priority, guarantee)

    def prepare(self, task: NewTask) -> tuple[str, bytes] | Submitted:
        """Validate and encode a schedule's task without storing it. Return its topic and record, or the refusal."""
        [task] = self._known.renamed([task])
        prepared = self._prepare(task, [task.arguments])
        return prepared if isinstance(prepared, Submitted) else (prepared[0], prepared[1][0])

    def _prepare(self, task: NewTask, arguments: Sequence[bytes]) -> tuple[str, list[bytes]] | Submitted:
        is_behind = self._catch_up.is_behind([task], BARRIER_S)
        [route] = self.routes.of([task], len(arguments))
        if (refusal := self._refuse_task(task, route, is_behind)) is not None:
            return refusal
        assert isinstance(route, Route), "else it was refused"
        try:
            return self.routes.encode(task, arguments, route, time.time() * 1000)[:2]
        except RecordError as error:
            return Submitted(key=task.key, error=str(error), code="too-large")

    def _store_via_ledger(
        self, tasks: Sequence[NewTask], records: Mapping[int, ToStore], answers: list[Submitted | None], deadline: float
    ) -> None:
        """Store the tasks with a unique value or an order key, and put each result at its index in `answers`."""
        timeout_s = max(0.1, deadline - time.monotonic())
        stored = bind_and_store(
            self._ledger, self._producers.durable, list(records.values()), timeout_s=timeout_s, joins_writes=True
        )
        for (index, request), result in zip(records.items(), stored, strict=True):
            if result.is_full:
                answers[index] = Submitted(
                    key=request.key, error=result.error, code="resource-exhausted", retry_after_s=FULL_ORDER_RETRY_S
                )
            elif result.is_conflict:
                answers[index] = Submitted(key=request.key, error=result.error, code="unique-conflict")
            elif result.error is not None:  # report the caller's own key, with which it may retry on any node
                answers[index] = Submitted(
                    key=request.key, error=result.error, code="unavailable", is_writing=result.is_writing
                )
            else:
                answers[index] = Submitted(key=result.key, was_bound=result.was_bound)
        known = {index: request for index, request in records.items() if tasks[index].is_key_known and request.value}
        if known:
            link_duplicates(self._ledger, known, answers, max(0.1, deadline - time.monotonic()))
        unique_results = [
            result
            for request, result in zip(records.values(), stored, strict=True)
            if request.value and result.error is None  # `value` is the task's `unique` value
        ]
        with self._lock:
            self.counters["unique_bound"] += sum(not result.was_bound for result in unique_results)
            self.counters["unique_met"] += sum(result.was_bound for result in unique_results)
            self.counters["unique_stored_again"] += sum(result.was_stored_again for result in unique_results)

    def _store_originals(
        self, tasks: Sequence[NewTask], records: dict[int, ToStore], answers: list[Submitted | None], deadline: float
    ) -> None:
        """Store and remove those `records` that have no dependencies, so that a dependent finds their links."""
        originals = {index: records.pop(index) for index in list(records) if not tasks[index].after}
        self._store_via_ledger(tasks, originals, answers, deadline)

    def _store_debounced(self, submits: Sequence[Debounced], deadline: float) -> list[Submitted]:
        assert self._debounced is not None
        if self._gate.is_confirmed.wait(max(0.0, deadline - time.monotonic())):
            return self._debounced.store(submits, deadline)
        error = f"cannot reserve keys for new tasks: {OWNERSHIP_UNCONFIRMED}"
        return [Submitted(key=submit.task.key, error=error, code="unavailable") for submit in submits]

    def _refuse_task(self, task: NewTask, route: Route | Submitted, is_behind: bool) -> Submitted | None:
        """Return why this task is not stored, because of its route, its options or its key, or None."""
        if task.is_key_known and (answer := answer_for_used_up_key(task, self._ledger)):
            return answer
        if isinstance(route, Submitted) and is_behind and route.code == "unknown-handler":
            return Submitted(key=task.key, error=HANDLER_UNSURE.format(task.handler), code="unavailable")
        if isinstance(route, Submitted):
            return Submitted(key=task.key, error=route.error, code=route.code, retry_after_s=route.retry_after_s)
        return self._known.refuse_task(task, time.time() * 1000, self._ledger.reserved_keys(), is_behind=is_behind)
