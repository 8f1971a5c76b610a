"""Keeps this node's places in the lines of the limits that hold its tasks back.

When the dispatcher's next task does not fit into a limit, a waiter takes a place for it. The ledger reserves the
waiter's units against everything that comes later, so cheap tasks cannot starve an expensive one. Meanwhile the node
starts no other task of that handler, or only none of that handler and tenant if the limit is the tenant's. A shared
limit therefore has one waiter for each node and handler, however many tenants there are. Waiters are numbered by the
time at which their tasks were first held back, and all lines are in that order.

A waiter is *ready* once its units are available. It keeps them only for its *patience*, in case the task still needs a
worker slot or another limit. The patience doubles whenever it runs out, so a task that needs several scarce things gets
them together in the end, but a task that waits for a long time reserves nothing else.

A *proxy* waits for a tenant's limit on behalf of the nodes that could borrow the task. It ends when it is ready.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from heapq import heapify, heappop, heappush
from itertools import count, islice
from typing import NamedTuple

from quorate.cluster.node.permits.account import Account
from quorate.cluster.node.permits.needs import Need
from quorate.cluster.node.permits.permits_table import EVERYTHING
from quorate.cluster.values.formats.envelope import Envelope
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.records import RecordOrigin
from quorate.consensus import Claim
from quorate.executor.internal_api import TENANT

PATIENCE_S, PATIENCE_MAX_S = 0.25, 2 * 86_400.0
SLOT_PATIENCE_MAX_S = 60.0  # another node may have a free slot, so one that has none must not hold up the line for long
FULL_TABLE_POLL_S = 1.0
SERVED_MAX = 256  # waiters of one handler, per round


class ReservedTask(NamedTuple):
    """The task that a reservation belongs to. `claims` has its claim, if it had one when it began to wait."""

    key: int
    cost: int
    origin: RecordOrigin
    envelope: Envelope | None
    claims: Sequence[Claim]


@dataclass(slots=True, eq=False)
class Waiter:
    """Waits for one task.

    Attributes:
        queue: The task's queue, which is served first when the waiter is ready.
        need: The limit that it waits for.
        task: None until the task's record has been read. The waiter reserves one unit meanwhile.
        units: How much it needs of that limit.
        places: The subjects in whose lines it is.
        followers: The other queues of its handler and tenant that the dispatcher has tried since.
        is_ready: Whether the units are available.
        patient_until_s: When it gives up the places whose units are available.
        due_s: When it is examined next, unless its subject changes earlier.
    """

    number: int
    queue: QueueId
    need: Need
    patience_s: float
    is_proxy: bool
    task: ReservedTask | None = None
    units: int = 0
    places: set[str] = field(default_factory=set)
    followers: dict[QueueId, None] = field(default_factory=dict)
    is_ready: bool = False
    patient_until_s: float = math.inf
    due_s: float = math.inf

    def must_read_task(self, need: Need) -> bool:
        """Return whether the task must be read before the waiter goes on to wait for `need`.

        A task that has run elsewhere can leave a kept offer or a second record behind. Unless it is read, its waiter
        would move between the lines and keep each limit idle in turn.
        """
        return self.task is None and need.subject != self.need.subject


class Waiters:
    """This node's waiters, at most one for each handler and tenant. `on_end` is called with each one that ends.

    Attributes:
        blocking: By handler, the waiter that holds back all of its tasks.
    """

    def __init__(self, account: Account, on_end: Callable[[Waiter], None]) -> None:
        self._account = account
        self._on_end = on_end
        self.blocking: dict[str, Waiter] = {}
        self._ready: dict[str, dict[Waiter, None]] = {}  # by handler, an ordered set
        self._waiters: dict[tuple[str, str], Waiter] = {}
        self._by_subject: dict[str, dict[Waiter, None]] = {}
        self._timers: list[tuple[float, int, Waiter]] = []  # a heap, in which some entries are outdated
        # The number and patience of the queues whose patience has run out since they were last served.
        self._missed: dict[QueueId, tuple[int, float]] = {}
        self._tie_breakers = count()
        self._seen_changes = 0

    def __len__(self) -> int:
        return len(self._waiters)

    def __iter__(self) -> Iterator[Waiter]:
        """Yield the present waiters, except those that have ended by the time that they are reached."""
        return (waiter for waiter in list(self._waiters.values()) if self.of(waiter.queue) is waiter)

    @property
    def next_poll_s(self) -> float | None:
        return self._timers[0][0] if self._timers else None

    def of(self, queue: QueueId) -> Waiter | None:
        """Return the waiter of the queue's handler and tenant."""
        return self._waiters.get((queue.handler, queue.tenant))

    def wait(
        self, queue: QueueId, need: Need, task: ReservedTask | None, now: float, now_ms: int, *, is_proxy: bool = False
    ) -> None:
        """Take a place for the queue's first task. If it already has a waiter, that keeps its other places for now."""
        if (waiter := self.of(queue)) is None:
            number, patience_s = self._missed.get(queue) or (self._account.next_position(now_ms), PATIENCE_S)
            waiter = self._waiters[queue.handler, queue.tenant] = Waiter(number, queue, need, patience_s, is_proxy)
        self._unlist(waiter)
        waiter.task = task or waiter.task
        waiter.need, waiter.units, waiter.is_ready = need, need.units(waiter.task.cost if waiter.task else 1), False
        waiter.places.add(need.subject)
        waiter.patient_until_s = now + waiter.patience_s if len(waiter.places) > 1 else math.inf
        self._account.set_place(need.subject, waiter.number, waiter.units)
        self._by_subject.setdefault(need.subject, {})[waiter] = None
        if need.limit.scope != TENANT:
            self.blocking[queue.handler] = waiter
        self._examine(waiter, now, now_ms)

    def serve(self, start: Callable[[Waiter], bool | None], has_tasks: Callable[[QueueId], bool]) -> None:
        """Call `start` with each ready waiter. It returns whether it took a task, or None if no slot is free."""
        for handler, ready in list(self._ready.items()):
            first = [self.blocking[handler]] if self.blocking.get(handler) in ready else []
            for waiter in dict.fromkeys((*first, *islice(ready, SERVED_MAX))):
                if self.blocking.get(handler, waiter) is not waiter or (was_taken := start(waiter)) is None:
                    break
                if waiter in ready:
                    del ready[waiter]
                    if not was_taken:  # its task is being read from Kafka, or has gone
                        ready[waiter] = None
                        if not has_tasks(waiter.queue):
                            self.end(waiter)
            if not self._ready.get(handler, True):
                del self._ready[handler]

    def serve_again(self, waiter: Waiter) -> None:
        """Let the next round serve a ready waiter whose task has not arrived."""
        self._ready.setdefault(waiter.queue.handler, {})[waiter] = None

    def served(self, waiter: Waiter, needs: Iterable[Need]) -> None:
        """End a waiter whose task was requested or has reused units. That removed its places in the lines of `needs`."""
        waiter.places -= {need.subject for need in needs}
        self.end(waiter)

    def end(self, waiter: Waiter) -> None:
        """Give up a waiter's places, and let the dispatcher try its queues again."""
        self._leave(waiter, set(waiter.places))
        self._unlist(waiter)
        del self._waiters[waiter.queue.handler, waiter.queue.tenant]
        waiter.due_s = math.inf
        if not waiter.is_proxy:
            self._missed.pop(waiter.queue, None)
        self._on_end(waiter)

    def poll(self, now: float, now_ms: int) -> None:
        """Examine the waiters whose subjects have changed or whose time has come."""
        subjects, self._account.changed = self._account.changed, set()
        self._seen_changes, changes = self._account.table.changes_after(self._seen_changes)
        subjects.update(changes)
        due: dict[Waiter, None] = {}
        for subject in self._by_subject if EVERYTHING in subjects else sorted(subjects):
            due |= self._by_subject.get(subject, {})
        while self._timers and self._timers[0][0] <= now:
            due_s, _, waiter = heappop(self._timers)
            if waiter.due_s == due_s:
                due[waiter], waiter.due_s = None, math.inf
        for waiter in due:
            self._examine(waiter, now, now_ms)

    def prune(self, has_tasks: Callable[[QueueId], bool]) -> None:
        """Forget the patience of queues that were emptied, and outdated timers."""
        self._missed = {queue: each for queue, each in self._missed.items() if has_tasks(queue)}
        if len(self._timers) > 2 * len(self._waiters):
            self._timers = [timer for timer in self._timers if timer[2].due_s == timer[0]]
            heapify(self._timers)

    def _examine(self, waiter: Waiter, now: float, now_ms: int) -> None:
        if now >= waiter.patient_until_s:
            longest_s = max(SLOT_PATIENCE_MAX_S, waiter.patience_s) if waiter.is_ready else PATIENCE_MAX_S
            waiter.patience_s = min(2 * waiter.patience_s, longest_s)
            if waiter.is_ready:
                self.end(waiter)
                self._missed[waiter.queue] = waiter.number, waiter.patience_s
                return
            self._leave(waiter, waiter.places - {waiter.need.subject})
            waiter.patient_until_s = math.inf
        ready_s = math.inf if waiter.is_ready else self._ready_s(waiter, now, now_ms)
        if ready_s <= now:
            waiter.is_ready, ready_s = True, math.inf
            if waiter.is_proxy:
                self.end(waiter)
                return
            waiter.patient_until_s = now + min(waiter.patience_s, SLOT_PATIENCE_MAX_S)
            self._ready.setdefault(waiter.queue.handler, {})[waiter] = None
        if (due_s := min(ready_s, waiter.patient_until_s)) < waiter.due_s:
            waiter.due_s = due_s
            heappush(self._timers, (due_s, next(self._tie_breakers), waiter))

    def _ready_s(self, waiter: Waiter, now: float, now_ms: int) -> float:
        """Return when the waiter will be ready if nothing changes but the time."""
        account, subject = self._account, waiter.need.subject
        if (missing := waiter.units - account.free(waiter.need, now_ms, waiter.number)) <= 0:
            return now
        if not account.table.has_room_for(subject):
            account.request_upkeep()
            return now + FULL_TABLE_POLL_S
        expiry_ms = account.free_at_ms(waiter.need, missing, now_ms)
        return math.inf if expiry_ms is None else now + (expiry_ms - now_ms) / 1000

    def _leave(self, waiter: Waiter, subjects: set[str]) -> None:
        waiter.places -= subjects
        for subject in sorted(subjects):
            self._account.set_place(subject, waiter.number, 0)

    def _unlist(self, waiter: Waiter) -> None:
        handler = waiter.queue.handler
        if self.blocking.get(handler) is waiter:
            del self.blocking[handler]
        for lists, name in ((self._ready, handler), (self._by_subject, waiter.need.subject)):
            if (listed := lists.get(name)) is not None:
                listed.pop(waiter, None)
                if not listed:
                    del lists[name]
