"""Gathers the facts for `quorate explain`, which tells a user why a task has not run yet or ran twice.

A task passes through these stages, in order:

- It waits in Kafka: in a delay topic if it is not due yet, and then in the task topic.
- It is *dispatched* to a node, which keeps its record in memory from then on.
- It is queued in that node's executor until a worker is free.
- It runs.

No single component sees every stage, so `Explanations.explain` collects the facts in steps. Each `_with_*` method
returns the facts with more fields filled in.

1. Look up the task's status.
2. Find its envelope. If the task is not dispatched to this node, search Kafka.
3. Read the task's earlier runs from the history.
4. Ask the nodes why they do not start it, and add the pauses and purges that apply to it.

`node/task_status/explanation.py` then turns the facts into sentences.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import replace

from quorate.cluster.node.delays.delay_lookup import DelayLookup
from quorate.cluster.node.dependencies.reports import awaited_by
from quorate.cluster.node.flow.flow_thread import FlowThread
from quorate.cluster.node.history.history import TaskHistory
from quorate.cluster.node.limits.limit_commands import Change
from quorate.cluster.node.limits.limits_table import LimitsState
from quorate.cluster.node.members.other_nodes import OtherNodes
from quorate.cluster.node.ordering.task_order import OrderTable
from quorate.cluster.node.queues.peer_queries import PeerQueries
from quorate.cluster.node.queues.queue_messages import Why
from quorate.cluster.node.submitting.submits import Submits
from quorate.cluster.node.task_status.explanation import TaskFacts, explain
from quorate.cluster.node.task_status.last_failure import with_last_failure
from quorate.cluster.node.task_status.stored_tasks import StoredTasks
from quorate.cluster.node.task_status.tasks import NodeTasks
from quorate.cluster.values.errors import RecordError, Refused, Unavailable
from quorate.cluster.values.formats.envelope import Envelope, decode_envelope, tenant_of
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.reasons import deciding
from quorate.cluster.values.refusals import tenant_digest
from quorate.cluster.values.task import TaskState
from quorate.cluster.values.views import ExplainView, RunView, TaskFilter
from quorate.consensus import KeyService
from quorate.executor import Executor, Lane

LONGEST_RUNNING_MAX = 100  # how many of the node's longest-running tasks are searched for one in a given lane
RUNS_MAX = 50  # runs listed per task, because a task may be retried for months
CLOCK_SKEW_MS = 60_000  # tolerated between nodes
UTC_OFFSET_MAX_S = 86_399
NOT_RUNNING = (TaskState.DELAYED, TaskState.WAITING, TaskState.RETRYING, TaskState.IN_DOUBT)


class Explanations:
    """Implements `quorate explain`. Thread-safe.

    Args:
        name: This node's name.
        ledger: This node's access to the ledger.
        executor: Runs this node's tasks.
        flow: Has the envelopes of the tasks that are dispatched to this node.
        tasks: Looks up the status of tasks.
        delays: Searches the delay topics.
        stored: Searches the task topic.
        history: Searches the finished runs.
        submits: Has the latest count of the cluster's backlog.
        others: Has the status that each node has recently broadcast.
        orders: Lists the tasks of each order key (see `_with_order`).
        peers: Asks all nodes why they do not start a task.
        limits: Returns the operators' current pauses, purges and limits.
        lane_for: Returns the lane for a handler and a task's `kind`.
        is_discarded: Returns whether an operator has discarded a dead task.
    """

    def __init__(
        self,
        name: str,
        ledger: KeyService,
        executor: Executor,
        flow: FlowThread,
        tasks: NodeTasks,
        delays: DelayLookup,
        stored: StoredTasks,
        history: TaskHistory,
        submits: Submits,
        others: OtherNodes,
        orders: OrderTable,
        peers: PeerQueries,
        *,
        limits: Callable[[], LimitsState],
        lane_for: Callable[[str, str], Lane],
        is_discarded: Callable[[int], bool],
    ) -> None:
        self._name, self._ledger, self._executor, self._flow = name, ledger, executor, flow
        self._tasks, self._delays, self._stored, self._history = tasks, delays, stored, history
        self._submits, self._others, self._limits, self._lane_for = submits, others, limits, lane_for
        self._orders, self._peers, self._is_discarded = orders, peers, is_discarded

    def explain(self, key: int, *, utc_offset_s: int, timeout_s: float) -> ExplainView:
        """Explain the state of the task whose ID is `key`. Raises `Refused`, `Unavailable`."""
        if not 0 < key < 2**63:
            raise Refused(f"{key} is not a valid task key")
        if abs(utc_offset_s) > UTC_OFFSET_MAX_S:
            raise Refused(
                f"utc_offset_s must be between -{UTC_OFFSET_MAX_S} and {UTC_OFFSET_MAX_S}, not {utc_offset_s}"
            )
        deadline = time.monotonic() + timeout_s
        [status] = self._tasks.status([key], with_result=False, timeout_s=timeout_s / 3)
        facts = TaskFacts(
            status=status, now_ms=time.time_ns() // 1_000_000, has_leader=self._ledger.leader() is not None
        )
        facts = self._with_dependencies(self._with_record(facts, deadline), deadline)
        runs = self._runs(key, facts.submitted_ms, deadline)
        if runs and not facts.handler:
            facts = replace(facts, handler=runs[-1].handler, submitted_ms=runs[-1].submitted_ms)
        facts = self._with_rules(replace(facts, runs=runs))
        # The status says "running" even while the task is still queued in the executor.
        is_queued_in_executor = facts.in_executor is not None and facts.in_executor.running_s is None
        runs_elsewhere = status.state is TaskState.RUNNING and status.node not in (None, self._name)
        # The node that runs the task knows more about it, so the client is given that node's address to ask.
        running_node_api = next(
            (node.api for node in self._others.news() if runs_elsewhere and node.name == status.node), ""
        )
        view = ExplainView(
            key=key,
            state=TaskState.WAITING.value if is_queued_in_executor else status.state.value,
            handler=facts.handler,
            submitted_ms=facts.submitted_ms,
            whys=explain(facts, utc_offset_s),
            runs=runs,
            ask=running_node_api,
        )
        return with_last_failure(view, status, facts.envelope)

    def _with_record(self, facts: TaskFacts, deadline: float) -> TaskFacts:
        """Add the facts from an unfinished task's record, which is either in this node's memory or in Kafka."""
        status = facts.status
        envelope, origin = self._flow.envelope(status.key), self._flow.origin(status.key)
        if envelope is None or origin is None:  # the task is not dispatched to this node
            return self._with_record_from_kafka(facts, deadline) if status.state in NOT_RUNNING else facts
        facts = self._with_backlog(replace(facts, tenant=origin.queue.tenant), envelope)
        place = None
        if status.state is TaskState.RUNNING:
            # `place` only reads: it returns the task's place in the executor, which is either queued or running.
            place = self._executor.place(status.key, envelope.handler, envelope.kind)
        is_running = place is not None and place.running_s is not None
        reasons = () if is_running else deciding([self._flow.reasons(origin.queue, status.key)])
        return replace(facts, in_executor=place, reasons=reasons)

    def _with_record_from_kafka(self, facts: TaskFacts, deadline: float) -> TaskFacts:
        """Search Kafka for the task's record, and add the facts from it."""
        status = facts.status
        # A record moves from a delay topic to the task topic. Search in that order, so that it is not missed in both.
        due_ms, delayed_envelope = self._find_delayed(status.key, deadline)
        if delayed_envelope is not None:
            facts = replace(
                facts,
                handler=delayed_envelope.handler,
                submitted_ms=delayed_envelope.submitted_ms,
                envelope=delayed_envelope,
                tenant=tenant_of(delayed_envelope.options),
            )
        if status.due_ms > facts.now_ms:  # not due, so there is no need to search the task topic
            return facts
        # Each retry has its own record, and `Envelope.after` is a count: 2 means "run after 2 failed attempts".
        failed_attempts = status.attempt if status.state is TaskState.RETRYING else 0
        try:
            found, is_complete = self._stored.find({status.key: failed_attempts}, max(0.1, deadline - time.monotonic()))
        except Unavailable:
            return replace(facts, is_search_complete=False)
        stored = found.get(status.key)
        if stored is None or (delayed_envelope is not None and stored.envelope.after < delayed_envelope.after):
            # The task topic has no record of this attempt. If a delay topic has one that is already due, that record
            # should have been moved by now, so it is overdue.
            return replace(
                facts,
                is_search_complete=is_complete,
                overdue_ms=due_ms if is_complete and due_ms <= facts.now_ms else 0,
            )
        queue, envelope = stored
        facts = self._with_order(facts, envelope.order, deadline)
        facts = self._with_backlog(replace(facts, tenant=queue.tenant), envelope)
        return self._with_reasons(facts, queue, deadline)

    def _with_reasons(self, facts: TaskFacts, queue: QueueId, deadline: float) -> TaskFacts:
        """Add the reasons that the nodes have recorded for a queued task."""
        replies = self._peers.ask(Why(queue, facts.status.key), max(0.1, deadline - time.monotonic()) / 2)
        return replace(facts, reasons=deciding(reply.reasons for reply in replies.values()))

    def _find_delayed(self, key: int, deadline: float) -> tuple[int, Envelope | None]:
        """Return the due time and the envelope of a task's newest record in the delay topics, or 0 and None."""
        records, _ = self._delays.records({key}, max(0.1, deadline - time.monotonic()) / 2)
        if (record := records.get(key)) is not None:
            with suppress(RecordError):
                return record.due_ms, decode_envelope(record.value)
        return 0, None

    def _with_backlog(self, facts: TaskFacts, envelope: Envelope) -> TaskFacts:
        """Add the task's record, its lane and that lane's backlog."""
        handler = envelope.handler
        lane = self._lane_for(handler, envelope.kind).value
        return replace(
            facts,
            handler=handler,
            submitted_ms=envelope.submitted_ms,
            envelope=envelope,
            lane=lane,
            backlog=self._submits.backlog(lane),
        )

    def _with_order(self, facts: TaskFacts, order: int, deadline: float) -> TaskFacts:
        """If the task waits for earlier tasks, add their number and the first one's status.

        Tasks that were submitted with the same `order_key` run one at a time. `order` is the hash of that option.
        """
        # `_orders` lists task 12 as -12 until the task's record is confirmed to be in Kafka. Count such tasks too.
        unfinished = [abs(task_id) for task_id in self._orders.keys_of(order).unfinished(self._ledger.executed)]
        if (burst := self._orders.bursts.get(facts.status.key)) is not None and not burst.is_closed:
            unfinished.append(facts.status.key)  # a debounced task is listed only when its turn has come
        if facts.status.key not in unfinished[1:]:
            return facts
        [first] = self._tasks.status(unfinished[:1], with_result=False, timeout_s=max(0.1, deadline - time.monotonic()))
        return replace(facts, waits_for=first, predecessors=unfinished.index(facts.status.key))

    def _with_dependencies(self, facts: TaskFacts, deadline: float) -> TaskFacts:
        """If the task waits for its dependencies, add the first of them. Busy workers and limits do not matter yet."""
        if facts.envelope is None or (awaited := awaited_by(facts.envelope, self._ledger, self._is_discarded)) is None:
            return facts
        left_s = max(0.1, deadline - time.monotonic())
        statuses = self._tasks.status(awaited.keys, with_result=False, timeout_s=left_s / 4)
        unseen = {one.key: 0 for one in statuses if one.state is TaskState.WAITING and not (one.attempt or one.error)}
        unsubmitted: list[int] = []
        with suppress(Unavailable):
            found, is_complete = self._stored.find(unseen, left_s / 3) if unseen else ({}, False)
            unsubmitted = [key for key in unseen if is_complete and key not in found and not self._ledger.outcome(key)]
        return replace(facts, awaited=awaited._replace(statuses=statuses, unsubmitted=unsubmitted), reasons=())

    def _with_rules(self, facts: TaskFacts) -> TaskFacts:
        """Add the pauses and purges that apply to the task, and the longest-running task in its lane on this node."""
        limits, handler, key = self._limits(), facts.handler, facts.status.key
        lane = Lane(facts.lane) if facts.lane else self._lane_for(handler, "")
        tenants = {*limits.paused_tenants(), *limits.purged_tenants()}
        own_tenant = [f"tenant:{name}" for name in tenants if tenant_digest(name) == facts.tenant]
        subjects = (f"handler:{handler}", f"lane:{lane}", *own_tenant)
        place = facts.in_executor
        if place is None and facts.envelope is not None and handler in self._executor.handlers:
            place = self._executor.place(key, handler, facts.envelope.kind)  # it has the lane even without the task
        if place is not None and place.lane is not None:
            lane = place.lane  # more current than `lane_for`, which learns only from finished runs
        doubt = self._ledger.in_doubt().get(key) if facts.status.state is TaskState.IN_DOUBT else None
        return replace(
            facts,
            paused=_commands_about(limits.paused.values(), subjects),
            purged=_commands_about(limits.purged.values(), subjects),
            is_handler_known=handler in self._executor.handlers or self._others.directory().has(handler),
            longest_running=next(
                (task for task in self._executor.longest(LONGEST_RUNNING_MAX) if task.lane is lane), None
            ),
            in_doubt_since_ms=0 if doubt is None else doubt.at_ms,
        )

    def _runs(self, key: int, submitted_ms: int, deadline: float) -> tuple[RunView, ...]:
        """Return a task's runs, newest first, searching the history back to its submit time.

        If `submitted_ms` is 0, the time is taken from the newest run.
        """
        run_filter = TaskFilter(keys=(key,))
        try:
            if not submitted_ms:
                newest = self._history.page(
                    run_filter, cursor="", limit=1, timeout_s=max(0.5, deadline - time.monotonic())
                )
                if not newest.runs or not newest.cursor:
                    return newest.runs
                submitted_ms = newest.runs[0].submitted_ms
            run_filter = replace(run_filter, since_ms=max(0, submitted_ms - CLOCK_SKEW_MS))
            left_s = max(0.5, deadline - time.monotonic())
            return self._history.page(run_filter, cursor="", limit=RUNS_MAX, timeout_s=left_s).runs
        except Unavailable:
            return ()


def _commands_about(changes: Collection[Change], subjects: Collection[str]) -> list[Change]:
    """Return the operators' commands, such as pauses, that name one of `subjects`, such as "lane:cpu-short"."""
    return [change for change in changes if str(change.subject) in subjects]
