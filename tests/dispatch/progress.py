"""Two invariants about waiting, judged from the simulated world and never from a dispatcher's state.

1. *No idle wait.* A task that nothing may hold back starts within `IDLE_S` once a suitable node is idle.
2. *The reported reason is true*, apart from a lag of `REASON_LAG_S`, and a task that waits for longer has a reason.

Both are suspended during a fault, and begin to count again when it is over.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator
from typing import TYPE_CHECKING

from quorate.cluster.node.dispatch.loans.loan_messages import SILENCE_S
from quorate.cluster.node.lifecycle.live_task import IN_EXECUTOR
from quorate.cluster.node.load.backlog_counts import BacklogCounter, NodeLoad
from quorate.cluster.node.members.node_news import NodeNews, decode_news, encode_news
from quorate.cluster.node.permits.needs import needs_of
from quorate.cluster.node.queues.queue_counts import BUSY_AFTER_MS, QueueCounter
from quorate.cluster.node.workers.worker_news import with_workers
from quorate.cluster.values.formats.envelope import decode_key
from quorate.cluster.values.log.reasons import Cause, Reason
from quorate.consensus import ClaimState
from quorate.executor import Guarantee
from tests.dispatch.invariants import Violation
from tests.dispatch.quota_facts import PER_TENANT, QuotaFacts
from tests.dispatch.scenario import (
    CLUSTER_FAULTS,
    FAULTS,
    GARBAGE,
    GUEST_FAULTS,
    LINK_FAULTS,
    ONE_WAY_CUTS,
    PLAIN,
    RECOVERIES,
    RENAMED,
    SPECIAL,
    Submit,
)

if TYPE_CHECKING:
    from tests.dispatch.node import Node
    from tests.dispatch.world import World

IDLE_S = REASON_LAG_S = 2.0
LEDGER_DELAYS = 6  # added to both, for the steps of a claim, a permit and a handover
RECENT_S = 0.3  # a node that has started a call this recently is not idle
BACK_OFF_S, GAUGES_S = 10.0, 5.0  # how late an executor may notice that its workers can start, or that memory is free
TOPOLOGY = (*FAULTS, *ONE_WAY_CUTS, *CLUSTER_FAULTS, "restart", "join", "drain", *RECOVERIES)
TOPOLOGY += (*GUEST_FAULTS, *LINK_FAULTS, "restart_guest")


def _status(node: Node) -> NodeNews:
    own = NodeNews(handlers=list(node.workers.handlers), index=node.thread.summary)
    return with_workers(own, node.hosting.workers.connected)


class Progress:
    def __init__(self, world: World) -> None:
        self._world = world
        self._since_s: dict[Hashable, float] = {}  # since when each suspicion has held at every look
        self._called_s: dict[Node, dict[str, float]] = {}  # when each handler was last called
        self._failing_s: dict[Node, float] = {}  # when each node was last seen in this trouble
        self._short_s: dict[Node, float] = {}
        self._attempts: dict[int, tuple[int, float]] = {}  # the claimed attempt of each key, and when it was first seen
        self._damaged_s: dict[int, float] = {}  # when each damaged record was first seen in the dead-letter queue
        self._is_disturbed = False
        self._spent_by_moves: set[str] = set()  # the subjects of which a guest held units when it changed its host

    def called(self, node: Node, handler: str) -> None:
        self._called_s.setdefault(node, {})[handler] = self._world.now

    def moved(self, session: int) -> None:
        permits = self._world.ledger.permits
        _, subjects = permits.last_command(session)
        self._spent_by_moves.update(each for each in subjects if session in permits.usage(each).held)

    def acted(self, action: str) -> None:
        self._is_disturbed |= action in TOPOLOGY

    def disturb(self) -> None:
        self._is_disturbed = True

    def look(self) -> None:
        world = self._world
        for node in world.runners():
            if node.workers.are_failing:
                self._failing_s[node] = world.now
            if node.workers.is_short_of_memory:
                self._short_s[node] = world.now
        for key, task in world.submits.items():
            if task.handler == GARBAGE and key in world.kafka.dead:
                self._damaged_s.setdefault(key, world.now)
        is_disturbed = self._is_disturbed or self._has_fault() or self._may_await_a_damaged_record()
        self._is_disturbed = False
        suspicions = {} if is_disturbed else dict(self._suspicions())
        self._since_s = {name: self._since_s.get(name, world.now) for name in suspicions}
        for name, (allowed_s, message) in suspicions.items():
            if world.now - self._since_s[name] > allowed_s + LEDGER_DELAYS * world.scenario.lag_s:
                reasons = {node.name: node.reasons for node in world.runners()}
                raise Violation(f"{message}, for {world.now - self._since_s[name]:.2f} s; reported: {reasons}")

    def _has_fault(self) -> bool:
        world, nodes = self._world, self._world.nodes.values()
        is_away = any(
            not node.is_alive or node.is_cut or node.is_cut_off or node.is_stopping or node.paused_until_s > world.now
            for node in nodes
        )
        is_away |= any(guest.is_away for guest in world.guests.values())
        has_old_sessions = world.ledger.renewed_s.keys() != {each.session for each in world.runners()}
        is_electing = world.now < world.ledger.elected_s
        return bool(is_away or has_old_sessions or is_electing or world.loss or world.kafka.is_down or world.suspended)

    def _may_await_a_damaged_record(self) -> bool:
        """The ledger never shows a damaged record, so a handover waits until a loan that included one times out."""
        world = self._world
        is_recent = any(world.now < at_s + SILENCE_S for at_s in self._damaged_s.values())
        return is_recent and any(node.scanner.is_handing_over() for node in world.living())

    def _suspicions(self) -> Iterator[tuple[Hashable, tuple[float, str]]]:
        """Yield what would be a violation if it lasted, with how long it may last and a message."""
        world = self._world
        queued = self._queued()
        free = {key: task for key, task in queued.items() if not self._may_be_held(key, task)}
        quotas = QuotaFacts(world, free.values(), RECENT_S)
        idle = [node for node in world.runners() if node.has_handlers and self._is_idle(node)]
        for key, task in free.items():
            if self._is_judged(key, task):
                suitable = (each for each in idle if self._suits(each, task) and not self._settles_elsewhere(key, each))
                node = next((each for each in suitable if quotas.fits(task, each.name)), None)
                if node is not None:
                    batch = world.handlers[task.handler].batch
                    allowed_s = IDLE_S + (batch.wait_s if batch else 0.0)
                    message = f"idle wait: key {key} of {task.handler} could start on {node.name}"
                    yield (key, world.invariants.starts[key]), (allowed_s, message)  # a run can fit between two looks
        for node in world.runners():
            for handler, reason, _ in node.reasons:
                world.invariants.checks[f"reason {reason.cause.name}"] += 1
                if not self._is_true(reason, handler, node, queued, quotas):
                    yield (node, handler, reason), (REASON_LAG_S, f"false reason: {node.name}, {handler}, {reason}")
        unexplained = self._without_reason()
        for key, task in queued.items():
            if task.handler in unexplained and self._is_judged(key, task) and not self._was_called(task.handler):
                allowed_s = REASON_LAG_S + BUSY_AFTER_MS / 1000
                yield (key, "reason"), (allowed_s, f"no reason: key {key} of {task.handler} waits")

    # -- tasks

    def _queued(self) -> dict[int, Submit]:
        """Return the unfinished tasks that are due and stored, and are neither running nor in doubt."""
        world, kafka = self._world, self._world.kafka
        claims = world.ledger.machine.claims
        absent = {run.key for run in world.invariants.runs} | set(claims.in_doubt())
        delayed = {decode_key(raw_key) for raw_key, _, _ in kafka.tier.values()}
        stored = {name for partition in kafka.partitions for name in partition.last_offset}
        claimed = {claim.key for claim in claims.all() if claim.state is ClaimState.HELD}
        return {
            key: task._replace(handler=PLAIN) if task.handler == RENAMED and world.rules.renames else task
            for key, task in world.submits.items()
            if key not in absent
            and (key in claimed or ((key, kafka.latest_after[key]) in stored and key not in delayed))
            if task.handler != GARBAGE and not world.invariants.is_finished(key)
        }

    def _may_be_held(self, key: int, task: Submit) -> bool:
        """Return whether something other than a named limit or a worker may keep the task from starting."""
        world, rules = self._world, self._world.rules
        if task.handler == RENAMED or task.handler in rules.paused or task.tenant in rules.paused_tenants:
            return True
        if task.tenant in rules.purged_tenants or key in world.ledger.cancels.state.unwanted:
            return True
        if task.expires_s and world.now > task.at_s + task.delay_s + task.expires_s:
            return True
        if self._waits_for_another_retry(key, task) or world.invariants.dependencies.is_held(task):
            return True
        return self._is_settling(key, task) or (bool(task.order) and self._has_predecessor(key, task))

    def _waits_for_another_retry(self, key: int, task: Submit) -> bool:
        """A node retries the tasks of failed batches in one call at a time."""
        world, failures = self._world, self._world.invariants.failures
        return bool(world.handlers[task.handler].batch and failures[key]) and any(
            run.key != key
            and failures[run.key]
            and run.node.life.state(key) in IN_EXECUTOR
            and run.key in world.submits
            for run in world.invariants.runs
        )

    def _is_settling(self, key: int, task: Submit) -> bool:
        world, claim = self._world, self._world.ledger.machine.claims.get(key)
        check = world.handlers[task.handler].check
        if claim is None or claim.state is not ClaimState.HELD or check is None:
            return False
        if self._attempts.get(key, (0, 0.0))[0] != claim.attempt:
            self._attempts[key] = claim.attempt, world.now
        is_checked = world.invariants.guarantee(key) is Guarantee.EXACTLY_ONCE or world.submits[key].handler == RENAMED
        return is_checked and (task.unknown > 0 or world.now < self._attempts[key][1] + check.settle_s)

    def _settles_elsewhere(self, key: int, node: Node) -> bool:
        """A task that has waited for `settle_s` stays with its claim, because another node would have to wait again."""
        world, claim = self._world, self._world.ledger.machine.claims.get(key)
        check = world.handlers.get(world.submits[key].handler, world.handlers[PLAIN]).check
        is_elsewhere = claim is not None and claim.state is ClaimState.HELD and claim.session != node.session
        return is_elsewhere and check is not None and check.settle_s > 0 and not check.is_fencing

    def _has_predecessor(self, key: int, task: Submit) -> bool:
        world = self._world
        listed = [abs(each) for each in world.ledger.orders.keys_of(task.order)]
        before = listed[: listed.index(key)] if key in listed else listed
        return not all(each in world.ledger.machine.executed for each in before)

    def _is_judged(self, key: int, task: Submit) -> bool:
        """Leave out debounced tasks, which `debouncing.py` times, and suspects, which wait for each other."""
        world = self._world
        return key <= len(world.submits) and world.invariants.interruptions[key] < 2 and task.last_step == "confirm"

    # -- nodes

    def _is_idle(self, node: Node) -> bool:
        return not self._is_working(node) and not (node.is_drained or self._is_failing(node) or self._is_short(node))

    def _is_working(self, node: Node) -> bool:
        return bool(node.workers.running) or self._is_recent(max(self._called_s.get(node, {}).values(), default=-9.0))

    def _is_failing(self, node: Node) -> bool:
        return self._world.now < self._failing_s.get(node, -99.0) + BACK_OFF_S

    def _is_short(self, node: Node) -> bool:
        return self._world.now < self._short_s.get(node, -99.0) + GAUGES_S

    def _is_recent(self, at_s: float) -> bool:
        return self._world.now - at_s < RECENT_S

    def _was_called(self, handler: str) -> bool:
        return any(self._is_recent(each.get(handler, -9.0)) for each in self._called_s.values())

    def _suits(self, node: Node, task: Submit) -> bool:
        limits = node.workers.limits
        is_tuned = task.handler in (limits.handlers or ()) or task.handler in self._world.down
        return (node.is_special or task.handler != SPECIAL) and not is_tuned and not self._may_have_lost_units(task)

    def _may_have_lost_units(self, task: Submit) -> bool:
        """A session that closes or moves spends the units that it held, and the workers cannot see how many."""
        world = self._world
        rates = [each for each in world.handlers[task.handler].limits if each.period_s > 1]
        if not (rates and self._spent_by_moves) or world.invariants.has_faults:
            return bool(rates) and world.invariants.has_faults
        needs = needs_of(task.handler, task.tenant, rates, world.rules, "")
        return any(need.limit.scope == "node" or need.subject in self._spent_by_moves for need in needs)

    # -- reasons

    def _is_true(self, reason: Reason, handler: str, node: Node, queued: dict[int, Submit], quotas: QuotaFacts) -> bool:
        world, declared, tuned = self._world, self._world.handlers.get(handler), node.workers.limits
        # A task that was cancelled or purged is counted until the sweep has read it.
        tasks = [task for task in world.submits.values() if task.handler in (handler, RENAMED)]
        match reason.cause:
            case Cause.HANDLER_PAUSED:
                return handler in world.rules.paused
            case Cause.TENANT_PAUSED:
                return any(task.tenant in world.rules.paused_tenants for task in tasks)
            case Cause.NO_HANDLER:
                return declared is None or (handler == SPECIAL and not node.is_special) or self._is_failing(node)
            case Cause.NO_WORKER:
                return node.is_drained or (bool(world.guests) and (handler not in node.workers.handlers))
            case Cause.FAILING_WORKERS:
                return self._is_failing(node)
            case Cause.MEMORY:
                return self._is_short(node)
            case Cause.BUSY:
                return self._is_working(node)
            case Cause.BATCH:
                return declared.batch is not None
            case Cause.OUTAGE:
                return declared.batch is not None and any(world.invariants.failures.values())
            case Cause.ORDER:
                return any(task.order for task in queued.values() if task.handler == handler)
            case Cause.AFTER:  # like a purged task, a cancelled one is counted until the sweep has read it
                return any(map(world.invariants.dependencies.is_held, tasks))
            case Cause.CHECK:
                claims = (
                    world.ledger.machine.claims.get(key) for key, task in queued.items() if task.handler == handler
                )
                is_claimed = any(claim is not None and claim.session == node.session for claim in claims)
                return declared.check is not None and (is_claimed or self._is_working(node))
            case Cause.PROBATION:
                deaths = world.invariants.interruptions
                return any(count >= 2 and not world.invariants.is_finished(key) for key, count in deaths.items())
            case Cause.RATE_LIMIT:
                rate = (tuned.rates or {}).get(handler) if reason.limit else declared.max_rate
                return bool(rate) and f" {60 * rate:,g} per minute" in reason.text and self._was_called(handler)
            case Cause.CONCURRENCY_LIMIT:
                limit = (tuned.handlers or {}).get(handler) if reason.limit else declared.max_running
                is_right = "adaptive" in reason.text or f"limit of {limit} " in reason.text
                return is_right and (self._is_working(node) or limit == 0)
            case Cause.NAMED_LIMIT | Cause.TENANT_NAMED_LIMIT | Cause.TENANT_LIMIT:
                tasks = [task._replace(handler=handler) for task in tasks]
                return any(self._is_awaited(reason, task, node, quotas) for task in tasks)
        return False

    def _is_awaited(self, reason: Reason, task: Submit, node: Node, quotas: QuotaFacts) -> bool:
        """Return whether the reason names a limit that is scarce for the task, with the value in force."""
        for subject in quotas.subjects(task, node.name):
            limit = subject.limit
            if limit is PER_TENANT:
                is_named = reason.limit == f"tenant:{task.handler}" and f"of {limit.size} per tenant" in reason.text
            elif self._world.operator.pausing.is_paused(limit, task.tenant):
                is_named = reason.limit == f"limit:{limit.name}" and "paused" in reason.text
            else:
                is_named = reason.limit == f"limit:{limit.name}" and limit.describe(quotas.size(subject)) in reason.text
            if is_named and (quotas.is_scarce(subject, task) or self._may_have_lost_units(task)):
                return True
        return False

    def _without_reason(self) -> set[str]:
        """Return the handlers for which `quorate queue counts` would give no reason."""
        world = self._world
        news = [decode_news(encode_news(_status(node))) for node in world.living()]
        backlog = BacklogCounter(lambda *_: "cpu-long", lambda _: True).count(
            [NodeLoad(each.index, {}, {}) for each in news], partitions=0, paused=(), delayed=0, now_ms=world.wall_ms
        )
        explained = {each.handler for each in QueueCounter(backlog, news, world.wall_ms).view().queues if each.reason}
        return {*world.handlers, RENAMED} - explained
