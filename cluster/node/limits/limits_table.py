"""The replicated table of what operators changed: limits, pauses, purges, drained nodes and renamed handlers.

The ledger calls `apply` for each committed command, `freeze` to write a snapshot, and `load` to restore one. The state
is immutable, so any thread may read it. Nodes compare a hash of the results of all commands, so every version must
return the same results and the same error texts.

Each command is a `Change`: a verb, such as set or pause, applied to a *subject*. A subject is, for example, a handler,
a lane or a source. The table keeps the changes that are in force, and a short history.

A *purge* drops the tasks that were submitted before it. Its time is the wall clock of the node that proposed it, as
recorded in the Raft log, so all nodes agree on it. If that clock is wrong, too few or too many tasks are dropped.

Commands and snapshots have two formats. The current, *typed* one has separate fields for the subject's kind and name.
Formats 1 and 2 encode both in one string (`legacy_limits.py`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import msgpack

from quorate.cluster.node.limits import legacy_limits
from quorate.cluster.node.limits.limit_commands import (
    LIMIT_OR_TENANT_OPCODE,
    OPCODE,
    REMOVING,
    Change,
    Kind,
    Subject,
    Verb,
    check,
    read_command,
)
from quorate.consensus import CommandRefused, Context
from quorate.executor import Lane, Limits

# This maximum applies separately to the limits, to the purges, and to the pauses, drains and renames together.
SUBJECTS_MAX = 1000
HISTORY_MAX = 200


@dataclass(frozen=True, slots=True, kw_only=True)
class LimitsState:
    """The limits, pauses, purges, drains and renames in force, each with the change that caused it.

    Attributes:
        last_change_number: The sequence number of the newest change. Changes are numbered from 1.
        limits: The numeric limits, such as a handler's concurrency. Each is stored as the change that set it.
        paused: The paused handlers, lanes, sources and tenants.
        purged: The latest purge of each handler, lane or tenant.
        drains: The drained nodes, which accept no tasks.
        history: The most recent changes, oldest first.
        renames: The renamed handlers, keyed by `(old name, new name)`. Two nodes can rename one handler concurrently,
            so an old name may occur twice.
        is_typed: Whether snapshots use the typed format. The first typed command that changes the state sets this.
        has_limit_or_tenant: Whether a named limit or a tenant was ever changed. Snapshots record this since format 4.
    """

    last_change_number: int = 0
    limits: Mapping[Subject, Change] = field(default_factory=dict)
    paused: Mapping[Subject, Change] = field(default_factory=dict)
    purged: Mapping[Subject, Change] = field(default_factory=dict)
    drains: Mapping[str, Change] = field(default_factory=dict)
    renames: Mapping[tuple[str, str], Change] = field(default_factory=dict)
    history: tuple[Change, ...] = ()
    is_typed: bool = False
    has_limit_or_tenant: bool = False

    def value(self, kind: Kind, name: str = "") -> int | None:
        """Return the value of one numeric limit, or None if it is not set."""
        change = self.limits.get(Subject(kind, name))
        return None if change is None else change.value

    def values(self, kind: Kind) -> dict[str, int]:
        """Return the limits of one kind by name."""
        # A limit always has a value of at least 1, so `or 1` only narrows the type.
        return {name: change.value or 1 for name, change in _named(kind, self.limits).items()}

    def in_force(self, change: Change) -> Change | None:
        """Return the earlier change that this one would replace or remove."""
        section, key = _section_and_key(change)
        found: Change | None = getattr(self, section).get(key)
        return found

    def for_executor(self) -> Limits:
        """Return the limits that apply to each node's executor."""
        return Limits(
            workers=self.value(Kind.WORKERS),
            io_threads_max=self.value(Kind.IO_THREADS),
            loop_tasks_max=self.value(Kind.LOOP_TASKS),
            handlers=self.values(Kind.HANDLER),
            lanes={Lane(name): value for name, value in self.values(Kind.LANE).items()},
            paused_handlers=self.paused_names(Kind.HANDLER),
            paused_lanes=frozenset(map(Lane, self.paused_names(Kind.LANE))),
        )

    def paused_names(self, kind: Kind) -> frozenset[str]:
        return frozenset(_named(kind, self.paused))

    def purge_times(self, kind: Kind) -> dict[str, int]:
        """Return, by name, the time in milliseconds up to which submitted tasks are dropped."""
        return {name: change.at_ms for name, change in _named(kind, self.purged).items()}


