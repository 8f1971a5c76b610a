"""Settings of a ledger node, checked once (values)."""

from __future__ import annotations

from dataclasses import dataclass

from quorate.consensus.errors import Refused


@dataclass(frozen=True, slots=True, kw_only=True)
class LedgerConfig:
    """Times of one Raft group; all nodes of a group should have the same.

    heartbeat_s: a leader speaks at least this often. Longer: slower to notice a loss; shorter: more idle work.
    election_min_s, election_max_s: a follower that hears no leader for a random time between them asks for an election.
    leader_fallback_s: a leader that hears no majority for this long steps down; at most election_min_s, so that two leaders never
    serve at once for longer than it takes to elect the second.
    lease_s: a session that has not been renewed for this long is closed by the leader (plus `lease_margin_s`).
    snapshot_every_s, snapshot_entries: whichever comes first starts a snapshot.
    kept_entries: log entries kept in memory behind a snapshot, so that a follower that lags a little needs no snapshot.
    snapshot_chunk_bytes: of one message while a snapshot is sent; at most half of the largest frame.
    sync_interval_s: with SyncMode.INTERVAL marks are flushed this often.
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
        if self.lease_s < 4 * self.election_max_s / 2 or self.snapshot_every_s <= 0 or self.kept_entries < 1:
            raise Refused(
                f"lease_s must be at least {2 * self.election_max_s:g} to outlast an election, and "
                f"snapshot_every_s and kept_entries must be positive; got {self.lease_s:g}, "
                f"{self.snapshot_every_s:g} and {self.kept_entries}"
            )
