"""Marks tasks as executed, and detects tasks that may have run twice.

When a task has ended, this table of the ledger *marks* its key as executed, permanently.

Each new claim of a key has the next attempt number. A node whose session was closed may still be running a task that it
claimed. Suppose that node A loses its session during attempt 1, and then reports the task as done:

- If no node has claimed the key since, the key is marked, and the report is called *late*.
- If node B has taken the key over with attempt 2, the report is *overtaken*. The key stays unmarked until B reports
  it. The task may have run twice, so the table records a `DoubleEffect`.
- If B has already reported attempt 2, the key is *already executed*. This is a `DoubleEffect` too.

Three commands mark keys:

- `EXECUTE_CLAIMED` reports keys with the attempt numbers of their claims.
- `EXECUTE` reports keys without attempt numbers.
- `CANCEL` marks keys that no node is running.

Both `EXECUTE` commands are answered with three lists of keys: late, already executed and overtaken.

A key is always marked before its claim is removed. Other threads read the claims and then the marks without a lock, and
must find one of the two.
"""

from __future__ import annotations

import enum
from collections.abc import Iterator, Sequence
from itertools import accumulate
from typing import Any, NamedTuple

import msgpack

from quorate.consensus.ledger.blocks import RESERVE_KEYS_MAX
from quorate.consensus.ledger.claim import ATTEMPT_MASK, FLAG_BITS, Claim
from quorate.consensus.ledger.claims import Claims
from quorate.consensus.ledger.commands import CommandRefused, Opcode, encode_ranges
from quorate.consensus.ledger.executed import Executed, Outcome
from quorate.consensus.ledger.packed.packed_rows import Row
from quorate.consensus.ledger.packed.sharded_bitmap import Keys, count, difference, from_keys, from_ranges, has, to_list
from quorate.consensus.ledger.sessions import Sessions
from quorate.consensus.ledger.table import Context

DOUBLE_EFFECTS_KEPT = 1000  # the newest are kept for operators, but all are counted
WINNERS_KEPT = 10_000  # see `_Winner`


class CancelKind(enum.IntEnum):
    """What `KeyService.cancel` did with one key.

    Attributes:
        CANCELLED: The key is cancelled, by this call or an earlier one.
        RUNNING: The key was not cancelled, because it is claimed or in doubt.
        TOO_LATE: The key had already been executed with another outcome.
    """

    CANCELLED = 0
    RUNNING = 1
    TOO_LATE = 2


class DoubleEffect(NamedTuple):
    """A possible double effect: a run was reported as executed after its key had been claimed again.

    Attributes:
        key: The affected key.
        session: The session that reported late.
        attempt: The attempt that it reported, or 0 for a run without a claim.
        by_session: The session that held or had marked the key by then, or 0 in a record from an older version.
        by_attempt: That session's attempt, or 0 in a record from an older version.
        at_ms: The time of the late report by the reporter's clock, in milliseconds since the Unix epoch.
    """

    key: int
    session: int
    attempt: int
    by_session: int = 0
    by_attempt: int = 0
    at_ms: int = 0


class _Winner(NamedTuple):
    """The attempt that marked a key, remembered in case an earlier attempt reports the same key afterward.

    Marking a key removes its claim. Without the winner, such a report would look like a harmless repeat.
    """

    attempt: int
    session: int


