"""The table of claims, which ensures that only one node at a time runs a task.

Before a node runs a task that must not run twice, it claims the task's key. The table applies six commands:

- `CLAIM` asks for the right to run keys. Each key comes with `after`, the number of its last failed attempt, or 0 for
  a first run. A granted claim is in the state `HELD`. If its session is closed, another session can take it over.
- `ACKNOWLEDGE` records that the runs of held claims have started and must never be repeated.
- `RELEASE` gives claims up without a run. Their state becomes `RELEASED`.
- `FAIL` gives claims up after a failed run. Their state becomes `ENDED`.
- `DOUBT` records that it is unknown whether a run had its effect. No node can claim such a key.
- `RESOLVE` records an operator's decision about keys in doubt.

When a task finishes, `marks.py` marks its key as executed and removes its claim. For speed, it works with claims in
three forms, each with one method to look them up and one to remove them:

    a `Claim` object                              `within`         `remove_claims`
    a *row*: a `Claim` packed into two integers   `rows`           `remove_rows`
    a bit in a bitmap, for a batch of new keys    `first_claims`   `remove_first_claims`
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
    encode_ranges,
    parse_pairs,
    parse_ranges,
)
from quorate.consensus.ledger.executed import Executed, Outcome
from quorate.consensus.ledger.packed.packed_map import PackedMap
from quorate.consensus.ledger.packed.packed_rows import Change, Row
from quorate.consensus.ledger.packed.sharded_bitmap import Keys, count, from_keys, from_ranges
from quorate.consensus.ledger.sessions import Sessions
from quorate.consensus.ledger.table import Context

COMMAND_KEYS_MAX = 8192  # limits the size of a command whose answer has an entry for each key
WHY_CHARACTERS_MAX = 500


class Claims:
    """The latest claim on each key that has not been executed.

    Each session keeps a count of its *standing* claims, those that are held or in doubt. This table updates the counts.

    Any thread may use `read`, `all`, `of`, `in_doubt`, `in_doubt_count`, `doubts_ended` and `len`. Only the thread that
    applies the Raft log may use the rest.
    """

    name = "claims"
    version = 2
    opcodes = (Opcode.CLAIM, Opcode.ACKNOWLEDGE, Opcode.RELEASE, Opcode.FAIL, Opcode.DOUBT, Opcode.RESOLVE)

    def __init__(self, sessions: Sessions, blocks: Blocks, executed: Executed) -> None:
        self._sessions = sessions
        self._blocks = blocks
        self._executed = executed
        self._rows = ClaimRows()
        self._doubts: PackedMap[int] = PackedMap()  # the `Doubt` of each key in doubt
        self.doubts_ended = 0  # increases when a key stops being in doubt, so that readers can poll; not replicated

    def __len__(self) -> int:
        return len(self._rows)

    def get(self, key: int) -> Claim | None:
        """Return the claim on a key, or `None`. Threads that do not apply the Raft log must use `read` instead."""
        row = self._rows.get(key)
        return None if row is None else unpack_claim(key, row)

    def read(self, keys: Sequence[int]) -> list[Claim | None]:
        """Return the claim on each key, or `None`. Unlike `get`, this is safe on any thread."""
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
        """Return the claims on the keys within `bounds`, a flat list of ranges: `[start, stop, ...]`."""
        return [claim for key in self._rows.within(bounds) if (claim := self.get(key)) is not None]

    def remove_claims(self, claims: Sequence[Claim]) -> None:
        """Remove claims, sorted by key, after their keys have been marked as executed."""
        if claims:
            self._rows.change([(claim.key, None) for claim in claims])
            for claim in claims:
                self._after_removal(claim)

    def _after_removal(self, claim: Claim) -> None:
        """Update the session's count and the doubts for a claim whose row has been removed."""
        if claim.standing():
            self._sessions.count_claims(claim.session, -1)
        if claim.state is ClaimState.IN_DOUBT:
            self._end_doubt(claim.key)

    def rows(self, keys: Sequence[int]) -> list[Row | None]:
        """Return the packed row of each key, for callers that avoid unpacking. The keys must be strictly ascending."""
        return self._rows.get_all(keys)

    def remove_rows(self, rows: Sequence[tuple[int, Row]]) -> list[Claim]:
        """Remove these rows, sorted by key, after their keys have been marked as executed.

        Return only the unusual claims: those that were not in the state `HELD`, or that followed a takeover or an
        operator's decision. Their rows have a flag bit set. The other rows are not unpacked, to save time.
        """
        removed_by_session: dict[int, int] = {}  # counts the rows without a flag
        flagged: list[Claim] = []
        for key, row in rows:
            _, session_flags = row
            if session_flags & FLAGS_MASK:
                flagged.append(unpack_claim(key, row))
            else:
                session = session_flags >> FLAG_BITS
                removed_by_session[session] = removed_by_session.get(session, 0) + 1
        self._rows.change([(key, None) for key, _ in rows])
        for session, removed in removed_by_session.items():
            self._sessions.count_claims(session, -removed)
        for claim in flagged:
            self._after_removal(claim)
        return flagged

    def first_claims(self, session: int, keys: Sequence[int]) -> Keys:
        """Return, as a bitmap, those of `keys` that are in the session's bitmap of first claims.

        A first claim is a claim on a key that was never claimed before. The result is empty if the session is closed.
        """
        return self._rows.first_claims(session, keys) if self._sessions.open(session) else {}

    def remove_first_claims(self, session: int, keys: Keys) -> None:
        """Remove claims that `first_claims` returned, after their keys have been marked."""
        self._rows.drop_first(session, keys)
        self._sessions.count_claims(session, -count(keys))

    def parse_key_pairs(self, encoded: Any) -> Pairs:
        """Decode a command's `(key, number)` pairs, and refuse keys that were never reserved."""
        return parse_pairs(encoded, first_key=FIRST_KEY, next_key=self._blocks.next_key, keys_max=COMMAND_KEYS_MAX)

    def parse_key_ranges(self, encoded: Any, *, keys_max: int = COMMAND_KEYS_MAX) -> list[int]:
        """Decode a command's ranges of keys into bounds, `[start, stop, ...]`. Refuse keys that were never reserved."""
        return parse_ranges(encoded, first_key=FIRST_KEY, next_key=self._blocks.next_key, keys_max=keys_max)

    def apply(self, command: list[Any], context: Context) -> Any:
        match command:
            case [Opcode.CLAIM, int(session), pairs]:
                self._sessions.require_open(session)
                keys, afters = self.parse_key_pairs(pairs)
                if len(keys) > 1 and not any(afters) and self._claim_first(session, from_keys(keys)):
                    return [ClaimKind.GO, 1, session] * len(keys)  # the answer, attempt and session for each key
                return self._claim_singly(session, keys, afters)
            case [Opcode.ACKNOWLEDGE, int(session), pairs]:
                self._sessions.require_open(session)
                return self._acknowledge(*self.parse_key_pairs(pairs))
            case [Opcode.RELEASE, int(session), pairs]:
                return self._release_or_fail(session, pairs, ClaimState.RELEASED)
            case [Opcode.FAIL, int(session), pairs]:
                return self._release_or_fail(session, pairs, ClaimState.ENDED)
            case [Opcode.DOUBT, int(session), str(why), ranges] if len(why) <= WHY_CHARACTERS_MAX:
                self._sessions.require_open(session)
                return self._doubt(session, Doubt(why, context.time_ms), self.parse_key_ranges(ranges))
            case [Opcode.RESOLVE, (Decision.RETRY | Decision.EXECUTED) as decision, ranges]:
                return self._resolve(Decision(decision), self.parse_key_ranges(ranges))
            case _:
                raise CommandRefused("malformed claim command")

    def _claim_first(self, session: int, keys: Keys) -> bool:
        """Grant a batch of first claims together. Return false and change nothing if any key is not new."""
        if self._executed.already(keys) or not self._rows.claim_first(session, keys):
            return False
        self._sessions.count_claims(session, count(keys))
        return True

    def _claim_singly(self, session: int, keys: Sequence[int], afters: Sequence[int]) -> list[int]:
        """Decide each claim, and return `[kind, attempt, session]` for every key as one flat list.

        `afters` has the `after` number of each key. `kind` is a `ClaimKind`, where `GO` means that the task may run.
        """
        answers: list[int] = []
        changes: list[Change] = []
        previous_sessions: list[int] = []  # closed sessions whose claims are taken over
        executed = self._executed.among(keys)
        for key, after, row in zip(keys, afters, self._rows.get_all(keys), strict=True):
            if key in executed:
                answers += (ClaimKind.EXECUTED, 0, 0)
                continue
            if row is None:
                kind = ClaimKind.GO
                attempt = after + 1  # not always 1, because an earlier attempt may have run without a claim
                # A `Change` is a key and its new row. This is the usual case, so `Claim.change` is inlined for speed.
                change: Change = (key, (after << 32 | attempt, session << FLAG_BITS))
            else:
                latest = unpack_claim(key, row)
                kind = decide_claim(latest, after, self._sessions.open(latest.session))
                if kind not in TAKEN:  # the claim is refused
                    answers += (kind, latest.attempt, latest.session)
                    continue
                if latest.acknowledged and after == latest.after:
                    kind = ClaimKind.ACKNOWLEDGED
                attempt = max(after, latest.attempt) + 1
                change = Claim(
                    key,
                    after,
                    attempt,
                    session,
                    ClaimState.HELD,
                    disturbed=kind in (ClaimKind.RECOVER, ClaimKind.ACKNOWLEDGED),  # an earlier attempt may have run
                    resolved=kind is ClaimKind.RESOLVED,  # an operator has confirmed that it had no effect
                    acknowledged=kind is ClaimKind.ACKNOWLEDGED,
                ).change()
                if latest.standing():
                    previous_sessions.append(latest.session)
            if attempt > ATTEMPT_MAX:
                raise CommandRefused(f"key {key} has no attempt left")
            changes.append(change)
            answers += (kind, attempt, session)
        self._rows.change(changes)
        self._sessions.count_claims(session, len(changes))
        for closed in previous_sessions:
            self._sessions.count_claims(closed, -1)
        return answers

    def _acknowledge(self, keys: Sequence[int], attempts: Sequence[int]) -> None:
        """Flag the claims that are still held for these attempts, also by a worker's previous session."""
        claims = (row and unpack_claim(key, row) for key, row in zip(keys, self._rows.get_all(keys), strict=True))
        self._rows.change(
            [
                claim._replace(acknowledged=True).change()
                for claim, attempt in zip(claims, attempts, strict=True)
                if claim and claim.state is ClaimState.HELD and claim.attempt == attempt
            ]
        )

    def _release_or_fail(self, session: int, encoded_pairs: Any, state: ClaimState) -> list[int]:
        """Move the claims that match this session and the given attempt to `state`, and ignore the other pairs.

        Return 1 for each of the command's `(key, attempt)` pairs that matched, and 0 for the others.
        """
        self._sessions.require_open(session)
        answers: list[int] = []
        changes: list[Change] = []
        for key, attempt in zip(*self.parse_key_pairs(encoded_pairs), strict=True):
            latest = self.get(key)
            is_holder = (
                latest is not None
                and latest.state is ClaimState.HELD
                and (latest.session, latest.attempt) == (session, attempt)
            )
            answers.append(int(is_holder))
            if is_holder:
                assert latest is not None
                changes.append(latest._replace(state=state).change())
        self._rows.change(changes)
        self._sessions.count_claims(session, -len(changes))
        return answers

    def _doubt(self, session: int, doubt: Doubt, bounds: list[int]) -> list[int]:
        """Put this session's standing claims within `bounds` in doubt, and return their keys as encoded ranges."""
        own_claims = [claim for claim in self.within(bounds) if claim.session == session and claim.standing()]
        self._rows.change([claim._replace(state=ClaimState.IN_DOUBT).change() for claim in own_claims])
        for claim in own_claims:
            self._doubts.put(claim.key, doubt)
        return encode_ranges(claim.key for claim in own_claims)

    def _resolve(self, decision: Decision, bounds: list[int]) -> list[int]:
        """Apply an operator's decision to the keys in doubt within `bounds`, and return them as encoded ranges."""
        doubted = [claim for claim in self.within(bounds) if claim.state is ClaimState.IN_DOUBT]
        encoded_keys = encode_ranges(claim.key for claim in doubted)
        match decision:
            case Decision.EXECUTED:
                # Encoded ranges alternate gaps and lengths, so their running sums are the bounds.
                self._executed.mark(from_ranges(list(accumulate(encoded_keys))), Outcome.DONE)
                self.remove_claims(doubted)
            case Decision.RETRY:
                retried = [
                    claim._replace(state=ClaimState.RELEASED, disturbed=False, resolved=True) for claim in doubted
                ]
                self._rows.change([claim.change() for claim in retried])
                for claim in doubted:
                    self._sessions.count_claims(claim.session, -1)
                    self._end_doubt(claim.key)
        return encoded_keys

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
            self._convert_from_version_1(parts["whys"])
        self.doubts_ended += 1  # the snapshot may include the end of some doubts

    def _convert_from_version_1(self, whys: Sequence[bytes]) -> None:
        """Convert from version 1, which had three flag bits and stored only the reason of a doubt."""
        # Shift the session number to its new position, and keep the three flag bits below it.
        rows = [
            (key, (attempts, session_flags >> 3 << FLAG_BITS | session_flags & 7))
            for key, attempts, session_flags in self._rows.rows()
        ]
        self._rows.change(rows)
        reasons: PackedMap[int] = PackedMap()
        reasons.load(whys)
        for key, why in reasons.items():
            self._doubts.put(key, Doubt(why, 0))
