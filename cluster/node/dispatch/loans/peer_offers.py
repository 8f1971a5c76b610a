"""The queues that the other nodes offer. All executors of a node ask for tasks from the same offers."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection

from quorate.cluster.node.dispatch.loans.loan_messages import SILENCE_S, Offers
from quorate.cluster.values.log.queues import QueueId


class PeerOffers:
    """Each node's latest `Offers`, less the tasks that were asked for since."""

    def __init__(self) -> None:
        self._counts: dict[str, dict[QueueId, int]] = {}  # by peer and queue
        self._received_s: dict[str, float] = {}
        self._failed_calls: dict[str, set[tuple[str, str]]] = {}  # by peer; see `Offers`
        self._woken: dict[QueueId, None] = {}  # an ordered set of the queues with new offers

    @property
    def has_woken(self) -> bool:
        return bool(self._woken)

    def take_woken(self) -> Collection[QueueId]:
        """Return the queues that have new offers since the last call."""
        woken, self._woken = self._woken, {}
        return woken

    def by_peer(self, queue: QueueId) -> dict[str, int]:
        """Return how many tasks of a queue each node offers."""
        return {peer: tasks for peer, counts in self._counts.items() if (tasks := counts.get(queue))}

    def has_failed_call(self, queue: QueueId) -> bool:
        return any((queue.handler, queue.kind) in names for names in self._failed_calls.values())

    def queues(self) -> list[QueueId]:
        return [queue for counts in self._counts.values() for queue, tasks in counts.items() if tasks]

    def totals(self) -> Counter[tuple[str, str]]:
        """Return the number of tasks on offer by handler and kind."""
        found: Counter[tuple[str, str]] = Counter()
        for counts in self._counts.values():
            for queue, tasks in counts.items():
                found[queue.handler, queue.kind] += tasks
        return found

    def receive(self, peer: str, offers: Offers, now: float) -> None:
        self._counts[peer], self._received_s[peer] = dict(offers.queues), now
        self._failed_calls[peer] = set(offers.failed_calls)
        self._woken |= dict.fromkeys(self._counts[peer])

    def asked(self, peer: str, queue: QueueId, tasks: int) -> None:
        if self._counts.get(peer, {}).get(queue):
            self._counts[peer][queue] -= tasks
        self._failed_calls.get(peer, set()).discard((queue.handler, queue.kind))

    def answered(self, peer: str, queue: QueueId, remaining: int) -> None:
        """Note how many tasks a loan has left in its queue, and try that node's queues again."""
        counts = self._counts.get(peer, {})
        if queue in counts:
            counts[queue] = remaining
        self._woken |= {each: None for each, tasks in counts.items() if tasks}

    def forget(self, peer: str) -> None:
        self._counts.pop(peer, None)
        self._received_s.pop(peer, None)
        self._failed_calls.pop(peer, None)

    def expire(self, now: float) -> None:
        """Forget the offers of silent nodes."""
        for peer in [peer for peer, at_s in self._received_s.items() if now - at_s > SILENCE_S]:
            self.forget(peer)
