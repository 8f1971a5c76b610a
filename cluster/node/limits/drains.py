"""Drained nodes, which remain members but take no new work. Users drain a node by pausing `node:ADDRESS`."""

from __future__ import annotations

from collections.abc import Collection

from quorate.cluster.node.limits.limits_table import LimitsState


def drained_nodes(state: LimitsState) -> frozenset[str]:
    """Return the peer addresses of the drained nodes."""
    return frozenset(state.drains)


def drain_refusal(node: str, *, known: Collection[str], linked: Collection[str], drained: Collection[str]) -> str:
    """Return why `node` cannot be drained, or "" if it can. `linked` are the nodes that are connected now."""
    if node not in known:
        return f"{node} is not a node of this cluster; the nodes are {', '.join(sorted(known))}"
    if not set(linked) - {node, *drained}:
        return (
            f"{node} is the last node that accepts tasks: start another node, or resume a drained node with "
            f"`quorate member drain NODE --undo`"
        )
    return ""
