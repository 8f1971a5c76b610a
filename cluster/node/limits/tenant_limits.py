"""Applies per-tenant concurrency limits on one node.

An operator can cap how many tasks of a handler each tenant runs concurrently in the whole cluster. That number is the
`total`, and the handler and tenant to which it applies are its *subject*. The nodes divide each total into *shares*,
which they record in the *ledger*, the state that Raft replicates. Each node then enforces a local `limit` that is at
most its share. For example:

1. The total is 10. Only node A has tasks, so its share and its limit are both 10.
2. Node B gets tasks too, and records its demand in the ledger.
3. A sees the demand and lowers its limit to 5. As its running tasks end, it shrinks its share to 5.
4. B requests the free 5, and raises its own limit once the ledger has granted them.

The dispatcher, which picks the tasks to start, asks `capacity` how many tasks of a queue may start. If none may, it
sets the queue aside until the queue appears in `woken`. Separately, `allot` is called regularly. It updates the limits
from the ledger and returns the shares to request next. A node keeps a share only while it has tasks for it.

The ledger's space is bounded, so a node has only `subjects_allowed` active subjects. If there are more, they take turns.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from quorate.cluster.node.limits.fair_shares import LocalUsage, ShareRequest, plan_share
from quorate.cluster.values.log.queues import QueueId
from quorate.consensus import Share
from quorate.consensus.ledger.shares import NAMES_MAX

SUBJECTS_MAX = 300
CLUSTER_SUBJECTS_MAX = NAMES_MAX - 200  # the rest of the table is kept for the limits of handlers and lanes
REQUEST_SUBJECTS_MAX = 300  # subjects per batch of requests that change existing shares
REQUEST_NEW_SUBJECTS_MAX = 50  # subjects per batch of requests for new shares
AWAIT_S = 0.2  # how long a worker slot is kept free for a share that was just requested
# The length of a subject's turn while others are waiting. A subject that is unused for this long also loses its turn.
TURN_S = 2.0


def subject_of(queue: QueueId) -> str:
    """Return the name under which the ledger knows a queue's subject."""
    return f"tenant:{queue.handler}/{queue.tenant}"


