"""Handler renames: if no node has a task's handler, the task runs under the handler's new name.

A rename has no effect while some node still has the old handler. Renames can form a chain: `resize` became `scale`,
which became `picture`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import NamedTuple

from quorate.cluster.node.limits.limits_table import LimitsState
from quorate.cluster.values.refusals import no_handler


class Rename(NamedTuple):
    """An operator's rename of a handler. `at_ms` is the wall clock of the node that proposed it."""

    old: str
    new: str
    who: str = ""
    at_ms: int = 0


def renames_of(state: LimitsState) -> dict[str, Rename]:
    """Return the renames by old name. If two nodes renamed one handler concurrently, the later change wins."""
    return {old: Rename(old, new, change.who, change.at_ms) for (old, new), change in state.renames.items()}


def new_name(renames: Mapping[str, Rename], old: str, is_known: Callable[[str], bool]) -> Rename | None:
    """Follow the renames of `old` to the first handler that some node has.

    Return None if some node still has `old`, or if no node has any of its later names.
    """
    if old not in renames or is_known(old):
        return None
    name, at_ms, visited = old, 0, set[str]()
    while name in renames and name not in visited:
        visited.add(name)
        _, name, who, renamed_ms = renames[name]
        at_ms = max(at_ms, renamed_ms)
        if is_known(name):
            return Rename(old, name, who, at_ms)
    return None


def rename_refusal(renames: Mapping[str, Rename], old: str, new: str, known: Collection[str]) -> str:
    """Return why the rename is invalid, or "" if it is valid. `known` are the handlers that some node has."""
    if not old or not new:
        return "a handler name must not be empty"
    if old == new:
        return f"{old!r} is both the old and the new name"
    before = renames.get(old)
    if before is not None and before.new != new:
        return f"{old!r} is already renamed to {before.new!r}: undo that first with `quorate handlers unrename {old}`"
    if new not in known:
        return no_handler(new, known)
    name, visited = new, set[str]()
    while name in renames and name not in visited:
        visited.add(name)
        name = renames[name].new
        if name == old:
            return f"{new!r} is itself renamed to {old!r}: undo that first with `quorate handlers unrename {new}`"
    return ""
