"""Holds back the API calls that depend on task keys, until the node knows which keys are safe.

The package `recovery` opens the gate in steps while a node starts, and keeps raising its key ceiling.
"""

from __future__ import annotations

import threading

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

    def await_ceiling_above(self, key: int, timeout_s: float) -> None:
        """Wait until a reserved key may be handed out. Raises `Unavailable`."""
        with self._raised:
            if not self._raised.wait_for(lambda: key < self._ceiling, timeout_s):
                raise Unavailable(
                    f"cannot reserve keys: the key ceiling in Kafka is {self._ceiling}, and was not raised in time; "
                    "run `quorate status` to check for problems with Kafka"
                )
