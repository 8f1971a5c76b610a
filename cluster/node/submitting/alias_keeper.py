"""Assigns aliases and looks them up. `aliases.py` has the table and its rules.

A submit normally waits until its alias is in the ledger. That would be much of the cost of a Celery task, so a voter
*gathers* the aliases of Celery tasks, and offers them to the ledger together. A lookup therefore first asks the voters
whether they have gathered the alias. If a voter dies before it has stored them, `alias_repair.py` does.
"""

from __future__ import annotations

import logging
import queue
import secrets
import threading
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

import msgpack

from quorate.cluster.clocks import next_item, seconds_left
from quorate.cluster.node.submitting.aliases import (
    AliasRow,
    AliasTable,
    Change,
    alias_commands,
    change_commands,
    to_assign,
    to_offer,
)
from quorate.cluster.node.submitting.confirmed_store import why_ledger_failed
from quorate.cluster.watched_thread import Failed, OnDemandThread
from quorate.consensus import ConsensusError, KeyService

GATHER_S = 0.2
GATHERED_MAX = 10_000  # beyond this, a submit waits for the ledger
OFFER_S = 2.0  # the timeout of one attempt to store the gathered aliases
REPLY_S = 1.0  # a voter that has not replied by then has had the time to store its aliases
MAGIC = b"\xc1A"  # no msgpack value starts like this, which tells these from the other messages between nodes

_log = logging.getLogger(__name__)


