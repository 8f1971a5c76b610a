"""Holds back the queues that wait for a named limit or belong to a paused tenant. See `permits/` for the terms.

A limited task is dispatched in three steps:

1. `allow` estimates how many tasks of a queue fit, and the caller takes or borrows that many.
2. `request` reads their costs, asks the ledger for those that fit, and returns the others to be put back. A worker slot
   stays reserved for each requested task.
3. The caller passes the ledger's answer to `account`, and delivers the granted tasks with their permits.

If not even the first task fits, a waiter takes a place for it, and `serve` tries the queue again at its turn.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from itertools import islice

from quorate.cluster.node.dispatch.borrower import Borrower
from quorate.cluster.node.dispatch.index import Index
from quorate.cluster.node.dispatch.instructions import Ledger, NodeState
from quorate.cluster.node.permits.account import Take
from quorate.cluster.node.permits.needs import Need, needs_of
from quorate.cluster.node.permits.permits_table import count_fitting
from quorate.cluster.node.permits.waiters import Waiter, Waiters
from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.envelope import decode_envelope, keys_or_zeros
from quorate.cluster.values.log.queues import PAUSED_TENANT, LimitedCount, QueueId
from quorate.cluster.values.log.records import RawRecords
from quorate.cluster.values.task import COST_MAX
from quorate.executor.handlers.limit import TENANT

TAKE_TASKS_MAX = 1000
SERVED_MAX = 256  # waiters of one handler, per round


class Limiting:
    """The queues that are held back. `queue in limiting` is true if no other node could start its tasks either.

    Attributes:
        woken: An ordered set of the queues that the dispatcher should try again. The caller clears it.
        counts: The numbers of tasks that were held back at the last `review`.
    """

    def __init__(self, index: Index, borrower: Borrower, ledger: Ledger, node: NodeState) -> None:
        self._index, self._borrower, self._ledger, self._node = index, borrower, ledger, node
        self.account = node.permits.account
        self.waiters = Waiters(self.account)
        self.woken = self.waiters.woken
        self.counts: Sequence[LimitedCount] = ()
        self._paused: dict[QueueId, None] = {}
        self._parked_tasks: Counter[tuple[str, str]] = Counter()  # by handler and kind
        self._served: Waiter | None = None
        self._mean_costs: dict[str, int] = {}  # in the last request of each limited handler
        self._reviewed_terms: object = None

    def __contains__(self, queue: object) -> bool:
        waiter = self.waiters.of(queue) if isinstance(queue, QueueId) else None
        return waiter is not None and self.waiters.blocking.get(waiter.queue.handler) is not waiter

    def applies_to(self, queue: QueueId) -> bool:
        if declared := self._node.limits(queue.handler):
            return bool(queue.tenant) or any(limit.scope != TENANT for limit in declared)
        return bool(queue.tenant) and queue.handler in self._node.rules.tenants

    def needs(self, queue: QueueId) -> list[Need]:
        node = self._node
        return needs_of(queue.handler, queue.tenant, node.limits(queue.handler), node.rules, node.address)

    def is_blocked(self, queue: QueueId) -> bool:
        """Return whether the dispatcher must skip the queue's handler."""
        if queue.handler in self.waiters.blocking:
            return True
        return self.applies_to(queue) and not self._may_use_ledger()

    def _may_use_ledger(self) -> bool:
        return bool(self.account.session) and self._node.may_use_permits()

    def startable(self, waiting: Counter[tuple[str, str]]) -> Counter[tuple[str, str]]:
        """Reduce counts of waiting tasks to those that more workers would start, but keep each above 0."""
        if not (self.waiters or self._paused):
            return waiting
        blocking, parked = self.waiters.blocking, self._parked_tasks
        return Counter({name: 1 if name[0] in blocking else max(1, n - parked[name]) for name, n in waiting.items()})

    def pause(self, queue: QueueId) -> None:
        """Hold back the queue of a paused tenant. It appears in `woken` when the tenant is resumed."""
        self._paused[queue] = None
        self._index.note_turn(queue)

    def allow(self, queue: QueueId, wanted: int, now: float, wall_ms: int) -> int:
        """Return how many tasks to take from a queue. If none, it appears in `woken` when that changes."""
        if not (self.applies_to(queue) and self._may_use_ledger()):
            return wanted
        if (waiter := self.waiters.of(queue)) is not self._served:
            assert waiter is not None, "only the queue of a waiter is served"
            if queue != waiter.queue:
                waiter.parked[queue] = None
        elif self.has_tasks(queue):
            mean_cost = self._mean_costs.setdefault(queue.handler, 1)
            for need in self.needs(queue):
                free = self.account.free(need, wall_ms, waiter.number if waiter else 0)
                if free < 1:  # the task's cost is read when this place has its turn
                    self.waiters.wait(queue, need, 1, now, wall_ms)
                    break
                wanted = min(wanted, max(1, free // need.units(mean_cost)))
            else:
                return min(wanted, TAKE_TASKS_MAX)
        self._index.note_turn(queue)
        return 0

    def request(self, records: RawRecords, now: float, wall_ms: int) -> int:
        """Request permits for as many of the first records as fit, and return that number."""
        queue = records.origin.queue
        waiter, needs = self.waiters.of(queue), self.needs(queue)
        is_next = self.waiters.blocking.get(queue.handler, waiter) is waiter and (waiter is None or waiter.has_turn)
        if not (is_next and self._may_use_ledger()):  # a loan may have been asked for before the limit was full or set
            return 0
        count = _count_distinct(keys_or_zeros(records.keys))  # a key has one permit at a time
        is_weighted = any(need.limit.weighted for need in needs)
        costs = list(map(_cost, records.values[:count])) if is_weighted else [1] * count
        self._mean_costs[queue.handler] = sum(costs) // count
        number = waiter.number if waiter else 0
        for need in needs:
            count = count_fitting(list(map(need.units, costs[:count])), self.account.free(need, wall_ms, number))
            if not count:
                self.waiters.wait(queue, need, costs[0], now, wall_ms)
                return 0
        position = number or self.account.next_position(wall_ms)
        self.account.request(Take(records.only(range(count)), costs[:count], needs, position))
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
                        self.found_empty(waiter.queue)
            if not waiters.ready.get(handler, True):
                del waiters.ready[handler]

    def found_empty(self, queue: QueueId) -> None:
        """Give up the turn of the queue's waiter, unless this node has a task for it."""
        waiter = self.waiters.of(queue)
        if waiter is not None and waiter.has_turn and not self._index.waiting_in(waiter.queue):
            self.waiters.end(waiter)

    def has_tasks(self, queue: QueueId) -> bool:
        return self._index.waiting_in(queue) > 0 or self._borrower.offered_in(queue) > 0

    def open_session(self, session: int) -> list[Take]:
        """Start again in a new session, and return the requests that will get no answer."""
        for waiter in self.waiters:
            self.waiters.end(waiter)
        return self.account.open(session)

    def review(self) -> Iterator[int]:
        """Follow changes of the rules, handlers and sessions, forget emptied queues, and update `counts`.

        This is a part of the `Review`.
        """
        paused_tenants = self._node.rules.paused_tenants
        self.woken |= {queue: None for queue in self._paused if queue.tenant not in paused_tenants}
        self._paused = {each: None for each in self._paused if each.tenant in paused_tenants and self.has_tasks(each)}
        terms = self._node.rules, {name: self._node.limits(name) for name in self._mean_costs}
        if terms != self._reviewed_terms:
            self._reviewed_terms = terms
            for waiter in self.waiters:
                if waiter.need not in self.needs(waiter.queue):
                    self.waiters.end(waiter)
                yield 1
        if sessions := self.account.table.sessions():
            open_sessions = {each.number for each in self._ledger.sessions() if each.open}
            if not open_sessions.issuperset(sessions):
                self.account.request_upkeep()
        yield from self._count()
        self.waiters.prune(self.has_tasks)

    def _count(self) -> Iterator[int]:
        """Count the tasks that are held back, and end the waiters that have none."""
        waiting_in, blocking = self._index.waiting_in, self.waiters.blocking
        parked = Counter[tuple[str, str, str]]()  # by handler, kind and limit
        for queue in self._paused:
            parked[queue.handler, queue.kind, PAUSED_TENANT] += waiting_in(queue)
        for waiter in self.waiters:
            queue, tasks = waiter.queue, waiting_in(waiter.queue)
            if not (tasks or self._borrower.has_asked_for(queue) or self._borrower.offered_in(queue)):
                self.waiters.end(waiter)
            elif blocking.get(queue.handler) is not waiter:
                parked[queue.handler, queue.kind, waiter.need.name] += tasks
                for other in waiter.parked:
                    parked[other.handler, other.kind, waiter.need.name] += waiting_in(other)
            yield 1
        by_limit, self._parked_tasks = Counter[tuple[str, str]](), Counter()
        for (handler, kind, limit), tasks in parked.items():
            by_limit[handler, limit] += tasks
            self._parked_tasks[handler, kind] += tasks
        for (handler, kind), tasks in (self._index.waiting + self._borrower.offered()).items() if blocking else ():
            if handler in blocking:
                by_limit[handler, blocking[handler].need.name] += max(0, tasks - self._parked_tasks[handler, kind])
        self.counts = [LimitedCount(handler, limit, tasks) for (handler, limit), tasks in by_limit.items()]


def _cost(value: bytes) -> int:
    with suppress(RecordError):
        return min(decode_envelope(value).cost, COST_MAX)
    return 1


def _count_distinct(keys: Sequence[int]) -> int:
    """Return the length of the longest prefix without a repeated key."""
    seen: set[int] = set()
    for key in keys:
        if key in seen:
            break
        seen.add(key)
    return len(seen)
