"""Implements the task and schedule functions of `node/api/` for an in-memory cluster.

The real server code calls them, so clients behave as with a real cluster. Calls that manage nodes, lanes and limits
have no meaning in one process and are refused, except for pausing a named limit.

The ledger is not replicated. Parameters that only a real node needs, such as `timeout_s`, are ignored.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from quorate.cluster.kafka.queries.search_cursor import parse_cursor
from quorate.cluster.node.dependencies import job_graph
from quorate.cluster.node.dependencies.links import linked_key
from quorate.cluster.node.dependencies.reports import awaited_by, dependencies_view, dependents_view
from quorate.cluster.node.descriptions import describe, describe_finished
from quorate.cluster.node.history.history_search import HistorySearch, validate_filter
from quorate.cluster.node.limits import limit_pauses
from quorate.cluster.node.limits.limit_pauses import LimitPauses, is_limit_pause
from quorate.cluster.node.ordering.task_order import OrderTable
from quorate.cluster.node.schedules.schedules_table import SchedulesTable
from quorate.cluster.node.search.matches import PAGE_TASKS_MAX, Matches
from quorate.cluster.node.submitting.unique_lookup import key_of_unique
from quorate.cluster.node.task_logs.log_pages import unknown_task
from quorate.cluster.node.task_status.reason_sentences import TaskFacts, explain_view
from quorate.cluster.testing.memory_aliases import FindingAliasTable, MemoryAliases
from quorate.cluster.testing.memory_dead import MemoryDead
from quorate.cluster.testing.memory_logs import MemoryLogs
from quorate.cluster.testing.memory_queues import MemoryQueues
from quorate.cluster.testing.memory_schedules import MemorySchedules
from quorate.cluster.testing.memory_tasks import NODE, MemoryTasks
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.formats.envelope import decode_envelope
from quorate.cluster.values.formats.history_block import encode_block
from quorate.cluster.values.log.records import StoredRecord
from quorate.cluster.values.refusals import predecessor_refusal
from quorate.cluster.values.schedule import Schedule
from quorate.cluster.values.task import (
    TASK_OPTIONS,
    Cancellation,
    NewTask,
    OutputView,
    Submitted,
    TaskCounts,
    TaskDescription,
    TaskState,
    TaskStatus,
)
from quorate.cluster.values.timing import times_of
from quorate.cluster.values.views import (
    DeadFilter,
    DeadPage,
    ExplainView,
    HistoryPage,
    LimitsView,
    LogPage,
    NodeView,
    SchedulesPage,
    SearchPage,
    SettledPage,
    TaskFilter,
    TaskQuery,
    WhyView,
)
from quorate.consensus import CommandRefused, SingleLedger
from quorate.executor import Handler, decode_arguments
from quorate.executor.internal_api import join_zones, unpack_keys

LIMIT_PAUSED = WhyView(code="named-limit", sentence="the task is waiting for a named limit that is paused")
ONLY_RECORDED = WhyView(
    code="recorded",
    sentence="the task is queued, because this in-memory cluster only records tasks; call `run_all()` to run it",
)


@dataclass(frozen=True, slots=True)
class SubmittedTask:
    """A task that an in-memory cluster has accepted. `str(task)` formats it as a call, such as `send_mail('ann')`.

    Attributes:
        handler: Name of the handler.
        args: Positional arguments after serialization, as the handler receives them.
        kwargs: Keyword arguments after serialization.
        options: The task options that differ from their defaults, by `NewTask` field name.
        key: Key of the task.
    """

    handler: str
    args: tuple[Any, ...]
    kwargs: dict[str, Any]
    options: dict[str, Any]
    key: int

    def __str__(self) -> str:
        arguments = [*map(repr, self.args), *(f"{name}={value!r}" for name, value in self.kwargs.items())]
        return f"{self.handler}({', '.join(arguments)})"


class MemoryCluster(MemoryQueues):
    """An in-memory cluster. Not thread-safe.

    `now_ms` returns the wall-clock time, rounded up to a millisecond. `arguments_of` returns the arguments of a task as
    its handler receives them. The attribute `tasks` holds the tasks, and `recurring` the schedules.
    """

    def __init__(
        self,
        handlers: Mapping[str, Handler],
        *,
        now_ms: Callable[[], int],
        arguments_of: Callable[[NewTask], tuple[list[Any], dict[str, Any]]] = lambda task: decode_arguments(
            task.arguments
        ),
        first_key: int = 1,
    ) -> None:
        table, orders, self._pauses = SchedulesTable(), OrderTable(), LimitPauses()
        self._handlers = handlers
        self.logs = MemoryLogs()
        self._now_ms = now_ms
        self._cluster_id = f"{first_key:x}"
        self._arguments_of = arguments_of
        aliases = FindingAliasTable()
        self._ledger = SingleLedger(
            [table, orders, orders.bursts, self._pauses, aliases, aliases.changes], first_key=first_key
        )
        self._aliases = MemoryAliases(self._ledger, aliases, now_ms)
        self._dead = MemoryDead(self._ledger, self._aliases, now_ms=now_ms)
        self.tasks = MemoryTasks(
            self._ledger, orders.bursts, self._pauses, handlers, now_ms=now_ms, on_dead=self._dead.append
        )
        self.recurring = MemorySchedules(
            self._ledger, table, now_ms=now_ms, known=self.tasks.known, submit=self._submit
        )
        self._submitted: dict[int, SubmittedTask] = {}

    @property
    def submitted(self) -> list[SubmittedTask]:
        """All accepted tasks, oldest first."""
        return list(self._submitted.values())

    def next_ms(self) -> int | None:
        """Return when the next task or schedule is due, or None."""
        return min((one for one in (self.tasks.next_ms(), self.recurring.next_ms()) if one is not None), default=None)

    def submit(self, tasks: Sequence[NewTask], *, timeout_s: float) -> list[Submitted]:
        """Submit the tasks in order. After a failure, later tasks with the same order key are not submitted."""
        answers, failed_orders = [], set[str]()
        for task in tasks:
            answers.append(predecessor_refusal(task.key) if task.order_key in failed_orders else self._submit(task))
            if task.order_key and answers[-1].error is not None:
                failed_orders.add(task.order_key)
        return answers

    def reserve(self, count: int, *, timeout_s: float) -> range:
        return self._ledger.reserve(count)

    def status(self, keys: Sequence[int], *, with_result: bool, timeout_s: float) -> list[TaskStatus]:
        return [self.tasks.status(key, with_result=with_result) for key in keys]

    def describe(self, statuses: Sequence[TaskStatus], *, timeout_s: float) -> list[TaskStatus]:
        return [replace(one, description=self._description(one)) for one in statuses]

    def _description(self, status: TaskStatus) -> TaskDescription | None:
        if (task := self.tasks.unfinished.get(status.key)) is not None:
            return describe(decode_envelope(task.value), task.priority)
        if status.state is TaskState.DEAD:
            return self._dead.page(DeadFilter(keys=(status.key,)), with_arguments=False).tasks[0].description
        runs = self.history(TaskFilter(keys=(status.key,)), cursor="", limit=1, timeout_s=0).runs
        return describe_finished(runs)

    def find_unique(self, value: str, *, timeout_s: float) -> int:
        return key_of_unique(self._ledger, value, self._now_ms())

    def find_alias(self, alias: str, *, timeout_s: float) -> int:
        return self._aliases.key_of(alias)

    def count(self, keys: Sequence[range], *, only_finished: bool = False) -> tuple[TaskCounts, Sequence[int]]:
        return self.tasks.count(keys)

    def wait(self, keys: Sequence[int], *, timeout_s: float) -> list[int]:
        """Return the unfinished keys without waiting. The transport has already run all tasks that it could."""
        return [key for key in keys if self._ledger.outcome(key) is None]

    def cancel(self, keys: Sequence[int], *, is_forced: bool, timeout_s: float) -> list[Cancellation]:
        return [self.tasks.cancel(key) for key in keys]

    def dependents(self, keys: Sequence[int], *, timeout_s: float) -> list[int]:
        return job_graph.all_dependents(keys, self._dependents(), self._ledger)

    def dead_dependencies(self, keys: Sequence[int], *, timeout_s: float) -> list[int]:
        def packed_of_dead(some: Sequence[int]) -> dict[int, bytes]:
            found = self._dead.envelopes(some, even_if_settled=keys)
            return {key: job_graph.packed_dependencies(envelope) for key, envelope in found.items()}

        return job_graph.dead_dependencies(keys, packed_of_dead, self._ledger)

    def _dependents(self) -> dict[int, bytes]:
        tasks = self.tasks.unfinished.items()
        return {key: job_graph.packed_dependencies(decode_envelope(task.value)) for key, task in tasks}

    def free_unique(self, value: str, *, who: str, timeout_s: float) -> int:
        """Free an idempotency key for reuse, and return the key of the task that had it."""
        return self.tasks.free_unique(value)

    def change_limit(self, verb: str, subject: str, value: int | None, *, who: str, timeout_s: float) -> LimitsView:
        """Pause or resume a named limit."""
        if not is_limit_pause(verb, subject):
            raise Refused(
                f"`{verb} {subject[:50]}` is not supported by the in-memory cluster, which can only pause and resume "
                "named limits; start a real cluster with `quorate up`"
            )
        if verb == "pause":
            return self.pause_limit(subject, None, who=who, timeout_s=timeout_s)
        return self._change_pauses(lambda now_ms: limit_pauses.resume(subject, now_ms))

    def pause_limit(self, subject: str, for_s: float | None, *, who: str, timeout_s: float) -> LimitsView:
        return self._change_pauses(lambda now_ms: limit_pauses.pause(subject, for_s, who, now_ms))

    def _change_pauses(self, command_at: Callable[[int], list[Any]]) -> LimitsView:
        now_ms = self._now_ms()
        try:
            self._ledger.command(command_at(now_ms), now_ms=now_ms)
        except CommandRefused as error:
            raise Refused(str(error)) from error
        self.tasks.reschedule()
        return LimitsView(paused=self._pauses.views(now_ms, now_ms))

    def dead(
        self, chosen: DeadFilter, *, cursor: str, limit: int, with_arguments: bool, timeout_s: float, newest: int = 0
    ) -> DeadPage:
        return self._dead.page(chosen, with_arguments=with_arguments)

    def settle_dead(
        self, verb: str, chosen: DeadFilter, *, cursor: str, limit: int, who: str, timeout_s: float
    ) -> SettledPage:
        """Retry or discard (`verb`) the chosen tasks in the dead-letter queue."""
        return self._dead.settle(verb, chosen, who=who, tasks=self.tasks)

    def retry_dead(self, key: int, new_key: int, arguments: bytes, *, zones: bytes, who: str, timeout_s: float) -> None:
        self._dead.retry_corrected(key, new_key, join_zones(arguments, zones), who=who, tasks=self.tasks)

    def history(self, chosen: TaskFilter, *, cursor: str, limit: int, timeout_s: float) -> HistoryPage:
        """Search the history, which is encoded as one Kafka record at offset 0. A cursor is "OFFSET:RUNS_LEFT"."""
        validate_filter(chosen)
        position, runs = parse_cursor(cursor), self.tasks.ended_runs
        search = HistorySearch(chosen=chosen, limit=max(1, limit))
        if runs:
            block = encode_block(NODE, runs)
            record = StoredRecord(partition=0, offset=0, stored_ms=self._now_ms(), key=b"", value=block)
            runs_left = None if position is None else position[1]
            search.scan(record, runs_left)
        has_more = search.is_full and search.cursor != "0:0"  # "0:0" means that the only record has no runs left
        cursor = search.cursor if has_more else ""
        return HistoryPage(runs=tuple(search.found), cursor=cursor, looked=1, total=1, back_to_ms=search.back_to_ms)

    def search(self, query: TaskQuery, *, cursor: str, limit: int, timeout_s: float) -> SearchPage:
        """Search all tasks again for each page. A cursor is "0:TASKS_TO_SKIP"."""
        _, skipped = parse_cursor(cursor) or (0, 0)
        stop = skipped + max(1, min(limit, PAGE_TASKS_MAX))
        matches = Matches(query, sys.maxsize, self._ledger, lambda key: self.tasks.status(key).state, self._now_ms())
        for key, task in self.tasks.unfinished.items():
            matches.add_unfinished(key, decode_envelope(task.value), task.priority, task.due_ms)
        for record in self._dead.records:
            matches.add_dead(record)
        if self.tasks.ended_runs:
            matches.add_block(StoredRecord(0, 0, self._now_ms(), b"", encode_block(NODE, self.tasks.ended_runs)), None)
        page = matches.page(f"0:{stop}" if stop < len(matches) else "", is_kept=True)
        return replace(page, tasks=page.tasks[skipped:stop])

    def explain(self, key: int, *, utc_offset_s: int, with_dependents: bool, timeout_s: float) -> ExplainView:
        """Return a task's state, the reasons for it, and its past runs."""
        status = self.tasks.status(key)
        runs = self.history(
            TaskFilter(keys=(key,)), cursor="", limit=len(self.tasks.ended_runs), timeout_s=timeout_s
        ).runs
        task = self.tasks.unfinished.get(key)
        envelope = None if task is None else decode_envelope(task.value)
        awaited = None if envelope is None else awaited_by(envelope, self._ledger)
        if awaited is not None:
            unsubmitted = [each for each in awaited.keys if not self.tasks.has(each)]
            awaited = awaited._replace(statuses=list(map(self.tasks.status, awaited.keys)), unsubmitted=unsubmitted)
        facts = TaskFacts(status=status, now_ms=self._now_ms(), runs=runs, awaited=awaited, envelope=envelope)
        if status.state is TaskState.DEAD:
            envelope = self._dead.envelopes([key], even_if_settled=[key]).get(key)
            facts = replace(facts, retried_as=linked_key(key, self._ledger))
        if envelope is not None:
            facts = replace(
                facts, dependencies=dependencies_view(envelope, self._ledger, lambda keys: self.count(keys)[0])
            )
        if with_dependents and status.state not in (TaskState.DONE, TaskState.CANCELLED, TaskState.EXPIRED):
            waiting = job_graph.waiting_by_dependency([key], self._dependents(), self._ledger).get(key, ())
            facts = replace(facts, dependents=dependents_view(waiting, is_complete=True))
        view = explain_view(replace(facts, description=self._description(status)), utc_offset_s)
        if status.state is TaskState.WAITING and self.tasks.paused_until_ms(key):
            return replace(view, whys=(LIMIT_PAUSED,))
        return replace(view, whys=(ONLY_RECORDED,)) if status.state is TaskState.WAITING and not awaited else view

    def add_schedule(self, schedule: Schedule, *, is_replacing: bool, who: str, timeout_s: float) -> bool:
        return self.recurring.add(schedule, is_replacing=is_replacing, who=who)

    def change_schedule(self, verb: str, name: str, *, key: int, who: str, timeout_s: float) -> None:
        self.recurring.change(verb, name, key=key, who=who)

    def schedules(self, names: Sequence[str], *, after: str, coming: int, timeout_s: float) -> SchedulesPage:
        """Return the schedules whose names sort after `after`, each with up to `coming` upcoming fire times."""
        return self.recurring.page(names, after=after, coming=coming)

    def log_page(self, key: int, after: str = "", *, timeout_s: float, is_following: bool = False) -> LogPage:
        if not self.tasks.has(key):
            return unknown_task(key, after)
        return self.logs.page(key, after, is_finished=not self.wait([key], timeout_s=0.0))

    def output(self, key: int) -> OutputView | None:
        is_finished = not self.wait([key], timeout_s=0.0)
        return self.logs.output(key, has_failed=is_finished and self.tasks.status(key).state is not TaskState.DONE)

    def view(self) -> NodeView:
        """Describe one healthy node, for applications that check whether the cluster is reachable."""
        return NodeView(
            name=NODE,
            peer=NODE,
            api=NODE,
            pid=0,
            version="",
            ready=True,
            leader=NODE,
            is_leader=True,
            term=1,
            session=1,
            executed=0,
            high_water=self._ledger.high_water(),
            state_hash="",
            kafka="",
            handlers=tuple(sorted(self._handlers)),
            cluster_id=self._cluster_id,
        )

    def _submit(self, task: NewTask) -> Submitted:
        """Submit one task, and add it to `submitted` if it is new or has replaced the arguments of a debounced task."""
        answer = self.tasks.submit(task)
        if answer.error is None and task.alias and not (task.unique and answer.was_bound):
            self._aliases.assign(task.alias, answer.key, times_of(task, self._now_ms())[0] or 0)
        if answer.error is None and (task.debounce_key or answer.key not in self._submitted):
            self._submitted[answer.key] = _submitted_task(task, answer.key, *self._arguments_of(task))
        return answer


def _submitted_task(task: NewTask, key: int, args: list[Any], kwargs: dict[str, Any]) -> SubmittedTask:
    options = {
        option.name: getattr(task, option.name)
        for option in TASK_OPTIONS
        if getattr(task, option.name) != option.default
    }
    if task.after:
        options["after"] = unpack_keys(task.after)
    return SubmittedTask(task.handler, tuple(args), kwargs, options, key)
