"""The replicated table of pending cancellations, and of the sessions that have acknowledged them.

A node starts the first run of an at-least-once task without telling the ledger. If the ledger simply recorded a task as
cancelled, the task might in fact be running. Cancellation therefore takes three steps:

1. A command adds the keys to this table, which makes them *unwanted*. Each command that adds keys is a *change*, and
   the changes are numbered consecutively.
2. Each node that sees the change stops starting those tasks, and withdraws or interrupts any that are in flight. It
   then *acknowledges* the change by its number, and reports which of the tasks had started.
3. Once every open session has acknowledged the change, the keys can safely be recorded as cancelled
   (`cancelled_tasks.py`).

A key is removed from the table only when both of these are true:

- The key is executed. Until then, any node that reads the task from Kafka finds the key here. It parks the record
  until step 3 and then drops the task, so an unfinished cancellation is not lost.
- Every open session has acknowledged its change. That way, a lagging node still learns that it must stop the task.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import islice
from types import MappingProxyType
from typing import Any, NamedTuple

import msgpack

from quorate.consensus import CommandRefused, Context

OPCODE = 68
KEYS_MAX = 4000  # per command, at 9 bytes each
UNWANTED_MAX = 50_000  # bounded because every change copies the dictionary
STARTED_KEYS_MAX = 10_000  # only the newest started keys are remembered


class CancelRequest(NamedTuple):
    """A cancellation request: the number of the change that added the key, and whether a running task may be killed."""

    number: int
    is_forced: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class CancelsState:
    """An immutable state of the table.

    Attributes:
        number: The number of the newest change, or 0 if there has been none.
        unwanted: The pending cancellations by key.
        acknowledged: By open session, the number of the newest change that it has acknowledged.
        started: By key, the session in which the task had started when it was cancelled.
    """

    number: int = 0
    unwanted: Mapping[int, CancelRequest] = field(default_factory=lambda: MappingProxyType({}))
    acknowledged: Mapping[int, int] = field(default_factory=lambda: MappingProxyType({}))
    started: Mapping[int, int] = field(default_factory=lambda: MappingProxyType({}))


class CancelsTable:
    """Stores the pending cancellations.

    The ledger calls `apply` for each committed command, `freeze` to write a snapshot, and `load` to restore one. Any
    thread may read `state`. `on_change` is called on the Raft thread and must not block.
    """

    name = "cancels"
    version = 1
    opcodes = (OPCODE,)

    def __init__(self) -> None:
        self.state = CancelsState()
        self.on_change: Callable[[], None] = lambda: None

    def apply(self, command: list[Any], context: Context) -> Any:
        """Apply a command that was built by `unwanted` or `acknowledge`, and return the number of the newest change.

        After cancelling keys, the caller waits until the open sessions have acknowledged that number.
        """
        match command:
            case [int(), "unwanted", list(keys), bool(is_forced)] if _are_keys(keys):
                self.state = _with_unwanted(self.state, keys, is_forced, context)
            # "looked" is the stored name of the `acknowledge` command.
            case [int(), "looked", int(session), int(number), list(started)] if _are_keys(started):
                self.state = _with_acknowledgment(self.state, session, number, started, context)
            case _:
                raise CommandRefused("malformed cancellation")
        self.on_change()
        return self.state.number

    def freeze(self) -> Iterator[bytes]:
        state = self.state
        maps = (state.unwanted, state.acknowledged, state.started)
        # Capture the state now, but serialize it only when the snapshot is written. A generator expression over a
        # single item does that, whereas a generator function would also delay the capture.
        return (bytes(msgpack.packb([frozen.number, *map(dict, maps)])) for frozen in (state,))

    def load(self, pieces: Sequence[bytes], version: int) -> None:
        self.state = CancelsState()
        if pieces:
            number, requests, *maps = msgpack.unpackb(pieces[0], strict_map_key=False)
            unwanted = MappingProxyType({key: CancelRequest(*request) for key, request in requests.items()})
            acknowledged, started = map(MappingProxyType, maps)
            self.state = CancelsState(number=number, unwanted=unwanted, acknowledged=acknowledged, started=started)
        self.on_change()


def unwanted(keys: Collection[int], *, is_forced: bool) -> list[Any]:
    """Return the command that cancels keys. It is safe to repeat, and ignores unissued and executed keys."""
    return [OPCODE, "unwanted", list(keys), is_forced]


def acknowledge(session: int, number: int, started: Collection[int]) -> list[Any]:
    """Return the command with which a session acknowledges the changes up to `number`. It is safe to repeat."""
    return [OPCODE, "looked", session, number, list(started)]


def _with_unwanted(state: CancelsState, keys: list[int], is_forced: bool, context: Context) -> CancelsState:
    """Return the state with `keys` added as one new change. If none needs adding, the change number stays the same."""
    pending = _still_pending(state.unwanted, state.acknowledged, context)
    executed = context.executed.among(keys)
    request = CancelRequest(state.number + 1, is_forced)
    # Add a key if it has been issued (keys are issued in order, up to `next_key`) and is not executed. A key that is
    # already pending is added again only to make its cancellation forced.
    fresh = {
        key: request
        for key in keys
        if key < context.blocks.next_key
        and key not in executed
        and (key not in pending or (is_forced and not pending[key].is_forced))
    }
    if len(pending) + len(fresh) > UNWANTED_MAX:
        raise CommandRefused(
            f"{len(pending)} tasks are being cancelled already, {UNWANTED_MAX} at a time at most: try again later"
        )
    number = request.number if fresh else state.number
    return replace(state, number=number, unwanted=MappingProxyType({**pending, **fresh}))


def _with_acknowledgment(
    state: CancelsState, session: int, number: int, started: list[int], context: Context
) -> CancelsState:
    """Return the state after `session` has acknowledged the changes up to `number`. Closed sessions are dropped."""
    acknowledged = {other: up_to for other, up_to in state.acknowledged.items() if context.sessions.open(other)}
    if context.sessions.open(session):
        acknowledged[session] = max(number, acknowledged.get(session, 0))
    known = {**state.started, **dict.fromkeys(started, session)}
    newest = dict(islice(known.items(), max(0, len(known) - STARTED_KEYS_MAX), None))
    return replace(
        state,
        unwanted=MappingProxyType(_still_pending(state.unwanted, acknowledged, context)),
        acknowledged=MappingProxyType(acknowledged),
        started=MappingProxyType(newest),
    )


def _still_pending(
    unwanted: Mapping[int, CancelRequest], acknowledged: Mapping[int, int], context: Context
) -> dict[int, CancelRequest]:
    """Return the cancellations whose keys are not executed, or that some open session has not acknowledged."""
    executed = context.executed.among(list(unwanted)) if unwanted else ()
    if not executed:
        return dict(unwanted)
    acknowledged_by_all = min(
        (acknowledged.get(other, 0) for other, session in context.sessions.items() if session.open), default=0
    )
    return {
        key: request for key, request in unwanted.items() if key not in executed or request.number > acknowledged_by_all
    }


def _are_keys(keys: list[Any]) -> bool:
    return len(keys) <= KEYS_MAX and all(type(key) is int and key > 0 for key in keys)