class AliasKeeper:
    """This node's access to the aliases. Thread-safe.

    Args:
        address: This node's address in the Raft group.
        ledger: This node's access to the ledger.
        table: Its replica of the aliases.
        failed: Receives the exception that kills the thread.
    """

    def __init__(self, address: str, ledger: KeyService, table: AliasTable, failed: Failed) -> None:
        self._address = address
        self._ledger = ledger
        self._table = table
        self._lock = threading.Lock()
        self._gathered: dict[str, AliasRow] = {}  # a row stays until the ledger has it
        self._replies: dict[int, queue.SimpleQueue[tuple[str, AliasRow]]] = {}  # by the number of each open question
        self._thread = OnDemandThread("aliases", self._offer_soon, failed)

    def start(self) -> None:
        """Start answering other nodes. Messages about anything else still go to the receiver that was set before."""
        previous_receiver = self._ledger.on_message

        def receive(peer: str, data: bytes) -> None:
            if data.startswith(MAGIC):
                self._receive(peer, data)
            elif previous_receiver is not None:
                previous_receiver(peer, data)

        self._ledger.on_message = receive

    def stop(self) -> None:
        """Store the gathered aliases, and gather no more."""
        with self._lock:
            self._thread.stopping.set()
        self._thread.stop()
        if why := self._offer_gathered():
            _log.warning("aliases_not_stored count=%d why=%s", len(self._gathered), why)

    @property
    def counters(self) -> dict[str, int]:
        return {"aliases": len(self._table)}

    def assign(self, rows: Sequence[AliasRow], deadline: float, *, may_gather: bool = False) -> str:
        """Assign the aliases of stored tasks. Return why that failed, or ""."""
        if not rows or (may_gather and self._gather(rows)):
            return ""
        now_ms = int(time.time() * 1000)
        commands = alias_commands([to_assign(row, self._known(row.alias), now_ms) for row in rows])
        if self._table.changes.is_unused:
            commands.append(self._table.changes.first_command())
        return self._propose(commands, max(0.1, deadline - time.monotonic()))

    def release(self, rows: Sequence[AliasRow], deadline: float) -> None:
        """Stop keeping aliases for these dead tasks, which were discarded. After a failure, they expire as usual."""
        if rows:
            self._propose(change_commands(Change.RELEASE, rows), max(0.1, deadline - time.monotonic()))

    def key_of(self, alias: str, timeout_s: float) -> int:
        """Return the key of the latest task that any node has accepted with this alias, or 0. Raises `TimeoutError`."""
        deadline = time.monotonic() + timeout_s
        if self._table.changes.is_unused:
            self._ledger.barrier(timeout_s=timeout_s)
            if self._table.changes.is_unused:  # so no voter gathers
                return self._table.key_of(alias)
        # In this order, because a row moves from a voter to the ledger.
        gathered = [self._known(alias), *self._ask_voters(alias, min(REPLY_S, timeout_s / 2))]
        self._ledger.barrier(timeout_s=seconds_left(deadline))
        return max(self._table.row_of(alias), *gathered, key=lambda row: row.due_ms).key

    def _known(self, alias: str) -> AliasRow:
        """Return the latest row that this node knows for an alias."""
        gathered, stored = self._gathered.get(alias), self._table.row_of(alias)
        return gathered if gathered is not None and gathered.due_ms > stored.due_ms else stored

    def _gather(self, rows: Sequence[AliasRow]) -> bool:
        """Return whether the rows will be offered soon. Non-voting nodes do not gather, as they cannot ask each other."""
        if self._table.changes.is_unused or self._address not in self._ledger.members():
            return False
        with self._lock:
            if self._thread.stopping.is_set() or len(self._gathered) + len(rows) > GATHERED_MAX:
                return False
            for row in rows:
                if (known := self._known(row.alias)).key != row.key:
                    self._gathered[row.alias] = to_offer(row, known)
        self._thread.start()
        return True

    def _offer_soon(self) -> None:
        while self._gathered and not self._thread.stopping.wait(GATHER_S):
            self._offer_gathered()

    def _offer_gathered(self) -> str:
        with self._lock:
            rows = list(self._gathered.values())
        if why := self._propose(change_commands(Change.OFFER, rows), OFFER_S):
            return why
        with self._lock:
            for row in rows:
                if self._gathered.get(row.alias) is row:
                    del self._gathered[row.alias]
        return ""

    def _propose(self, commands: Sequence[list[Any]], timeout_s: float) -> str:
        try:
            with self._ledger.batched():
                futures = [self._ledger.command_future(command, timeout_s=timeout_s) for command in commands]
            for future in futures:
                future.result(timeout_s)
        except (ConsensusError, TimeoutError) as error:
            return why_ledger_failed(self._ledger, error)
        return ""

    def _ask_voters(self, alias: str, wait_s: float) -> list[AliasRow]:
        """Return the other voters' rows for an alias. An unreachable voter is awaited until its session is closed."""
        deadline, number, rows = time.monotonic() + wait_s, secrets.randbits(60), []
        awaited = set(self._ledger.members()) - {self._address}
        if away := self._ledger.away():
            awaited -= set(away) - {each.node for each in self._ledger.sessions() if each.open and not each.is_guest}
        inbox = self._replies[number] = queue.SimpleQueue()
        try:
            for peer in awaited:
                self._ledger.send(peer, MAGIC + msgpack.packb(["ask", number, alias]))
            with suppress(queue.Empty):
                while awaited:
                    peer, row = next_item(inbox, deadline - time.monotonic())
                    awaited.discard(peer)
                    rows.append(row)
            return rows
        finally:
            del self._replies[number]

    def _receive(self, peer: str, data: bytes) -> None:
        """Answer a question, or pass a reply on. This runs on the Raft thread, and must not wait."""
        try:
            message = msgpack.unpackb(data[len(MAGIC) :])
        except Exception:  # msgpack raises several unrelated classes for broken bytes
            return
        match message:
            case ["ask", int(number), str(alias), *_]:
                self._ledger.send(peer, MAGIC + msgpack.packb(["row", number, *self._known(alias)]))
            case ["row", int(number), str(alias), int(key), int(due_ms), *_]:
                if (inbox := self._replies.get(number)) is not None:
                    inbox.put((peer, AliasRow(alias, key, due_ms)))
