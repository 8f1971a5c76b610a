"""The public `KeyService`: starting, stopping and membership changes.

The service is one member of the Raft group that replicates the ledger.

The replicated calls are in `key_calls.py`, and the reads of the local replica are in `key_reads.py`. The ledger and the
log belong to the thread in `replica/raft_thread.py`.
"""

from __future__ import annotations

import ipaddress
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import replace
from datetime import datetime
from pathlib import Path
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
from quorate.consensus.replica.raft_thread import MESSAGE_BYTES_MAX, MemberSettings, RaftThread
from quorate.consensus.replica.wakeups import WakeupChains
from quorate.consensus.storage.directory import lock_directory, shows_group
from quorate.consensus.storage.disk import DirectoryDisk
from quorate.consensus.storage.journal import SyncMode
from quorate.consensus.transport.resolver import split_address
from quorate.consensus.transport.tls_files import TlsFiles

MEMBERSHIP_TIMEOUT_S = 15.0  # a new node must catch up, possibly from a snapshot, before it is added
HAND_OVER_S = 1.0

GroupEdit = Callable[[set[str]], set[str]]  # takes the current members and returns the new ones


class KeyService(KeyCalls, KeyReads):
    """One member of a Raft group that issues unique keys, grants claims on them and records which were executed.

    It needs neither Kafka nor a Quorate cluster, runs on Linux, and is thread-safe. As a context manager it calls
    `start` and `wait_ready` on entry and `stop` on exit.

    ```python
    with KeyService("127.0.0.1:7400", [], "./keys") as keys:
        [key] = keys.reserve(1)
        [answer] = keys.claim([(key, 0)])
        if answer.kind is ClaimKind.GO:
            send_invoice()
            keys.execute([(key, answer.attempt)])
    ```

    Calls that change the ledger need a quorum (a majority of the voters) and wait for one until `timeout_s` has passed.
    Most have three forms: `claim` blocks, `aclaim` is a coroutine, and `claim_future` returns a
    `concurrent.futures.Future`. Each of these calls can raise:

    - `InvalidArgument` if an argument has the wrong type or is out of range.
    - `NoQuorum` if no quorum was reachable in time. The call had no effect.
    - `Refused` if the ledger rejected the call, or the service is overloaded or not running. The call had no effect.
    - `OutcomeUnknown` if the call may have taken effect. Use `repeat` to get its answer.

    A call with more than 4,096 keys is sent in parts and is not atomic. If only some parts succeed, it raises
    `OutcomeUnknown`.

    Read methods, such as `executed` and `claim_of`, answer immediately from the local replica, which may lag. Call
    `barrier` first for an up-to-date answer. They raise `Refused` before `start`, and `InvalidArgument` for a wrong
    argument.

    Args:
        listen: This node's `host:port`. Peers connect to it, and it identifies the node.
        peers: The addresses of the founding members, with or without `listen`. All founders need the same list. If
            the group already exists without this node, the node joins it as with `joining`. A voter uses its stored
            membership instead. A non-voting node also dials them whenever it has no leader.
        data_dir: The directory for this node's log and snapshots. It is created if needed.
        cluster: The name of the group. Nodes with different names refuse each other.
        snapshot_every_s: Seconds between snapshots, for a ledger of up to 64 MiB. A larger one waits proportionally
            longer.
        lease_s: Seconds without contact after which the leader closes a node's session, so that its claims can be taken
            over.
        sync: When the log is flushed to disk; see `SyncMode`.
        tls: This node's certificate files for mutual TLS. Required for addresses other than loopback, unless `insecure`
            is set.
        insecure: Allow addresses other than loopback without TLS.
        joining: Join an existing group instead of founding one. Pass any members as `peers`, then call `add_member` on
            a member.
        bind: The local address to listen on, if it differs from `listen`.
        tables: Custom `Table` objects to replicate with the ledger. Every member needs the same tables.
        on_failure: Called with the exception if a fault stops the service. It runs on the Raft thread and must not
            block.
        outwait_previous_session: Let this node's previous session expire, which delays the first call by up to
            `lease_s`. By default, a start closes it immediately. Set this if claimed work can outlive the process.

    Attributes:
        on_message: A function that receives `(peer, data)` for each message that a peer sends with `send`, or `None` to
            discard messages. It runs on the Raft thread, so it must not block, and an exception stops the service.
        on_change: A function that is called after the local replica has applied entries or a snapshot. It runs on the
            Raft thread too.
        on_group_change: A function that is called after a change of `leader`, `linked`, `members` or `session`. It runs
            on the Raft thread too.

    Raises:
        Refused: An argument is invalid.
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
        outwait_previous_session: bool = False,
    ) -> None:
        self._listen = arguments.text("listen", listen)
        self._settings = MemberSettings(
            node=self._listen,
            peers=[arguments.text("each peer", peer) for peer in arguments.sequence("peers", peers) if peer != listen],
            directory=Path(data_dir),
            cluster=cluster,
            config=LedgerConfig(
                snapshot_every_s=snapshot_every_s, lease_s=lease_s, outwaits_previous_session=outwait_previous_session
            ),
            sync=arguments.member("sync", SyncMode, sync),
            tls=tls,
            joining=joining,
            bind=bind,
        )
        self._insecure = insecure
        self._tables = tables
        self._on_failure = on_failure
        self.on_message: Callable[[str, bytes], None] | None = None
        self.on_change: Callable[[], None] = lambda: None
        self.on_group_change: Callable[[], None] = lambda: None
        self._wakeups = WakeupChains()
        self._calls = LedgerCalls(self._send, self._wakeups)
        self._raft: RaftThread | None = None
        self._lock_file: IO[bytes] | None = None

    def start(self, *, find_group: Callable[[], Sequence[str]] | None = None) -> None:
        """Open the data directory, listen for peers and start the Raft thread, without waiting for a quorum.

        Args:
            find_group: Called if the node could found a new group. If it returns the addresses of an existing group's
                members, the node joins them instead, as with `joining`. Its exceptions are passed on.

        Raises:
            Refused: The service was started before, an address is invalid, or an address is not loopback and neither
                `tls` nor `insecure` is set.
            PortInUse: The node cannot listen on its address.
            DataDirectoryError: The data directory is in use, belongs to another node, or is damaged.
            CertificateError: The TLS files cannot be used.
        """
        if self._raft is not None:  # a restart would reuse `tables`, which still hold the state of the first run
            raise Refused(f"the key service of {self._listen} can be started only once: create a new KeyService")
        self._check_addresses()
        self._lock_file = lock_directory(self._settings.directory)
        try:
            if (
                find_group is not None
                and not self._settings.joining
                and not shows_group(DirectoryDisk(self._settings.directory))
            ):
                self._join_if_found(find_group)
            self._raft = RaftThread(self._settings, LedgerMachine(self._tables), self._wakeups, self, self._on_failure)
        except BaseException:
            self._lock_file.close()
            raise

    def _check_addresses(self) -> None:
        for address in (self._listen, *self._settings.peers):
            _check_address(address, "cannot start the key service")
        if self._settings.tls is None and not self._insecure:
            for address in (self._listen, *self._settings.peers, self._settings.bind or self._listen):
                _check_loopback(address)

    def _join_if_found(self, find_group: Callable[[], Sequence[str]]) -> None:
        if self._settings.tls is not None:
            from quorate.consensus.transport.certificates import tls_contexts

            tls_contexts(
                self._settings.tls, self._listen
            )  # reports unusable certificates before a search that may be slow
        if members := find_group():
            peers = sorted({*self._settings.peers, *members} - {self._listen})
            self._settings = replace(self._settings, peers=peers, joining=True)
            self._check_addresses()

    def wait_ready(self, timeout_s: float = 30.0) -> None:
        """Wait until the group has a quorum and has opened a session for this node.

        Args:
            timeout_s: Deadline in seconds.

        Raises:
            NoQuorum: No session was opened in time.
            Refused: The service was not started.
            ConsensusError: A fault has stopped the service.
        """
        raft = self._started()
        if not raft.has_session.wait(arguments.timeout(timeout_s)):
            if raft.failure is not None:
                raise ConsensusError(f"the ledger of {self._listen} stopped: {raft.failure}")
            advice = self.disagreement or "start its peers"
            raise NoQuorum(f"{self._listen} did not reach a quorum within {timeout_s:g} s: {advice}")

    def stop(self) -> None:
        """Stop the service and unlock the data directory. Calling it again does nothing.

        A leader first tries to transfer leadership. Calls in progress raise `Refused` or `OutcomeUnknown`.
        """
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

    def __exit__(self, *_: object) -> None:
        self.stop()

    @property
    def session(self) -> int | None:
        """The number of this node's open session, or `None` if it has none."""
        return None if self._raft is None else self._raft.replica.session

    @property
    def certificate_ends(self) -> datetime | None:
        """The earliest expiry time of this node's peer certificate and the CAs above it, or `None` without TLS."""
        identity = None if self._raft is None else self._raft.links.identity
        return None if identity is None else identity.ends

    def lease(self) -> tuple[int, float]:
        """Return this node's session and the time until which no other node can take over its claims.

        Returns:
            `(session, until)`, where `until` is a `time.monotonic()` value, or `(0, 0.0)` if the node has no session.
        """
        if self._raft is None:
            return NOT_HELD
        held = self._raft.replica.lease.held
        return held if held[0] == self._raft.replica.session else NOT_HELD  # `held` is (session, until)

    def batched(self) -> AbstractContextManager[None]:
        """Return a context manager inside which this thread's calls and messages are collected, and then sent together.

        The calls usually share one log entry. Use the `_future` methods inside the block, and wait for them after it.
        """
        return nullcontext() if self._raft is None else self._raft.batched()

    def send(self, peer: str, data: bytes) -> None:
        """Send a message to a connected node's `on_message`, outside the Raft log. This never waits.

        Messages to one peer arrive in order and at most once. A message is dropped silently if there is no connection
        to the peer, or if too much data is already queued.

        Args:
            peer: The address of a node in `linked`.
            data: Any bytes, at most 128 KiB.

        Raises:
            InvalidArgument: The message is not `bytes` or is too long.
        """
        if not isinstance(data, bytes):
            arguments.reject("data", "bytes", data)
        if len(data) > MESSAGE_BYTES_MAX:
            raise InvalidArgument(f"the message has {len(data)} bytes, and the limit is {MESSAGE_BYTES_MAX}")
        if self._raft is not None:
            self._raft.send(arguments.text("peer", peer), data)

    def is_executed(self, key: int, *, linearizable: bool = False, timeout_s: float = TIMEOUT_S) -> bool:
        """Return whether a key has been executed.

        Args:
            key: The key to look up.
            linearizable: Call `barrier` first. Otherwise the answer comes from the local replica, which may lag.
            timeout_s: Deadline for the barrier, in seconds.

        Raises:
            NoQuorum: The barrier reached no quorum in time.
            OutcomeUnknown: The barrier was not answered in time. It is safe to call again.
        """
        if linearizable:
            self.barrier(timeout_s=timeout_s)
        return arguments.integer("key", key) in self._started().ledger.executed

    async def ais_executed(self, key: int, *, linearizable: bool = False, timeout_s: float = TIMEOUT_S) -> bool:
        """Return whether a key has been executed, from asyncio code. See `KeyService.is_executed`."""
        if linearizable:
            await self.abarrier(timeout_s=timeout_s)
        return arguments.integer("key", key) in self._started().ledger.executed

    def add_member(self, node: str, *, timeout_s: float = MEMBERSHIP_TIMEOUT_S) -> tuple[str, ...]:
        """Add a voting member to the group. Adding an existing member does nothing.

        Args:
            node: The `listen` address of the new node, which must be running as a non-voting node.
            timeout_s: Deadline in seconds, including the time that the node needs to catch up.

        Returns:
            The addresses of the members after the change.

        Raises:
            Refused: No quorum of the resulting members is connected and has caught up. Nothing was changed.
            NoQuorum: No quorum was reachable, or the node did not catch up in time. Nothing was changed.
            OutcomeUnknown: The change was not confirmed in time, or another change intervened. Call again.
        """
        return self._change(_adding(node), timeout_s)

    async def aadd_member(self, node: str, *, timeout_s: float = MEMBERSHIP_TIMEOUT_S) -> tuple[str, ...]:
        """Add a voting member from asyncio code. See `KeyService.add_member`."""
        return await self._achange(_adding(node), timeout_s)

    def remove_member(self, node: str, *, timeout_s: float = MEMBERSHIP_TIMEOUT_S) -> tuple[str, ...]:
        """Remove a voting member from the group. Removing a node that is not a member does nothing.

        Args:
            node: The member's address. The node may be down; if it is running, stop it afterward.
            timeout_s: Deadline in seconds.

        Returns:
            The addresses of the members after the change.

        Raises:
            InvalidArgument: The node is the last member.
            Refused: No quorum of the remaining members is connected and has caught up. Nothing was changed.
            NoQuorum: No quorum was reachable, and nothing was changed.
            OutcomeUnknown: The change was not confirmed in time, or another change intervened. Call again.
        """
        return self._change(_removing(node), timeout_s)

    async def aremove_member(self, node: str, *, timeout_s: float = MEMBERSHIP_TIMEOUT_S) -> tuple[str, ...]:
        """Remove a voting member from asyncio code. See `KeyService.remove_member`."""
        return await self._achange(_removing(node), timeout_s)

    def hand_over(self, successor: str, *, timeout_s: float = HAND_OVER_S) -> bool:
        """Transfer leadership to another member, if this node is the leader.

        Args:
            successor: The address of the member that should lead.
            timeout_s: Deadline in seconds.

        Returns:
            `False` if this node is still the leader at the deadline, because the successor lags or is unreachable;
            otherwise `True`.
        """
        return self._started().hand_over(arguments.text("successor", successor), arguments.timeout(timeout_s))

    def _change(self, edit: GroupEdit, timeout_s: float) -> tuple[str, ...]:
        """Catch up with the current members, apply `edit` to them, and wait until the change is committed."""
        deadline = time.monotonic() + arguments.timeout(timeout_s)
        with _unknown_outcome_as_no_quorum():
            self.barrier(timeout_s=timeout_s)
        left_s = max(0.0, deadline - time.monotonic())
        return result(self._start_change(edit, left_s), left_s)

    async def _achange(self, edit: GroupEdit, timeout_s: float) -> tuple[str, ...]:
        deadline = time.monotonic() + arguments.timeout(timeout_s)
        with _unknown_outcome_as_no_quorum():
            await self.abarrier(timeout_s=timeout_s)
        left_s = max(0.0, deadline - time.monotonic())
        return await aresult(self._start_change(edit, left_s), left_s)

    def _start_change(self, edit: GroupEdit, timeout_s: float) -> Future[tuple[str, ...]]:
        """Propose a membership change. Call a barrier first, or a lagging replica may compare with outdated members."""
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
    """Raise `InvalidArgument`, with `failure` at the start of its message, unless the address is `host:port`."""
    try:
        split_address(address)
    except ValueError as error:
        raise InvalidArgument(f"{failure}: {error}") from None


@contextmanager
def _unknown_outcome_as_no_quorum() -> Iterator[None]:
    """Report an unanswered barrier as `NoQuorum`, because no change has been proposed yet."""
    try:
        yield
    except OutcomeUnknown as error:
        raise NoQuorum("no quorum confirmed the current members in time, so nothing was changed: try again") from error


def _check_loopback(address: str) -> None:
    host = address.rpartition(":")[0]
    try:
        loopback = host == "localhost" or ipaddress.ip_address(host.strip("[]")).is_loopback
    except ValueError:
        loopback = False
    if not loopback:
        raise Refused(
            f"{address} is not a loopback address, so peers need TLS certificates: create them with `quorate certs`, "
            "or pass --insecure"
        )
