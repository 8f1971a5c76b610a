"""A node's executor: a few slots that all handlers share, and a queue in front of them."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from quorate.executor import Answer, Guarantee, Handler, Outcome, Status, Task
from quorate.executor.handlers.guarantee import CheckTerms
from tests.dispatch.scenario import BLOCKED, LIMITED, ONCE, PLAIN, POISON, PURGED, SPECIAL

if TYPE_CHECKING:
    from tests.dispatch.node import Node
    from tests.dispatch.world import World

HANDLERS = {name: Handler(name=name) for name in (PLAIN, BLOCKED, PURGED, LIMITED, POISON)}
HANDLERS[ONCE] = Handler(name=ONCE, guarantee=Guarantee.EXACTLY_ONCE, check=CheckTerms(is_fencing=True))


@dataclass(slots=True)
class Capacity:
    free: int

    def room(self, handler: str, kind: str) -> int:
        return max(0, self.free)

    def reserve(self, handler: str, kind: str, count: int) -> None:
        self.free -= count

    def mean_s(self, handler: str, kind: str) -> float:
        return 0.001

    def group(self, handler: str, kind: str) -> str:
        return "all"

    def is_long(self, handler: str, kind: str) -> bool:
        return False


class Workers:
    def __init__(self, world: World, node: Node, *, is_special: bool) -> None:
        self._world, self._node = world, node
        self.handlers = HANDLERS | ({SPECIAL: Handler(name=SPECIAL)} if is_special else {})
        self.running: set[int] = set()
        self._queued: deque[Task] = deque()

    def capacity(self) -> Capacity:
        return Capacity(self._world.scenario.slots - len(self.running) - len(self._queued))

    def hold(self, session: int, until: float) -> None:
        """Leases do not end in this simulation."""

    def expect(self, waiting: Mapping[tuple[str, str], int]) -> None:
        """The number of slots is fixed."""

    def offer(self, tasks: Sequence[Task]) -> None:
        self._world.step(self._node)
        for task in tasks:
            if self._world.chance.random() < 0.04:
                self._node.inbox.put([Outcome(task.seq, task.key, Status.RETURNED)])
            else:
                self._queued.append(task)
        self._start()

    def check(self, tasks: Sequence[Task]) -> None:
        for task in tasks:
            answer = Answer.DONE if self._world.invariants.effects[task.key] else Answer.NOT_DONE
            self._node.inbox.put([Outcome(task.seq, task.key, Status.DONE, checked=(answer, ""))])

    def _start(self) -> None:
        world, node = self._world, self._node
        while self._queued and len(self.running) < world.scenario.slots:
            task = self._queued.popleft()
            envelope = node.flow.envelope(task.key)
            assert envelope is not None
            world.trace(f"{node.name} starts {task.key} of {task.handler}, attempt {task.attempt}")
            self.running.add(task.key)
            world.invariants.started(node, task.key, envelope.after)
            end = partial(world.changes.crash, node) if task.handler == POISON else partial(self._end, task)
            world.after(world.submits[task.key].run_s, end, node)

    def _end(self, task: Task) -> None:
        invariants = self._world.invariants
        self.running.discard(task.key)
        if invariants.failures[task.key] < self._world.submits[task.key].failures:
            invariants.failures[task.key] += 1
            self._node.inbox.put([Outcome(task.seq, task.key, Status.FAILED, error="ValueError: simulated")])
        else:
            invariants.took_effect(task.key)
            self._node.inbox.done([task.key])
        self._start()
