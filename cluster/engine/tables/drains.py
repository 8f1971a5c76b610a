"""Drained nodes: they take no new work, and stay up and members until that is undone (pure).

`node:n1:7000` is paused like a handler or a lane. In the replicated limits it stands as the pause of a source of handlers that cannot
exist, `source:n1:7000 (drained node)`. Nodes of version 0.1 keep the same table so, and pass over it, as with renames
(docs/decisions/0027-renames-are-pauses.md).
"""

from __future__ import annotations

from collections.abc import Collection

from quorate.cluster.engine.tables.limits import LimitsState

NODE, SOURCE, ENDING = "node:", "source:", " (drained node)"


def is_drain(subject: str) -> bool:
    return subject.startswith(NODE)


def stored_drain(subject: str) -> str:
    """In the table of limits; another subject is itself."""
    return SOURCE + subject.removeprefix(NODE) + ENDING if is_drain(subject) else subject


def shown_drain(subject: str) -> str:
    """For people."""
    if subject.startswith(SOURCE) and subject.endswith(ENDING):
        return NODE + subject.removeprefix(SOURCE).removesuffix(ENDING)
    return subject


def drained_nodes(state: LimitsState) -> frozenset[str]:
    """Their addresses for the other members."""
    shown = map(shown_drain, state.paused)
    return frozenset(subject.removeprefix(NODE) for subject in shown if is_drain(subject))


def refuse_drain(node: str, *, known: Collection[str], linked: Collection[str], drained: Collection[str]) -> str:
    """Why `node` must go on, "" if it need not. `linked`: the nodes that are there now."""
    if node not in known:
        return f"{node} is not a node of this cluster; the nodes are {', '.join(sorted(known))}"
    if not set(linked) - {node, *drained}:
        return (
            f"{node} is the last node that accepts tasks: start another node, or resume a drained node with "
            f"`quorate member drain NODE --undo`"
        )
    return ""
