"""The statistics and session views that `KeyService` returns.

A *double effect* means that a task may have run twice.
"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerConnection:
    """The state of this node's connection to another member.

    Attributes:
        address: The member's peer address.
        connected: Whether the connection is up.
        round_trip_ms: The last measured round-trip time, or `None` before the first measurement.
    """

    address: str
    connected: bool
    round_trip_ms: float | None


@dataclass(frozen=True, slots=True, kw_only=True)
class SessionView:
    """One session in the ledger. A closed session is listed for as long as it has claims.

    Attributes:
        number: The session number, which is never reused.
        node: The address of the node that opened the session, or the name of a guest.
        open: Whether the session is open.
        renewals: How many times its lease has been renewed.
        claims: The number of its claims that are held or in doubt.
        claims_at_close: That number when the session was closed, or 0 while it is open. On a node that has loaded a
            snapshot since, it is the number in the snapshot.
        is_guest: Whether it belongs to a program that has no replica of the ledger, such as a worker.
    """

    number: int
    node: str
    open: bool
    renewals: int
    claims: int
    claims_at_close: int = 0
    is_guest: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class LedgerStatistics:
    """One node's Raft state and ledger counters, from `KeyService.statistics`.

    Attributes:
        node: This node's address.
        leader: The address of the known leader, or `None`.
        is_leader: Whether this node is the leader.
        ready: Whether the node has a session, knows a leader and has not failed.
        term: The current Raft term.
        commit_index: The index of the last log entry known to be committed.
        last_applied: The index of the last entry applied to the local replica.
        log_length: The number of entries in the local log.
        session: This node's session number, or `None`.
        executed_count: The number of keys whose tasks have finished, with any outcome.
        high_water: The lowest key that has not been reserved for a task yet.
        claims_count: The number of keys that have a `Claim`, in any state.
        in_doubt_count: The number of keys in doubt.
        bindings_count: The number of unique values (deduplication keys) that are bound to a key.
        double_effect_count: The number of possible double effects ever recorded.
        state_hash: A hash of the applied entries and their answers. It is equal on nodes with the same `last_applied`.
        members: The addresses of the voting members.
        peers: The connections to the other members.
        flush_count: How many times this process has flushed the log to disk.
        flush_s: The total duration of those flushes, in seconds.
    """

    node: str
    leader: str | None
    is_leader: bool
    ready: bool
    term: int
    commit_index: int
    last_applied: int
    log_length: int
    session: int | None
    executed_count: int
    high_water: int
    claims_count: int
    in_doubt_count: int
    bindings_count: int
    double_effect_count: int
    state_hash: str
    members: tuple[str, ...]
    peers: tuple[PeerConnection, ...]
    flush_count: int = 0
    flush_s: float = 0.0