class Marks:
    """The table that applies marks. Any thread may use `double_effects` and `double_effect_count`."""

    name = "marks"
    version = 2  # version 1 did not record the other claim or the time of a double effect
    opcodes = (Opcode.EXECUTE, Opcode.EXECUTE_CLAIMED, Opcode.CANCEL)

    def __init__(self, sessions: Sessions, executed: Executed, claims: Claims) -> None:
        self._sessions = sessions
        self._executed = executed
        self._claims = claims
        self.double_effect_count = 0
        self._double_effects: dict[tuple[int, int, int], DoubleEffect] = {}  # by key, session, attempt
        self._winners: dict[int, _Winner] = {}  # by key

    def double_effects(self) -> list[DoubleEffect]:
        """Return the recorded double effects, oldest first."""
        return list(self._double_effects.values())

    def apply(self, command: list[Any], context: Context) -> Any:
        match command:
            case [Opcode.EXECUTE, int(session), str(outcome), ranges]:
                self._sessions.require_known(session)
                bounds = self._claims.parse_key_ranges(ranges, keys_max=RESERVE_KEYS_MAX)
                return self._execute(session, _outcome(outcome), bounds, context.time_ms)
            case [Opcode.EXECUTE_CLAIMED, int(session), str(outcome), pairs]:
                self._sessions.require_known(session)
                return self._execute_claimed(
                    session, _outcome(outcome), *self._claims.parse_key_pairs(pairs), context.time_ms
                )
            case [Opcode.CANCEL, ranges]:
                return self._cancel(self._claims.parse_key_ranges(ranges))
            case _:
                raise CommandRefused("malformed execute or cancel")

    def _execute(self, session: int, outcome: Outcome, bounds: list[int], time_ms: int) -> list[Any]:
        """Mark keys that come without an attempt number.

        `bounds` has the keys as ranges, `[start, stop, start, stop, ...]`. Marking whole ranges is faster than marking
        single keys.
        """
        is_late = not self._sessions.open(session)
        claims = self._claims.within(bounds)
        # A late report does not apply to the keys that other sessions have claimed.
        taken_over = [claim for claim in claims if claim.session != session] if is_late else []
        overtaken = [claim.key for claim in taken_over]
        keys = from_ranges(bounds)
        if overtaken:
            keys = difference(keys, from_keys(overtaken))
            claims = [claim for claim in claims if claim.session == session]
        already = self._executed.mark(keys, outcome)
        self._claims.remove_claims(claims)
        self._record_double_effects(
            [DoubleEffect(claim.key, session, 0, claim.session, claim.attempt, time_ms) for claim in taken_over]
        )
        late_keys = difference(keys, already) if is_late else {}
        return [encode_ranges(to_list(late_keys)), encode_ranges(to_list(already)), encode_ranges(overtaken)]

    def _execute_claimed(
        self, session: int, outcome: Outcome, keys: list[int], attempts: list[int], time_ms: int
    ) -> list[Any]:
        """Mark keys that ran under a claim.

        The key and the attempt number identify the claim, so `session` need not be the session that made it.
        """
        # `Claims` stores a batch of first attempts in a bitmap, and any other claim as a row of its own. The keys in
        # the bitmap can be marked together, which is faster.
        in_bitmap: Keys = {}
        if keys and attempts.count(1) == len(keys):  # the usual case: all are first attempts
            in_bitmap = self._claims.first_claims(session, keys)
        if in_bitmap:
            others = [key for key in keys if not has(in_bitmap, key)] if count(in_bitmap) < len(keys) else []
            answer = self._execute_singly(session, outcome, others, [1] * len(others), time_ms)
            self._executed.mark(in_bitmap, outcome)
            self._claims.remove_first_claims(session, in_bitmap)
            return answer
        return self._execute_singly(session, outcome, keys, attempts, time_ms)

    def _execute_singly(
        self, session: int, outcome: Outcome, keys: list[int], attempts: list[int], time_ms: int
    ) -> list[Any]:
        """Mark claimed keys one by one. This handles every claim that is not stored in a bitmap."""
        if not keys:
            return [[], [], []]
        is_session_closed = not self._sessions.open(session)
        accepted: list[tuple[int, Row]] = []  # each key with its claim, packed into two integers
        unclaimed: list[int] = []
        late: list[int] = []
        already: list[int] = []
        overtaken: list[int] = []
        doubles: list[DoubleEffect] = []
        executed = self._executed.among(keys)
        for key, attempt, row in zip(keys, attempts, self._claims.rows(keys), strict=True):
            if key in executed:
                already.append(key)
                winner = self._winners.get(key)
                if winner is not None and winner.attempt != attempt:
                    doubles.append(DoubleEffect(key, session, attempt, winner.session, winner.attempt, time_ms))
                continue
            if row is None:  # the key has no claim
                unclaimed.append(key)
                if is_session_closed:
                    late.append(key)
                continue
            packed_attempt, packed_session = row  # `claim.py` describes the layout
            latest_attempt = packed_attempt & ATTEMPT_MASK
            holder = packed_session >> FLAG_BITS
            if attempt > latest_attempt:
                raise CommandRefused(f"attempt {attempt} of key {key} was never given out")
            if attempt < latest_attempt:
                overtaken.append(key)
                doubles.append(DoubleEffect(key, session, attempt, holder, latest_attempt, time_ms))
                continue
            accepted.append((key, row))
            if is_session_closed or (holder != session and not self._sessions.open(holder)):
                late.append(key)
        newly_marked = encode_ranges([*unclaimed, *(key for key, _ in accepted)])
        # Encoded ranges alternate gaps and lengths, so their running sums are the bounds of the ranges.
        self._executed.mark(from_ranges(list(accumulate(newly_marked))), outcome)
        # Of the removed claims, `remove_rows` returns those with a flag. Two flags mean that an earlier attempt may
        # still report: `disturbed` (the key was taken over) and `resolved` (an operator chose to run the task again).
        flagged_claims = self._claims.remove_rows(accepted)
        self._remember_winners([claim for claim in flagged_claims if claim.disturbed or claim.resolved])
        self._record_double_effects(doubles)
        return [encode_ranges(late), encode_ranges(already), encode_ranges(overtaken)]

    def _cancel(self, bounds: list[int]) -> list[int]:
        """Cancel the keys, except those that are executed, claimed or in doubt.

        Return a flat list with two numbers per key: its `CancelKind`, and the session that has claimed it or 0.
        """
        keys = to_list(from_ranges(bounds))
        claims = {claim.key: claim for claim in self._claims.within(bounds)}
        answers: list[int] = []
        cancelled: list[int] = []
        for key in keys:
            claim = claims.get(key)
            if key in self._executed:
                was_cancelled = self._executed.outcome(key) is Outcome.CANCELLED
                answers += (CancelKind.CANCELLED if was_cancelled else CancelKind.TOO_LATE, 0)
            elif claim is not None and claim.standing():  # held or in doubt
                answers += (CancelKind.RUNNING, claim.session)
            else:
                cancelled.append(key)
                answers += (CancelKind.CANCELLED, 0)
        self._executed.mark(from_ranges(list(accumulate(encode_ranges(cancelled)))), Outcome.CANCELLED)
        self._claims.remove_claims([claims[key] for key in cancelled if key in claims])
        return answers

    def _record_double_effects(self, doubles: list[DoubleEffect]) -> None:
        for double in doubles:
            report = (double.key, double.session, double.attempt)
            if report not in self._double_effects:  # a repeated call counts once
                self.double_effect_count += 1
                self._double_effects[report] = double
        while len(self._double_effects) > DOUBLE_EFFECTS_KEPT:
            del self._double_effects[next(iter(self._double_effects))]

    def _remember_winners(self, winners: list[Claim]) -> None:
        for winner in winners:
            self._winners[winner.key] = _Winner(winner.attempt, winner.session)
        while len(self._winners) > WINNERS_KEPT:
            del self._winners[next(iter(self._winners))]  # the oldest

    def freeze(self) -> Iterator[bytes]:
        """Serialize the state for a snapshot."""
        winners = [[key, *winner] for key, winner in self._winners.items()]
        return iter([bytes(msgpack.packb([self.double_effect_count, self.double_effects(), winners]))])

    def load(self, pieces: Sequence[bytes], version: int) -> None:
        [piece] = pieces
        self.double_effect_count, doubles, winners = msgpack.unpackb(piece)
        # Each winner is `[key, attempt, session]`. Older snapshots omit the session, which then becomes 0.
        self._winners = {key: _Winner(attempt, *(session or [0])) for key, attempt, *session in winners}
        self._double_effects = {tuple(each[:3]): DoubleEffect(*each) for each in doubles}


def _outcome(name: str) -> Outcome:
    try:
        return Outcome(name)
    except ValueError:
        raise CommandRefused(f"outcome {name[:40]!r}: use one of {', '.join(Outcome)}") from None
