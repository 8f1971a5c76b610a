"""Gathers the facts for `quorate explain`, which tells a user why a task has not run yet or ran twice.

A task passes through these stages, in order:

- It waits in Kafka: in a delay topic if it is not due yet, and then in the task topic.
- It is *dispatched* to a node, which keeps its record in memory from then on.
- It is queued in that node's executor until a worker is free.
- It runs.

No single component sees every stage, so `TaskInspector.explain` collects the facts in steps. Each `_with_*` method
returns the facts with more fields filled in.

1. Look up the task's status.
2. Find its envelope. If the task is not dispatched to this node, search Kafka.
3. Read the task's earlier runs from the history.
4. Ask the nodes why they do not start it, and add the pauses and purges that apply to it.
5. Count its dependencies by state, and search for its dependents if the caller asks for them.

`node/task_status/reason_sentences.py` then turns the facts into sentences.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import replace

from quorate.cluster.clocks import seconds_left, wall_clock_ms
from quorate.cluster.node.delays.delay_lookup import DelayLookup
from quorate.cluster.node.dependencies.links import linked_key
from quorate.cluster.node.dependencies.reports import awaited_by, dependencies_view
from quorate.cluster.node.descriptions import describe, describe_dead, describe_finished
from quorate.cluster.node.flow.node_state import NodeContext
from quorate.cluster.node.history.history import TaskHistory
from quorate.cluster.node.limits.limit_commands import Change, Kind
from quorate.cluster.node.queues.peer_queries import PeerQueries
from quorate.cluster.node.queues.queue_messages import STORE_HISTORY_S, StoreHistory, Why
from quorate.cluster.node.submitting.routes import Routes
from quorate.cluster.node.task_status.jobs import Jobs
from quorate.cluster.node.task_status.reason_sentences import TaskFacts, explain_view
from quorate.cluster.node.task_status.stored_tasks import StoredTasks
from quorate.cluster.node.task_status.tasks import NodeTasks
from quorate.cluster.node.workers.sites import Sites
from quorate.cluster.values.errors import RecordError, Refused, Unavailable
from quorate.cluster.values.formats.deletion_record import Deletion
from quorate.cluster.values.formats.envelope import Envelope, decode_envelope, tenant_of
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.reasons import deciding
from quorate.cluster.values.refusals import tenant_digest
from quorate.cluster.values.task import TaskCounts, TaskDescription, TaskState, TaskStatus
from quorate.cluster.values.views import ExplainView, TaskFilter
from quorate.executor import Lane

LONGEST_RUNNING_MAX = 100  # how many of the node's longest-running tasks are searched for one in a given lane
UTC_OFFSET_MAX_S = 86_399
MAY_BE_DELAYED = (TaskState.DELAYED, TaskState.WAITING, TaskState.RETRYING)
NOT_RUNNING = (*MAY_BE_DELAYED, TaskState.IN_DOUBT)
IN_HISTORY = (TaskState.DONE, TaskState.CANCELLED, TaskState.EXPIRED)
DEPENDENTS_S = 2.0  # the longest search for dependents
DESCRIBE_S = 3.0  # the longest search for descriptions


class TaskInspector:
    """Implements `quorate explain`, and finds the descriptions of tasks. Thread-safe.

    Args:
        context: The parts that the whole node shares.
        sites: Have the envelopes of the tasks that are dispatched to this node and its workers.
        tasks: Looks up the status of tasks.
        delays: Searches the delay topics.
        stored: Searches the task topic.
        history: Searches the finished runs.
        routes: Has the latest count of the cluster's backlog.
        peers: Asks all nodes why they do not start a task.
        jobs: Searches for the tasks that wait for a task.
        deletions: Returns the deletions of unfinished tasks that may have included a task.
    """

    def __init__(
        self,
        context: NodeContext,
        sites: Sites,
        tasks: NodeTasks,
        delays: DelayLookup,
        stored: StoredTasks,
        history: TaskHistory,
        routes: Routes,
        peers: PeerQueries,
        jobs: Jobs,
        deletions: Callable[[int], Sequence[Deletion]],
    ) -> None:
        self._context = context
        self._sites = sites
        self._tasks = tasks
        self._delays = delays
        self._stored = stored
        self._history = history
        self._routes = routes
        self._peers = peers
        self._jobs = jobs
        self._deletions = deletions

    def explain(self, key: int, *, utc_offset_s: int, with_dependents: bool, timeout_s: float) -> ExplainView:
        """Explain the state of the task whose ID is `key`. Raises `Refused`, `Unavailable`."""
        if not 0 < key < 2**63:
            raise Refused(f"{key} is not a valid task key")
        if abs(utc_offset_s) > UTC_OFFSET_MAX_S:
            raise Refused(
                f"utc_offset_s must be between -{UTC_OFFSET_MAX_S} and {UTC_OFFSET_MAX_S}, not {utc_offset_s}"
            )
        deadline = time.monotonic() + timeout_s
        [status] = self._tasks.status([key], with_result=False, timeout_s=timeout_s / 3)
        facts = TaskFacts(status=status, now_ms=wall_clock_ms(), has_leader=self._context.ledger.leader() is not None)
        facts = self._with_dependencies(self._with_record(facts, deadline), deadline)
        facts = self._with_runs(facts, deadline)
        envelope = facts.envelope
        if status.state is TaskState.DEAD and (dead := self._tasks.dead_records([key], deadline).get(key)):
            with suppress(RecordError):
                envelope = decode_envelope(dead.value)
                facts = replace(facts, description=describe_dead(envelope, dead))
        if status.state is TaskState.DEAD:
            facts = replace(facts, retried_as=linked_key(key, self._context.ledger))
        if facts.description is None:
            facts = replace(facts, description=describe_finished(facts.runs))
        facts = self._with_rules(replace(facts, deletions=self._deletions(key)))
        if envelope is not None:
            facts = replace(facts, dependencies=dependencies_view(envelope, self._context.ledger, self._count))
        if with_dependents and status.state not in IN_HISTORY:
            search_s = min(DEPENDENTS_S, seconds_left(deadline) / 2)
            facts = replace(facts, dependents=self._jobs.direct_dependents(key, timeout_s=search_s))
        runs_elsewhere = status.state is TaskState.RUNNING and status.node not in (None, *self._sites.names())
        # The node that runs the task knows more about it, so the client is given that node's address to ask.
        running_node_api = next(
            (node.api for node in self._context.others.news() if runs_elsewhere and status.node in node.names), ""
        )
        return replace(explain_view(facts, utc_offset_s), ask=running_node_api)

    def describe(self, statuses: Sequence[TaskStatus], *, timeout_s: float) -> list[TaskStatus]:
        """Return the statuses with the descriptions that were found in time."""
        deadline, found = time.monotonic() + min(timeout_s, DESCRIBE_S), dict[int, TaskDescription]()

        def missing(*states: TaskState) -> list[int]:
            return [one.key for one in statuses if one.state in states and one.key not in found]

        for key in missing(TaskState.RUNNING):
            flow = self._sites.of(key).flow
            if (envelope := flow.tasks.envelope(key)) and (origin := flow.tasks.origin(key)):
                found[key] = describe(envelope, origin.queue.priority)
        with suppress(Unavailable):
            found |= self._describe_dead(missing(TaskState.DEAD), deadline)
            for key, record in self._delays.records(missing(*MAY_BE_DELAYED), seconds_left(deadline) / 2)[0].items():
                with suppress(RecordError):
                    found[key] = describe(decode_envelope(record.value), record.queue)
            if keys := set(missing(TaskState.RUNNING, *NOT_RUNNING)):
                wanted = {one.key: _failed_attempts(one) for one in statuses if one.key in keys}
                stored, _ = self._stored.find(wanted, seconds_left(deadline))
                found |= {key: describe(envelope, queue.priority) for key, (queue, envelope) in stored.items()}
            cursor = ""
            while (finished := tuple(missing(*IN_HISTORY))) and time.monotonic() < deadline:
                chosen = TaskFilter(keys=finished)
                page = self._history.page(chosen, cursor=cursor, limit=len(finished), timeout_s=seconds_left(deadline))
                found |= {run.key: one for run in page.runs if (one := describe_finished([run]))}
                if not (cursor := page.cursor):
                    break
        return [replace(one, description=found.get(one.key)) for one in statuses]

    def _describe_dead(self, keys: Sequence[int], deadline: float) -> dict[int, TaskDescription]:
        found: dict[int, TaskDescription] = {}
        for key, dead in self._tasks.dead_records(keys, deadline).items() if keys else ():
            with suppress(RecordError):
                found[key] = describe_dead(decode_envelope(dead.value), dead)
        return found

    def _with_record(self, facts: TaskFacts, deadline: float) -> TaskFacts:
        """Add the facts from an unfinished task's record, which is either in this node's memory or in Kafka."""
        status = facts.status
        _, flow, executor = self._sites.of(status.key)
        envelope, origin = flow.tasks.envelope(status.key), flow.tasks.origin(status.key)
        if envelope is None or origin is None:  # the task is not dispatched to this node
            return self._with_record_from_kafka(facts, deadline) if status.state in NOT_RUNNING else facts
        facts = self._with_backlog(facts, origin.queue, envelope)
        place = None
        if status.state is TaskState.RUNNING:
            # `place` only reads: it returns the task's place in the executor, which is either queued or running.
            place = executor.place(status.key, envelope.handler, envelope.kind)
        is_running = place is not None and place.running_s is not None
        reasons = () if is_running else deciding([flow.reasons(origin.queue, status.key)])
        return replace(facts, in_executor=place, reasons=reasons)

    def _with_record_from_kafka(self, facts: TaskFacts, deadline: float) -> TaskFacts:
        """Search Kafka for the task's record, and add the facts from it."""
        status = facts.status
        # A record moves from a delay topic to the task topic. Search in that order, so that it is not missed in both.
        delayed = self._delays.records({status.key}, seconds_left(deadline) / 2)[0].get(status.key)
        due_ms = 0
        if delayed is not None:
            with suppress(RecordError):
                facts = _with_envelope(facts, decode_envelope(delayed.value), delayed.queue)
                due_ms = delayed.due_ms
        if status.due_ms > facts.now_ms:  # not due, so there is no need to search the task topic
            return facts
        try:
            found, is_complete = self._stored.find({status.key: _failed_attempts(status)}, seconds_left(deadline))
        except Unavailable:
            return replace(facts, is_search_complete=False)
        stored = found.get(status.key)
        if stored is None or (facts.envelope is not None and stored.envelope.after < facts.envelope.after):
            # The task topic has no record of this attempt. If a delay topic has one that is already due, that record
            # should have been moved by now, so it is overdue.
            overdue_ms = due_ms if is_complete and due_ms <= facts.now_ms else 0
            return replace(facts, is_search_complete=is_complete, overdue_ms=overdue_ms)
        queue, envelope = stored
        facts = self._with_order(facts, envelope.order, deadline)
        facts = self._with_backlog(facts, queue, envelope)
        return self._with_reasons(facts, queue, deadline)

    def _with_reasons(self, facts: TaskFacts, queue: QueueId, deadline: float) -> TaskFacts:
        """Add the reasons that the nodes have recorded for a queued task."""
        replies = self._peers.ask(Why(queue, facts.status.key), seconds_left(deadline) / 2)
        return replace(facts, reasons=deciding(reply.reasons for reply in replies.values()))

    def _with_backlog(self, facts: TaskFacts, queue: QueueId, envelope: Envelope) -> TaskFacts:
        """Add the task's record, its lane and that lane's backlog."""
        lane = self._context.labels.lane_for(envelope.handler, envelope.kind).value
        facts = _with_envelope(facts, envelope, queue.priority)
        return replace(facts, tenant=queue.tenant, lane=lane, backlog=self._routes.backlog(lane))

    def _with_order(self, facts: TaskFacts, order: int, deadline: float) -> TaskFacts:
        """If the task waits for earlier tasks, add their number and the first one's status.

        Tasks that were submitted with the same `order_key` run one at a time. `order` is the hash of that option.
        """
        # `_orders` lists task 12 as -12 until the task's record is confirmed to be in Kafka. Count such tasks too.
        unfinished = [
            abs(task_id) for task_id in self._context.orders.keys_of(order).unfinished(self._context.ledger.executed)
        ]
        if (burst := self._context.orders.bursts.get(facts.status.key)) is not None and not burst.is_closed:
            unfinished.append(facts.status.key)  # a debounced task is listed only once it is dispatched
        if facts.status.key not in unfinished[1:]:
            return facts
        [first] = self._tasks.status(unfinished[:1], with_result=False, timeout_s=seconds_left(deadline))
        return replace(facts, waits_for=first, predecessors=unfinished.index(facts.status.key))

    def _with_dependencies(self, facts: TaskFacts, deadline: float) -> TaskFacts:
        """If the task waits for its dependencies, add the first of them. Busy workers and limits do not matter yet."""
        awaited = None if facts.envelope is None else awaited_by(facts.envelope, self._context.ledger)
        if awaited is None:
            return facts
        left_s = seconds_left(deadline)
        statuses = self._tasks.status(awaited.keys, with_result=False, timeout_s=left_s / 4)
        unseen = {one.key: 0 for one in statuses if one.state is TaskState.WAITING and not (one.attempt or one.error)}
        unsubmitted: list[int] = []
        with suppress(Unavailable):
            found, is_complete = self._stored.find(unseen, left_s / 3) if unseen else ({}, False)
            unsubmitted = [
                key for key in unseen if is_complete and key not in found and not self._context.ledger.outcome(key)
            ]
        return replace(facts, awaited=awaited._replace(statuses=statuses, unsubmitted=unsubmitted), reasons=())

    def _count(self, keys: Sequence[range]) -> TaskCounts:
        return self._tasks.count(keys, only_finished=False)[0]

    def _with_rules(self, facts: TaskFacts) -> TaskFacts:
        """Add the pauses and purges that apply to the task, and the longest-running task in its lane on this node."""
        limits, handler, key = self._context.limits.state(), facts.handler, facts.status.key
        lane = Lane(facts.lane) if facts.lane else self._context.labels.lane_for(handler, "")
        tenants = {*limits.paused_names(Kind.TENANT), *limits.purge_times(Kind.TENANT)}
        own_tenant = [f"tenant:{name}" for name in tenants if tenant_digest(name) == facts.tenant]
        subjects = (f"handler:{handler}", f"lane:{lane}", *own_tenant)
        place, executor = facts.in_executor, self._sites.of(key, handler).executor
        if place is None and facts.envelope is not None and handler in executor.handlers:
            # The answer has the lane even if the executor lacks the task.
            place = executor.place(key, handler, facts.envelope.kind)
        if place is not None and place.lane is not None:
            lane = place.lane  # more current than `lane_for`, which learns only from finished runs
        doubt = self._context.ledger.in_doubt().get(key) if facts.status.state is TaskState.IN_DOUBT else None
        return replace(
            facts,
            paused=_commands_about(limits.paused.values(), subjects),
            purged=_commands_about(limits.purged.values(), subjects),
            is_handler_known=handler in self._context.executor.handlers
            or self._context.others.directory().knows(handler),
            longest_running=next((task for task in executor.longest(LONGEST_RUNNING_MAX) if task.lane is lane), None),
            is_cancel_requested=key in self._context.cancels.state.unwanted,
            in_doubt_since_ms=0 if doubt is None else doubt.at_ms,
        )

    def _with_runs(self, facts: TaskFacts, deadline: float) -> TaskFacts:
        """Add the task's runs from the history."""
        status = facts.status
        if status.state in (TaskState.DELAYED, TaskState.UNKNOWN):  # it has never run
            return facts
        if is_finished := status.state in (*IN_HISTORY, TaskState.DEAD):
            self._peers.ask(StoreHistory(), STORE_HISTORY_S)
        try:
            runs, is_complete = self._history.runs_of(
                status.key, submitted_ms=facts.submitted_ms, is_finished=is_finished, timeout_s=seconds_left(deadline)
            )
        except Unavailable:
            runs, is_complete = (), False
        return replace(facts, runs=runs, has_all_runs=is_complete)


def _with_envelope(facts: TaskFacts, envelope: Envelope, priority: str) -> TaskFacts:
    description = describe(envelope, priority)
    return replace(facts, envelope=envelope, description=description, tenant=tenant_of(envelope.options))


def _failed_attempts(status: TaskStatus) -> int:
    """Return the `Envelope.after` of the task's newest record. Each retry has a record of its own."""
    return status.attempt if status.state is TaskState.RETRYING else 0


def _commands_about(changes: Collection[Change], subjects: Collection[str]) -> list[Change]:
    """Return the operators' commands, such as pauses, that name one of `subjects`, such as "lane:cpu-short"."""
    return [change for change in changes if str(change.subject) in subjects]
