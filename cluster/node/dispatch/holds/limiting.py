"""Holds back the queues that wait for a named limit or a per-tenant limit. See `permits/` for the terms.

A limited task is dispatched in three steps:

1. `allow` estimates how many tasks of a queue fit, and the caller takes or borrows that many.
2. `request` reads their costs, asks the ledger for those that fit, and returns the others to be put back. A worker slot
   stays reserved for each requested task.
3. The caller passes the ledger's answer to `account`, and delivers the granted tasks with their permits. Tasks that
   reuse the units of a finished one need no answer.

If not even the first task fits, a waiter takes a place for it, and `serve` tries the queue again at its turn.

Two rules make a limit work the same for borrowed tasks. An owner does not offer the queues of a tenant that is at its
limit, even if it lacks their handler (`withholds`). And a borrower's waiter keeps its queue when that drops out of the
owner's offers, which list only some of the queues.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from itertools import islice

from quorate.cluster.node.dispatch.holds.claimed_tasks import ClaimedTasks
from quorate.cluster.node.dispatch.holds.hold import Hold
from quorate.cluster.node.dispatch.index.index import Index
from quorate.cluster.node.dispatch.instructions import Ledger, NodeState, RequestPermits, Slots, Withdraw
from quorate.cluster.node.dispatch.loans.borrower import Borrower
from quorate.cluster.node.permits.account import Take
from quorate.cluster.node.permits.limit_reasons import UPGRADE, detailed_reason, reason_of
from quorate.cluster.node.permits.needs import Need, needs_of
from quorate.cluster.node.permits.permits_table import count_fitting
from quorate.cluster.node.permits.waiters import ReservedTask, Waiter, Waiters
from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.envelope import DOOMED, Envelope, decode_envelope, keys_or_zeros
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.reasons import Reason
from quorate.cluster.values.log.records import RawRecords, Source
from quorate.cluster.values.task import COST_MAX
from quorate.executor.internal_api import TENANT

TAKE_TASKS_MAX = 1000
SERVED_MAX = 256  # waiters of one handler, per round
# After its turn, a proxy's queue is offered for this long even if the limit is full again. A borrower then takes a
# place of its own, so the tenant's other handlers cannot starve the queue.
OFFERED_AFTER_PROXY_S = 0.1


class Limiting(Hold):
    """The queues that wait for a limit.

    Attributes:
        claimed: The tasks that wait for a permit in flight, after their check.
    """

    def __init__(self, index: Index, borrower: Borrower, ledger: Ledger, node: NodeState) -> None:
        self._index, self._borrower, self._ledger, self._node = index, borrower, ledger, node
        self.account = node.permits.account
        self.waiters = Waiters(self.account, self._ended)
        self.claimed = ClaimedTasks()
        self._served: Waiter | None = None
        self._offered_until_s: dict[QueueId, float | None] = {}  # None until the lender has seen the queue
        self._mean_costs: dict[str, int] = {}  # in the last request of each limited handler
        self._reviewed_terms: object = None
        self._wall_ms = 0  # at the last `poll`

    def applies_to(self, queue: QueueId) -> bool:
        if declared := self._node.limits(queue.handler):
            return bool(queue.tenant) or any(limit.scope != TENANT for limit in declared)
        return bool(queue.tenant) and queue.handler in self._node.rules.tenants

    def needs(self, queue: QueueId) -> list[Need]:
        node = self._node
        return needs_of(queue.handler, queue.tenant, node.limits(queue.handler), node.rules, node.address)

    def has_tasks(self, queue: QueueId) -> bool:
        return self._index.waiting_in(queue) > 0 or self._borrower.offered_in(queue) > 0

    def reason(self, queue: QueueId) -> Reason | None:
        if (waiter := self._waiter_before(queue)) is not None:
            return reason_of(self.account, waiter.need, waiter.queue.tenant, self._node.rules, self._wall_ms)
        return UPGRADE if not self._node.may_use_permits() and self.applies_to(queue) else None

    def explain(self, queue: QueueId, wall_ms: int) -> Reason | None:
        rules = self._node.rules
        if (waiter := self._waiter_before(queue)) is not None:
            return detailed_reason(self.account, waiter.need, waiter.queue.tenant, rules, waiter, wall_ms)
        if (need := self._full_tenant_limit(queue, wall_ms)) is not None:  # the queue has not had a turn yet
            return detailed_reason(self.account, need, queue.tenant, rules, None, wall_ms)
        return self.reason(queue)

    def blocks(self, queue: QueueId) -> bool:
        return queue.handler in self.waiters.blocking or (self.applies_to(queue) and not self._may_use_ledger())

    def allow(self, queue: QueueId, wanted: int, now: float, wall_ms: int) -> int:
        if not (self.applies_to(queue) and self._may_use_ledger()):
            return wanted
        if (waiter := self.waiters.of(queue)) is not self._served:
            assert waiter is not None, "only the queue of a waiter is served"
            waiter.is_proxy = False
            self._follow(queue, waiter)
        elif self.has_tasks(queue) or queue in self.claimed:
            mean_cost = self._mean_costs.setdefault(queue.handler, 1)
            for need in self.needs(queue):
                free = self.account.free(need, wall_ms, waiter.number if waiter else 0)
                if free < 1:  # the task's cost is read when this place has its turn
                    self._wait(queue, need, None, now, wall_ms)
                    break
                wanted = min(wanted, max(1, free // need.units(mean_cost)))
            else:
                return min(wanted, TAKE_TASKS_MAX)
        self._index.note_served(queue)
        return 0

    def withholds(self, queue: QueueId, now: float, wall_ms: int) -> Reason | None:
        if not queue.tenant:
            return None
        waiter = self.waiters.of(queue)
        if waiter is None and not self._is_offered_after_proxy(queue, now):
            if (need := self._full_tenant_limit(queue, wall_ms)) is not None:
                self._mean_costs.setdefault(queue.handler, 1)
                self.waiters.wait(queue, need, None, now, wall_ms, is_proxy=True)
            waiter = self.waiters.of(queue)
        if waiter is None or waiter.need.limit.scope != TENANT:
            return None
        self._follow(queue, waiter)
        self._index.note_served(queue)
        return reason_of(self.account, waiter.need, queue.tenant, self._node.rules, wall_ms)

    @property
    def next_poll_s(self) -> float | None:
        return self.waiters.next_poll_s

    def poll(self, now: float, wall_ms: int) -> None:
        self._wall_ms = wall_ms
        self.waiters.poll(now, wall_ms)

    def request(self, records: RawRecords, now: float, wall_ms: int, *, is_claimed: bool = False) -> int:
        """Request permits for as many of the first records as fit, and return that number. Their keys must differ."""
        queue = records.origin.queue
        waiter, needs = self.waiters.of(queue), self.needs(queue)
        is_next = self.waiters.blocking.get(queue.handler, waiter) is waiter and (waiter is None or waiter.is_ready)
        if not (is_next and self._may_use_ledger()):  # a loan may have been asked for before the limit was full or set
            return 0
        is_weighted, count = any(need.limit.weighted for need in needs), len(records.offsets)
        costs = [_cost(envelope_or_none(value)) for value in records.values] if is_weighted else [1] * count
        self._mean_costs[queue.handler] = sum(costs) // count
        number = waiter.number if waiter else 0

        def fitting(free: Callable[[Need, int, int], int]) -> list[int]:
            return [count_fitting(list(map(need.units, costs)), free(need, wall_ms, number)) for need in needs]

        grantable = fitting(self.account.grantable)
        reusable = min(fitting(self.account.reusable), default=count)
        if not (count := max(reusable, min(grantable, default=0))):
            self._wait(queue, needs[grantable.index(0)], self._first_task(records), now, wall_ms)
            return 0
        position = number or self.account.next_position(wall_ms)
        take = Take(records.only(range(count)), costs[:count], needs, position, is_claimed)
        (self.account.reuse if count == reusable else self.account.request)(take)
        if waiter is not None:
            self.waiters.served(waiter, needs)
        return count

    def serve(self, start_one: Callable[[QueueId], bool | None], now: float, wall_ms: int) -> None:
        """Start the task of each waiter whose turn has come.

        `start_one` returns whether it took or asked to borrow a task of the queue, or None if no slot is free.
        """
        waiters = self.waiters
        waiters.poll(now, wall_ms)
        for handler, ready in list(waiters.ready.items()):
            first = [waiters.blocking[handler]] if waiters.blocking.get(handler) in ready else []
            for waiter in dict.fromkeys((*first, *islice(ready, SERVED_MAX))):
                if waiters.blocking.get(handler, waiter) is not waiter:
                    break
                self._served = waiter
                was_taken = start_one(waiter.queue)
                self._served = None
                if was_taken is None:
                    break
                if waiter in ready:
                    del ready[waiter]
                    if not was_taken:  # its task is being read from Kafka, or has gone
                        ready[waiter] = None
                        if not self.has_tasks(waiter.queue):
                            waiters.end(waiter)
            if not waiters.ready.get(handler, True):
                del waiters.ready[handler]

    def serve_claimed(self, slots: Slots, may_run: Callable[[QueueId], bool], now: float, wall_ms: int) -> None:
        """Request permits for the tasks that wait for them in flight. They go before those in the index."""
        for queues in list(self.claimed.ready.values()):
            while queues and not self.blocks(queue := next(iter(queues))):
                if slots.room(queue.handler, queue.kind) <= 0:
                    break
                if may_run(queue) and self.request_claimed(queue, now, wall_ms):
                    slots.reserve(queue.handler, queue.kind, 1)
                else:  # until its waiter or the review wakes it
                    self.claimed.set_aside(queue)

    def request_claimed(self, queue: QueueId, now: float, wall_ms: int) -> bool:
        """Request the permit of the queue's first claimed task, and return whether it fits."""
        record = self.claimed.first(queue)
        if not (self.allow(queue, 1, now, wall_ms) and self.request(record, now, wall_ms, is_claimed=True)):
            return False
        self.claimed.remove(record.origin, record.offsets)
        return True

    def review_claimed(self, may_run: Callable[[QueueId], bool], wall_ms: int) -> list[Withdraw]:
        """Withdraw the claimed tasks that cannot run here any more."""
        withdrawn = []
        for record in self.claimed:
            queue, envelope = record.origin.queue, envelope_or_none(record.values[0])
            if self.is_over(queue, envelope, wall_ms) or not may_run(queue):
                self.claimed.remove(record.origin, record.offsets)
                has_expired = envelope is not None and 0 < envelope.expires_ms <= wall_ms
                withdrawn.append(Withdraw(keys_or_zeros(record.keys), has_expired))
            elif self.waiters.of(queue) is None:
                self.claimed.wake(queue)
        return withdrawn

    def next_command(self, now: float, wall_ms: int) -> RequestPermits | None:
        if not self.account:
            return None
        awaits_loan = any(self.applies_to(ask.queue) for _, ask, _ in self._borrower.asks.values())
        request = self.account.next_command(now, wall_ms, awaits_loan=awaits_loan)
        return request and RequestPermits(*request)

    def needed_no_permit(self, queue: QueueId) -> None:
        """Give up the turn of the queue's waiter, because the records that were taken for it needed no permit."""
        waiter = self.waiters.of(queue)
        if waiter is not None and waiter.is_ready and waiter.queue == queue:
            self.waiters.end(waiter)

    def found_empty(self, queue: QueueId, *, is_pending: bool) -> None:
        """Handle an empty loan. `is_pending` means that the owner has tasks, but is still reading them from Kafka."""
        waiter = self.waiters.of(queue)
        if waiter is not None and waiter.is_ready and waiter.queue == queue:
            if is_pending or self._index.waiting_in(queue):
                self.waiters.ready.setdefault(queue.handler, {})[waiter] = None
            else:
                self.waiters.end(waiter)

    def open_session(self, session: int) -> list[Take]:
        """Start again in a new session, and return the requests that will get no answer."""
        for waiter in self.waiters:
            self.waiters.end(waiter)
        return self.account.open(session)

    def startable(self, waiting: Counter[tuple[str, str]], held: Counter[tuple[str, str]]) -> Counter[tuple[str, str]]:
        """Reduce counts of waiting tasks to those that more workers would start, but keep each above 0."""
        if not (self.waiters or held):
            return waiting
        blocking = self.waiters.blocking
        return Counter({name: 1 if name[0] in blocking else max(1, n - held[name]) for name, n in waiting.items()})

    def review(self, wall_ms: int) -> Iterator[int]:
        terms = self._node.rules, {name: self._node.limits(name) for name in self._mean_costs}
        has_changed, self._reviewed_terms = terms != self._reviewed_terms, terms
        for waiter in self.waiters:
            if (has_changed and waiter.need not in self.needs(waiter.queue)) or self._is_useless(waiter, wall_ms):
                self.waiters.end(waiter)
            yield 1
        if sessions := self.account.table.sessions():
            open_sessions = {each.number for each in self._ledger.sessions() if each.open}
            if not open_sessions.issuperset(sessions):
                self.account.request_upkeep()
        self.waiters.prune(self.has_tasks)
        self._offered_until_s = {each: at for each, at in self._offered_until_s.items() if self._index.waiting_in(each)}

    def _is_useless(self, waiter: Waiter, wall_ms: int) -> bool:
        """Return whether a waiter's task cannot use its reservation any more."""
        node, queue, task = self._node, waiter.queue, waiter.task
        may_run_here = node.can_run(queue) and not node.is_drained
        if node.is_paused(queue) or not (may_run_here or waiter.is_proxy):
            return True
        if task is None:
            return not (self.has_tasks(queue) or queue in self.claimed or self._borrower.has_asked_for(queue))
        partition = self._index.partitions.get(task.origin.assignment)
        return (
            (task.origin.source is Source.INDEX and (partition is None or partition.is_leaving))
            or self.is_over(queue, task.envelope, wall_ms)
            or self._ledger.claims_among([task.key]) != task.claims  # it has started elsewhere, or was released here
            or self._ledger.executed([task.key])[0]
        )

    def is_over(self, queue: QueueId, envelope: Envelope | None, wall_ms: int) -> bool:
        """Return whether a task was purged, has expired or has a failed dependency, so that it will not run."""
        return envelope is not None and (
            0 < envelope.expires_ms <= wall_ms
            or DOOMED in envelope.options
            or self._node.rules.is_purged(queue.handler, queue.lane, envelope.submitted_ms, queue.tenant)
        )

    def _may_use_ledger(self) -> bool:
        return bool(self.account.session) and self._node.may_use_permits()

    def _waiter_before(self, queue: QueueId) -> Waiter | None:
        """Return the waiter that the queue is held back for, unless its turn has come and it only lacks a worker."""
        for waiter in (self.waiters.of(queue), self.waiters.blocking.get(queue.handler)):
            if waiter is not None and not waiter.is_ready:
                return waiter
        return None

    def _full_tenant_limit(self, queue: QueueId, wall_ms: int) -> Need | None:
        if not (queue.tenant and self.applies_to(queue) and self._may_use_ledger()):
            return None
        own = (need for need in self.needs(queue) if need.limit.scope == TENANT)
        return next((need for need in own if self.account.free(need, wall_ms) < 1), None)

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
        self.waiters.wait(queue, need, task, now, wall_ms)
        if (waiter := self.waiters.of(queue)) is not None:
            self._follow(queue, waiter)
            if waiter.queue == queue:
                self._borrower.keep(queue, task and task.origin)

    def _follow(self, queue: QueueId, waiter: Waiter) -> None:
        if queue != waiter.queue:
            waiter.followers[queue] = None

    def _ended(self, waiter: Waiter) -> None:
        """Let the dispatcher and the lender try the queues of a waiter again."""
        queues = {waiter.queue: None, **waiter.followers}
        self._borrower.forget(waiter.queue)
        self._index.woken |= queues
        if waiter.is_proxy and waiter.is_ready:
            self._offered_until_s |= queues


def envelope_or_none(value: bytes) -> Envelope | None:
    with suppress(RecordError):
        return decode_envelope(value)
    return None


def _cost(envelope: Envelope | None) -> int:
    return 1 if envelope is None else min(envelope.cost, COST_MAX)
