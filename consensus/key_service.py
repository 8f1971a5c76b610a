"""What an embedder holds: unique keys, claims and the executed set, agreed by a majority (shell).

Here it is started and stopped, and its group changed; its calls are in `key_calls.py`, its reads of the local replica in
`key_reads.py`. `replica/raft_thread.py` owns the ledger and the log behind both.
"""

from __future__ import annotations

import ipaddress
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path
from types import TracebackType
from typing import IO

from quorate.consensus import arguments, operations
from quorate.consensus.config import LedgerConfig
from quorate.consensus.errors import ConsensusError, InvalidArgument, NoQuorum, OutcomeUnknown, Refused
from quorate.consensus.key_calls import TIMEOUT_S, KeyCalls
from quorate.consensus.key_reads import KeyReads
from quorate.consensus.ledger.machine import LedgerMachine
from quorate.consensus.ledger.table import Table
from quorate.consensus.ledger_calls import LedgerCalls, aresult, result
from quorate.consensus.replica.group_commit import Call
from quorate.consensus.replica.leases import NOT_HELD
from quorate.consensus.replica.raft_thread import RaftThread
from quorate.consensus.replica.wakeups import WakeupChains
from quorate.consensus.storage.directory import lock_directory
from quorate.consensus.storage.journal import SyncMode
from quorate.consensus.transport.certificates import TlsFiles
from quorate.consensus.transport.resolver import split_address

MEMBERSHIP_TIMEOUT_S = 15.0  # a new node is fed the snapshot before it counts
HAND_OVER_S = 1.0

GroupEdit = Callable[[set[str]], set[str]]


