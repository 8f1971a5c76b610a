"""A real ledger with the table of workers, to which tests apply commands directly."""

from __future__ import annotations

from itertools import count

from quorate.cluster.node.members import workers_table
from quorate.cluster.node.members.workers_table import WorkersTable
from quorate.consensus import operations
from quorate.consensus.ledger.commands import Entry, Opcode, encode_entry
from quorate.consensus.ledger.machine import LedgerMachine

DIGEST, SEAL = b"d" * 16, b"s" * 32


class WorkerLedger:
    def __init__(self):
        self.table, self.now_ms, self._numbers = WorkersTable(), 1_800_000_000_000, count(1)
        self.machine = LedgerMachine([self.table])
        self.machine.blocks.next_key = 1000
        self.apply([Opcode.OPEN_SESSION, "host", 1])

    def apply(self, command):
        """Return the command's answer, or the text of its refusal."""
        [answer] = self.machine.apply(encode_entry(Entry(1, next(self._numbers), 0, self.now_ms, [command])), 1).answers
        return answer["refused"] if isinstance(answer, dict) else answer

    def declare(self, digest=DIGEST, names=b"names", data=b"data"):
        for command in workers_table.declare(digest, names, data):
            assert self.apply(command) is None

    def attach(self, epoch=1, identity=b"a", digest=DIGEST, seal=SEAL, name="worker"):
        return self.apply(workers_table.attach(identity, epoch, name, digest, seal))

    def act(self, session, epoch, operation):
        return self.apply([*workers_table.acting_as(session, epoch), operation.command(session)])

    def claim(self, session, *keys, epoch=1):
        return self.act(session, epoch, operations.claim([(key, 0) for key in keys]))

    def close(self, session):
        self.apply(operations.close_session(session).command(1))

    def claims_among(self, keys):
        return [claim for claim in self.machine.claims.all() if claim.key in keys]

    def claims_of(self, session):
        return [claim for claim in self.machine.claims.all() if claim.session == session]
