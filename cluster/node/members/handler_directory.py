"""The handlers that the other nodes have, according to their status reports.

Nodes need not have the same handlers, or the same version of a handler. A version is known by its parameter list.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Self

from quorate.cluster.node.members.node_news import NodeNews
from quorate.executor import Handler, Limit


@dataclass(frozen=True, slots=True)
class HandlerDirectory:
    """The other nodes' handlers.

    Attributes:
        versions: By handler, the parameters of each version, or None where they are unknown.
        modules: By handler, the modules that define it.
        absent: Handlers of remote workers that have not connected since their node restarted.
        has_waiters: Whether a caller has recently waited on another node for a task to finish.
        dead: The highest number of unsettled dead tasks that another node reports.
        limits: By handler, the named limits of each version, or None where they are unknown.
    """

    versions: Mapping[str, Collection[str | None]] = field(default_factory=dict)
    modules: Mapping[str, Collection[str]] = field(default_factory=dict)
    absent: Collection[str] = ()
    has_waiters: bool = False
    dead: int = 0
    limits: Mapping[str, Collection[tuple[Limit, ...] | None]] = field(default_factory=dict)

    @classmethod
    def of(cls, others: Sequence[NodeNews]) -> Self:
        """Merge the latest status reports of the other nodes."""
        versions: dict[str, set[str | None]] = {}
        modules: dict[str, set[str]] = {}
        limits: dict[str, set[tuple[Limit, ...] | None]] = {}
        for news in others:
            for handler in news.handlers:
                versions.setdefault(handler, set()).add(news.parameters.get(handler))
                modules.setdefault(handler, set()).add(news.modules.get(handler, ""))
                declared = None if news.limits is None else tuple(news.limits.get(handler, ()))
                limits.setdefault(handler, set()).add(declared)
        absent = {handler for news in others for handler in news.absent}
        dead = max((news.dead for news in others), default=0)
        return cls(versions, modules, absent, any(news.has_waiters for news in others), dead, limits)

    @property
    def handlers(self) -> Collection[str]:
        return self.versions.keys()

    def has(self, handler: str) -> bool:
        return handler in self.versions

    def parameters(self, handler: str) -> Collection[str | None]:
        """Return the parameters of each version of the handler that another node has."""
        return self.versions.get(handler, ())

    def limits_with(self, handler: str, local: Handler | None) -> list[tuple[Limit, ...] | None]:
        """Return the named limits of each version of a handler, beginning with this node's."""
        return [*([] if local is None else [local.limits]), *self.limits.get(handler, ())]


EMPTY_DIRECTORY = HandlerDirectory()
