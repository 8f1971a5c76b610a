"""The replicated state machine, which applies Raft log entries to the ledger. It uses no clock, randomness or I/O.

The ledger is divided into *tables*, each of which owns a part of the state and the commands that change it. A log entry
is a batch of commands. The machine passes each command to its table and collects the answers. An unknown, malformed or
invalid command is refused and changes nothing.

A process that gets no answer proposes its entry again, so the log may contain an entry twice. Each entry therefore
names the process that proposed it (`proposer`) and has a sequence number (`seq`). The sessions table keeps a record,
the *incarnation*, for the current process of each node, with the answers to its recent entries. A duplicate gets those
answers and has no second effect. An entry is ignored if its answers have already been discarded, or if its proposer is
not the current process of a node.

A rolling hash covers the term, bytes and answers of every entry, so two nodes have equal hashes only if they applied
the same entries with the same results.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NamedTuple

import msgpack

from quorate.consensus.ledger.bindings import Bindings
from quorate.consensus.ledger.blocks import Blocks, Skips
from quorate.consensus.ledger.claims import Claims
from quorate.consensus.ledger.commands import FIRST_FOREIGN_OPCODE, CommandRefused, Entry, Opcode, decode_entry
from quorate.consensus.ledger.executed import Executed
from quorate.consensus.ledger.marks import Marks
from quorate.consensus.ledger.members import Members
from quorate.consensus.ledger.refusals import pack_answers, refused, unpack_answers
from quorate.consensus.ledger.sessions import Sessions
from quorate.consensus.ledger.shares import Shares
from quorate.consensus.ledger.table import Context, Table

FORMAT_VERSION = 2
HASH_BYTES = 16
HEAD, END = "ledger", "end"  # the names of a snapshot's first and last sections


class Applied(NamedTuple):
    """The result of applying one entry.

    `answers` has one item per command, either plain data or a refusal. It is `None` if the entry was ignored, because
    its answers have been discarded or its proposer is not the current process of a node.
    """

    proposer: int
    seq: int
    answers: list[Any] | None


class LedgerMachine:
    """The ledger's tables and the hash of their history.

    One thread applies, freezes and loads. Other threads may read `hash`, and use the members that each table documents
    as thread-safe.
    """

    def __init__(self, tables: Sequence[Table] = ()) -> None:
        self.sessions = Sessions()
        self.blocks = Blocks(self.sessions)
        self.skips = Skips(self.blocks)
        self.executed = Executed()
        self.claims = Claims(self.sessions, self.blocks, self.executed)
        self.marks = Marks(self.sessions, self.executed, self.claims)
        self.bindings = Bindings(self.blocks, self.executed)
        self.members = Members()
        self.shares = Shares(self.sessions)
        self.hash = bytes(HASH_BYTES)
        built_in: list[Table] = [
            self.sessions,
            self.blocks,
            self.executed,
            self.claims,
            self.marks,
            self.bindings,
            self.members,
            self.shares,
            self.skips,
        ]
        _check_custom_tables(built_in, tables)
        self._tables = {table.name: table for table in (*built_in, *tables)}
        self._by_opcode = {opcode: table for table in self._tables.values() for opcode in table.opcodes}
        self._tables_with_protocol_min: list[Any] = [
            table for table in self._tables.values() if hasattr(table, "protocol_min")
        ]

    @property
    def protocol_min(self) -> int:
        """The oldest version of the peer protocol that the tables allow, or 0 if they allow any."""
        return max([table.protocol_min for table in self._tables_with_protocol_min], default=0)

    def apply(self, data: bytes, term: int) -> Applied:
        """Apply one entry. A malformed entry changes only the hash, on every node. Only `NewerEntry` is raised."""
        try:
            entry = decode_entry(data)
        except ValueError:
            entry = Entry(proposer=0, seq=0, answered_below=0, time_ms=0, commands=[])
        answers, packed = self._answers(entry)
        self._extend_hash(data, term, _without_messages(answers, packed))
        return Applied(entry.proposer, entry.seq, answers)

    def is_duplicate(self, proposer: int, seq: int) -> bool:
        """Return whether this entry has been applied or is too old to be, so that it can have no further effect."""
        incarnation = self.sessions.incarnation_of(proposer)
        return incarnation is not None and (seq in incarnation.answers or seq < incarnation.answered_below)

    def stored_answers(self, proposer: int) -> dict[int, list[Any]]:
        """Return a proposer's stored answers by sequence number.

        A node that installs a snapshot never applies the entries in it, so it answers its pending calls from these.
        """
        incarnation = self.sessions.incarnation_of(proposer)
        return (
            {} if incarnation is None else {seq: unpack_answers(packed) for seq, packed in incarnation.answers.items()}
        )

    def freeze(self) -> Iterator[tuple[str, bytes]]:
        """Capture the state and return its sections. Any thread may iterate over them while entries are applied."""
        tables = {name: table for name, table in self._tables.items() if not getattr(table, "is_unused", False)}
        versions = {name: getattr(table, "snapshot_version", table.version) for name, table in tables.items()}
        head = bytes(msgpack.packb([FORMAT_VERSION, self.hash, versions]))
        return _sections(head, [(name, table.freeze()) for name, table in tables.items()])

    def load(self, sections: Iterable[tuple[str, bytes]]) -> None:
        """Replace the state with a snapshot's. After a `ValueError`, the machine is unusable."""
        pieces: dict[str, list[bytes]] = {HEAD: [], END: [], **{name: [] for name in self._tables}}
        for section, data in sections:
            name = section.partition(".")[0]
            if name not in pieces:
                raise ValueError(f"the snapshot has a table {name!r} that this node does not know: upgrade this node")
            pieces[name].append(data)
        state_hash, versions = self._check_head(pieces)
        for name, table in self._tables.items():
            try:
                table.load(pieces[name], versions.get(name, 0))
            except ValueError:
                raise
            except Exception as error:  # decoding unexpected bytes can raise almost anything
                raise ValueError(f"table {name!r} of the snapshot cannot be read: {error!r}") from error
        self.hash = state_hash

    def _check_head(self, pieces: dict[str, list[bytes]]) -> tuple[bytes, dict[str, int]]:
        """Verify that a snapshot is complete and not too new. Return its state hash and its table versions."""
        if len(pieces[HEAD]) != 1 or len(pieces[END]) != 1:
            raise ValueError("the snapshot is incomplete: its header or end marker is missing")
        version, state_hash, versions = msgpack.unpackb(pieces[HEAD][0])
        if version != FORMAT_VERSION:
            raise ValueError(f"the snapshot has format {version}, but this node supports format {FORMAT_VERSION}")
        for name, table_version in versions.items():
            known = self._tables[name].version if name in self._tables else 0
            if table_version > known:
                raise ValueError(
                    f"the snapshot has version {table_version} of table {name!r}, but this node supports only "
                    f"{known}: upgrade this node"
                )
        if msgpack.unpackb(pieces[END][0]) != {name: len(pieces[name]) for name in versions}:
            raise ValueError("the snapshot is incomplete: sections are missing")
        return bytes(state_hash), versions

    def _answers(self, entry: Entry) -> tuple[list[Any] | None, bytes]:
        """Apply an entry's commands unless it is a repeat or is ignored. Return its answers, plain and packed."""
        incarnation = self.sessions.incarnation_of(entry.proposer)
        if incarnation is None:
            # An unknown process is admitted only if this entry opens a session for it.
            incarnation = self.sessions.admit(entry.proposer, entry.seq, entry.commands)
        if incarnation is not None and entry.seq in incarnation.answers:
            packed = incarnation.answers[entry.seq]
            return unpack_answers(packed), packed
        if incarnation is None or entry.seq < incarnation.answered_below:
            return None, b""
        context = Context(
            proposer=entry.proposer,
            time_ms=entry.time_ms,
            sessions=self.sessions,
            blocks=self.blocks,
            executed=self.executed,
            machine=self._command,
        )
        answers = [self._command(command, context) for command in entry.commands]
        packed = pack_answers(answers)
        incarnation.keep(entry.seq, packed, entry.answered_below)
        return answers, packed

    def _command(self, command: Any, context: Context) -> Any:
        """Pass a command to its table, and return the answer or a refusal."""
        match command:
            case [Opcode.BARRIER]:
                return None
            case [int(opcode), *_] if opcode in self._by_opcode:
                try:
                    return self._by_opcode[opcode].apply(command, context)
                except CommandRefused as reason:
                    return refused(reason)
            case [int(opcode), *_]:
                return refused(CommandRefused(f"unknown command {opcode}: this node's version is too old"))
            case _:
                return refused(CommandRefused("malformed command"))

    def _extend_hash(self, data: bytes, term: int, answers: bytes) -> None:
        hashed = hashlib.blake2b(self.hash, digest_size=HASH_BYTES)
        hashed.update(term.to_bytes(8, "big") + len(data).to_bytes(8, "big"))
        hashed.update(data)
        hashed.update(answers)
        self.hash = hashed.digest()