class KeyService(KeyCalls, KeyReads):
    """`listen` and `peers` are "host:port"; the own address may stand among the peers. Thread-safe.

    `peers` are the founders of a new group; a group that stands already knows its members. A node that is to be added to it starts with
    `joining`, any members as peers, and waits until one of them is told `add_member`. Beyond loopback peers speak TLS: `tls` names the
    files of this node, or `insecure` does without. `bind`: where to listen when that is not the address that peers dial.
    `tables` are replicated with the ledger's own (`ledger/table.py`).
    `on_failure(error)` is called on the ledger's thread when a fault ends it; it must only set or queue.
    """

    def __init__(
        self,
        listen: str,
        peers: Sequence[str],
        data_dir: str | Path,
        *,
        cluster: str = "quorate",
        snapshot_every_s: float = 60.0,
        lease_s: float = 10.0,
        sync: SyncMode = SyncMode.ALWAYS,
        tls: TlsFiles | None = None,
        insecure: bool = False,
        joining: bool = False,
        bind: str | None = None,
        tables: Sequence[Table] = (),
        on_failure: Callable[[BaseException], None] = lambda _error: None,
    ) -> None:
        self._listen = arguments.text("listen", listen)
        self._peers = [
            arguments.text("each peer", peer) for peer in arguments.sequence("peers", peers) if peer != listen
        ]
        self._directory, self._cluster = Path(data_dir), cluster
        self._config = LedgerConfig(snapshot_every_s=snapshot_every_s, lease_s=lease_s)
        self._sync = arguments.member("sync", SyncMode, sync)
        self._tls, self._insecure, self._joining = tls, insecure, joining
        self._tables, self._on_failure, self._bind = tables, on_failure, bind
        self._wakeups = WakeupChains()
        self._calls = LedgerCalls(self._send, self._wakeups)
        self._raft: RaftThread | None = None
        self._lock_file: IO[bytes] | None = None

    def start(self) -> None:
        """Once: returns at once, with or without a majority. Raises `PortInUse`, `DataDirectoryError`, `CertificateError`, `Refused`."""
        if self._raft is not None:  # its `tables` hold what the first life has put there
            raise Refused(f"the key service of {self._listen} was started before: make another one")
        for address in (self._listen, *self._peers):
            _check_address(address, "cannot start the key service")
        if self._tls is None and not self._insecure:
            for address in (self._listen, *self._peers, self._bind or self._listen):
                _check_loopback(address)
        self._lock_file = lock_directory(self._directory)
        try:
            self._raft = RaftThread(
                self._listen,
                self._peers,
                self._directory,
                cluster=self._cluster,
                config=self._config,
                sync=self._sync,
                tls=self._tls,
                joining=self._joining,
                ledger=LedgerMachine(self._tables),
                wakeups=self._wakeups,
                on_failure=self._on_failure,
                bind=self._bind,
            )
        except BaseException:
            self._lock_file.close()
            raise

    def wait_ready(self, timeout_s: float = 30.0) -> None:
        """Until the ledger has opened a session for this node. Raises `NoQuorum`."""
        raft = self._started()
        if not raft.has_session.wait(arguments.timeout(timeout_s)):
            if raft.failure is not None:
                raise ConsensusError(f"the ledger of {self._listen} stopped: {raft.failure}")
            raise NoQuorum(f"{self._listen} found no majority of its group within {timeout_s:g} s: start its peers")

    def stop(self) -> None:
        """Idempotent; open calls end as unknown or refused."""
        if self._raft is not None:
            self._raft.stop()
        if self._lock_file is not None:
            self._lock_file.close()

    def __enter__(self) -> KeyService:
        self.start()
        try:
            self.wait_ready()
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(self, *_: type[BaseException] | BaseException | TracebackType | None) -> None:
        self.stop()

    @property
    def session(self) -> int | None:
        return None if self._raft is None else self._raft.session

    @property
    def certificate_ends(self) -> datetime | None:
        """Of the one that is shown to peers now; None without TLS."""
        return None if self._raft is None else self._raft.certificate_ends

    def lease(self) -> tuple[int, float]:
        """The session of this node, and until when (time.monotonic) it may rely on it: until then no other node can take its claims over.
        (0, 0.0) while it has none."""
        if self._raft is None:
            return NOT_HELD
        held = self._raft.replica.lease.held
        return held if held[0] == self._raft.session else NOT_HELD

    def is_executed(self, key: int, *, linearizable: bool = False, timeout_s: float = TIMEOUT_S) -> bool:
        """From the local replica, which may lag; `linearizable` passes a barrier first, and may raise as one."""
        if linearizable:
            self.barrier(timeout_s=timeout_s)
        return arguments.integer("key", key) in self._started().ledger.executed

    async def ais_executed(self, key: int, *, linearizable: bool = False, timeout_s: float = TIMEOUT_S) -> bool:
        if linearizable:
            await self.abarrier(timeout_s=timeout_s)
        return arguments.integer("key", key) in self._started().ledger.executed

    def add_member(self, node: str, *, timeout_s: float = MEMBERSHIP_TIMEOUT_S) -> tuple[str, ...]:
        """-> the new group. `OutcomeUnknown` also when another change comes between: ask again."""
        return self._change(_adding(node), timeout_s)

    async def aadd_member(self, node: str, *, timeout_s: float = MEMBERSHIP_TIMEOUT_S) -> tuple[str, ...]:
        return await self._achange(_adding(node), timeout_s)

    def remove_member(self, node: str, *, timeout_s: float = MEMBERSHIP_TIMEOUT_S) -> tuple[str, ...]:
        """-> the new group. The node may be down; one that leaves should be stopped afterwards."""
        return self._change(_removing(node), timeout_s)

    async def aremove_member(self, node: str, *, timeout_s: float = MEMBERSHIP_TIMEOUT_S) -> tuple[str, ...]:
        return await self._achange(_removing(node), timeout_s)

    def hand_over(self, successor: str, *, timeout_s: float = HAND_OVER_S) -> bool:
        """If this node leads, the member `successor` is to lead from now on. False: this node still leads when the time is over, as that
        one lacks entries or is not there."""
        return self._started().hand_over(arguments.text("successor", successor), arguments.timeout(timeout_s))

    def _change(self, edit: GroupEdit, timeout_s: float) -> tuple[str, ...]:
        deadline = time.monotonic() + arguments.timeout(timeout_s)
        with _before_any_change():
            self.barrier(timeout_s=timeout_s)
        left_s = max(0.0, deadline - time.monotonic())
        return result(self._start_change(edit, left_s), left_s)

    async def _achange(self, edit: GroupEdit, timeout_s: float) -> tuple[str, ...]:
        deadline = time.monotonic() + arguments.timeout(timeout_s)
        with _before_any_change():
            await self.abarrier(timeout_s=timeout_s)
        left_s = max(0.0, deadline - time.monotonic())
        return await aresult(self._start_change(edit, left_s), left_s)

    def _start_change(self, edit: GroupEdit, timeout_s: float) -> Future[tuple[str, ...]]:
        """Behind a barrier: a replica that lags would take an earlier change for the one that is wanted."""
        before = self.members()
        after = edit(set(before))
        if after != set(before):
            return self._calls.start(operations.change_group(before, after), timeout_s)
        unchanged: Future[tuple[str, ...]] = Future()
        unchanged.set_result(before)
        return unchanged

    def _send(self, call: Call, call_id: str | None) -> None:
        self._started().call(call, call_id)


def _adding(node: str) -> GroupEdit:
    _check_address(arguments.text("node", node), f"{node!r} cannot be added to the group")
    return lambda group: group | {node}


def _removing(node: str) -> GroupEdit:
    arguments.text("node", node)
    return lambda group: group - {node}


def _check_address(address: str, failure: str) -> None:
    try:
        split_address(address)
    except ValueError as error:
        raise InvalidArgument(f"{failure}: {error}") from None


@contextmanager
def _before_any_change() -> Iterator[None]:
    """Whatever becomes of a barrier without an answer, no change was proposed."""
    try:
        yield
    except OutcomeUnknown as error:
        raise NoQuorum("no majority said in time who belongs to the group: ask again") from error


def _check_loopback(address: str) -> None:
    host = address.rpartition(":")[0]
    try:
        loopback = host == "localhost" or ipaddress.ip_address(host.strip("[]")).is_loopback
    except ValueError:
        loopback = False
    if not loopback:
        raise Refused(f"{address} is not on loopback: peers need certificates there (`quorate certs`), or --insecure")
