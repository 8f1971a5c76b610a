"""What a Raft node is given from outside: network, clock and chance, real in production and virtual under the simulator; and its state."""

from __future__ import annotations

import random
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Protocol

from quorate.consensus.config import LedgerConfig
from quorate.consensus.storage.snapshots import Snapshot
from quorate.consensus.transport.links import Links


@dataclass(frozen=True, slots=True, kw_only=True)
class Environment:
    """`node`: the own id, "host:port". `clock`: monotonic seconds."""

    node: str
    links: Links
    config: LedgerConfig
    clock: Callable[[], float]
    rng: random.Random

    def election_timeout_s(self) -> float:
        return self.rng.uniform(self.config.election_min_s, self.config.election_max_s)


class StateMachine(Protocol):
    """The state that the log replicates."""

    def apply(self, command: bytes, index: int, term: int) -> None:
        """Each committed command once, in order."""
        ...

    def install(self, snapshot: Snapshot) -> None:
        """The state is that of `snapshot` from now on."""
        ...

    def knows(self, proposer: int, seq: int) -> bool:
        """This entry was applied before."""
        ...

    def proposes_soon(self) -> bool:
        """The next entry will carry the commit index: it need not travel alone."""
        ...

    def on_message(self, peer: str, data: bytes) -> None:
        """Receive an application message."""
        ...

    def ping(self, peer: str, message: dict[str, Any]) -> None:
        """A "ping" or "pong" has come: they are none of Raft's."""
        ...
