"""Tracks session leases on the monotonic clock. The caller passes the time.

Once a session is closed, other nodes can take over its tasks.

A node renews its session through the log. The leader notes when it saw each renewal, and closes a session that has not
been renewed for `lease_s` plus a margin. A new leader gives every session a full lease. Wall clocks play no part.

A leader that was paused (by SIGSTOP, a frozen machine or a blocked thread) has not seen the renewals from that time,
which still wait in its sockets and queues. The pause therefore does not count against any session.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

CHECK_EVERY_S = 0.5  # how often the leader checks the leases
CHECK_GAP_MAX_S = 2 * CHECK_EVERY_S  # any longer gap between two checks counts as a pause of the leader
NOT_HELD = (0, 0.0)  # the value of `OwnLease.held` without a session


@dataclass(slots=True)
class LeaseTracker:
    """The leader's record of when each session was last renewed."""

    lease_s: float
    _term: int = field(init=False, default=0)
    _checked_at: float = field(init=False, default=float("-inf"))
    # By session: its number of renewals, and when the leader first saw that number.
    _seen: dict[int, tuple[int, float]] = field(init=False, default_factory=dict)

    def overdue(self, term: int, open_sessions: Iterable[tuple[int, int]], now: float) -> list[int]:
        """Return the sessions whose lease has expired. Each is reported once per lease period until it is closed.

        `open_sessions` has the `(number, renewals)` of each open session in the local replica.
        """
        if term != self._term:
            self._term = term
            self._seen.clear()
        paused_s = max(0.0, now - self._checked_at - CHECK_GAP_MAX_S)
        self._checked_at = now
        expired: list[int] = []
        seen: dict[int, tuple[int, float]] = {}
        for number, renewals in open_sessions:
            seen_renewals, seen_at = self._seen.get(number, (-1, now))  # -1 makes a new session count as renewed
            seen_at += paused_s
            if seen_renewals != renewals:
                seen_at = now
            elif now - seen_at > self.lease_s:
                expired.append(number)
                seen_at = now
            seen[number] = (renewals, seen_at)
        self._seen = seen
        return expired


@dataclass(slots=True)
class OwnLease:
    """The time until which this node may rely on its session.

    The lease is counted from when the renewal was *sent*, so it ends before the leader closes the session. `held` is
    the session and the end of its lease. They are replaced together, so that another thread always reads a matching
    pair.
    """

    lease_s: float
    held: tuple[int, float] = NOT_HELD

    def opened(self, session: int, sent_at: float) -> None:
        self.held = session, sent_at + self.lease_s

    def renewed(self, session: int, sent_at: float) -> None:
        """Extend the lease. A late answer never shortens it, and is ignored if it is for another session."""
        held_session, until = self.held
        if session == held_session:
            self.held = session, max(until, sent_at + self.lease_s)

    def lost(self, session: int) -> None:
        if session == self.held[0]:
            self.held = NOT_HELD
