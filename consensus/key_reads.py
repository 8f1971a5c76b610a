"""What the key service reads from the local replica: it may lag behind the group, and never waits.

Any thread may read while the Raft thread applies: each read is a few calls that are atomic under the interpreter's lock, on tables that
never change what they have handed out. Several reads are no single moment. A barrier before a read makes it as new as the call.
"""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence

from quorate.consensus import arguments
from quorate.consensus.errors import Refused
from quorate.consensus.ledger.bindings import Binding
from quorate.consensus.ledger.claim import Claim, Doubt
from quorate.consensus.ledger.executed import Outcome
from quorate.consensus.ledger.marks import DoubleEffect
from quorate.consensus.ledger.shares import Share
from quorate.consensus.replica.raft_thread import RaftThread
from quorate.consensus.views import LedgerStatistics, PeerConnection, SessionView

STATUS_BYTES_MAX = 512 << 10  # half of a frame


class KeyReads:
    """Base of `KeyService`, which starts `_raft`."""

    _listen: str
    _raft: RaftThread | None

    def _started(self) -> RaftThread:
        if self._raft is None:
            raise Refused(f"the key service of {self._listen} was not started")
        return self._raft

    def executed(self, keys: Sequence[int]) -> list[bool]:
        keys = arguments.keys(keys)
        found = self._started().ledger.executed.found(keys)
        return [key in found for key in keys] if found else [False] * len(keys)

    def outcome(self, key: int) -> Outcome | None:
        """None: not executed."""
        return self._started().ledger.executed.outcome(arguments.integer("key", key))

    def tally(self, keys: Sequence[range]) -> tuple[dict[Outcome, int], list[int]]:
        """How many of these keys ended how, and those that did not: for a hundred thousand a few milliseconds. Ranges rising, apart."""
        return self._started().ledger.executed.tally(arguments.bounds(keys))

    def high_water(self) -> int:
        """Every key below was handed out at some time, as far as the local replica knows."""
        return self._started().ledger.blocks.next_key

    def shares(self, name: str) -> Mapping[int, Share]:
        """How much of this total each open session holds, and could use."""
        return self._started().ledger.shares.of(arguments.text("name", name))

    def sessions(self) -> list[SessionView]:
        return [
            SessionView(
                number=number, node=session.node, open=session.open, renewals=session.renewals, claims=session.claims
            )
            for number, session in self._started().ledger.sessions.items()
        ]

    def claims_of(self, session: int) -> list[Claim]:
        """What stands claimed under this session, open or closed. Looks through all claims."""
        return self._started().ledger.claims.of(arguments.integer("session", session))

    def recoverable(self) -> list[Claim]:
        """Claims of closed sessions: a node that claims such a key is answered *recover*. Those in doubt wait for an operator."""
        ledger = self._started().ledger
        return [claim for number in ledger.sessions.closed_with_claims() for claim in ledger.claims.of(number)]

    def in_doubt(self) -> dict[int, Doubt]:
        """Key -> why its check could not tell, and since when."""
        return self._started().ledger.claims.in_doubt()

    def doubts_ended(self) -> int:
        """It grows whenever a key is not in doubt any more: a cheap question before `claim_of` for each of many."""
        return self._started().ledger.claims.doubts_ended

    def claim_of(self, key: int) -> Claim | None:
        """The entry of a key that was claimed and is not executed, in whatever state."""
        return self.claims([key])[0]

    def claims(self, keys: Sequence[int]) -> list[Claim | None]:
        """`claim_of` each. None: it was not claimed when this was called, or is executed by now."""
        return self._started().ledger.claims.read(arguments.keys(keys))

    def claims_among(self, keys: Sequence[int]) -> list[Claim]:
        """The entries that there are of these; cheap when there are few entries, however many keys."""
        claims, keys = self._started().ledger.claims, arguments.keys(keys)
        if len(claims) < len(keys) // 4:
            wanted = set(keys)
            return [claim for claim in claims.all() if claim.key in wanted]
        return [claim for claim in claims.read(keys) if claim is not None]

    def binding(self, value: str) -> Binding | None:
        """Also one that is over, for a while."""
        return self._started().ledger.bindings.get(arguments.text("value", value))

    def double_effects(self) -> list[DoubleEffect]:
        """The newest possible ones, the oldest first; `statistics` counts all."""
        return self._started().ledger.marks.double_effects()

    def members(self) -> tuple[str, ...]:
        """The nodes of the group, sorted, as the last committed change says."""
        raft = self._started()
        return raft.ledger.members.nodes or raft.replica.raft.library.members

    def nodes(self) -> list[str]:
        """The members, and those that work without a vote, sorted."""
        return sorted({*self.members(), *(session.node for session in self.sessions() if session.open)})

    def linked(self) -> set[str]:
        """Nodes, with a vote or without, to which this one has a link now."""
        return self._started().replica.raft.library.connected()

    def away(self) -> list[str]:
        """Members to which this node has no link now."""
        linked, own = self.linked(), self._started().node
        return [member for member in self.members() if member != own and member not in linked]

    def leader(self) -> str | None:
        """As this node believes: the last one may have died since."""
        return self._started().replica.raft.library.leader()

    def broadcast_status(self, status: bytes) -> None:
        """Sent to every peer about once a second, outside the log. Refused above 512 KiB."""
        if not isinstance(status, (bytes, bytearray, memoryview)):
            arguments.reject("status", "bytes", status)
        if len(status) > STATUS_BYTES_MAX:
            raise Refused(f"a status of {len(status)} bytes is too long to be broadcast: {STATUS_BYTES_MAX} at most")
        self._started().replica.status = status

    def peer_status(self) -> dict[str, tuple[float, bytes]]:
        """Peer -> (age in s, its last status)."""
        now = time.monotonic()
        known = dict(self._started().replica.peer_status)
        return {peer: (now - at, status) for peer, (at, status) in known.items()}

    def statistics(self) -> LedgerStatistics:
        raft = self._started()
        replica, ledger = raft.replica, raft.ledger
        library, members = replica.raft.library, self.members()
        leader, connected = library.leader(), library.connected()
        return LedgerStatistics(
            node=raft.node,
            leader=leader,
            is_leader=library.is_leader(),
            ready=raft.session is not None and leader is not None and raft.failure is None,
            term=library.term,
            commit_index=library.commit_index,
            last_applied=library.last_applied,
            log_length=len(replica.raft.log.journal),
            flush_count=replica.raft.log.flush_count,
            flush_s=replica.raft.log.flush_s,
            session=raft.session,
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
