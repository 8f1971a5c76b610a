"""Per-tenant concurrency limits, as the dispatcher of one node applies them.

The *ledger* is the state that Raft replicates to every node. For each node, it records the *share* of a limit that the
node has (`held`) and its demand (`wanted`). A *queue* is the tasks with the same handler, kind (a named subset of the
handler's tasks), priority and tenant.

A *subject* is a handler and one of its tenants. Its limit is a total that all nodes share through the ledger
(`fair_shares.py`), and a node holds a part only while it has tasks of that subject. The ledger takes a bounded number
of such totals, so a node works on `SUBJECTS_MAX` subjects at a time. If there are more, they take turns.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from quorate.cluster.engine.load.fair_shares import LocalUsage, ShareRequest, plan_share
from quorate.cluster.values.log.queues import QueueId
from quorate.consensus import Share

SUBJECTS_MAX = 300
ROWS_MAX = 300  # per request
NEW_MAX = 50  # new subjects per request
AWAIT_S = 0.2  # how long a worker slot is kept free for a share that was just requested
TURN_S = 2.0  # a subject yields after this long if others are waiting, or if the dispatcher has not used it


def subject_of(queue: QueueId) -> str:
    """Return the name under which the ledger shares out the limit of a queue's tenant."""
    return f"tenant:{queue.handler}/{queue.tenant}"


class TenantShares(NamedTuple):
    """By subject, the cluster-wide limit (`totals`) and the share to request from the ledger (`asked`)."""

    totals: Mapping[str, int]
    asked: Mapping[str, ShareRequest]

    def next_request(
        self, mine: Callable[[str], Share], others: Callable[[str], Mapping[int, Share]]
    ) -> dict[str, ShareRequest]:
        """Return the subjects of the next request: shares to return, or else changed shares, or else new subjects.

        New subjects are requested a few at a time, because the ledger refuses a request as a whole. A request for more
        of a limit that is fully held is left out. It would be repeated, ahead of all new subjects, until a task ends.
        """

        def is_change(name: str, request: ShareRequest) -> bool:
            held, wanted = mine(name)
            if request.wanted != wanted or request.hold < held:
                return True
            return request.hold > held and held + sum(share.held for share in others(name).values()) < self.totals[name]

        changed = [name for name, request in self.asked.items() if is_change(name, request)]
        returned = [name for name in changed if self.asked[name].hold < mine(name).held]
        existing = [name for name in changed if any(mine(name))]  # the ledger has a share or a demand of this node
        return {name: self.asked[name] for name in returned[:ROWS_MAX] or existing[:ROWS_MAX] or changed[:NEW_MAX]}


@dataclass(slots=True)
class _Subject:
    """This node's state for one subject.

    Attributes:
        total: The cluster-wide limit.
        since_s: When its turn started.
        used_s: When the dispatcher last asked for it, or its share last grew.
        limit: This node's part of `total`.
        is_blocked: Whether the limit has held a queue back.
        queues: Its queues that have tasks.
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
        woken: Queues that were held back and may be dispatched again. The caller clears this.
        has_news: Whether `allot` should be called soon. The caller resets it.
    """

    def __init__(self) -> None:
        self.woken: dict[QueueId, None] = {}
        self.has_news = False
        self._running: Counter[str] = Counter()
        self._subjects: dict[str, _Subject] = {}
        self._overflow: dict[QueueId, int] = {}  # queues whose subjects wait for a turn, with their totals
        self._awaited: dict[tuple[str, str], tuple[_Subject, float]] = {}  # by handler and kind, with a deadline

    def room(self, queue: QueueId, total: int, now: float) -> int:
        """Return how many tasks of a queue may start. If none may, the queue appears in `woken` when that changes."""
        name = subject_of(queue)
        subject = self._subjects.get(name)
        if subject is None and len(self._subjects) < SUBJECTS_MAX:
            subject = self._subjects[name] = _Subject(total, now, now)
        if subject is None or (self._overflow and now - subject.since_s > TURN_S):
            self.exhausted(queue)
            self._overflow[queue] = total
            return 0
        if queue not in subject.queues:
            self.has_news = True
            if not subject.limit:
                self._awaited.setdefault((queue.handler, queue.kind), (subject, now + AWAIT_S))
        subject.total, subject.used_s, subject.queues[queue] = total, now, None
        room = min(subject.limit, total) - self._running[name]
        subject.is_blocked = room <= 0
        return max(0, room)

    def awaited(self, now: float) -> Collection[tuple[str, str]]:
        """Return the handlers and kinds for which to keep a slot free, because a part of a limit has just been asked for.

        Otherwise another handler's long tasks would take every slot, and the unused part would be given back each time.
        """
        if self._awaited:
            self._awaited = {
                handler_kind: (subject, deadline)
                for handler_kind, (subject, deadline) in self._awaited.items()
                if not subject.limit and now < deadline
            }
        return self._awaited.keys()

    def exhausted(self, queue: QueueId) -> None:
        """Record that a queue has no more tasks."""
        subject = self._subjects.get(subject_of(queue))
        if subject is not None:
            subject.queues.pop(queue, None)
            self.has_news = True

    def count(self, queue: QueueId, change: int) -> None:
        """Record that tasks of a queue were dispatched, or (if negative) have ended."""
        name = subject_of(queue)
        self._running[name] += change
        if not self._running[name]:
            del self._running[name]
        if change < 0 and (subject := self._subjects.get(name)) is not None:
            self._wake(subject)
            self.has_news = True

    def reconsider(self) -> None:
        """Wake every queue that was held back, because the limits have changed."""
        for subject in self._subjects.values():
            self._wake(subject)
        self.woken |= dict.fromkeys(self._overflow)
        self._overflow = {}

    def allot(
        self,
        session: int,
        mine: Callable[[str], Share],
        held: Collection[str],
        others: Callable[[str], Mapping[int, Share]],
        turn: int,
        now: float,
    ) -> TenantShares:
        """Set this node's part of each limit, and return what to request from the ledger.

        `held` are the subjects of which this node has a share. `mine` and `others` return the shares of a subject in
        the ledger, `session` identifies this node there, and `turn` rotates the remainder of a limit among the nodes.
        """
        for name, subject in list(self._subjects.items()):
            if not subject.is_blocked and now - subject.used_s > TURN_S:
                subject.queues.clear()  # they are with the dispatcher, which has no free slots for them
            if not subject.queues and name not in self._running:
                del self._subjects[name]
        # Give the free turns to waiting queues.
        for queue in list(self._overflow)[: SUBJECTS_MAX - len(self._subjects)]:
            subject = self._subjects.setdefault(subject_of(queue), _Subject(self._overflow.pop(queue), now, now))
            self.woken[queue] = subject.queues[queue] = None
        # A share is returned, unless the loop finds that its subject is still active.
        totals, asked = dict.fromkeys(held, 0), dict.fromkeys(held, ShareRequest(0, 0, 0))
        for name, subject in self._subjects.items():
            used = LocalUsage(subject.total if subject.queues else 0, self._running[name], subject.limit)
            totals[name] = subject.total
            asked[name] = plan_share(subject.total, session, mine(name), others(name), used, turn)
            if asked[name].limit > subject.limit:
                subject.used_s = now
                self._wake(subject)
            subject.limit = asked[name].limit
        return TenantShares(totals, asked)

    def stop(self) -> TenantShares:
        """Start nothing more until the next `allot`, because the node's lease is about to end."""
        for subject in self._subjects.values():
            subject.limit = 0
        return TenantShares({}, {})

    def _wake(self, subject: _Subject) -> None:
        subject.is_blocked = False
        self.woken |= subject.queues
