"""Holds back the queues that wait for a named limit or a per-tenant limit. See `permits/` for the terms.

`allow` estimates how many tasks of a queue fit, and the caller takes or borrows that many. `request` then reads their
costs, and asks the ledger for those that fit. `../permitting.py` handles the answer. If not even the first task fits, a
waiter takes a place for it, and `serve` tries the queue again once that waiter is ready.

Two rules make a limit work the same for borrowed tasks. An owner does not offer the queues of a tenant that is at its
limit, even if it lacks their handler (`withholds`). And a borrower's waiter keeps its queue when that drops out of the
owner's offers, which list only some of the queues.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Container, Iterator
from dataclasses import replace

from quorate.cluster.node.dispatch.holds.available_tasks import AvailableTasks
from quorate.cluster.node.dispatch.holds.hold import Hold
from quorate.cluster.node.dispatch.instructions import Ledger, NodeState
from quorate.cluster.node.limits.operator_rules import OperatorRules
from quorate.cluster.node.permits.account import Take
from quorate.cluster.node.permits.limit_reasons import detailed_reason, reason_of
from quorate.cluster.node.permits.needs import Need, needs_of
from quorate.cluster.node.permits.permits_table import count_fitting
from quorate.cluster.node.permits.waiters import ReservedTask, Waiter, Waiters
from quorate.cluster.values.formats.envelope import DOOMED, Envelope, envelope_or_none, keys_or_zeros
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.reasons import Reason
from quorate.cluster.values.log.records import RawRecords
from quorate.cluster.values.task import COST_MAX
from quorate.executor.internal_api import TENANT

TAKE_TASKS_MAX = 1000
# Once a proxy was ready, its queue is offered for this long even if the limit is full again. A borrower then takes a
# place of its own, so the tenant's other handlers cannot starve the queue.
OFFERED_AFTER_PROXY_S = 0.1

FreeUnits = Callable[[QueueId, int], Iterator[tuple[Need, int]]]  # see `Limiting.free_units`


class Limiting(Hold):
    """The queues that wait for a limit. `claimed` has the queues of which a task in flight waits for its permit."""

    def __init__(self, available: AvailableTasks, claimed: Container[QueueId], ledger: Ledger, node: NodeState) -> None:
        self._available = available
        self._claimed = claimed
        self._ledger = ledger
        self._node = node
        self._account = node.permits.account
        self._waiters = Waiters(self._account, self._ended)
        self._served: Waiter | None = None
        self._offered_until_s: dict[QueueId, float | None] = {}  # None until the lender has seen the queue
        self._mean_costs: dict[str, int] = {}  # in the last request of each limited handler
        self._reviewed_terms: object = None
        self._wall_ms = 0  # at the last `poll`

    @property
    def has_waiters(self) -> bool:
        return bool(self._waiters)

    @property
    def awaits_loan(self) -> bool:
        """Whether this node has asked to borrow a limited task."""
        return any(map(self.applies_to, self._available.requested_queues()))

    def has_waiter(self, queue: QueueId, *, counts_proxies: bool = True) -> bool:
        waiter = self._waiters.of(queue)
        return waiter is not None and (counts_proxies or not waiter.is_proxy)

    def applies_to(self, queue: QueueId) -> bool:
        if declared := self._node.limits(queue.handler):
            return bool(queue.tenant) or any(limit.scope != TENANT for limit in declared)
        return bool(queue.tenant) and queue.handler in self._node.rules.tenants

    def _needs(self, queue: QueueId) -> list[Need]:
        node = self._node
        return needs_of(queue.handler, queue.tenant, node.limits(queue.handler), node.rules, node.address)

    def free_units(self, queue: QueueId, wall_ms: int) -> Iterator[tuple[Need, int]]:
        """Yield each limit of the queue's tasks, with the units that a new task could get."""
        return ((need, self._account.free(need, wall_ms)) for need in self._needs(queue))

    def reason(self, queue: QueueId) -> Reason | None:
        if (waiter := self._waiter_before(queue)) is not None:
            return reason_of(self._account, waiter.need, waiter.queue.tenant, self._node.rules, self._wall_ms)
        return None

    def explain(self, queue: QueueId, wall_ms: int) -> Reason | None:
        rules = self._node.rules
        if (waiter := self._waiter_before(queue)) is not None:
            return detailed_reason(self._account, waiter.need, waiter.queue.tenant, rules, waiter, wall_ms)
        if (need := self._full_tenant_limit(queue, wall_ms)) is not None:  # the dispatcher has not tried the queue yet
            return detailed_reason(self._account, need, queue.tenant, rules, None, wall_ms)
        return self.reason(queue)

    def blocks(self, queue: QueueId) -> bool:
        return queue.handler in self._waiters.blocking or (self.applies_to(queue) and not self._account.session)

    def allow(self, queue: QueueId, wanted: int, now: float, wall_ms: int) -> int:
        if not (self.applies_to(queue) and self._account.session):
            return wanted
        if (waiter := self._waiters.of(queue)) is not self._served:
            assert waiter is not None, "only the queue of a waiter is served"
            waiter.is_proxy = False
            self._follow(queue, waiter)
        elif self._available.has_tasks(queue) or queue in self._claimed:
            mean_cost = self._mean_costs.setdefault(queue.handler, 1)
            for need in self._needs(queue):
                free = self._account.free(need, wall_ms, waiter.number if waiter else 0)
                if free < 1:  # the task's cost is read when the waiter is ready
                    if waiter is not None and waiter.must_read_task(need):
                        return 1  # `request` reads the task, and waits for the limit then
                    self._wait(queue, need, None, now, wall_ms)
                    break
                wanted = min(wanted, max(1, free // need.units(mean_cost)))
            else:
                return min(wanted, TAKE_TASKS_MAX)
        self._available.held_back(queue)
        return 0

    def withholds(self, queue: QueueId, now: float, wall_ms: int) -> Reason | None:
        if not queue.tenant:
            return None
        waiter = self._waiters.of(queue)
        if waiter is None and not self._is_offered_after_proxy(queue, now):
            if (need := self._full_tenant_limit(queue, wall_ms)) is not None:
                self._mean_costs.setdefault(queue.handler, 1)
                self._waiters.wait(queue, need, None, now, wall_ms, is_proxy=True)
            waiter = self._waiters.of(queue)
        if waiter is None or waiter.need.limit.scope != TENANT:
            return None
        self._follow(queue, waiter)
        self._available.held_back(queue)
        return reason_of(self._account, waiter.need, queue.tenant, self._node.rules, wall_ms)

    @property
    def next_poll_s(self) -> float | None:
        return self._waiters.next_poll_s

    def poll(self, now: float, wall_ms: int) -> None:
        self._wall_ms = wall_ms
        self._waiters.poll(now, wall_ms)

    def request(self, records: RawRecords, now: float, wall_ms: int, *, is_claimed: bool = False) -> int:
        """Request permits for as many of the first records as fit, and return that number. Their keys must differ."""
        queue = records.origin.queue
        waiter, needs = self._waiters.of(queue), self._needs(queue)
        is_next = self._waiters.blocking.get(queue.handler, waiter) is waiter and (waiter is None or waiter.is_ready)
        if not (is_next and self._account.session):  # a loan may have been asked for before the limit was full or set
            return 0
        is_weighted, count = any(need.limit.weighted for need in needs), len(records.offsets)
        costs = [_cost(envelope_or_none(value)) for value in records.values] if is_weighted else [1] * count
        self._mean_costs[queue.handler] = sum(costs) // count
        number = waiter.number if waiter else 0

        def fitting(free: Callable[[Need, int, int], int]) -> list[int]:
            return [count_fitting(list(map(need.units, costs)), free(need, wall_ms, number)) for need in needs]

        grantable = fitting(self._account.grantable)
        reusable = min(fitting(self._account.reusable), default=count)
        if not (count := max(reusable, min(grantable, default=0))):
            self._wait(queue, needs[grantable.index(0)], self._first_task(records), now, wall_ms)
            return 0
        position = number or self._account.next_position(wall_ms)
        take = Take(records.only(range(count)), costs[:count], needs, position, is_claimed)
        (self._account.reuse if count == reusable else self._account.request)(take)
        if waiter is not None:
            self._waiters.served(waiter, needs)
        return count

    def serve(self, start_one: Callable[[QueueId], bool | None], now: float, wall_ms: int) -> None:
        """Start the task of each ready waiter.

        `start_one` returns whether it took or asked to borrow a task of the queue, or None if no slot is free.
        """

        def start(waiter: Waiter) -> bool | None:
            self._served = waiter
            was_taken = start_one(waiter.queue)
            self._served = None
            return was_taken

        self._waiters.poll(now, wall_ms)
        self._waiters.serve(start, self._available.has_tasks)

    def adopt(self, record: RawRecords, *, has_permit: bool) -> None:
        """Let a task that a worker's previous host has started keep its permit, or need a new one to run again."""
        if needs := self._needs(record.origin.queue):
            [key], cost = keys_or_zeros(record.keys), _cost(envelope_or_none(record.values[0]))
            if has_permit:
                self._node.permits.adopt(record.origin, record.offsets[0], key, cost, needs)
            else:
                self._node.permits.defer(record.origin, record.offsets[0], key)

    def needed_no_permit(self, queue: QueueId) -> None:
        """End the queue's ready waiter, because the records that were taken for it needed no permit."""
        waiter = self._waiters.of(queue)
        if waiter is not None and waiter.is_ready and waiter.queue == queue:
            self._waiters.end(waiter)

    def found_empty(self, queue: QueueId, *, is_pending: bool) -> None:
        """Handle an empty loan. `is_pending` means that the owner has tasks, but is still reading them from Kafka."""
        waiter = self._waiters.of(queue)
        if waiter is not None and waiter.is_ready and waiter.queue == queue:
            if is_pending or self._available.has_local_tasks(queue):
                self._waiters.serve_again(waiter)
            else:
                self._waiters.end(waiter)

    def end_waiters(self) -> None:
        for waiter in self._waiters:
            self._waiters.end(waiter)

    def startable(self, waiting: Counter[tuple[str, str]], held: Counter[tuple[str, str]]) -> Counter[tuple[str, str]]:
        """Reduce counts of waiting tasks to those that more workers would start, but keep each above 0."""
        if not (self._waiters or held):
            return waiting
        blocking = self._waiters.blocking
        return Counter({name: 1 if name[0] in blocking else max(1, n - held[name]) for name, n in waiting.items()})

    def review(self, wall_ms: int) -> Iterator[int]:
        terms = self._node.rules, {name: self._node.limits(name) for name in self._mean_costs}
        has_changed, self._reviewed_terms = terms != self._reviewed_terms, terms
        for waiter in self._waiters:
            if (has_changed and waiter.need not in self._needs(waiter.queue)) or self._is_useless(waiter, wall_ms):
                self._waiters.end(waiter)
            yield 1
        if sessions := self._account.table.sessions():
            open_sessions = {each.number for each in self._ledger.sessions() if each.open}
            if not open_sessions.issuperset(sessions):
                self._account.request_upkeep()
        self._waiters.prune(self._available.has_tasks)
        self._offered_until_s = {
            each: at for each, at in self._offered_until_s.items() if self._available.has_local_tasks(each)
        }

    def _is_useless(self, waiter: Waiter, wall_ms: int) -> bool:
        """Return whether a waiter's task cannot use its reservation any more."""
        node, queue, task = self._node, waiter.queue, waiter.task
        may_run_here = node.can_run(queue) and not node.is_drained
        if node.is_paused(queue) or not (may_run_here or waiter.is_proxy):
            return True
        if task is None:
            return not (
                self._available.has_tasks(queue)
                or queue in self._claimed
                or queue in self._available.requested_queues()
            )
        return (
            self._available.is_revoked(task.origin)
            or will_not_run(queue, task.envelope, node.rules, wall_ms)
            or self._ledger.claims_among([task.key]) != task.claims  # it has started elsewhere, or was released here
            or self._ledger.executed([task.key])[0]
        )

    def _waiter_before(self, queue: QueueId) -> Waiter | None:
        """Return the waiter that the queue is held back for, unless it is ready and only lacks a worker."""
        for waiter in (self._waiters.of(queue), self._waiters.blocking.get(queue.handler)):
            if waiter is not None and not waiter.is_ready:
                return waiter
        return None

    def _full_tenant_limit(self, queue: QueueId, wall_ms: int) -> Need | None:
        if not (queue.tenant and self.applies_to(queue) and self._account.session):
            return None
        own = (need for need in self._needs(queue) if need.limit.scope == TENANT)
        return next((need for need in own if self._account.free(need, wall_ms) < 1), None)

    def _is_offered_after_proxy(self, queue: QueueId, now: float) -> bool:
        if queue not in self._offered_until_s:
            return False
        until_s = self._offered_until_s[queue] = self._offered_until_s[queue] or now + OFFERED_AFTER_PROXY_S
        if now >= until_s:
            del self._offered_until_s[queue]
        return now < until_s

    def _first_task(self, records: RawRecords) -> ReservedTask:
        [key], envelope = keys_or_zeros(records.keys[:1]), envelope_or_none(records.values[0])
        slim = envelope and replace(envelope, arguments=b"")
        return ReservedTask(key, _cost(envelope), records.origin, slim, self._ledger.claims_among([key]))

    def _wait(self, queue: QueueId, need: Need, task: ReservedTask | None, now: float, wall_ms: int) -> None:
        self._waiters.wait(queue, need, task, now, wall_ms)
        if (waiter := self._waiters.of(queue)) is not None:
            self._follow(queue, waiter)
            if waiter.queue == queue:
                self._available.keep_offer(queue, task and task.origin)

    def _follow(self, queue: QueueId, waiter: Waiter) -> None:
        if queue != waiter.queue:
            waiter.followers[queue] = None

    def _ended(self, waiter: Waiter) -> None:
        """Let the dispatcher and the lender try the queues of a waiter again."""
        queues = {waiter.queue: None, **waiter.followers}
        self._available.forget_offer(waiter.queue)
        self._available.wake(queues)
        if waiter.is_proxy and waiter.is_ready:
            self._offered_until_s |= queues


def will_not_run(queue: QueueId, envelope: Envelope | None, rules: OperatorRules, wall_ms: int) -> bool:
    """Return whether a task was purged, has expired or has a failed dependency."""
    return envelope is not None and (
        0 < envelope.expires_ms <= wall_ms
        or DOOMED in envelope.options
        or rules.is_purged(queue.handler, queue.lane, envelope.submitted_ms, queue.tenant)
    )


def _cost(envelope: Envelope | None) -> int:
    return 1 if envelope is None else min(envelope.cost, COST_MAX)
