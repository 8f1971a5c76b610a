"""The ledger's table of claims, and its commands: claim, release, fail, doubt and resolve.

The *ledger* is the state that Raft replicates, and a *key* is the integer ID of a task. A *claim* gives one node's
session the right to run a key. It includes `after`, the failed attempt that it retries (0 for a first run). *Release*
gives a claim up without a run, and *fail* ends it after a failed run. *Doubt* records that the run's effect is unknown,
until an operator *resolves* the key. A claim is *standing* while it is held or in doubt, and each session counts its
standing claims.

`claim.py` describes a single entry and its packed form, a row of two integers. `claim_rows.py` stores the rows.
`marks.py` removes an entry when its key is marked as executed.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import accumulate
from typing import Any

import msgpack

from quorate.consensus.ledger.blocks import FIRST_KEY, Blocks
from quorate.consensus.ledger.claim import (
    FLAG_BITS,
    FLAGS_MASK,
    TAKEN,
    Claim,
    ClaimKind,
    ClaimState,
    Decision,
    Doubt,
    decide_claim,
    unpack_claim,
)
from quorate.consensus.ledger.claim_rows import ClaimRows
from quorate.consensus.ledger.commands import (
    ATTEMPT_MAX,
    CommandRefused,
    Opcode,
    Pairs,
    encode_runs,
    parse_pairs,
    parse_runs,
)
from quorate.consensus.ledger.executed import Executed, Outcome
from quorate.consensus.ledger.packed_map import PackedMap
from quorate.consensus.ledger.packed_rows import Change, Row
from quorate.consensus.ledger.sessions import Sessions
from quorate.consensus.ledger.sharded_bitmap import Keys, count, from_keys, from_ranges
from quorate.consensus.ledger.table import Context

COMMAND_KEYS_MAX = 8192  # limit for commands that answer per key; fewer keys than this fit in an entry
WHY_CHARACTERS_MAX = 500


class Claims:
    """The entries of all claimed keys.

    Any thread may use `read`, `all`, `of`, `in_doubt`, `in_doubt_count`, `doubts_ended` and `len`. Only the thread that
    applies entries may use the rest.
    """

    name = "claims"
    version = 2
    opcodes = (Opcode.CLAIM, Opcode.RELEASE, Opcode.FAIL, Opcode.DOUBT, Opcode.RESOLVE)

    def __init__(self, sessions: Sessions, blocks: Blocks, executed: Executed) -> None:
        self._sessions, self._blocks, self._executed = sessions, blocks, executed
        self._rows = ClaimRows()
        self._doubts: PackedMap[int] = PackedMap()  # the `Doubt` of each key in doubt
        self.doubts_ended = 0  # not replicated; lets a watcher of keys in doubt skip its scan while this is unchanged

    def __len__(self) -> int:
        return len(self._rows)

    def get(self, key: int) -> Claim | None:
        row = self._rows.get(key)
        return None if row is None else unpack_claim(key, row)

    def read(self, keys: Sequence[int]) -> list[Claim | None]:
        """Return the claim on each key, or `None`."""
        rows = self._rows.read(keys)
        return [None if row is None else unpack_claim(key, row) for key, row in zip(keys, rows, strict=True)]

    def all(self) -> Iterator[Claim]:
        return (unpack_claim(key, (attempts, session_flags)) for key, attempts, session_flags in self._rows.rows())

    def of(self, session: int) -> list[Claim]:
        """Return the claims that an open or closed session holds or has put in doubt."""
        claims = (
            unpack_claim(key, (attempts, session_flags))
            for key, attempts, session_flags in self._rows.rows()
            if session_flags >> FLAG_BITS == session
        )
        return [claim for claim in claims if claim.standing()]

    def in_doubt(self) -> dict[int, Doubt]:
        return {key: Doubt(*fields) for key, fields in self._doubts.items()}

    def in_doubt_count(self) -> int:
        return len(self._doubts)

    def within(self, bounds: Sequence[int]) -> list[Claim]:
        """Return the claims on the keys within the ranges `[first, stop, ...]`."""
        return [claim for key in self._rows.within(bounds) if (claim := self.get(key)) is not None]

    def drop(self, claims: Sequence[Claim]) -> None:
        """Remove claims, sorted by key, after their keys have been marked as executed."""
        if claims:
            self._rows.change([(claim.key, None) for claim in claims])
            for claim in claims:
                self._end(claim)

    def _end(self, claim: Claim) -> None:
        """Update the session's count and the doubts for a claim whose row has been removed."""
        if claim.standing():
            self._sessions.count_claims(claim.session, -1)
        if claim.state is ClaimState.IN_DOUBT:
            self._end_doubt(claim.key)

    def rows(self, keys: Sequence[int]) -> list[Row | None]:
        """Return the packed row of each key, for callers that avoid unpacking. The keys must be strictly ascending."""
        return self._rows.get_all(keys)

    def finish(self, rows: Sequence[tuple[int, Row]]) -> list[Claim]:
        """Remove these rows, sorted by key, after their keys have been marked as executed.

        Return the unusual claims among them: those that were not simply held, or that followed a takeover or an
        operator's decision. Only these have a flag set, and only these are unpacked.
        """
        ended_by_session: dict[int, int] = {}
        flagged: list[Claim] = []
        for key, row in rows:
            _, session_flags = row
            if session_flags & FLAGS_MASK:
                flagged.append(unpack_claim(key, row))
            else:
                session = session_flags >> FLAG_BITS
                ended_by_session[session] = ended_by_session.get(session, 0) + 1
        self._rows.change([(key, None) for key, _ in rows])
        for session, ended in ended_by_session.items():
            self._sessions.count_claims(session, -ended)
        for claim in flagged:
            self._end(claim)
        return flagged

    def first_claims(self, session: int, keys: Sequence[int]) -> Keys:
        """Return those of `keys` that this open session first claimed in a batch. End them with `finish_first`."""
        return self._rows.first_claims(session, keys) if self._sessions.open(session) else {}

    def finish_first(self, session: int, keys: Keys) -> None:
        """Remove claims that `first_claims` returned, after their keys have been marked."""
        self._rows.drop_first(session, keys)
        self._sessions.count_claims(session, -count(keys))

    def pairs(self, raw: Any) -> Pairs:
        """Decode a command's `(key, number)` pairs, and refuse keys that were never reserved."""
        return parse_pairs(raw, first_key=FIRST_KEY, next_key=self._blocks.next_key, keys_max=COMMAND_KEYS_MAX)

    def runs(self, raw: Any, *, keys_max: int = COMMAND_KEYS_MAX) -> list[int]:
        """Decode a command's ranges of keys as `[first, stop, ...]`, and refuse keys that were never reserved."""
        return parse_runs(raw, first_key=FIRST_KEY, next_key=self._blocks.next_key, keys_max=keys_max)

    def apply(self, command: list[Any], context: Context) -> Any:
        match command:
            case [Opcode.CLAIM, int(session), pairs]:
                self._sessions.require_open(session)
                keys, afters = self.pairs(pairs)
                if len(keys) > 1 and not any(afters) and self._claim_first(session, from_keys(keys)):
                    return [ClaimKind.GO, 1, session] * len(keys)  # kind, attempt and session for each key
                return self._claim_all(session, keys, afters)
            case [Opcode.RELEASE, int(session), pairs]:
                return self._end_all(session, pairs, ClaimState.RELEASED)
            case [Opcode.FAIL, int(session), pairs]:
                return self._end_all(session, pairs, ClaimState.ENDED)
            case [Opcode.DOUBT, int(session), str(why), runs] if len(why) <= WHY_CHARACTERS_MAX:
                self._sessions.require_open(session)
                return self._doubt(session, Doubt(why, context.time_ms), self.runs(runs))
            case [Opcode.RESOLVE, (Decision.RETRY | Decision.EXECUTED) as decision, runs]:
                return self._resolve(Decision(decision), self.runs(runs))
            case _:
                raise CommandRefused("malformed claim command")

    def _claim_first(self, session: int, keys: Keys) -> bool:
        """Grant a batch of first claims together. Return false and change nothing if any key is not new."""
        if self._executed.already(keys) or not self._rows.claim_first(session, keys):
            return False
        self._sessions.count_claims(session, count(keys))
        return True

    def _claim_all(self, session: int, keys: Sequence[int], afters: Sequence[int]) -> list[int]:
        """Decide each claim, and return `[kind, attempt, session]` for every key as one flat list."""
        answers: list[int] = []
        changes: list[Change] = []
        previous_sessions: list[int] = []  # closed sessions whose claims are taken over
        executed = self._executed.among(keys)
        for key, after, row in zip(keys, afters, self._rows.get_all(keys), strict=True):
            if key in executed:
                answers += (ClaimKind.EXECUTED, 0, 0)
                continue
            # The attempt must exceed `after` even without an entry, because a run without a claim may have failed.
            attempt = after + 1
            if row is None:  # the usual case, which needs neither `decide_claim` nor `Claim.change`
                kind = ClaimKind.GO
                change: Change = (key, (after << 32 | attempt, session << FLAG_BITS))
            else:
                entry = unpack_claim(key, row)
                kind = decide_claim(entry, after, self._sessions.open(entry.session))
                if kind not in TAKEN:
                    answers += (kind, entry.attempt, entry.session)
                    continue
                attempt = max(after, entry.attempt) + 1
                change = Claim(
                    key,
                    after,
                    attempt,
                    session,
                    ClaimState.HELD,
                    disturbed=kind is ClaimKind.RECOVER,
                    resolved=kind is ClaimKind.RESOLVED,
                ).change()
                if entry.standing():
                    previous_sessions.append(entry.session)
            if attempt > ATTEMPT_MAX:
                raise CommandRefused(f"key {key} has no attempt left")
            changes.append(change)
            answers += (kind, attempt, session)
        self._rows.change(changes)
        self._sessions.count_claims(session, len(changes))
        for closed in previous_sessions:
            self._sessions.count_claims(closed, -1)
        return answers

    def _end_all(self, session: int, raw: Any, state: ClaimState) -> list[int]:
        """Move the claims that match this session and the given attempt to `state`, and ignore the other pairs.

        `raw` is the command's encoded `(key, attempt)` pairs. Return 1 for each pair that matched, and 0 for the
        others.
        """
        self._sessions.require_open(session)
        answers: list[int] = []
        changes: list[Change] = []
        for key, attempt in zip(*self.pairs(raw), strict=True):
            entry = self.get(key)
            is_holder = (
                entry is not None
                and entry.state is ClaimState.HELD
                and (entry.session, entry.attempt) == (session, attempt)
            )
            answers.append(int(is_holder))
            if is_holder:
                assert entry is not None
                changes.append(entry._replace(state=state).change())
        self._rows.change(changes)
        self._sessions.count_claims(session, -len(changes))
        return answers

    def _doubt(self, session: int, doubt: Doubt, bounds: list[int]) -> list[int]:
        """Put this session's standing claims within `bounds` in doubt, and return their keys as encoded ranges."""
        own_claims = [claim for claim in self.within(bounds) if claim.session == session and claim.standing()]
        self._rows.change([claim._replace(state=ClaimState.IN_DOUBT).change() for claim in own_claims])
        for claim in own_claims:
            self._doubts.put(claim.key, doubt)
        return encode_runs(claim.key for claim in own_claims)

    def _resolve(self, decision: Decision, bounds: list[int]) -> list[int]:
        """Apply an operator's decision to the keys in doubt within `bounds`, and return them as encoded ranges."""
        doubted = [claim for claim in self.within(bounds) if claim.state is ClaimState.IN_DOUBT]
        keys = encode_runs(claim.key for claim in doubted)
        match decision:
            case Decision.EXECUTED:
                # `keys` alternates gaps and lengths, so its running sums are the bounds of the ranges.
                self._executed.mark(from_ranges(list(accumulate(keys))), Outcome.DONE)
                self.drop(doubted)
            case Decision.RETRY:
                retried = [
                    claim._replace(state=ClaimState.RELEASED, disturbed=False, resolved=True) for claim in doubted
                ]
                self._rows.change([claim.change() for claim in retried])
                for claim in doubted:
                    self._sessions.count_claims(claim.session, -1)
                    self._end_doubt(claim.key)
        return keys

    def _end_doubt(self, key: int) -> None:
        self._doubts.remove(key)
        self.doubts_ended += 1

    def freeze(self) -> Iterator[bytes]:
        """Capture the state for a snapshot. Each piece is labeled with the part to which it belongs."""
        parts = [("rows", self._rows.freeze()), ("doubts", self._doubts.freeze())]
        return (bytes(msgpack.packb([name, piece])) for name, pieces in parts for piece in pieces)

    def load(self, pieces: Sequence[bytes], version: int) -> None:
        parts: dict[str, list[bytes]] = {"rows": [], "doubts": [], "whys": []}
        for piece in pieces:
            name, data = msgpack.unpackb(piece)
            parts[name].append(data)
        self._rows.load(parts["rows"])
        self._doubts.load(parts["doubts"])
        if version == 1:
            self._load_first_version(parts["whys"])
        self.doubts_ended += 1  # the snapshot may include the end of some doubts

    def _load_first_version(self, whys: Sequence[bytes]) -> None:
        """Convert from version 1, which had three flag bits and stored only the reason of a doubt."""
        rows = [
            (key, (attempts, session_flags >> 3 << FLAG_BITS | session_flags & 7))
            for key, attempts, session_flags in self._rows.rows()
        ]
        self._rows.change(rows)
        reasons: PackedMap[int] = PackedMap()
        reasons.load(whys)
        for key, why in reasons.items():
            self._doubts.put(key, Doubt(why, 0))
