"""Reports the tasks that wait for a handler that no node has, and renames such handlers.

A rename is stored with the operators' limits, which Raft replicates. It therefore applies on every node, and also to
later submits with the old name.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import replace

from quorate.cluster.node.limits.changes import OperatorChanges
from quorate.cluster.node.limits.limit_commands import Verb
from quorate.cluster.node.limits.operator_rules import OperatorRules
from quorate.cluster.node.limits.renames import rename_refusal
from quorate.cluster.node.load.backlog_counts import ClusterBacklog
from quorate.cluster.node.members.other_nodes import OtherNodes
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.views import HandlersView, RenameView, WaitingView


class MissingHandlers:
    """Finds and renames missing handlers. Thread-safe. `backlog` returns the latest count of the cluster's backlog."""

    def __init__(
        self,
        others: OtherNodes,
        changes: OperatorChanges,
        local_handlers: Collection[str],
        rules: Callable[[], OperatorRules],
        backlog: Callable[[], ClusterBacklog],
    ) -> None:
        self._others = others
        self._changes = changes
        self._local_handlers = local_handlers
        self._rules = rules
        self._backlog = backlog

    def is_known(self, handler: str) -> bool:
        """Return whether any node has the handler, or any worker has declared it."""
        return handler in self._local_handlers or self._others.directory().knows(handler)

    @property
    def counters(self) -> dict[str, int]:
        """`missing_handler` is the cluster-wide number of tasks that wait for a handler that no node has."""
        waiting, _ = self._waiting()
        return {"missing_handler": sum(waiting.values())}

    def add_to_view(self, view: HandlersView) -> HandlersView:
        """Return `view` with the waiting tasks and the renames added."""
        waiting, is_complete = self._waiting()
        return replace(
            view,
            waiting=tuple(WaitingView(handler=name, tasks=count) for name, count in waiting.items()),
            is_all_waiting=is_complete,
            renames=tuple(RenameView(**one._asdict()) for _, one in sorted(self._rules().renames.items())),
        )

    def rename(self, old: str, new: str, *, who: str, timeout_s: float) -> None:
        """Rename a handler, or undo the rename if `new` is empty. Safe to repeat. Raises `Refused`, `Unavailable`."""
        if not new:
            while (found := self._rules().renames.get(old)) is not None:  # concurrent renames can leave two
                self._changes.rename(Verb.UNRENAME, old, found.new, who=who, timeout_s=timeout_s)
            return
        known = {*self._others.directory().handlers, *self._local_handlers}
        if why := rename_refusal(self._rules().renames, old, new, known):
            raise Refused(why)
        self._changes.rename(Verb.RENAME, old, new, who=who, timeout_s=timeout_s)

    def _waiting(self) -> tuple[dict[str, int], bool]:
        """Return the number of waiting tasks per missing handler, and whether all partitions were counted."""
        backlog = self._backlog()
        return {name: count for name, count in backlog.missing.items() if not self.is_known(name)}, backlog.is_complete
