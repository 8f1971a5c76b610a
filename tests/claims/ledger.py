"""The ledger of the task lifecycle simulation: one real `LedgerMachine` without Raft, applying entries as they arrive.

An entry may arrive late, twice or never. The machine answers a duplicate from its stored answers.
"""

from __future__ import annotations

from collections import Counter
from typing import Any, TypeVar

from quorate.cluster.engine.tables.cancels import CancelsTable
from quorate.consensus.ledger.commands import Entry, Opcode, encode_entry
from quorate.consensus.ledger.machine import LedgerMachine
from quorate.consensus.operations import ClaimAnswer, ExecuteAnswer, Operation
from tests.claims.checkers import Violation

Answer = TypeVar("Answer")
CLOSED = "is closed"


class SessionClosed(Exception):
    pass


class StaleProposer(Exception):
    """The proposer is an earlier process of its node, so the entry has no effect."""


class Ledger:
    def __init__(self, keys: int) -> None:
        self.cancels = CancelsTable()
        self.machine = LedgerMachine([self.cancels])
        self.machine.blocks.next_key = keys + 1
        self.fresh_marks: Counter[int] = Counter()
        self.covered: Counter[str] = Counter()  # counts of each kind of answer
        self.entries = 0
        self._seqs: Counter[int] = Counter()
        self._leader = self.new_proposer()
        self.open(self._leader, "leader")

    def new_proposer(self) -> int:
        self.entries += 1
        return 1000 + self.entries

    def open(self, proposer: int, node: str) -> int:
        nonce = self.machine.sessions.next_nonce(node)
        session: int = self._apply(self.entry(proposer, [Opcode.OPEN_SESSION, node, nonce]))
        return session

    def renew(self, proposer: int, session: int) -> None:
        self._apply(self.entry(proposer, [Opcode.RENEW, session]))

    def close(self, session: int) -> None:
        self._apply(self.entry(self._leader, [Opcode.CLOSE_SESSION, session]))

    def decide(self, operation: Operation[Answer]) -> Answer:
        """Apply an operation as the leader and return its answer."""
        return operation.read(self._apply(self.entry(self._leader, operation.command(0))))

    def order(self, command: list[Any]) -> Any:
        """Apply a raw command as the leader, for tables that `cluster` adds to the ledger."""
        return self._apply(self.entry(self._leader, command))

    def entry(self, proposer: int, command: list[Any]) -> bytes:
        self.entries += 1
        self._seqs[proposer] += 1
        return encode_entry(Entry(proposer, self._seqs[proposer], 0, 0, [command]))

    def arrive(self, entry: bytes, operation: Operation[Answer], keys: list[int], *, again: bool) -> Answer:
        """Apply a node's entry. `again` marks a duplicate. Raises `SessionClosed` or `StaleProposer`."""
        answer = operation.read(self._apply(entry))
        if not again and isinstance(answer, list):
            for key, each in zip(keys, answer, strict=False):
                self._count(each)
                if each in (ExecuteAnswer.NEW, ExecuteAnswer.LATE):
                    self.fresh_marks[key] += 1
                    if self.fresh_marks[key] > 1:
                        raise Violation(f"key {key} was marked anew a second time")
        return answer

    def _count(self, answer: object) -> None:
        if isinstance(answer, ClaimAnswer):
            self.covered[f"claim {answer.kind.name}"] += 1
        elif isinstance(answer, ExecuteAnswer):
            self.covered[f"execute {answer.name}"] += 1
        elif isinstance(answer, bool):
            self.covered["fail or release " + ("own" if answer else "not own")] += 1
        else:
            self.covered["in doubt"] += 1

    def _apply(self, entry: bytes) -> Any:
        answers = self.machine.apply(entry, 1).answers
        if answers is None:
            raise StaleProposer
        [answer] = answers
        if isinstance(answer, dict):
            if CLOSED in answer["refused"]:
                raise SessionClosed
            raise Violation(f"the ledger refused: {answer['refused']}")
        return answer
