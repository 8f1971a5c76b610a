"""The table of sessions, which also ensures that each Raft log entry takes effect at most once.

The table solves three problems.

**A node can die while it holds claims**. Claims therefore belong to a numbered *session*, which is open until a
`CLOSE_SESSION` command, or until its node opens the next one. A closed session stays in the table, where operators can
see it, until it has no claims left.

**A log entry can be proposed twice**, if the sender did not get its result. Each entry carries `proposer`, the random
ID of the sending process, and a sequence number, `seq`. For each node, the table keeps an `Incarnation`: a record of
its current process, with the results (*answers*) of recent entries. A duplicate entry only gets the stored answers.

**An entry can arrive after its node has restarted.** Only entries of the current process take effect. A process becomes
the current one with `OPEN_SESSION`, so it must send nothing else until its first session is open. That command can
arrive late too, and a list of all earlier processes would grow forever. The command therefore carries a *nonce*, which
counts the node's sessions. If the node last used nonce 4, only 5 is accepted, and a late command with 4 has no effect.
A process that read an outdated `next_nonce` from its replica tries again with the newer one.

The session of a guest (`guest_ledger.py`) has no incarnation, because a guest proposes nothing itself.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

import msgpack

from quorate.consensus.ledger.commands import CommandRefused, Opcode, Origin, SessionClosed

NODE_CHARACTERS_MAX = 255
# While a process waits for one slow entry, the answers to all of its later entries stay stored too. These limits, per
# process, cover about 30 s of heavy load. Beyond them, the oldest answers are dropped.
STORED_ANSWERS_MAX = 16_384
STORED_BYTES_MAX = 8 << 20


@dataclass(slots=True, kw_only=True)
class Session:
    """One session, which the leader closes if the node stops renewing it.

    `renewals` is a count instead of a time, because the leader measures expiry on its own clock. `claims` counts the
    claims that the session holds, including those that await an operator's decision. `claims_at_close` is that count
    when the session was closed. It is not replicated: after a snapshot is loaded, it is the count in the snapshot.
    """

    node: str
    nonce: int
    open: bool = True
    renewals: int = 0
    claims: int = 0
    claims_at_close: int = field(default=0, compare=False)

    @property
    def is_guest(self) -> bool:
        return not self.nonce  # a node's nonces start at 1


@dataclass(slots=True)
class Incarnation:
    """The current process of a node, with the node's latest `nonce` and `session`.

    `answers` maps the `seq` of an entry to the encoded answers to its commands. Entries below `answered_below` are too
    old to be applied, and their answers are discarded. The process raises that bound as it receives its answers.
    """

    node: str
    nonce: int
    session: int
    proposer: int
    answered_below: int
    answers: dict[int, bytes] = field(default_factory=dict)
    answer_bytes: int = field(init=False)

    def __post_init__(self) -> None:
        self.answer_bytes = sum(map(len, self.answers.values()))

    def keep(self, seq: int, answers: bytes, answered_below: int) -> None:
        """Store the answers of entry `seq`, and discard those below `answered_below` or beyond the limits."""
        self.answers[seq] = answers
        self.answer_bytes += len(answers)
        # Iterate over whichever is shorter: the stored answers, or the sequence numbers that are no longer needed.
        if answered_below - self.answered_below > len(self.answers):
            self._forget([known for known in self.answers if known < answered_below])
        else:
            self._forget(range(self.answered_below, answered_below))
        self.answered_below = max(self.answered_below, answered_below)
        while len(self.answers) > STORED_ANSWERS_MAX or self.answer_bytes > STORED_BYTES_MAX:
            if self.answered_below not in self.answers:
                self.answered_below = min(self.answers)
            self._forget([self.answered_below])
            self.answered_below += 1

    def _forget(self, seqs: Iterable[int]) -> None:
        for seq in seqs:
            self.answer_bytes -= len(self.answers.pop(seq, b""))


class Sessions:
    """The sessions by number, and the incarnations. Any thread may use `open`, `items` and `next_session`."""

    name = "sessions"
    version = 1
    opcodes = (Opcode.OPEN_SESSION, Opcode.RENEW, Opcode.CLOSE_SESSION)

    def __init__(self) -> None:
        self.next_session = 1
        self._sessions: dict[int, Session] = {}
        self._incarnations: dict[str, Incarnation] = {}
        self._by_proposer: dict[int, Incarnation] = {}

    def open(self, number: int) -> bool:
        """Return whether this session is open."""
        session = self._sessions.get(number)
        return session is not None and session.open

    def items(self) -> list[tuple[int, Session]]:
        """Return the open sessions, and the closed sessions that still have claims."""
        return list(self._sessions.items())

    def closed_with_claims(self) -> list[int]:
        return [number for number, session in self.items() if not session.open]

    def next_nonce(self, node: str) -> int:
        """Return the nonce that this node's next `OPEN_SESSION` must have."""
        incarnation = self._incarnations.get(node)
        return 1 if incarnation is None else incarnation.nonce + 1

    def has_open_session(self, node: str) -> bool:
        incarnation = self._incarnations.get(node)
        return incarnation is not None and self.open(incarnation.session)

    def incarnation_of(self, proposer: int) -> Incarnation | None:
        return self._by_proposer.get(proposer)

    def admit(self, proposer: int, seq: int, commands: list[Any]) -> Incarnation | None:
        """Make a new process its node's current one, if its `commands` include a valid `OPEN_SESSION`.

        Return its incarnation, or None if it is not admitted. The caller applies the commands afterward.
        """
        for command in commands:
            match command:
                case [Opcode.OPEN_SESSION, str(node), int(nonce)] if self._may_open(node, nonce):
                    # Start with the nonce and session of the previous process. Applying the command then advances the
                    # nonce and closes that session.
                    incarnation = Incarnation(
                        node=node, nonce=nonce - 1, session=0, proposer=proposer, answered_below=seq
                    )
                    previous = self._incarnations.get(node)
                    if previous is not None:
                        incarnation.session = previous.session
                        del self._by_proposer[previous.proposer]
                    self._incarnations[node] = self._by_proposer[proposer] = incarnation
                    return incarnation
        return None

    def require_open(self, number: int) -> None:
        if not self.open(number):
            self.require_known(number)
            raise SessionClosed(number)

    def require_known(self, number: int) -> None:
        """Refuse a session number that was never issued. 0 is allowed, for calls from a node without a session."""
        if not 0 <= number < self.next_session:
            raise CommandRefused(f"session {number} was never opened")

    def open_guest(self, name: str) -> int:
        """Open a session for a guest, and return its number."""
        return self._add(Session(node=name, nonce=0))

    def renew(self, number: int) -> bool:
        """Renew a session's lease, and return whether it is open."""
        if is_open := self.open(number):
            self._sessions[number].renewals += 1
        return is_open

    def count_claims(self, number: int, change: int) -> None:
        """Add `change` to a session's count of claims, and drop a closed session that has none left."""
        session = self._sessions[number]
        session.claims += change
        if not session.open and not session.claims:
            del self._sessions[number]

    def apply(self, command: list[Any], context: Origin) -> Any:
        match command:
            case [Opcode.OPEN_SESSION, str(node), int(nonce)]:
                return self._open(node, nonce, context.proposer)
            case [Opcode.RENEW, int(number)]:
                self.require_open(number)
                self.renew(number)
                return self._sessions[number].renewals
            case [Opcode.CLOSE_SESSION, int(number), int(renewals)]:  # from the leader, for an expired lease
                self.require_known(number)
                has_expired = self.open(number) and self._sessions[number].renewals == renewals
                if has_expired:  # otherwise it is closed, or was renewed after the leader proposed this
                    self._close(number)
                return has_expired
            case [Opcode.CLOSE_SESSION, int(number)]:
                self.require_known(number)
                self._close(number)
                return None
            case _:
                raise CommandRefused("malformed session command")

    def _may_open(self, node: str, nonce: int) -> bool:
        return 0 < len(node) <= NODE_CHARACTERS_MAX and nonce == self.next_nonce(node)

    def _open(self, node: str, nonce: int, proposer: int) -> int:
        """Close the node's previous session, open the next one, and return its number."""
        incarnation = self._by_proposer[proposer]
        if node != incarnation.node:
            raise CommandRefused(f"this process speaks for {incarnation.node}, not for {node[:NODE_CHARACTERS_MAX]}")
        if nonce == incarnation.nonce and self.open(incarnation.session):
            return incarnation.session  # a repeated request gets the same session
        if nonce != incarnation.nonce + 1:
            raise CommandRefused(f"nonce {nonce} of {node}: the next is {incarnation.nonce + 1}")
        self._close(incarnation.session)
        incarnation.nonce, incarnation.session = nonce, self._add(Session(node=node, nonce=nonce))
        return incarnation.session

    def _add(self, session: Session) -> int:
        number = self.next_session
        self.next_session += 1
        self._sessions[number] = session
        return number

    def _close(self, number: int) -> None:
        session = self._sessions.get(number)
        if session is not None and session.open:
            session.claims_at_close = session.claims
            session.open = False
            if not session.claims:
                del self._sessions[number]

    def freeze(self) -> Iterator[bytes]:
        """Capture the state for a snapshot: one piece for the sessions, and one for each incarnation."""
        sessions = [
            [number, each.node, each.nonce, each.open, each.renewals, each.claims]
            for number, each in self._sessions.items()
        ]
        incarnations = [
            [each.node, each.nonce, each.session, each.proposer, each.answered_below, dict(each.answers)]
            for each in self._incarnations.values()
        ]
        return map(_pack, [[self.next_session, sessions], *incarnations])

    def load(self, pieces: Sequence[bytes], version: int) -> None:
        (next_session, sessions), *incarnations = (
            msgpack.unpackb(piece, strict_map_key=False, use_list=True) for piece in pieces
        )
        self._incarnations = {node: Incarnation(node, *fields) for node, *fields in incarnations}
        self._by_proposer = {incarnation.proposer: incarnation for incarnation in self._incarnations.values()}
        self._sessions = {
            number: Session(
                node=node,
                nonce=nonce,
                open=is_open,
                renewals=renewals,
                claims=claims,
                claims_at_close=0 if is_open else claims,
            )
            for number, node, nonce, is_open, renewals, claims in sessions
        }
        self.next_session = next_session


def _pack(value: Any) -> bytes:
    return bytes(msgpack.packb(value))
