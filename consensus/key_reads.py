"""The methods of `KeyService` that read the local replica. They never wait, and the replica may lag.

Any thread may read while the Raft thread applies entries. Each read consists of a few operations that are atomic under
the GIL, and the ledger never mutates a value that it has returned. Separate reads may see different states. A read
after `KeyService.barrier` sees everything that was committed before that call.

The ledger also stores:

- *Bindings*, each of which ties a unique value to a task's key.
- The *share* that each session holds of a *total*, a cluster-wide limit.
- Possible *double effects*, which are tasks that may have run twice.

The one method that does not read is `broadcast_status`, the counterpart of `peer_status`.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Mapping, Sequence

from quorate.consensus import arguments
from quorate.consensus.errors import Refused
from quorate.consensus.ledger.bindings import Binding
from quorate.consensus.ledger.claim import Claim, Doubt
from quorate.consensus.ledger.executed import Outcome
from quorate.consensus.ledger.key_set import KeySet
from quorate.consensus.ledger.marks import DoubleEffect
from quorate.consensus.ledger.shares import Share
from quorate.consensus.replica.raft_thread import RaftThread
from quorate.consensus.views import LedgerStatistics, PeerConnection, SessionView

STATUS_BYTES_MAX = 512 << 10  # half of the largest message between nodes


class KeyReads:
    """Base of `KeyService`, which starts `_raft`."""

    _listen: str
    _raft: RaftThread | None

    def _started(self) -> RaftThread:
        if self._raft is None:
            raise Refused(
                f"the key service of {self._listen} was not started: call start() or use it in a with statement"
            )
        return self._raft

    def executed(self, keys: Sequence[int]) -> list[bool]:
        """Return whether each key has been executed, according to the local replica.

        Args:
            keys: The keys to look up.

        Returns:
            One boolean per key, in order.
        """
        keys = arguments.keys(keys)
        found = self._started().ledger.executed.among(keys)
        return [key in found for key in keys] if found else [False] * len(keys)

    def executed_in(self, keys: KeySet, outcomes: Collection[Outcome] = ()) -> KeySet:
        """Return the executed keys of a set. This takes microseconds even for a million adjacent keys.

        Args:
            keys: The keys to look up.
            outcomes: If any are given, return only the keys with one of these outcomes.
        """
        return self._started().ledger.executed.within(keys, outcomes)

    def outcome(self, key: int) -> Outcome | None:
        """Return the outcome of a key, according to the local replica.

        Args:
            key: The key to look up.

        Returns:
            The `Outcome`, or `None` if the key has not been executed.
        """
        return self._started().ledger.executed.outcome(arguments.integer("key", key))

    def tally(self, keys: Sequence[range]) -> tuple[dict[Outcome, int], list[int]]:
        """Count the outcomes of many keys. This takes a few milliseconds for 100,000 keys.

        Args:
            keys: Ranges of keys, ascending and not overlapping.

        Returns:
            The number of keys per `Outcome`, and the list of keys that have not been executed.
        """
        return self._started().ledger.executed.tally(arguments.bounds(keys))

    def count_outcomes(self, keys: Sequence[int]) -> dict[Outcome, int]:
        """Count the outcomes of many keys that are too scattered for `KeyService.tally`.

        Args:
            keys: The keys, in any order. A repeated key counts once.

        Returns:
            The number of keys per `Outcome`. Keys that have not been executed are not counted.
        """
        return self._started().ledger.executed.count_outcomes(arguments.keys(keys))

    def high_water(self) -> int:
        """Return the lowest key that has not been reserved, according to the local replica."""
        return self._started().ledger.blocks.next_key

    def reserved_keys(self) -> range:
        """Return the keys that have been reserved or skipped, according to the local replica. For internal use."""
        return self._started().ledger.skips.reserved()

    def shares(self, name: str) -> Mapping[int, Share]:
        """Return how much of a total each open session holds and wants.

        Args:
            name: The name of the total, as passed to `share`.

        Returns:
            A `Share` per session number.
        """
        return self._started().ledger.shares.of(arguments.text("name", name))

    def sessions(self) -> list[SessionView]:
        """Return a `SessionView` for each open session, and for each closed session that still has claims."""
        return [
            SessionView(
                number=number,
                node=session.node,
                open=session.open,
                renewals=session.renewals,
                claims=session.claims,
                claims_at_close=session.claims_at_close,
                is_guest=session.is_guest,
            )
            for number, session in self._started().ledger.sessions.items()
        ]

    def claims_of(self, session: int) -> list[Claim]:
        """Return the claims that a session holds or has put in doubt. This scans all claims.

        Args:
            session: The number of an open or closed session.
        """
        return self._started().ledger.claims.of(arguments.integer("session", session))

    def recoverable(self) -> list[Claim]:
        """Return the claims of closed sessions.

        Claiming such a key gives `ClaimKind.RECOVER`, unless the key is in doubt.
        """
        ledger = self._started().ledger
        return [claim for number in ledger.sessions.closed_with_claims() for claim in ledger.claims.of(number)]

    def in_doubt(self) -> dict[int, Doubt]:
        """Return the keys in doubt, each mapped to a `Doubt` with the reason and the time."""
        return self._started().ledger.claims.in_doubt()

    def doubts_ended(self) -> int:
        """Return a counter that increases whenever a key stops being in doubt.

        Poll it to avoid calling `claim_of` for many keys when nothing has changed.
        """
        return self._started().ledger.claims.doubts_ended

    def claim_of(self, key: int) -> Claim | None:
        """Return the latest claim on a key, in any state.

        Args:
            key: The key to look up.

        Returns:
            The `Claim`, or `None` if the key was never claimed or has been executed.
        """
        return self.claims([key])[0]

    def claims(self, keys: Sequence[int]) -> list[Claim | None]:
        """Return the latest claim on each key.

        Args:
            keys: The keys to look up.

        Returns:
            One item per key, in order, as `claim_of` returns it.
        """
        return self._started().ledger.claims.read(arguments.keys(keys))

    def claims_among(self, keys: Sequence[int]) -> list[Claim]:
        """Return the claims that exist for these keys. This is faster than `claims` for many keys with few claims.

        Args:
            keys: The keys to look up.

        Returns:
            The claims, in no particular order.
        """
        claims, keys = self._started().ledger.claims, arguments.keys(keys)
        if not claims:
            return []
        if len(claims) < len(keys) // 4:  # scanning a few claims is cheaper than looking up many keys
            wanted = set(keys)
            return [claim for claim in claims.all() if claim.key in wanted]
        return [claim for claim in claims.read(keys) if claim is not None]

    def binding(self, value: str) -> Binding | None:
        """Return the binding of a unique value. An expired binding may be returned until it is cleaned up.

        Args:
            value: The unique value.

        Returns:
            A named tuple `(key, until_ms, confirmed)`, or `None` if the value is not bound.
        """
        return self._started().ledger.bindings.get(arguments.text("value", value))

    def double_effects(self) -> list[DoubleEffect]:
        """Return the latest 1,000 possible double effects, oldest first. `statistics` has the total count."""
        return self._started().ledger.marks.double_effects()

    def members(self) -> tuple[str, ...]:
        """Return the sorted addresses of the voting members, as of the last committed membership change."""
        raft = self._started()
        # The ledger lists no members until the first membership change.
        return raft.ledger.members.voters or raft.replica.raft.library.members

    def nodes(self) -> list[str]:
        """Return the sorted addresses of the voting members and of the non-voting nodes with an open session."""
        return sorted({*self.members(), *(each.node for each in self.sessions() if each.open and not each.is_guest)})

    def linked(self) -> set[str]:
        """Return the addresses of the voting and non-voting nodes that this node is connected to."""
        return self._started().replica.raft.library.connected()

    def peer_protocols(self) -> dict[str, int]:
        """Return the link protocol of each connected node, by address. A later release has a higher number."""
        return self._started().links.protocols()

    def away(self) -> list[str]:
        """Return the addresses of the voting members that this node is not connected to."""
        linked, own = self.linked(), self._started().node
        return [member for member in self.members() if member != own and member not in linked]

    def leader(self) -> str | None:
        """Return the address of the last known leader, which may have failed since, or `None` if there is none."""
        return self._started().replica.raft.library.leader()

    def broadcast_status(self, status: bytes, *, immediately: bool = False) -> None:
        """Set the status that this node sends to every peer about once per second, outside the Raft log.

        Args:
            status: Any bytes, at most 512 KiB. Peers read them with `peer_status`.
            immediately: Also send it now.

        Raises:
            Refused: The status is too long.
        """
        if not isinstance(status, (bytes, bytearray, memoryview)):
            arguments.reject("status", "bytes", status)
        if len(status) > STATUS_BYTES_MAX:
            raise Refused(
                f"the status is too long to broadcast: {len(status)} bytes, and the limit is {STATUS_BYTES_MAX}"
            )
        self._started().set_status(status, immediately=immediately)

    def peer_status(self) -> dict[str, tuple[float, bytes]]:
        """Return the last status of each peer, as a mapping from its address to `(age in seconds, status)`."""
        now = time.monotonic()
        known = dict(self._started().replica.peer_status)
        return {peer: (now - at, status) for peer, (at, status) in known.items()}

    @property
    def disk_full(self) -> str:
        """The error message while this node's disk is too full to write the ledger, otherwise an empty string."""
        return self._started().replica.raft.log.disk_full or ""

    @property
    def disagreement(self) -> str:
        """A message while a connected node belongs to another group or has other voters, otherwise an empty string."""
        return self._started().replica.raft.agreement.problem

    def statistics(self) -> LedgerStatistics:
        """Return this node's Raft state and ledger counters as `LedgerStatistics`."""
        raft = self._started()
        replica, ledger = raft.replica, raft.ledger
        library, members = replica.raft.library, self.members()
        leader, connected = library.leader(), library.connected()
        return LedgerStatistics(
            node=raft.node,
            leader=leader,
            is_leader=library.is_leader(),
            ready=raft.replica.session is not None and leader is not None and raft.failure is None,
            term=library.term,
            commit_index=library.commit_index,
            last_applied=library.last_applied,
            log_length=len(replica.raft.log.journal),
            flush_count=replica.raft.log.flush_count,
            flush_s=replica.raft.log.flush_s,
            session=raft.replica.session,
            executed_count=len(ledger.executed),
            high_water=ledger.blocks.next_key,
            claims_count=len(ledger.claims),
            in_doubt_count=ledger.claims.in_doubt_count(),
            bindings_count=len(ledger.bindings),
            double_effect_count=ledger.marks.double_effect_count,
            state_hash=ledger.hash.hex(),
            members=members,
            peers=tuple(
                PeerConnection(
                    address=peer, connected=peer in connected, round_trip_ms=replica.round_trips_ms.get(peer)
                )
                for peer in members
                if peer != raft.node
            ),
        )
