"""Parents that submit the same parts again and again with `unique_scope`, while some of the parts finish.

The idempotency keys come from the real client code. As on a node, each submit binds its value to a new key.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial
from random import Random
from typing import Any, NamedTuple

from quorate.cluster.client.submitting.new_tasks import new_tasks
from quorate.cluster.values.refusals import unique_until_ms
from quorate.cluster.values.task import UNIQUE_VALUE, NewTask
from quorate.consensus import operations
from quorate.consensus.operations import BindAnswer, Operation
from tests.simulation.checkers.calls import Part, SameParts
from tests.simulation.machines.clock import WALL_AT_START_S, Timeline

ARGUMENTS = (0, 1, 1)
KEYS_KEPT = 200
FINISHING_SHARE, NEW_PARENT_SHARE = 0.3, 0.2


class Step(NamedTuple):
    operation: Operation[Any]
    on_commit: Callable[[Any], None]


class FanOut:
    """The caller adds reserved keys that nothing else uses to `unused_keys`."""

    def __init__(self, timeline: Timeline) -> None:
        self.unused_keys: deque[int] = deque(maxlen=KEYS_KEPT)
        self._timeline, self._checker, self._parents = timeline, SameParts(), 1
        self._unsent: list[tuple[Part, NewTask]] = []
        self._unfinished: deque[int] = deque(maxlen=KEYS_KEPT)

    def next_call(self, rng: Random) -> Step | None:
        """Return a call that submits or finishes a part, or None if there is no key for one."""
        if self._unfinished and rng.random() < FINISHING_SHARE:
            return Step(operations.execute([self._unfinished.pop()], rng.choice(("done", "dead"))), lambda _: None)
        if not self.unused_keys:
            return None
        self._unsent = self._unsent or self._attempt(rng)
        part, task = self._unsent.pop()
        until_ms = unique_until_ms(task, int(1000 * (WALL_AT_START_S + self._timeline.now_s)))
        bind = operations.bind(UNIQUE_VALUE + task.unique, self.unused_keys.pop(), until_ms)
        return Step(bind, partial(self._bound, part))

    def _attempt(self, rng: Random) -> list[tuple[Part, NewTask]]:
        """Return the parts that one attempt of a recent parent submits, in any order, before it is interrupted."""
        self._parents += rng.random() < NEW_PARENT_SHARE
        parent = self._parents - rng.randrange(2)
        arguments = rng.sample(ARGUMENTS, rng.randint(1, len(ARGUMENTS)))
        tasks = new_tasks("part", [(each,) for each in arguments], unique_scope=f"parent:{parent}")
        return [(Part(parent, each, arguments[:at].count(each)), tasks[at]) for at, each in enumerate(arguments)]

    def _bound(self, part: Part, answer: BindAnswer) -> None:
        self._checker.submitted(part, answer.key)
        self._unfinished.append(answer.key)
