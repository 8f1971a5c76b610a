"""The node's API methods for handlers, limits, pauses and unique values.

Each method delegates to a component of the node. A handler is *missing* if it has tasks but no node has loaded it.
"""

from __future__ import annotations

from quorate.cluster.node.api.components import ApiComponents
from quorate.cluster.values.views import HandlersView, LimitsView


class ControlApi:
    """A base class of `Node`. The methods are thread-safe, and need a started node."""

    _components: ApiComponents

    def handlers(self) -> HandlersView:
        """Return this node's handler sources, and the cluster's missing and renamed handlers."""
        return self._components.missing.add_to_view(self._components.handlers.view())

    def reload_handlers(self, name: str) -> HandlersView:
        """Reload handler code in new processes on this node. Remote workers are not reloaded.

        Args:
            name: The name of a handler source, or an empty string for all sources.

        Returns:
            The handler sources, as from `handlers`.

        Raises:
            Refused: No reloadable source matches the name.
        """
        return self._components.missing.add_to_view(self._components.handlers.reload(name))

    def rename_handler(self, old: str, new: str, *, who: str, timeout_s: float) -> HandlersView:
        """Send queued and future tasks of a handler that no node has to another handler. Safe to repeat.

        Args:
            old: The old handler name.
            new: The handler that should run the tasks, or an empty string to undo the rename.
            who: Name of the operator, for the audit trail.
            timeout_s: Deadline in seconds.

        Returns:
            The handlers after the change, as from `handlers`.

        Raises:
            Refused: A name is invalid, no node has `new`, or the rename conflicts with an existing one.
            Unavailable: No quorum responded in time.
        """
        self._components.missing.rename(old, new, who=who, timeout_s=timeout_s)
        return self.handlers()

    def limits(self) -> LimitsView:
        """Return the current limits, pauses and purges from this node's copy of the ledger."""
        return self._components.views.limits()

    def change_limit(self, verb: str, subject: str, value: int | None, *, who: str, timeout_s: float) -> LimitsView:
        """Set or clear a limit, or pause, resume or purge tasks.

        Safe to repeat, except that a repeated purge also covers the tasks submitted since the first one.

        Args:
            verb: `"set"`, `"clear"`, `"pause"`, `"resume"` or `"purge"`.
            subject: What the change applies to, such as `handler:NAME` or `lane:NAME`.
            value: The new limit for `"set"`, otherwise None.
            who: Name of the operator, for the audit trail.
            timeout_s: Deadline in seconds.

        Returns:
            The limits after the change.

        Raises:
            Refused: The verb, subject or value is invalid.
            Unavailable: No quorum responded in time.
        """
        self._components.changes.limit(verb, subject, value, who=who, timeout_s=timeout_s)
        return self._components.views.limits()

    def free_unique(self, value: str, *, who: str, timeout_s: float) -> int:
        """Release a unique value, so that the next submit with it creates a new task. Safe to repeat.

        Args:
            value: The unique value.
            who: Name of the operator, for the audit trail.
            timeout_s: Deadline in seconds.

        Returns:
            The key of the task that had the value, or 0 if there was none.

        Raises:
            Refused: The task that has the value has not finished.
            Unavailable: No quorum responded in time.
        """
        return self._components.changes.free_unique(value, who=who, timeout_s=timeout_s)
