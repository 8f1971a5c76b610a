"""The ledger as a guest uses it, through a member of the Raft group.

A *guest* has a session, but no replica. Any member can propose its commands, so the guest can move between members.
A custom table opens and renews such sessions, and decides which member may act for each of them.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import AbstractContextManager
from typing import Any

from quorate.consensus.key_calls import KeyCalls
from quorate.consensus.key_reads import KeyReads
from quorate.consensus.key_service import KeyService
from quorate.consensus.ledger_calls import LedgerCalls
from quorate.consensus.replica.group_commit import Call

PREFIX_BYTES_MAX = 64


class GuestLedger(KeyCalls, KeyReads):
    """The calls and reads of `KeyService`, under the session of a guest. For internal use.

    Args:
        member: The started member that proposes the commands, and whose replica is read.
        session: The guest's session. Calls are refused once it is closed.
        prefix: The first fields of a custom table's command. Each command is appended to them, and the table applies it
            with `Context.apply` if this member may still act for the guest.

    Attributes:
        leased_until_s: The `time.monotonic` time at which the session's lease ends. The caller renews it.
    """

    def __init__(self, member: KeyService, session: int, prefix: Sequence[Any]) -> None:
        self.session = session
        self.leased_until_s = 0.0
        self._member = member
        self._prefix = prefix
        self._listen = member._listen
        self._raft = member._raft
        self._calls = LedgerCalls(self._send, member._wakeups)

    def lease(self) -> tuple[int, float]:
        """Return the guest's session and the end of its lease. See `KeyService.lease`."""
        return self.session, self.leased_until_s

    def batched(self) -> AbstractContextManager[None]:
        """Return a context manager that collects this thread's calls. See `KeyService.batched`."""
        return self._member.batched()

    def _send(self, call: Call, call_id: str | None) -> None:
        command = [*self._prefix, call.command(self.session)]
        size_bytes = call.size_bytes + PREFIX_BYTES_MAX
        wrapped = Call(
            command=lambda _: command, end=call.end, deadline=call.deadline, size_bytes=size_bytes, urgent=call.urgent
        )
        self._started().call(wrapped, call_id)
