"""Renames of handlers: tasks of a name that no node has run under another one (pure).

A rename holds where a task would have to wait, or would be refused, because nobody has its handler. As long as some node has it, nothing is
renamed. Renames may follow one another over the years: `resize` became `scale`, which became `picture`.

They stand in the replicated limits as pauses of a source that cannot exist, `source:OLD => NEW`. Nodes of version 0.1 keep the same table
so, and pass over them (docs/decisions/0027-renames-are-pauses.md).
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import NamedTuple

from quorate.cluster.engine.tables.limits import NAME_CHARACTERS_MAX, Change, LimitsState
from quorate.cluster.values.refusals import no_handler

ARROW = " => "
SOURCE = "source:"


class Rename(NamedTuple):
    """`at_ms`: when, by the wall clock of the node that took it."""

    old: str
    new: str
    who: str = ""
    at_ms: int = 0


def subject_of(old: str, new: str) -> str:
    """In the table of limits."""
    return f"{SOURCE}{old}{ARROW}{new}"


def rename_in(change: Change) -> Rename | None:
    """None: this change is about something else."""
    old, arrow, new = change.subject.removeprefix(SOURCE).partition(ARROW)
    return Rename(old, new, change.who, change.at_ms) if arrow and change.subject.startswith(SOURCE) else None


def renames_of(state: LimitsState) -> dict[str, Rename]:
    """By old name. Of two that were made at the same moment on two nodes the later one counts."""
    changes = sorted(state.paused.values(), key=lambda change: change.number)
    return {rename.old: rename for rename in map(rename_in, changes) if rename is not None}


def new_name(renames: Mapping[str, Rename], old: str, is_known: Callable[[str], bool]) -> Rename | None:
    """Under which name that some node has tasks of `old` run now; None: under their own, or not at all."""
    if old not in renames or is_known(old):
        return None
    name, at_ms, passed = old, 0, set[str]()
    while name in renames and name not in passed:
        passed.add(name)
        _, name, who, made_ms = renames[name]
        at_ms = max(at_ms, made_ms)
        if is_known(name):
            return Rename(old, name, who, at_ms)
    return None


def refuse_rename(renames: Mapping[str, Rename], old: str, new: str, known: Collection[str]) -> str:
    """Why this makes no sense, "" if it does. `known`: the handlers that some node has."""
    if not old or not new or ARROW in old + new:
        return f"a handler name must not be empty or contain {ARROW!r}"
    if len(old) + len(new) + len(ARROW) > NAME_CHARACTERS_MAX:
        return f"the old and new names together must not be longer than {NAME_CHARACTERS_MAX - len(ARROW)} characters"
    if old == new:
        return f"{old!r} is both the old and the new name"
    before = renames.get(old)
    if before is not None and before.new != new:
        return f"{old!r} is already renamed to {before.new!r}: undo that first with `quorate handlers unrename {old}`"
    if new not in known:
        return no_handler(new, known)
    name, passed = new, set[str]()
    while name in renames and name not in passed:
        passed.add(name)
        name = renames[name].new
        if name == old:
            return f"{new!r} is itself renamed to {old!r}: undo that first with `quorate handlers unrename {new}`"
    return ""
