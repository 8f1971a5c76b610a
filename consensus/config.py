"""The validated settings of a ledger node."""

from __future__ import annotations

from dataclasses import dataclass

from quorate.consensus.errors import Refused


@dataclass(frozen=True, slots=True, kw_only=True)
class LedgerConfig:
    """The timing and snapshot settings of a Raft group. All nodes of a group should use the same values.

    Attributes:
        heartbeat_s: The longest interval between a leader's messages. A longer one detects failures later, and a
            shorter one costs more when idle.
        election_min_s, election_max_s: A follower starts an election after a random time in this range without a
            message from the leader.
        leader_fallback_s: A leader steps down after this long without contact with a quorum. It is at most
            `election_min_s`, so that two leaders overlap for no longer than it takes to elect the second.
        lease_s: The leader closes a session that has not been renewed for this long plus `lease_margin_s`.
        outwaits_previous_session: After its start, this node lets its previous session expire instead of closing it.
        snapshot_every_s, snapshot_entries: A snapshot starts when either limit is reached, or after many large entries.
            Both limits grow in proportion for a ledger of more than 64 MiB.
        kept_entries: The number of entries before a snapshot that stay in memory, so that a slightly lagging follower
            needs no snapshot.
        snapshot_chunk_bytes: The size of one message of a snapshot transfer, at most half of the largest frame.
        sync_interval_s: The interval at which marks are flushed with `SyncMode.INTERVAL`.
    """

    heartbeat_s: float = 0.1
    election_min_s: float = 0.4
    election_max_s: float = 0.9
    leader_fallback_s: float = 0.4
    lease_s: float = 10.0
    lease_margin_s: float = 1.0
    snapshot_every_s: float = 60.0
    snapshot_entries: int = 50_000
    kept_entries: int = 5_000
    snapshot_chunk_bytes: int = 128 * 1024
    sync_interval_s: float = 0.2
    outwaits_previous_session: bool = False

    def __post_init__(self) -> None:
        if not 0 < 3 * self.heartbeat_s < self.election_min_s < self.election_max_s:
            raise Refused(
                f"invalid election timing (heartbeat_s={self.heartbeat_s:g}, "
                f"election_min_s={self.election_min_s:g}, election_max_s={self.election_max_s:g}): 0 < 3 * "
                "heartbeat_s < election_min_s < election_max_s must hold"
            )
        if not self.heartbeat_s < self.leader_fallback_s <= self.election_min_s:
            raise Refused(
                f"leader_fallback_s must be between heartbeat_s and election_min_s, got {self.leader_fallback_s:g}"
            )
        if not 1 <= self.snapshot_chunk_bytes <= 512 * 1024:
            raise Refused(f"snapshot_chunk_bytes must be between 1 and 524288, got {self.snapshot_chunk_bytes}")
        if self.lease_s < 2 * self.election_max_s or self.snapshot_every_s <= 0 or self.kept_entries < 1:
            raise Refused(
                f"lease_s must be at least {2 * self.election_max_s:g} to outlast an election, and "
                f"snapshot_every_s and kept_entries must be positive; got {self.lease_s:g}, "
                f"{self.snapshot_every_s:g} and {self.kept_entries}"
            )
