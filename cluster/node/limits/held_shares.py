"""Tracks the shares of cluster-wide limits that the ledger has granted to this node (shell).

The ledger ensures that the shares never add up to more than the total. Only one request is outstanding at a time, so
that a late request cannot take effect after its successor.

If the session closes during a request, the key service sends the request again in the next session. A new session can
therefore start with the shares of the last request.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from quorate.cluster.engine.load.fair_shares import ShareRequest
from quorate.consensus import ConsensusError, KeyService, NoQuorum, OutcomeUnknown, Share, ShareRow

TELL_S = 2.0
LEASE_LEFT_S = 3.0  # with less of the lease left, other nodes may soon get these shares
NOTHING = Share(0, 0)

_log = logging.getLogger(__name__)


class _Open(NamedTuple):
    """A ledger request whose result is not known yet."""

    rows: Sequence[ShareRow]
    question: Callable[[], list[Share]]


class HeldShares:
    """The shares that belong to `session`. For one thread."""

    def __init__(self, keys: KeyService) -> None:
        self._keys = keys
        self.session = 0
        self._shares: dict[str, Share] = {}  # as granted by the ledger, less what was returned since
        self._open: _Open | None = None
        self._last_rows: Sequence[ShareRow] = ()
        self._is_new_session = False

    def is_leased(self) -> bool:
        """Return whether enough of the lease is left to start tasks under these shares. A new session resets them."""
        session, until_s = self._keys.lease()
        if session != (former := self.session):
            self.session, self._shares, self._is_new_session = session, {}, True
            if former:  # the caller must stop using the former session's shares, even if `is_known` stays false
                return False
        return bool(session) and until_s - time.monotonic() >= LEASE_LEFT_S

    def is_known(self) -> bool:
        """Try to resolve the outstanding request, and return whether there is none left."""
        self._answer()
        if self._open is None and self._is_new_session:
            self._is_new_session = False
            shares = {row.name: self._keys.shares(row.name).get(self.session, NOTHING) for row in self._last_rows}
            self._shares = {name: share for name, share in shares.items() if share != NOTHING}
        return self._open is None

    @property
    def is_unsettled(self) -> bool:
        """Whether the last request was refused or unanswered, and `is_known` has not resolved it yet."""
        return self._open is not None

    def mine(self, subject: str) -> Share:
        return self._shares.get(subject, NOTHING)

    def names(self) -> list[str]:
        """Return the subjects of which this node holds or wants a share."""
        return list(self._shares)

    def others(self, subject: str) -> Mapping[int, Share]:
        return {one: share for one, share in self._keys.shares(subject).items() if one != self.session}

    def ask(self, totals: Mapping[str, int], asked: Mapping[str, ShareRequest]) -> bool:
        """Request the shares that differ from the ledger's, and return whether there were any."""
        rows = []
        for subject, one in asked.items():
            mine = self.mine(subject)
            if mine != (one.hold, one.wanted):
                rows.append(ShareRow(subject, totals[subject], one.hold, one.wanted))
                self._shares[subject] = Share(min(mine.held, one.hold), one.wanted)
        if rows:
            self._last_rows = rows
            self._open = _Open(rows, partial(_answered, rows, partial(self._keys.share, rows, timeout_s=TELL_S)))
            self._answer()
        return bool(rows)

    def _answer(self) -> None:
        if self._open is None:
            return
        rows, question = self._open
        try:
            shares = question()
        except OutcomeUnknown as error:
            again = partial(self._keys.repeat, error.call_id, timeout_s=TELL_S) if error.call_id else None
            self._open = _Open(rows, self._read if again is None else partial(_answered, rows, again))
        except ConsensusError as error:
            _log.debug("totals_not_shared why=%s", error)
            self._open = _Open(rows, self._read)
        else:
            self._open = None
            self._shares |= {row.name: share for row, share in zip(rows, shares, strict=True)}
            self._shares = {name: share for name, share in self._shares.items() if share != NOTHING}

    def _read(self) -> list[Share]:
        """Read the shares after a request was refused or forgotten by the ledger. Neither can take effect later."""
        assert self._open is not None
        try:
            self._keys.barrier(timeout_s=TELL_S)
        except OutcomeUnknown as error:  # this is the barrier's call ID, not the request's, so it must not be repeated
            raise NoQuorum(str(error)) from error
        return [self._keys.shares(row.name).get(self.session, NOTHING) for row in self._open.rows]


def _answered(rows: Sequence[ShareRow], question: Callable[[], list[int]]) -> list[Share]:
    return [Share(held, row.wanted) for row, held in zip(rows, question(), strict=True)]
