"""Decides which runs a worker keeps when it attaches to a host.

Hosts share nothing about a run except its claim, so the worker carries the rest in a *ticket*: the task's record, and
the claim under which it runs. A ticket is signed with a key that only the nodes know. A worker therefore cannot make a
host act on any other task, or store a retry with other contents.

The worker's claims can be in three states:

- It has a ticket for the claim. The run is *adopted*, and goes on as if this host had started it.
- It has none, so the task never reached it. The claim is released.
- Its ticket has no claim any more, because the outcome was recorded or the task was taken over. It drops the run.

A run that started without a claim may still have none. The new host first asks for those claims.
"""

from __future__ import annotations

import hashlib
import hmac
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple, Protocol

import msgpack

from quorate.cluster.node.lifecycle.instructions import Pair
from quorate.cluster.values.formats.log_record import decode_queue
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.workers.protocol import Held
from quorate.consensus import Claim, ClaimState

SIGNATURE_BYTES = 16


class Ticket(NamedTuple):
    """Without `is_claimed`, the run started without a claim, and `attempt` is the one that a later claim should get."""

    key: int
    attempt: int
    session: int
    queue: QueueId
    value: bytes
    is_claimed: bool = True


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
    key, attempt, session, queue, value, *more = msgpack.unpackb(body)
    return Ticket(key, attempt, session, decode_queue(queue), value, *more[:1])


Shown = Mapping[int, tuple[Ticket, Held]]


def open_tickets(held: Iterable[Held], seal: bytes) -> Shown:
    """Return the runs that have a valid ticket, by key."""
    return {ticket.key: (ticket, each) for each in held if (ticket := open_ticket(each.ticket, seal)) is not None}


def missing_claims(shown: Shown, ledger: Claims) -> list[Pair]:
    """Return the claims to ask for before `plan_adoption`. The ledger refuses those of tasks that have finished."""
    keys = [key for key, (ticket, _) in shown.items() if not ticket.is_claimed]
    claimed = {claim.key for claim in ledger.claims_among(keys)}
    return [(key, 0) for key in keys if key not in claimed]


def plan_adoption(shown: Shown, session: int, ledger: Claims) -> Adoption:
    """Compare a worker's runs with the ledger, which must have applied the `attach` that fences its previous host.

    A run from the worker's previous, closed session is adopted too, so that a success is not repeated.
    """
    runs: dict[int, AdoptedRun] = {}
    for claim in ledger.claims_among(list(shown)):
        ticket, each = shown[claim.key]
        if not ticket.is_claimed and not claim.after and claim.session in (ticket.session, session):
            ticket = ticket._replace(attempt=claim.attempt, session=claim.session)
        if claim.state is ClaimState.HELD and (claim.attempt, claim.session) == (ticket.attempt, ticket.session):
            runs[claim.key] = AdoptedRun(ticket, claim.disturbed, each.is_stopped, each.has_ended)
    unknown = (claim for claim in ledger.claims_of(session) if claim.key not in runs)
    return Adoption(
        list(runs.values()), [(each.key, each.attempt) for each in unknown if each.state is ClaimState.HELD]
    )


def _signature(body: bytes, seal: bytes) -> bytes:
    return hashlib.blake2b(body, key=seal, digest_size=SIGNATURE_BYTES).digest()