def _without_messages(answers: list[Any] | None, packed: bytes) -> bytes:
    """Return the answers for the hash, without the messages of refusals, which may differ between versions."""
    # An answer is a dict only if it is a refusal.
    if answers is None or not any(isinstance(answer, dict) for answer in answers):
        return packed
    return bytes(msgpack.packb(["refused" if isinstance(answer, dict) else [answer] for answer in answers]))


def _sections(head: bytes, tables: list[tuple[str, Iterator[bytes]]]) -> Iterator[tuple[str, bytes]]:
    """Yield a snapshot's named sections: the head, each table's pieces, and the number of pieces per table."""
    yield HEAD, head
    counts: dict[str, int] = {}
    for name, pieces in tables:
        counts[name] = 0
        for piece in pieces:
            yield f"{name}.{counts[name]}", piece
            counts[name] += 1
    yield END, bytes(msgpack.packb(counts))


def _check_custom_tables(built_in: list[Table], tables: Sequence[Table]) -> None:
    names = {HEAD, END, *(table.name for table in built_in)}
    opcodes: set[int] = set()
    for table in tables:
        if table.name in names or "." in table.name:
            raise ValueError(f"table {table.name!r}: the name is taken or contains a dot; choose another name")
        if min(table.opcodes, default=FIRST_FOREIGN_OPCODE) < FIRST_FOREIGN_OPCODE:
            raise ValueError(f"table {table.name!r}: opcodes below {FIRST_FOREIGN_OPCODE} are reserved for the ledger")
        if opcodes & set(table.opcodes):
            raise ValueError(f"table {table.name!r}: another table has one of its opcodes")
        names.add(table.name)
        opcodes |= set(table.opcodes)
