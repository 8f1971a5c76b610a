"""The permit of each limited task in flight on this node, from its grant until its record is settled.

A task holds a permit only while it can run. While it waits for its check, its permit is *missing*.

A rate usually protects a service, which counts a request when it arrives. That is after the task has started, and
normally before it ends. A task therefore spends its units at its end, but no later than a short *margin* after its
start, so that a long task does not lower the rate.

A handler can correct its cost. A refund reduces the units that the task has spent. A *surcharge* is spent when the run
ends, because the units of a long task may have expired by then.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from quorate.cluster.node.permits.account import Account
from quorate.cluster.node.permits.needs import Need
from quorate.cluster.node.permits.usage import expiry_of
from quorate.cluster.values.log.records import RecordOrigin
from quorate.executor import Task
from quorate.executor.internal_api import RunningTask

MARGIN_SHARE, MARGIN_MS_MAX = 1 / 20, 3000  # of the period
LOOK_S = 0.25  # the interval at which the running tasks are examined


@dataclass(slots=True)
class _Permit:
    """`needs` has the limits whose units are still held, and `spent` the rates with the expiry of their units.

    `real_cost` is the handler's correction of `cost`, which only rates use.
    """

    session: int
    handler: str
    cost: int
    real_cost: int
    needs: Sequence[Need]
    spent: list[tuple[Need, int]] = field(default_factory=list)
    has_run: bool = False
    is_missing: bool = False


class TaskPermits:
    """The permits, by task key."""

    def __init__(self, account: Account) -> None:
        self.account = account
        self._permits: dict[int, _Permit] = {}
        self._keys: dict[tuple[RecordOrigin, int], int] = {}  # by origin and offset
        self._next_look_s = 0.0

    def __len__(self) -> int:
        return len(self._permits)

    def __contains__(self, key: object) -> bool:
        return key in self._permits

    def issue(self, origin: RecordOrigin, offset: int, key: int, cost: int, needs: Sequence[Need]) -> None:
        self._permits[key] = _Permit(self.account.session, origin.queue.handler, cost, cost, needs)
        self._keys[origin, offset] = key

    def adopt(self, origin: RecordOrigin, offset: int, key: int, cost: int, needs: Sequence[Need]) -> None:
        """Record the permit of a task that a worker's previous host has started. Its rates are spent already."""
        held = [need for need in needs if not need.limit.per and self.account.keep(need.subject, need.units(cost))]
        self.issue(origin, offset, key, cost, held)

    def defer(self, origin: RecordOrigin, offset: int, key: int) -> None:
        """Record a task that is delivered without its permit, and must get one before it runs."""
        self.issue(origin, offset, key, 0, ())
        self._permits[key].is_missing = True

    def is_missing(self, key: int) -> bool:
        return key in self._permits and self._permits[key].is_missing

    def is_held(self, key: int) -> bool:
        return key in self._permits and not self._permits[key].is_missing

    def needs_lease(self, key: int) -> bool:
        """Return whether the task holds units of a concurrency limit, which other nodes get when the session ends."""
        return key in self._permits and any(not need.limit.per for need in self._permits[key].needs)

    def is_awaited(self, origin: RecordOrigin, offset: int) -> bool:
        """Return whether this record is in flight without a permit."""
        return (origin, offset) in self._keys and self.is_missing(self._keys[origin, offset])

    def give_up(self, keys: Iterable[int]) -> None:
        """Refund the permits of tasks that must wait before they can run."""
        for permit in (self._permits[key] for key in keys if key in self._permits):
            if permit.session == self.account.session:
                self.refund(permit.cost, permit.needs)
            permit.needs, permit.is_missing = (), True

    def may_start(self, task: Task) -> bool:
        """Return False if the task's permit is missing, used or from a closed session, or a limit of it is paused."""
        permit = self._permits.get(task.key)
        if permit is None:
            return True
        if any(self.account.closed_until_ms(need, self.account.wall_ms) for need in permit.needs):
            return False
        is_unused = not (permit.has_run or permit.is_missing)
        return is_unused and permit.session == self.account.session and task.lease in (0, permit.session)

    def holds(self, key: int, need: Need) -> bool:
        """Return whether the task holds units of this limit."""
        return key in self._permits and any(held.subject == need.subject for held in self._permits[key].needs)

    def is_look_due(self, now: float) -> bool:
        """Return whether the caller should get the running tasks from the executor, and pass them to `running`."""
        if now < self._next_look_s:
            return False
        self._next_look_s = now + LOOK_S
        return any(need.limit.per for permit in self._permits.values() for need in permit.needs)

    def running(self, tasks: Iterable[RunningTask], now_ms: int) -> None:
        """Spend the rates of the tasks whose margin has passed."""
        for task in tasks:
            permit = self._permits.get(task.key)
            if permit is not None and permit.handler == task.handler:  # otherwise the task's check is running
                run_ms = int(1000 * task.running_s)
                due = [need for need in permit.needs if need.limit.per and run_ms >= _margin_ms(need)]
                self._spend(permit, due, run_ms, now_ms)

    def ran(self, runs: Iterable[tuple[int, float]], now_ms: int) -> None:
        """Record the end of runs that may have started, given as pairs of a key and a run time, or 0 if unknown."""
        for key, run_s in runs:
            if (permit := self._permits.get(key)) is not None:
                permit.has_run = True
                self._spend(permit, permit.needs, int(1000 * run_s), now_ms)

    def correct(self, key: int, cost: int, *, now_ms: int) -> None:
        """Replace a running task's cost."""
        permit = self._permits.get(key)
        if permit is None or permit.session != self.account.session:
            return
        for need, expiry_ms in permit.spent:
            change = need.units(cost) - need.units(permit.real_cost)
            if change < 0:
                self.account.spend(need.subject, 0, change, expiry_ms)
            self._surcharge(need, change, now_ms)
        permit.real_cost = cost

    def settled(self, origin: RecordOrigin, offsets: Iterable[int]) -> None:
        """Forget the permits of records that were completed or given back. Those without a run are refunded."""
        for offset in offsets:
            if (key := self._keys.pop((origin, offset), None)) is not None:
                permit = self._permits.pop(key)
                if permit.session == self.account.session:
                    self.refund(permit.cost, permit.needs)

    def refund(self, cost: int, needs: Sequence[Need]) -> None:
        """Return the units of a granted task that has not started."""
        for need in needs:
            self.account.release(need.subject, need.units(cost))

    def _spend(self, permit: _Permit, needs: Sequence[Need], run_ms: int, now_ms: int) -> None:
        for need in needs if permit.session == self.account.session else ():
            if not need.limit.per:
                self.account.release(need.subject, need.units(permit.cost))
                continue
            spent_ms = self.account.clock.at(now_ms) - max(0, run_ms - _margin_ms(need))
            expiry_ms = expiry_of(spent_ms, 1000 * need.limit.period_s)
            estimated, real = need.units(permit.cost), need.units(permit.real_cost)
            self.account.spend(need.subject, estimated, min(estimated, real), expiry_ms)
            self._surcharge(need, real - estimated, now_ms)
            permit.spent.append((need, expiry_ms))
        permit.needs = [need for need in permit.needs if need not in needs]

    def _surcharge(self, need: Need, units: int, now_ms: int) -> None:
        if units > 0:
            expiry_ms = expiry_of(self.account.clock.at(now_ms), 1000 * need.limit.period_s)
            self.account.spend(need.subject, 0, units, expiry_ms)


def _margin_ms(need: Need) -> int:
    return min(int(1000 * need.limit.period_s * MARGIN_SHARE), MARGIN_MS_MAX)