def subjects_allowed(own: int, in_ledger: int, nodes: int) -> int:
    """Return how many active subjects a node may have, if it has `own` of the `in_ledger` shared limits.

    A node may exceed an equal part only while some space stays free. When another node uses that space, it shrinks.
    """
    available = own + CLUSTER_SUBJECTS_MAX - in_ledger
    equal_part = max(1, CLUSTER_SUBJECTS_MAX // nodes)
    return max(0, min(SUBJECTS_MAX, available, max(equal_part, available - REQUEST_NEW_SUBJECTS_MAX)))


class TenantShares(NamedTuple):
    """Each subject's total, and the request that this node should make for it.

    A request asks the ledger for a share of size `hold`, and reports a demand of `wanted`. The ledger's current values
    are the `held` and `wanted` of a `Share`.
    """

    totals: Mapping[str, int]
    requests: Mapping[str, ShareRequest]

    def next_request(
        self, own_share: Callable[[str], Share], other_shares: Callable[[str], Mapping[int, Share]]
    ) -> dict[str, ShareRequest]:
        """Return the next batch of `requests` to send to the ledger.

        A batch contains only one of these groups, the first that is not empty: shares that shrink, other changes to
        existing shares, and new shares. New shares are requested a few at a time, because the ledger refuses the
        whole batch if it cannot accept one of them.

        `own_share` returns this node's share of a subject in the ledger, and `other_shares` those of the other nodes.
        """

        def needs_sending(name: str, request: ShareRequest) -> bool:
            held, wanted = own_share(name)
            if request.wanted != wanted or request.hold < held:
                return True
            # Ask for more only if part of the total is free. Otherwise the request would be repeated until a task ends,
            # and would keep all new subjects waiting.
            return (
                request.hold > held
                and held + sum(share.held for share in other_shares(name).values()) < self.totals[name]
            )

        changed = [name for name, request in self.requests.items() if needs_sending(name, request)]
        shrinking = [name for name in changed if self.requests[name].hold < own_share(name).held]
        existing = [name for name in changed if any(own_share(name))]  # `held` or `wanted` is not 0
        if shrinking:
            chosen = shrinking[:REQUEST_SUBJECTS_MAX]
        elif existing:
            chosen = existing[:REQUEST_SUBJECTS_MAX]
        else:
            chosen = changed[:REQUEST_NEW_SUBJECTS_MAX]
        return {name: self.requests[name] for name in chosen}


@dataclass(slots=True)
class _Subject:
    """This node's state for one subject.

    Attributes:
        total: How many of the subject's tasks the whole cluster may run concurrently.
        since_s: The monotonic time at which the subject's turn started.
        used_s: The monotonic time at which `capacity` was last called for the subject, or `limit` last grew.
        limit: How many of the subject's tasks this node may run concurrently.
        is_blocked: Whether a queue is waiting because `limit` was reached.
        queues: The subject's queues that have tasks, as an ordered set.
    """

    total: int
    since_s: float
    used_s: float
    limit: int = 0
    is_blocked: bool = False
    queues: dict[QueueId, None] = field(default_factory=dict)


class TenantLimits:
    """Counts the dispatched tasks of each tenant. The caller serializes access.

    Attributes:
        woken: An ordered set of the queues that the dispatcher should try again. The caller clears it.
        has_demand_changed: Whether demand has changed, so that `allot` should be called soon. The caller resets it.
    """

    def __init__(self) -> None:
        self._subjects_max = SUBJECTS_MAX
        self.woken: dict[QueueId, None] = {}
        self.has_demand_changed = False
        self._running: Counter[str] = Counter()  # dispatched tasks that have not ended, by subject
        self._subjects: dict[str, _Subject] = {}  # the active subjects
        self._awaiting_turn: dict[QueueId, int] = {}  # the queues that wait for a turn, each with its `total`
        # Each entry keeps a worker slot free until its subject gets a share or its deadline passes. The key is a
        # handler and a kind, which is a named subset of the handler's tasks.
        self._reserved_slots: dict[tuple[str, str], tuple[_Subject, float]] = {}

    def capacity(self, queue: QueueId, total: int, now: float) -> int:
        """Record that a queue has tasks, so that `allot` requests a share for it, and return how many may start.

        If none may, the queue appears in `woken` when that changes.
        """
        name = subject_of(queue)
        subject = self._subjects.get(name)
        if subject is None and len(self._subjects) < self._subjects_max:
            subject = self._subjects[name] = _Subject(total, since_s=now, used_s=now)
        # Wait for a turn if there are too many subjects, or if this one has had its turn and others are waiting.
        is_crowded = self._awaiting_turn or len(self._subjects) > self._subjects_max
        if subject is None or (is_crowded and now - subject.since_s > TURN_S):
            self.mark_empty(queue)  # treat the queue as empty, so that it no longer keeps the subject active
            self._awaiting_turn[queue] = total
            return 0
        if queue not in subject.queues:
            self.has_demand_changed = True
            if not subject.limit:
                self._reserved_slots.setdefault((queue.handler, queue.kind), (subject, now + AWAIT_S))
        subject.total = total
        subject.used_s = now
        subject.queues[queue] = None
        capacity = min(subject.limit, total) - self._running[name]
        subject.is_blocked = capacity <= 0
        return max(0, capacity)

    def slots_to_reserve(self, now: float) -> Collection[tuple[str, str]]:
        """Return the handlers and kinds for which to keep a worker slot free, because a share was just requested.

        Without a free slot, another handler's long tasks could fill every slot before the share is granted. The share
        would then go unused and be released, and the same would happen on every later request.
        """
        if self._reserved_slots:
            self._reserved_slots = {
                handler_kind: (subject, deadline)
                for handler_kind, (subject, deadline) in self._reserved_slots.items()
                if not subject.limit and now < deadline
            }
        return self._reserved_slots.keys()

    def mark_empty(self, queue: QueueId) -> None:
        """Record that a queue has no more tasks."""
        subject = self._subjects.get(subject_of(queue))
        if subject is not None:
            subject.queues.pop(queue, None)
            self.has_demand_changed = True

    def add_running(self, queue: QueueId, change: int) -> None:
        """Add `change` to the number of running tasks: positive when tasks are dispatched, negative when they end."""
        name = subject_of(queue)
        self._running[name] += change
        if not self._running[name]:
            del self._running[name]
        if change < 0 and (subject := self._subjects.get(name)) is not None:
            self._wake(subject)
            self.has_demand_changed = True

    def wake_all(self) -> None:
        """Wake every queue that was held back, because the limits have changed."""
        for subject in self._subjects.values():
            self._wake(subject)
        self.woken |= dict.fromkeys(self._awaiting_turn)
        self._awaiting_turn = {}

    def allot(
        self,
        session: int,
        own_share: Callable[[str], Share],
        held_subjects: Collection[str],
        other_shares: Callable[[str], Mapping[int, Share]],
        rotation: int,
        now: float,
        subjects_max: int = SUBJECTS_MAX,
    ) -> TenantShares:
        """Update this node's limit for each subject, and return what to request from the ledger.

        Args:
            session: The number that identifies this node in the ledger.
            own_share: Returns this node's share of a subject.
            held_subjects: The subjects of which this node has a share.
            other_shares: Returns the other nodes' shares of a subject, by session.
            rotation: A slowly increasing counter. It decides which nodes get the remainder of an uneven division.
            now: The monotonic time.
            subjects_max: The result of `subjects_allowed`.
        """
        self._subjects_max = subjects_max
        for name, subject in list(self._subjects.items()):
            if not subject.is_blocked and now - subject.used_s > TURN_S:
                # The dispatcher has not called `capacity` for a while, which means that it has no free worker slots.
                # Withdraw the subject's demand, because a share would go unused.
                subject.queues.clear()
            if not subject.queues and name not in self._running:
                del self._subjects[name]
        # Give the free turns to waiting queues.
        for queue in list(self._awaiting_turn)[: max(0, subjects_max - len(self._subjects))]:
            total = self._awaiting_turn.pop(queue)
            subject = self._subjects.setdefault(subject_of(queue), _Subject(total, since_s=now, used_s=now))
            subject.queues[queue] = None
            self.woken[queue] = None
        # Start by requesting 0 of every share. The loop overwrites this for the subjects that are still active.
        totals = dict.fromkeys(held_subjects, 0)
        requests = dict.fromkeys(held_subjects, ShareRequest(limit=0, hold=0, wanted=0))
        new_allowed = subjects_max - len(held_subjects)
        for name, subject in self._subjects.items():
            if name not in requests and (new_allowed := new_allowed - 1) < 0:
                continue  # it became active before the ledger filled up
            queued = subject.total if subject.queues else 0  # a subject with any queued task wants the whole total
            usage = LocalUsage(queued, self._running[name], subject.limit)
            totals[name] = subject.total
            requests[name] = plan_share(subject.total, session, own_share(name), other_shares(name), usage, rotation)
            if requests[name].limit > subject.limit:
                subject.used_s = now
                self._wake(subject)
            subject.limit = requests[name].limit
        return TenantShares(totals, requests)

    def stop(self) -> TenantShares:
        """Set every `limit` to 0 until the next `allot`, and return no requests.

        A node holds its shares under a lease. This is called instead of `allot` when that lease is about to end.
        """
        for subject in self._subjects.values():
            subject.limit = 0
        return TenantShares({}, {})

    def _wake(self, subject: _Subject) -> None:
        subject.is_blocked = False
        self.woken |= subject.queues
