"""Checks how long a node gathers a success before it acts on it, and adds callers that wait for some tasks."""

from __future__ import annotations

import math
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from msgspec import structs

from quorate.cluster.node.flow import gathering
from quorate.cluster.node.flow.gathering import Waits
from quorate.cluster.values.log.records import Source
from quorate.executor import Guarantee
from tests.dispatch.mutant import Mutant
from tests.dispatch.scenario import PLAIN, Change, Scenario, Submit

if TYPE_CHECKING:
    from tests.dispatch.node import Node
    from tests.dispatch.world import World

SLACK_S = 0.03  # the turns of the executor and the flow thread
GATHER_S, FRESH_GATHER_S, FRESH_S = 0.1, 0.25, 0.45
ANNOUNCED_S = 0.4  # by then every node knows of a wait
LEARNED_S = 1.5  # this long after an awaited task has ended, the nodes know that its handler is awaited
REPEATED_S = 10.0  # an awaited handler is not named again for this long, so a node that has just started can miss it
AWAITED_EVERY = 5


class SuccessChecker:
    def __init__(self, world: World) -> None:
        self._world = world
        self.clock_lead_s = 0.0  # the most that a node's clock has been ahead, which makes tasks seem older
        self._ended_s: dict[tuple[Node, int], float] = {}
        self._awaited_s: dict[int, float] = {}
        self._started_s: dict[int, float] = {}
        self._from_tier: set[int] = set()  # the tasks that have come from a delay tier, and are never fresh
        self._waiters: dict[int, Node] = {}
        self._lessons: dict[tuple[Node, str], list[tuple[float, Node, Node]]] = {}  # when, the waiter and the runner

    def started(self, key: int) -> None:
        """Let a caller wait for some tasks, on one of the voters, which are connected to all nodes."""
        world = self._world
        self._started_s[key] = world.now
        voters = world.living()[: world.scenario.nodes]
        if key % AWAITED_EVERY == 0 and voters:
            voter = self._waiters[key] = voters[key // AWAITED_EVERY % len(voters)]
            if voter.thread._waits.note_wait([key], world.now):
                voter.inbox.wake()
            self._awaited_s[key] = world.now

    def ended(self, node: Node, key: int) -> None:
        self._ended_s[node, key] = self._world.now
        if not node.is_guest and (origin := node.flow.tasks.origin(key)) and origin.source is Source.TIER:
            self._from_tier.add(key)

    def fault(self, node: Node, key: int) -> str:
        """Return what is wrong with the time at which the node has acted on this success, if anything."""
        world = self._world
        ended_s = self._ended_s.pop((node, key), None)
        if ended_s is None or world.invariants.has_faults or node.workers.is_remote or key not in world.submits:
            return ""
        if node.is_guest or world.logs.is_logging(key):  # the outcome may wait for a connection, or for its log
            return ""
        handler = world.submits[key].handler
        if ended_s - self._awaited_s.get(key, -math.inf) < gathering.AWAITED_S:
            for other in world.living():
                is_told = other.started_s == 0 or other.started_s + REPEATED_S < self._awaited_s[key]
                if other is node or (is_told and (other.is_voter or node.is_voter)):
                    self._lessons.setdefault((other, handler), []).append((world.now, self._waiters[key], node))
        is_awaited = any(
            at_s + LEARNED_S < ended_s and all(each.is_alive and not each.is_stopping for each in teachers)
            for at_s, *teachers in self._lessons.get((node, handler), ())
        )
        delay_s, why = world.now - ended_s, self._why_urgent(key, ended_s, is_awaited)
        world.invariants.checks["gathered"] += delay_s > SLACK_S
        if delay_s > SLACK_S + (0.0 if why else GATHER_S if is_awaited else FRESH_GATHER_S):
            return f"success held back: key {key} for {delay_s:.3f} s on {node.name}, which is {why or 'too long'}"
        return ""

    def _why_urgent(self, key: int, ended_s: float, has_awaited_handler: bool) -> str:
        world, task = self._world, self._world.submits[key]
        seems_fresh = key not in self._from_tier and ended_s - task.at_s + self.clock_lead_s < FRESH_S
        reasons = {
            "ordered": task.order,
            "at-most-once": world.invariants.guarantee(key) is Guarantee.AT_MOST_ONCE,
            "awaited": ANNOUNCED_S < ended_s - self._awaited_s.get(key, ended_s) < gathering.AWAITED_S,
            "fresh": has_awaited_handler and seems_fresh and self._had_no_backlog(key, task),
        }
        return next((name for name, holds in reasons.items() if holds), "")

    def _had_no_backlog(self, key: int, task: Submit) -> bool:
        """Return whether the task found its queue empty. Otherwise it can share the age of older tasks."""
        earlier = (other for other, each in self._world.submits.items() if each.at_s <= task.at_s and other != key)
        return task.at_s > 1.5 and all(self._started_s.get(other, math.inf) < task.at_s - 0.1 for other in earlier)


def backlog(seed: int, run_s: float, **options: Any) -> Scenario:
    """Return a backlog of tasks that finish one at a time. `options` are those of their handler."""
    submits = [Submit(PLAIN, run_s=run_s * (1 + number % 7 / 7)) for number in range(60)]
    return Scenario(seed=seed, submits=submits, slots=2, handlers={PLAIN: options})


_can_wait, _announcement = Waits.can_wait, Waits.announcement


def _ignoring(change: Any) -> tuple[Any, str, Any]:
    return Waits, "can_wait", lambda self, record, now: _can_wait(self, change(record), now)


def _unordered(record: Any) -> Any:
    return record._replace(origin=record.origin._replace(queue=record.origin.queue._replace(ordered=False)))


def _fresh_beside_long(seed: int) -> Scenario:
    submits = [Submit(PLAIN, 0.0, run_s=9.0), *(Submit(PLAIN, 2.0 + number / 2) for number in range(12))]
    return Scenario(seed=seed, submits=submits, nodes=1)


def _many_waits(seed: int) -> Scenario:
    """Return a backlog whose waits begin and end between two summaries."""
    return replace(backlog(seed, 0.45), slots=6)


def _trickle(seed: int) -> Scenario:
    return Scenario(seed=seed, submits=[Submit(PLAIN, 2.0 + number / 3) for number in range(24)])


def _joining_after_a_wait(seed: int) -> Scenario:
    """Return three rounds of tasks. A node joins after the first, and only the first two include an awaited task."""
    rounds = ((2.0, AWAITED_EVERY), (5.0 + REPEATED_S, AWAITED_EVERY), (9.0 + REPEATED_S, AWAITED_EVERY - 1))
    submits = [Submit(PLAIN, at_s + number / 3) for at_s, count in rounds for number in range(count)]
    return Scenario(seed=seed, submits=submits, changes=[Change(4.0, "join")], partitions=4)


def _announcing(change: Any) -> tuple[Any, str, Any]:
    def announcement(self: Waits, now: float, executed: Any) -> Any:
        return (message := _announcement(self, now, executed)) and change(message)

    return Waits, "announcement", announcement


def _two_orders(seed: int) -> Scenario:
    submits = [Submit(PLAIN, run_s=0.2 + order / 50, order=order) for order in (1, 2) for _ in range(8)]
    return Scenario(seed=seed, submits=submits, nodes=1)


HELD = "success held back"
GATHERING_MUTANTS = {
    "a-success-is-gathered-too-long": Mutant((gathering, "GATHER_S", 1.0), HELD, lambda seed: backlog(seed, 0.3)),
    "a-fresh-success-is-gathered-too-long": Mutant((gathering, "FRESH_GATHER_S", 1.0), HELD, _trickle),
    "a-handler-is-never-awaited": Mutant((gathering, "HANDLER_AWAITED_S", 0.0), HELD, _trickle),
    "an-awaited-handler-is-not-shared": Mutant(
        _announcing(lambda sent: structs.replace(sent, handlers=())), HELD, _trickle
    ),
    "an-awaited-handler-is-named-once": Mutant((gathering, "SHARE_EVERY_S", 600.0), HELD, _joining_after_a_wait),
    "a-fresh-task-is-gathered": Mutant((gathering, "FRESH_S", 0.0), HELD, _fresh_beside_long),
    "an-ordered-task-is-gathered": Mutant(_ignoring(_unordered), HELD, _two_orders),
    "a-wait-is-not-announced": Mutant((gathering, "ANNOUNCE_AFTER_S", 60.0), HELD, _many_waits),
}
