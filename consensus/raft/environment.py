"""The dependencies of a Raft node: network, clock, randomness and state machine. The simulator replaces them."""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

from quorate.consensus.config import LedgerConfig
from quorate.consensus.storage.snapshots import Snapshot
from quorate.consensus.transport.links import Links


@dataclass(frozen=True, slots=True, kw_only=True)
class Environment:
    """A node's external dependencies. `node` is its own `host:port`, and `clock` returns monotonic seconds.

    `contacts` are the configured peers, through which a non-voting node finds the group.
    """

    node: str
    links: Links
    config: LedgerConfig
    clock: Callable[[], float]
    rng: random.Random
    contacts: Sequence[str] = ()

    def election_timeout_s(self) -> float:
        return self.rng.uniform(self.config.election_min_s, self.config.election_max_s)


class StateMachine(Protocol):
    """The state that the log replicates."""

    def apply(self, command: bytes, index: int, term: int) -> None:
        """Apply a committed command. This is called once per command, in log order."""
        ...

    def install(self, snapshot: Snapshot) -> None:
        """Replace the state with that of `snapshot`."""
        ...

    def is_duplicate(self, proposer: int, seq: int) -> bool:
        """Return whether the entry with this proposing process and sequence number has already been applied."""
        ...

    def has_applied_membership_change(self) -> bool:
        """Return whether the state includes any membership change."""
        ...

    def connected(self, peer: str) -> None:
        """Send a ping as the first message on a new link, so that the peer learns which group this node belongs to."""
        ...

    def proposes_soon(self) -> bool:
        """Return whether an entry will follow soon, so that the commit index needs no message of its own."""
        ...

    def on_message(self, peer: str, data: bytes) -> None:
        """Receive an application message."""
        ...

    def ping(self, peer: str, message: dict[str, Any]) -> None:
        """Handle a "ping" or "pong" message. These are not part of Raft."""
        ...
