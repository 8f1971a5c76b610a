"""Checks that the loss of one node or one connection costs a healthy guest none of its work."""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING

from tests.dispatch.scenario import CLUSTER_FAULTS, FAULTS, GUEST_FAULTS, LINK_FAULTS, ONE_WAY_CUTS, RECOVERIES

if TYPE_CHECKING:
    from tests.dispatch.guest import Guest
    from tests.dispatch.world import World

SINGLE_LOSSES = (*FAULTS, *ONE_WAY_CUTS, *LINK_FAULTS, "restart")
HOST_LOSSES = (*FAULTS, *ONE_WAY_CUTS)
CLAIMED_WITHIN_S, LEDGER_DELAYS = 0.4, 3  # a run that lasts this long has a claim
APART_S = 20.0  # by then, every fault is over and the guests have moved


class GuestChecker:
    """Guests are *healthy* until one of them has a fault of its own, or two other faults overlap."""

    def __init__(self, world: World, violation: type[Exception]) -> None:
        self._world, self._violation = world, violation
        self._are_healthy = world.scenario.nodes > 1 and not (world.scenario.loss or world.scenario.lost_writes)
        self._lost_s = -APART_S
        self._has_lost_host = False
        self._succeeded: set[int] = set()
        self._unclaimed_s: dict[int, float] = {}  # when each run started that had no claim then

    def acted(self, action: str) -> None:
        if action in SINGLE_LOSSES:
            self._are_healthy &= self._world.now >= self._lost_s + APART_S
            self._lost_s = self._world.now
            self._has_lost_host |= action in HOST_LOSSES
        elif action in (*CLUSTER_FAULTS, *GUEST_FAULTS, *RECOVERIES):
            self.lose_health()

    @property
    def are_healthy(self) -> bool:
        return self._are_healthy

    def lose_health(self) -> None:
        self._are_healthy = False

    def succeeded(self, key: int) -> None:
        self._world.invariants.checks["guest survived a loss"] += self._are_healthy and self._lost_s >= 0
        self._succeeded.add(key)

    def started(self, key: int, *, is_claimed: bool) -> None:
        if not is_claimed:
            self._unclaimed_s.setdefault(key, self._world.now)
        if self._are_healthy and key in self._succeeded and not self._may_repeat(key):
            raise self._violation(f"restarted on a healthy guest: key {key} has already succeeded")

    def _may_repeat(self, key: int) -> bool:
        """A host that is lost may not have claimed the runs that were short, or had only just started."""
        if not (self._has_lost_host and key in self._unclaimed_s):
            return False
        within_s = CLAIMED_WITHIN_S + LEDGER_DELAYS * self._world.scenario.lag_s
        return self._world.submits[key].run_s < within_s or self._unclaimed_s[key] > self._lost_s - within_s

    def interrupted(self, guest: Guest, keys: Collection[int]) -> None:
        world = self._world
        for key in set(keys).intersection(guest.workers.running) if self._are_healthy else ():
            is_unwanted = key in world.invariants.cancelled or key in world.ledger.cancels.state.unwanted
            if not (is_unwanted or self._may_repeat(key) or world.invariants.is_finished(key)):
                raise self._violation(f"restarted on a healthy guest: key {key} is interrupted on {guest.name}")

    def gave_up(self, guest: Guest) -> None:
        """Check a graceful shutdown that has ended without the host's confirmation."""
        is_calm = self._are_healthy and self._lost_s < 0 and self._world.scenario.lag_s < 0.3
        if is_calm and guest.session:
            raise self._violation(f"session not closed: {guest.name} has left without any fault")
