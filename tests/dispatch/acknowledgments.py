"""Lets guests acknowledge runs, as `celery worker` does, and checks that no acknowledged run is repeated."""

from __future__ import annotations

import random
from collections.abc import Iterable
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from quorate.consensus import ClaimState
from quorate.executor import Guarantee, Outcome, Status, Task

if TYPE_CHECKING:
    from tests.dispatch.guest import Guest
    from tests.dispatch.world import World

RECORDED_WITHIN_S = 9.0  # enough for a healthy guest to give up its host and reach another


@dataclass
class _Run:
    """`after` identifies its record. It `is_binding` once the cluster has had the chance to record it."""

    guest: Guest
    attempt: int
    after: int
    is_binding: bool = False
    has_failed: bool = False


class Acknowledgments:
    """`keys` are the tasks of which any run was acknowledged."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._chance = random.Random(f"acknowledgments {world.scenario.seed}")
        self._runs: dict[int, _Run] = {}
        self.keys: set[int] = set()

    def acknowledge_some(self, guest: Guest, tasks: Iterable[Task]) -> None:
        world = self._world
        for task in tasks:
            is_repeatable = world.invariants.guarantee(task.key) is Guarantee.AT_LEAST_ONCE
            if is_repeatable and self._chance.random() < world.scenario.acknowledges:
                run = self._runs[task.key] = _Run(guest, task.attempt, guest.record(task.key).failed_attempt)
                self.keys.add(task.key)
                guest.state.acknowledged([task.key])
                guest.send_soon()
                world.after(RECORDED_WITHIN_S, partial(self._has_lasted, task.key, run))

    def _has_lasted(self, key: int, run: _Run) -> None:
        run.is_binding |= self._world.invariants.guests.are_healthy and key in run.guest.workers.running

    def recorded(self, pairs: Iterable[tuple[int, int]]) -> None:
        """Note that the ledger has answered a host's command."""
        for key, attempt in pairs:
            claim, run = self._world.ledger.machine.claims.get(key), self._runs.get(key)
            if claim and run and claim.state is ClaimState.HELD and claim.attempt == run.attempt == attempt:
                run.is_binding = True

    def ended(self, guest: Guest, outcomes: Iterable[Outcome]) -> None:
        for outcome in outcomes:
            if (run := self._runs.get(outcome.key)) and run.guest is guest:
                run.has_failed |= outcome.status in (Status.FAILED, Status.TIMED_OUT, Status.DIED)

    def forget(self) -> None:
        self._runs.clear()

    def fault_at_start(self, key: int, after: int) -> str:
        """Check a start. Only the retry of a failure may follow an acknowledged run."""
        run = self._runs.pop(key, None)
        if run is None or not run.is_binding:
            return ""
        self._world.invariants.checks["acknowledged run retried"] += 1
        return "" if run.has_failed and after > run.after else f"acknowledged run repeated: key {key}"
