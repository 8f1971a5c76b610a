"""The replicated table that decides which node reads which Kafka partitions.

The ledger calls `apply` for each committed command, `freeze` to write a snapshot, and `load` to restore one. A node
appears here as its session.

The table assigns partition *numbers*: the owner of number 3 reads partition 3 of the task topic and of every delay
topic. One period of such ownership is a *grant*, and each grant of a number has a new epoch.

Sessions *volunteer* to own numbers, and every command ends with a rebalance among the volunteers. The rebalance never
takes a number away. It asks the owner to *hand over*: to save its progress and then *release* the number. An owner
loses a number without a handover only if its session ends, or if `evict_command` names it.

Ownership decides only who reads a partition. An evicted node may keep reading until it learns of the eviction. The
ledger's records of running and finished tasks, not this table, prevent a task from taking effect twice.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import msgpack

from quorate.cluster.node.partitions.balance import NOBODY, balanced
from quorate.consensus import CommandRefused, Context

OPCODE = 70
NUMBERS_MAX = 4096  # a release of all of them fits in one command


class Ownership(NamedTuple):
    """The state of one partition number.

    Attributes:
        session: The owner, or `NOBODY`.
        epoch: The number of grants so far.
        is_clean: Whether the previous owner released the number gracefully.
        target: The session that should own the number, or `NOBODY`.
        is_leaving: Whether the owner was asked to hand over. The request is never withdrawn.
    """

    session: int
    epoch: int
    is_clean: bool
    target: int = NOBODY
    is_leaving: bool = False


class Offer(NamedTuple):
    """The terms on which a session volunteers.

    Attributes:
        is_drained: An operator has told the node to accept no tasks. It gets numbers only if all volunteers
            are drained.
        has_trouble: The session cannot read from Kafka. This only informs the other nodes.
    """

    is_drained: bool = False
    has_trouble: bool = False


class Release(NamedTuple):
    """The end of a grant. It is clean if the owner completed the handover."""

    number: int
    epoch: int
    is_clean: bool


@dataclass(frozen=True, slots=True)
class PartitionsState:
    """An immutable state of the table: the ownership of each number, and the offer of each volunteering session."""

    ownerships: Sequence[Ownership] = ()
    volunteers: Mapping[int, Offer] = field(default_factory=dict)

    @property
    def sessions(self) -> set[int]:
        """The sessions that own a number or volunteer."""
        return {*self.volunteers, *(each.session for each in self.ownerships)} - {NOBODY}


def report_command(session: int, offer: Offer | None, releases: Sequence[Release] = (), *, count: int = 0) -> list[Any]:
    """Return the command with which a session volunteers or withdraws, and releases numbers. It is safe to repeat.

    Args:
        session: The reporting session.
        offer: Its terms, or None to withdraw.
        releases: The grants that it has ended.
        count: The table grows to this many numbers. The command's last field marks the added ones as clean.
    """
    return [OPCODE, "report", session, offer and list(offer), list(map(list, releases)), count, True]


def evict_command(sessions: Collection[int]) -> list[Any]:
    """Return the command that takes all numbers from these sessions without a handover. They may volunteer again."""
    return [OPCODE, "evict", sorted(sessions)]


class PartitionsTable:
    """Stores the `PartitionsState`.

    Any thread may read `state`. `on_change` is called on the Raft thread and must not block.
    """

    name = "partitions"
    version = 1
    opcodes = (OPCODE,)

    def __init__(self) -> None:
        self.state = PartitionsState()
        self.on_change: Callable[[], None] = lambda: None

    @property
    def is_unused(self) -> bool:
        """Whether the table is empty, in which case the ledger leaves it out of snapshots."""
        return not self.state.ownerships and not self.state.volunteers

    def apply(self, command: list[Any], context: Context) -> None:
        ownerships, volunteers = list(self.state.ownerships), dict(self.state.volunteers)
        gone = {session for session in self.state.sessions if not context.sessions.open(session)}
        match command:
            case [_, "report", int(session), None | [bool(), bool()] as offer, list(ended), int(count), bool(is_new)]:
                if count > NUMBERS_MAX:
                    raise CommandRefused(f"a topic has {count} partitions, but at most {NUMBERS_MAX} are supported")
                ownerships += [Ownership(NOBODY, 0, is_new)] * max(0, count - len(ownerships))
                for number, epoch, is_clean in map(_release, ended):
                    # A release counts only if its session and epoch are those of the current grant.
                    if number < len(ownerships) and ownerships[number][:2] == (session, epoch) and session != NOBODY:
                        ownerships[number] = Ownership(NOBODY, epoch, is_clean, ownerships[number].target)
                volunteers.pop(session, None)
                if offer is not None and context.sessions.open(session):
                    volunteers[session] = Offer(*offer)
            case [_, "evict", list(sessions)] if all(type(session) is int and session > 0 for session in sessions):
                gone.update(sessions)
            case _:
                raise CommandRefused("malformed partitions command")
        self.state = _rebalanced(ownerships, volunteers, gone)
        self.on_change()

    def freeze(self) -> Iterator[bytes]:
        return iter([bytes(msgpack.packb([self.state.ownerships, sorted(self.state.volunteers.items())]))])

    def load(self, pieces: Sequence[bytes], version: int) -> None:
        ownerships, volunteers = msgpack.unpackb(pieces[0]) if pieces else ((), ())
        self.state = PartitionsState(
            tuple(Ownership(*fields) for fields in ownerships),
            {session: Offer(*offer) for session, offer in volunteers},
        )
        self.on_change()


def _release(fields: Any) -> Release:
    match fields:
        case [int(number), int(epoch), bool(is_clean)] if number >= 0:
            return Release(number, epoch, is_clean)
    raise CommandRefused("malformed release of a partition")


def _rebalanced(ownerships: Sequence[Ownership], offers: Mapping[int, Offer], gone: Collection[int]) -> PartitionsState:
    """Choose a target for each number. Grant free numbers now, and ask owners that are not the target to hand over."""
    volunteers = {session: offer for session, offer in offers.items() if session not in gone}
    candidates = [session for session, offer in volunteers.items() if not offer.is_drained] or list(volunteers)
    result = []
    for old, target in zip(ownerships, balanced([each.target for each in ownerships], candidates), strict=True):
        if old.session == NOBODY or old.session in gone:
            is_clean = old.is_clean and old.session == NOBODY  # an owner that is gone did not hand over
            result.append(Ownership(target, old.epoch + (target != NOBODY), is_clean, target))
        else:
            result.append(old._replace(target=target, is_leaving=old.is_leaving or target != old.session))
    return PartitionsState(tuple(result), volunteers)
