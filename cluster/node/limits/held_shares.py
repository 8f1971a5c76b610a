"""Tracks the shares of cluster-wide limits that this node holds, and requests changes to them.

A cluster-wide limit, such as 100 concurrent tasks of a handler, is divided among the nodes. A node's *share* has two
amounts: it may hold 30, for example, and want 50. Nodes request their shares from the ledger (`KeyService`), which
ensures that the held amounts never add up to more than the limit.

Only one request is pending at a time, so that a late request cannot take effect after its successor. If a request
fails, `resolve` must find out which shares the node now has before the next request is sent.

Shares belong to the node's session. A new session normally starts without shares. But if the old session closed during
a request, `KeyService` sends that request again in the new session, which then starts with the shares that the request
was granted.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from quorate.cluster.node.interfaces import SessionLedger
from quorate.cluster.node.limits.fair_shares import ShareRequest
from quorate.consensus import ConsensusError, NoQuorum, OutcomeUnknown, Share, ShareRow

REQUEST_TIMEOUT_S = 2.0
LEASE_REMAINING_MIN_S = 3.0  # with less of the lease left, other nodes may soon get these shares
NO_SHARE = Share(0, 0)

_log = logging.getLogger(__name__)


class _PendingRequest(NamedTuple):
    """A ledger request whose result is not known yet. It has one row per limit, and `fetch` tries to get the result."""

    rows: Sequence[ShareRow]
    fetch: Callable[[], list[Share]]


class HeldShares:
    """The shares that belong to `session`. Not thread-safe.

    A `subject` is the name of a limit, such as `rate:send_mail`. In a `ShareRow`, it is the field `name`.
    """

    def __init__(self, ledger: SessionLedger) -> None:
        self._ledger = ledger
        self.session = 0
        self._shares: dict[str, Share] = {}  # as granted by the ledger, less what was returned since
        self._pending: _PendingRequest | None = None
        self._last_rows: Sequence[ShareRow] = ()
        self._is_new_session = False

    def is_leased(self) -> bool:
        """Return whether enough of the lease is left to start tasks under these shares.

        This also detects that the node has a new session. In that case it updates `session` and discards the shares of
        the previous one.
        """
        session, until_s = self._ledger.lease()
        previous_session = self.session
        if session != previous_session:
            self.session = session
            self._shares = {}
            self._is_new_session = True
            # The caller must stop using the previous session's shares, even if `resolve` keeps failing.
            if previous_session:
                return False
        return bool(session) and until_s - time.monotonic() >= LEASE_REMAINING_MIN_S

    def resolve(self, subjects: Collection[str] = ()) -> bool:
        """Try to get the result of the pending request, and return whether the next request may be sent.

        In a new session, this also reads the shares that the session starts with. A worker that has moved to this node
        may have one of each of the `subjects`.
        """
        self._fetch_pending_result()
        if self._pending is None and self._is_new_session:
            self._is_new_session = False
            # The last request may have been applied in the new session.
            names = {*subjects, *(row.name for row in self._last_rows)}
            shares = {name: self._ledger.shares(name).get(self.session, NO_SHARE) for name in names}
            self._shares = {name: share for name, share in shares.items() if share != NO_SHARE}
        return self._pending is None

    def own_share(self, subject: str) -> Share:
        """Return this node's share of a limit."""
        return self._shares.get(subject, NO_SHARE)

    def others(self, subject: str) -> Mapping[int, Share]:
        """Return the other nodes' shares of a limit, by session."""
        return {session: share for session, share in self._ledger.shares(subject).items() if session != self.session}

    def request(self, totals: Mapping[str, int], requests: Mapping[str, ShareRequest]) -> bool:
        """Request the shares that differ from the ledger's, and return whether there were any.

        Both arguments are by subject. `totals` has the cluster-wide limits, and `requests` this node's desired shares.
        """
        rows = []
        for subject, desired in requests.items():
            current = self.own_share(subject)
            if current != (desired.amount, desired.wanted):
                rows.append(ShareRow(subject, totals[subject], desired.amount, desired.wanted))
                # A reduction counts immediately, but an increase only once the ledger has granted it.
                self._shares[subject] = Share(min(current.held, desired.amount), desired.wanted)
        if rows:
            self._last_rows = rows
            send = partial(self._ledger.share, rows, timeout_s=REQUEST_TIMEOUT_S)
            self._pending = _PendingRequest(rows, partial(_granted_shares, rows, send))
            self._fetch_pending_result()
        return bool(rows)

    def _fetch_pending_result(self) -> None:
        """Try to get the result of the pending request.

        The first try sends the request. A failed try replaces `fetch` for the next one: the request is repeated if its
        outcome is unknown and it has a call ID, and otherwise the shares are read from the ledger.
        """
        if self._pending is None:
            return
        rows, fetch = self._pending
        try:
            shares = fetch()
        except OutcomeUnknown as error:
            if error.call_id:
                # The request may have been applied. Repeating it under its call ID returns its result.
                repeat = partial(self._ledger.repeat, error.call_id, timeout_s=REQUEST_TIMEOUT_S)
                self._pending = _PendingRequest(rows, partial(_granted_shares, rows, repeat))
            else:
                self._pending = _PendingRequest(rows, self._read_shares)
        except ConsensusError as error:
            _log.debug("totals_not_shared why=%s", error)
            self._pending = _PendingRequest(rows, self._read_shares)
        else:
            self._pending = None
            self._shares |= {row.name: share for row, share in zip(rows, shares, strict=True)}
            self._shares = {name: share for name, share in self._shares.items() if share != NO_SHARE}

    def _read_shares(self) -> list[Share]:
        """Read the shares from the ledger, after a request that was refused or can no longer be repeated.

        Such a request cannot take effect later. The barrier brings this node's copy of the ledger up to date.
        """
        assert self._pending is not None
        try:
            self._ledger.barrier(timeout_s=REQUEST_TIMEOUT_S)
        except OutcomeUnknown as error:
            # Change the type, or `_fetch_pending_result` would repeat the barrier as if it were the request.
            raise NoQuorum(str(error)) from error
        return [self._ledger.shares(row.name).get(self.session, NO_SHARE) for row in self._pending.rows]


def _granted_shares(rows: Sequence[ShareRow], fetch: Callable[[], list[int]]) -> list[Share]:
    """Call `fetch` for the amounts that the ledger granted, and pair each with the amount that its row wanted."""
    return [Share(held, row.wanted) for row, held in zip(rows, fetch(), strict=True)]