class LimitsTable:
    """Stores the `LimitsState`.

    `state` may be read by any thread. `on_change` is called on the ledger's thread and must not block.
    """

    name = "limits"
    # Both snapshot formats have this table version, because `_unpacked` can tell them apart.
    version = 1
    opcodes = (legacy_limits.OPCODE, OPCODE, LIMIT_OR_TENANT_OPCODE)

    def __init__(self, on_change: Callable[[], None] = lambda: None) -> None:
        self.state = LimitsState()
        self._on_change = on_change

    def apply(self, command: list[Any], context: Context) -> Any:
        """Apply a command of either format, and return its change's `[sequence number, time in milliseconds]`.

        If the command has no effect, return those of the most recent change instead.
        """
        change: Change | None
        opcode = command[0]
        if is_typed := opcode != legacy_limits.OPCODE:
            change = read_command(command)
            check(change, is_in_force=self.state.in_force(change) is not None, opcode=opcode)
        else:
            change = legacy_limits.read_command(command)
        state = self.state if change is None else changed(self.state, replace(change, at_ms=context.time_ms))
        if state is not self.state or opcode == LIMIT_OR_TENANT_OPCODE:
            has_limit_or_tenant = state.has_limit_or_tenant or opcode == LIMIT_OR_TENANT_OPCODE
            self.state = replace(state, is_typed=state.is_typed or is_typed, has_limit_or_tenant=has_limit_or_tenant)
            self._on_change()
        return [state.last_change_number, state.history[-1].at_ms if state.history else context.time_ms]

    def freeze(self) -> Iterator[bytes]:
        return map(_packed, (self.state,))  # captures the state now, and serializes it later

    def load(self, pieces: Sequence[bytes], version: int) -> None:
        self.state = _unpacked(pieces[0]) if pieces else LimitsState()
        self._on_change()


def changed(state: LimitsState, change: Change) -> LimitsState:
    """Return the state after a valid change, or `state` itself if it has no effect. Raises `CommandRefused` when full."""
    section, key = _section_and_key(change)
    before, entries = state.in_force(change), dict(getattr(state, section))
    change = replace(change, number=state.last_change_number + 1)
    if change.verb in REMOVING:
        if entries.pop(key, None) is None:
            return state
    elif before is None:
        shared_quota_used = len(state.paused) + len(state.drains) + len(state.renames)
        quota_used = len(entries) if section in ("limits", "purged") else shared_quota_used
        if quota_used >= SUBJECTS_MAX:
            raise CommandRefused(  # nodes compare a hash of this text, so it must never change
                f"{SUBJECTS_MAX} of this kind are in force already: clear, resume, or `limit clear purge:..` one first"
            )
        entries[key] = change
    elif change.verb is Verb.PURGE:  # a slower clock must not bring purged tasks back
        entries[key] = change = replace(change, at_ms=max(change.at_ms, before.at_ms))
    elif change.value == before.value:
        return state
    else:
        entries[key] = change
    sections: dict[str, Any] = {section: entries}
    return replace(state, last_change_number=change.number, history=(*state.history, change)[-HISTORY_MAX:], **sections)


def _section_and_key(change: Change) -> tuple[str, object]:
    """Return the field of `LimitsState` that a change affects, and its key there."""
    subject = change.subject
    match change.verb:
        case Verb.SET | Verb.CLEAR:
            return "limits", subject
        case Verb.PURGE | Verb.FORGET_PURGE:
            return "purged", subject
        case Verb.RENAME | Verb.UNRENAME:
            return "renames", (subject.name, change.new_name)
        case Verb.PAUSE | Verb.RESUME:
            return ("drains", subject.name) if subject.kind is Kind.NODE else ("paused", subject)


def _named(kind: Kind, changes: Mapping[Subject, Change]) -> dict[str, Change]:
    return {subject.name: change for subject, change in changes.items() if subject.kind is kind}


def _packed(state: LimitsState) -> bytes:
    """Serialize the state as `[number, limits, pauses, purges, history]`, followed by `True` if the rows are typed.

    A second `True` stands for `has_limit_or_tenant`. The `pauses` list also holds the drains and renames, which
    format 2 stores as pauses.
    """
    pauses = [*state.paused.values(), *state.drains.values(), *state.renames.values()]
    pauses.sort(key=lambda change: change.number)
    row = _row if state.is_typed else legacy_limits.row
    rows = [list(map(row, each)) for each in (state.limits.values(), pauses, state.purged.values(), state.history)]
    return bytes(
        msgpack.packb([state.last_change_number, *rows, *[True] * (state.is_typed + state.has_limit_or_tenant)])
    )


def _unpacked(piece: bytes) -> LimitsState:
    number, limits, pauses, purged, history, *typed = msgpack.unpackb(piece)
    read_row = _read_row if typed else legacy_limits.read_row
    sections: dict[str, Any] = {}
    for change in map(read_row, (*limits, *pauses, *purged)):
        section, key = _section_and_key(change)
        sections.setdefault(section, {})[key] = change
    return LimitsState(
        last_change_number=number,
        history=tuple(map(read_row, history)),
        is_typed=bool(typed),
        has_limit_or_tenant=len(typed) > 1,
        **sections,
    )


def _row(change: Change) -> list[Any]:
    kind, name = str(change.subject.kind), change.subject.name
    return [change.number, change.at_ms, change.who, str(change.verb), kind, name, change.value, change.new_name]


def _read_row(row: list[Any]) -> Change:
    number, at_ms, who, verb, kind, name, value, new_name = row
    subject = Subject(Kind(kind), name)
    return Change(number=number, at_ms=at_ms, who=who, verb=Verb(verb), subject=subject, value=value, new_name=new_name)
