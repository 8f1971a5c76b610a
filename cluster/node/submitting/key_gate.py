"""Holds back the API calls that depend on task keys, until the node knows which keys are safe.

The package `recovery` opens the gate in steps while a node starts, and keeps raising its key ceiling.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Collection

from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.formats.envelope import KEY_MAX
from quorate.cluster.values.formats.owner_record import LedgerLoss

OWNERSHIP_UNCONFIRMED = "a quorum has not yet confirmed that this cluster owns the Kafka topics"


class KeyGate:
    """Thread-safe.

    Attributes:
        is_owned: Set once the topics are this cluster's, and no rebuild is pending. Tasks may then be stored.
        is_confirmed: Set once the ledger also covers every key that was ever issued. New keys may then be reserved.
        loss: Describes the ledger that was lost before the last takeover, if any.
    """

    def __init__(self) -> None:
        self.is_owned = threading.Event()
        self.is_confirmed = threading.Event()
        self.loss: LedgerLoss | None = None
        self._ceiling = 0
        self._raised = threading.Condition()

    @classmethod
    def opened(cls) -> KeyGate:
        """Return a gate that holds nothing back."""
        gate = cls()
        gate.is_owned.set()
        gate.is_confirmed.set()
        gate.raise_ceiling(KEY_MAX)
        return gate

    def raise_ceiling(self, ceiling: int) -> None:
        with self._raised:
            self._ceiling = max(self._ceiling, ceiling)
            self._raised.notify_all()

    def await_keys(self, keys: Collection[int], high_water: int, timeout_s: float) -> float:
        """Wait until a replica with this high-water mark can tell whether the keys were issued. Raises `Unavailable`.

        Return the time that is left of `timeout_s`.
        """
        if self.is_confirmed.is_set() or (key := max(keys, default=0)) < high_water:
            return timeout_s
        deadline = time.monotonic() + timeout_s
        if not self.is_confirmed.wait(timeout_s):
            raise Unavailable(f"cannot tell whether key {key} was issued: {OWNERSHIP_UNCONFIRMED}")
        return max(0.0, deadline - time.monotonic())

    def await_takeover(self, timeout_s: float) -> None:
        """Wait until no takeover of the topics can be pending, or raise `Unavailable`.

        Call this before adding a voter. A restored cluster may take over only if the old owner record lists all of
        its voters, so adding a voter too early would prevent the takeover.
        """
        if not self.is_confirmed.wait(timeout_s):
            raise Unavailable("this cluster does not own its Kafka topics yet: try again when the node is ready")

    def await_ceiling_above(self, key: int, timeout_s: float) -> None:
        """Wait until a reserved key may be handed out. Raises `Unavailable`."""
        with self._raised:
            if not self._raised.wait_for(lambda: key < self._ceiling, timeout_s):
                raise Unavailable(
                    f"cannot reserve keys: the key ceiling in Kafka is {self._ceiling}, and was not raised in time; "
                    "run `quorate status` to check for problems with Kafka"
                )
