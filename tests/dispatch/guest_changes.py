"""The faults of guests and their links. Each public method with a guest is an action of `scenario.Change`."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from tests.dispatch.changes import RESTART_S
from tests.dispatch.guest import Guest

if TYPE_CHECKING:
    from tests.dispatch.world import World

SLOW_ANSWER_S = 2.8  # just short of making a guest give its host up


class GuestChanges:
    def __init__(self, world: World) -> None:
        self._world = world

    def start(self, name: str, *, is_special: bool) -> None:
        self._world.guests[name] = Guest(self._world, name, is_special=is_special)

    def end(self, guest: Guest) -> None:
        """End a guest's process, and start another one later."""
        world, guest.is_alive = self._world, False
        guest.workers.close()
        world.after(world.chance.choice(RESTART_S), partial(self.start, guest.name, is_special=guest.is_special))

    def crash_guest(self, guest: Guest) -> None:
        if guest.is_alive:
            self._world.invariants.has_faults = True
            self._world.invariants.guests.lose_health()
            self._world.invariants.checks["guest died with runs"] += bool(guest.workers.running)
            self.end(guest)
            if guest.link is not None:
                guest.link.lose_one_end()

    def restart_guest(self, guest: Guest) -> None:
        if guest.is_alive and not guest.is_stopping:
            guest.stop()

    def pause_guest(self, guest: Guest) -> None:
        """Suspend a guest's main process. Its worker processes go on."""
        guest.paused_until_s = max(guest.paused_until_s, self._absent_until_s())

    def cut_guest(self, guest: Guest) -> None:
        guest.cut_until_s = max(guest.cut_until_s, self._absent_until_s())

    def slow_answers(self, guest: Guest) -> None:
        """Delay what hosts send to a guest, for a while."""
        guest.answer_delay_s = SLOW_ANSWER_S
        self._world.at(self._absent_until_s(), partial(setattr, guest, "answer_delay_s", 0.0))

    def break_link(self, guest: Guest) -> None:
        """Lose the messages in transit. Both ends notice."""
        if guest.link is not None:
            guest.link.reset()

    def stall_link(self, guest: Guest) -> None:
        """Hold back the messages in transit, which may arrive long after the guest has moved."""
        if (link := guest.link) is not None:
            self._world.invariants.has_faults = True
            link.stalled_until_s = max(link.stalled_until_s, self._world.now + self._absence_s())

    def move(self, guest: Guest) -> None:
        """Let a guest go to the next node, while its host does not notice."""
        if (link := guest.link) is not None:
            link.stalled_until_s = max(link.stalled_until_s, self._world.now + self._absence_s())
            self._world.after(0.0, link.hang_up, guest)

    def lose_welcome(self, guest: Guest) -> None:
        guest.loses_welcome = True
        self.break_link(guest)

    def slow_tickets(self, guest: Guest) -> None:
        """Let a guest move, and take a while to send its tickets."""
        guest.tickets_due_s = max(guest.tickets_due_s, self._absent_until_s())
        self.break_link(guest)

    def _absence_s(self) -> float:
        return self._world.chance.choice(self._world.scenario.guest_absences_s)

    def _absent_until_s(self) -> float:
        self._world.invariants.has_faults = True
        return self._world.now + self._absence_s()
