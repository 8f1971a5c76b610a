"""Detects a diverged replica by comparing state hashes with the other nodes.

A replica's hash covers every applied entry and its answers. The hash is recorded every `CHECKPOINT_ENTRIES` entries and
sent to the peers in pings. A node stops if a quorum agrees on a different hash, because it must not answer from a
diverged state.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection

from quorate.consensus.raft.elections import is_majority

CHECKPOINT_ENTRIES = 64
KEPT = 64  # checkpoints; a peer that lags further is compared once it has caught up


class StateHashes:
    """The recent hashes of this node and its peers, by *checkpoint*: a log index at which hashes are recorded."""

    def __init__(self, node: str) -> None:
        self._node = node
        self._checkpoints: dict[int, dict[str, bytes]] = {}  # index -> node -> hash

    def applied(self, index: int, state_hash: bytes) -> None:
        """Record this node's hash after it has applied entry `index`, if that is a checkpoint."""
        if index % CHECKPOINT_ENTRIES == 0:
            self.record(self._node, index, state_hash)

    def recent(self) -> list[tuple[int, bytes]]:
        """Return this node's newest checkpoints, for the next ping."""
        own = [
            (index, by_node[self._node])
            for index, by_node in sorted(self._checkpoints.items())
            if self._node in by_node
        ]
        return own[-4:]

    def record(self, node: str, index: int, state_hash: bytes) -> None:
        if index not in self._checkpoints and len(self._checkpoints) >= KEPT:
            oldest = min(self._checkpoints)
            if index < oldest:
                return
            del self._checkpoints[oldest]
        self._checkpoints.setdefault(index, {})[node] = state_hash

    def divergence(self, group: Collection[str]) -> str | None:
        """Return an error message if a quorum agrees on a hash that differs from this node's, otherwise `None`."""
        for index, by_node in self._checkpoints.items():
            own = by_node.get(self._node)
            if own is None or len(set(by_node.values())) < 2:
                continue
            counts = Counter(state_hash for node, state_hash in by_node.items() if node in group)
            common, count = counts.most_common(1)[0] if counts else (own, 0)
            if common != own and is_majority(count, group):
                return (
                    f"the state of {self._node} at entry {index} differs from that of {count} of {len(group)} "
                    "nodes, so the node is stopping. Move its data directory away and restart it; keep the "
                    "directory for a bug report"
                )
        return None
