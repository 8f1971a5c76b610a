"""Handlers that no node has: the tasks that wait for them, and their renames (shell).

A rename holds on every node at once, as it stands in the replicated limits, and for what still comes under the old name.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import replace

from quorate.cluster.engine.load.backlog_counts import ClusterBacklog
from quorate.cluster.engine.tables.limit_commands import Verb
from quorate.cluster.engine.tables.operator_rules import OperatorRules
from quorate.cluster.engine.tables.renames import refuse_rename
from quorate.cluster.node.limits.changes import OperatorChanges
from quorate.cluster.node.members.other_nodes import OtherNodes
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.views import HandlersView, RenameView, WaitingView


class MissingHandlers:
    """Thread-safe. `own` are this node's handlers, and `seen` returns the latest count of the backlog."""

    def __init__(
        self,
        others: OtherNodes,
        changes: OperatorChanges,
        *,
        own: Collection[str],
        rules: Callable[[], OperatorRules],
        seen: Callable[[], ClusterBacklog],
    ) -> None:
        self._others, self._changes = others, changes
        self._own, self._rules, self._seen = own, rules, seen

    def is_known(self, handler: str) -> bool:
        return handler in self._own or self._others.directory().has(handler)

    @property
    def counters(self) -> dict[str, int]:
        """`missing_handler`: tasks of the whole cluster that wait for a handler that no node has."""
        return {"missing_handler": sum(self._waiting()[0].values())}

    def shown(self, view: HandlersView) -> HandlersView:
        """With what is known here."""
        waiting, is_all = self._waiting()
        return replace(
            view,
            waiting=tuple(WaitingView(handler=name, tasks=count) for name, count in waiting.items()),
            is_all_waiting=is_all,
            renames=tuple(
                RenameView(old=one.old, new=one.new, who=one.who, at_ms=one.at_ms)
                for _, one in sorted(self._rules().renames.items())
            ),
        )

    def rename(self, old: str, new: str, *, who: str, timeout_s: float) -> None:
        """`new` "": not any more. Raises `Refused`, `Unavailable`. Safe to repeat."""
        if not new:
            while (found := self._rules().renames.get(old)) is not None:  # two, if they were made at the same moment
                self._changes.rename(Verb.UNRENAME, old, found.new, who=who, timeout_s=timeout_s)
            return
        known = {*self._others.directory().handlers, *self._own}
        if why := refuse_rename(self._rules().renames, old, new, known):
            raise Refused(why)
        self._changes.rename(Verb.RENAME, old, new, who=who, timeout_s=timeout_s)

    def _waiting(self) -> tuple[dict[str, int], bool]:
        seen = self._seen()
        return {name: count for name, count in seen.missing.items() if not self.is_known(name)}, seen.is_complete
