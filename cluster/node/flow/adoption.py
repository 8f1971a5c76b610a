"""Decides which runs a worker keeps when it attaches to a host.

Hosts share nothing about a run except its claim, so the worker carries the rest in a *ticket*: the task's record, and
the claim under which it runs. A ticket is signed with a key that only the nodes know. A worker therefore cannot make a
host act on any other task, or store a retry with other contents.

The worker's claims can be in three states:

- It has a ticket for the claim. The run is *adopted*, and goes on as if this host had started it.
- It has none, so the task never reached it. The claim is released.
- Its ticket has no claim any more, because the outcome was recorded or the task was taken over. It drops the run.
"""

from __future__ import annotations

import hashlib
import hmac
from collections.abc import Iterable, Sequence
from typing import NamedTuple, Protocol

import msgpack

from quorate.cluster.node.lifecycle.instructions import Pair
from quorate.cluster.values.formats.log_record import decode_queue
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.workers.protocol import Held
from quorate.consensus import Claim, ClaimState

SIGNATURE_BYTES = 16


class Ticket(NamedTuple):
    key: int
    attempt: int
    session: int
    queue: QueueId
    value: bytes


class AdoptedRun(NamedTuple):
    """`is_recovered` says that an earlier attempt with the same record may have run."""

    ticket: Ticket
    is_recovered: bool
    is_stopped: bool
    has_ended: bool


class Adoption(NamedTuple):
    runs: Sequence[AdoptedRun]
    to_release: Sequence[Pair]


class Claims(Protocol):
    def claims_among(self, keys: Sequence[int]) -> list[Claim]: ...

    def claims_of(self, session: int) -> list[Claim]: ...


def seal_ticket(ticket: Ticket, seal: bytes) -> bytes:
    body = bytes(msgpack.packb(ticket))
    return _signature(body, seal) + body


def open_ticket(sealed: bytes, seal: bytes) -> Ticket | None:
    """Return the ticket, or None unless it was sealed with this key."""
    signature, body = sealed[:SIGNATURE_BYTES], sealed[SIGNATURE_BYTES:]
    if not hmac.compare_digest(signature, _signature(body, seal)):
        return None
    key, attempt, session, queue, value, *_ = msgpack.unpackb(body)
    return Ticket(key, attempt, session, decode_queue(queue), value)


def plan_adoption(held: Iterable[Held], seal: bytes, session: int, ledger: Claims) -> Adoption:
    """Compare a worker's runs with the ledger, which must have applied the `attach` that fences its previous host.

    A run from the worker's previous, closed session is adopted too, so that a success is not repeated.
    """
    shown = {ticket.key: (ticket, each) for each in held if (ticket := open_ticket(each.ticket, seal)) is not None}
    runs: dict[int, AdoptedRun] = {}
    for claim in ledger.claims_among(list(shown)):
        ticket, each = shown[claim.key]
        if claim.state is ClaimState.HELD and (claim.attempt, claim.session) == (ticket.attempt, ticket.session):
            runs[claim.key] = AdoptedRun(ticket, claim.disturbed, each.is_stopped, each.has_ended)
    unknown = (claim for claim in ledger.claims_of(session) if claim.key not in runs)
    return Adoption(
        list(runs.values()), [(each.key, each.attempt) for each in unknown if each.state is ClaimState.HELD]
    )


def _signature(body: bytes, seal: bytes) -> bytes:
    return hashlib.blake2b(body, key=seal, digest_size=SIGNATURE_BYTES).digest()
