"""Lists the queues of the index from which workers and other nodes may take tasks.

An index can have 100,000 queues, and a node can have hundreds of workers and peers. Each of those therefore chooses only
among the first queues of every handler. A queue goes to the back once a task is taken from it.
"""

from __future__ import annotations

import math
from collections import OrderedDict
from collections.abc import Callable, Collection, Hashable, Iterable

from quorate.cluster.node.dispatch.index.index import Index
from quorate.cluster.node.dispatch.instructions import NodeState
from quorate.cluster.values.formats.log_record import header_of
from quorate.cluster.values.log.queues import OVERFLOW, UNREADABLE, QueueId
from quorate.cluster.values.log.reasons import Reach, Reason

LISTED_PER_HANDLER = 64  # queues per handler, kind and priority
LISTED_BYTES_MAX = 32 << 10  # the list must fit into one message to another node
EXAMINED_MAX = 1000  # queues that one examination may find to be empty or held back
PAUSE_S_PER_QUEUE = 0.0001  # between two examinations
UNCHANGED_S = 0.005  # added to the pause if no queue was woken or served
ROTATE_EVERY_S = 0.5

Withholds = Callable[[QueueId, float, int], Reason | None]


class Shortlist:
    """`withholds` is the `Holds.withholds` of the node's own executor.

    Attributes:
        queues: The listed queues, as an ordered set. Some may have been emptied since the last `refresh`.
        is_cut_short: Whether the last examination ended before it had found all queues to list.
    """

    def __init__(self, index: Index, node: NodeState, withholds: Withholds) -> None:
        self.queues: dict[QueueId, None] = {}
        self.is_cut_short = False
        self._index = index
        self._node = node
        self._withholds = withholds
        # The queues that may have tasks, least recently served first. An executor treats those of a group alike.
        self._groups: dict[Hashable, OrderedDict[QueueId, None]] = {}
        self._is_maintained = False
        self._woken: set[QueueId] = set()
        self._news: dict[QueueId, None] = {}
        self._is_outdated = False
        self._earliest_s = self._rotate_at_s = -math.inf

    @property
    def due_s(self) -> float | None:
        """When `refresh` must be called again even if nothing else happens."""
        return self._earliest_s if self._is_outdated else None

    def maintain(self, is_needed: bool) -> None:
        """Start or stop keeping the list. A node without workers and peers has no use for it."""
        if is_needed != self._is_maintained:
            self._is_maintained = is_needed
            self._groups, self.queues, self._news, self._woken, self._is_outdated = {}, {}, {}, set(), False
            self.wake([queue for group in self._index.queues.values() for queue in group])

    def wake(self, queues: Iterable[QueueId]) -> None:
        """Add queues that may have tasks."""
        for queue in queues if self._is_maintained else ():
            if queue.tenant != OVERFLOW and queue != UNREADABLE:
                self._group(queue)[queue] = None
                self._is_outdated = True
                if queue in self.queues:
                    self._woken.add(queue)

    def served(self, queue: QueueId) -> None:
        """Move a queue to the back, because a task was taken from it."""
        if self._is_maintained and queue in (group := self._group(queue)):
            group.move_to_end(queue)
            self._is_outdated |= len(self._groups) > 1 or len(group) > 1

    def returned(self, queue: QueueId) -> None:
        """Move a queue to the front, as if it had not been served."""
        self.wake([queue])
        if self._is_maintained and queue in (group := self._group(queue)):
            group.move_to_end(queue, last=False)

    def prune(self) -> None:
        """Forget the queues without waiting tasks, once they are many. Those at the front are dropped anyway."""
        if sum(map(len, self._groups.values())) <= 2 * sum(map(len, self._index.queues.values())):
            return
        waiting_in = self._index.waiting_in
        groups = {name: OrderedDict.fromkeys(filter(waiting_in, group)) for name, group in self._groups.items()}
        self._groups = {name: group for name, group in groups.items() if group}

    def take_news(self) -> Collection[QueueId]:
        """Return the listed queues that are new or were woken since the last call, and all at each rotation."""
        news, self._news = self._news, {}
        return news

    def refresh(self, now: float, wall_ms: int) -> None:
        """Examine the queues again, unless that was done a moment ago."""
        if now < self._earliest_s + (0.0 if self._is_outdated else UNCHANGED_S):
            return
        if rotates := now >= self._rotate_at_s:
            self._rotate_at_s = now + ROTATE_EVERY_S
        before, woken, self._woken = self.queues, self._woken, set()
        self.queues, self.is_cut_short = self._examine_groups(now, wall_ms, rotates=rotates)
        self._news = {
            queue: None
            for queue in self.queues
            if rotates or queue in woken or queue in self._news or queue not in before
        }
        self._is_outdated = self.is_cut_short
        self._earliest_s = now + PAUSE_S_PER_QUEUE * len(self.queues)

    def _group(self, queue: QueueId) -> OrderedDict[QueueId, None]:
        name = queue.handler, queue.kind, queue.priority, queue.call, queue.rejected_by
        return self._groups.get(name) or self._groups.setdefault(name, OrderedDict())

    def _examine_groups(self, now: float, wall_ms: int, *, rotates: bool) -> tuple[dict[QueueId, None], bool]:
        """Return the queues to list, and whether the search was cut short.

        The list may not have room for all groups. `rotates` moves the listed ones to the back, so that others come next.
        """
        found: dict[QueueId, None] = {}
        bytes_left, examined_left = LISTED_BYTES_MAX, EXAMINED_MAX
        for name, group in list(self._groups.items()):
            listed, dropped = self._examine(group, examined_left, now, wall_ms)
            found |= dict.fromkeys(listed)
            for queue in dropped:
                del group[queue]
            if not group:
                del self._groups[name]
            if rotates and listed:
                self._groups[name] = self._groups.pop(name)
                if not self._node.knows_limits(listed[0].handler):  # an executor may refuse just these tenants
                    for queue in listed:
                        group.move_to_end(queue)
            bytes_left -= sum(len(header_of(queue)) + 5 for queue in listed)  # their approximate size in a message
            examined_left = max(0, examined_left - len(dropped))
            if bytes_left < 0:
                break
        return found, not examined_left

    def _examine(
        self, group: Iterable[QueueId], dropped_max: int, now: float, wall_ms: int
    ) -> tuple[list[QueueId], list[QueueId]]:
        """Return a group's first queues to list, and those to forget until they are woken."""
        listed: list[QueueId] = []
        dropped: list[QueueId] = []
        for queue in group:
            tasks = self._index.waiting_in(queue)
            reason = self._withholds(queue, now, wall_ms) if tasks else None
            if tasks and reason is None:
                listed.append(queue)
            elif (reason is None or reason.cause.reach is Reach.TENANT) and len(dropped) < dropped_max:
                dropped.append(queue)
            else:
                break
            if len(listed) >= LISTED_PER_HANDLER:
                break
        return listed, dropped
