"""The node's API methods for handlers, limits, pauses and unique values.

Each method delegates to a component of the node. A handler is *missing* if it has tasks but no node has loaded it.
"""

from __future__ import annotations

from dataclasses import replace

from quorate.cluster.node.api.queue_api import QueueApi
from quorate.cluster.values.views import HandlersView, LimitsView
from quorate.executor.internal_api import TENANT

TENANTS_SEARCH_S = 3.0


class ControlApi(QueueApi):
    """A base class of `Node`. The methods are thread-safe, and need a started node."""

    def handlers(self) -> HandlersView:
        """Return the handler sources of this node and of all workers, and the missing and renamed handlers."""
        return self._with_cluster_handlers(self._components.handlers.view())

    def _with_cluster_handlers(self, own: HandlersView) -> HandlersView:
        sources = (*own.sources, *self._components.views.workers.sources())
        dead = self._components.dead.counts_by_handler()
        view = replace(own, sources=sources, dead=dead or {}, is_dead_counted=dead is not None)
        return self._components.missing.add_to_view(view)

    def reload_handlers(self, name: str) -> HandlersView:
        """Reload handler code in new processes on this node. Workers are not reloaded.

        Args:
            name: The name of a handler source, or an empty string for all sources.

        Returns:
            The handler sources, as from `handlers`.

        Raises:
            Refused: No reloadable source matches the name.
        """
        return self._with_cluster_handlers(self._components.handlers.reload(name))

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

    def limits(self, *, with_tenants: bool = False, tenant: str = "", timeout_s: float = 0.0) -> LimitsView:
        """Return the current limits, pauses and purges from this node's copy of the ledger.

        Args:
            with_tenants: Whether to add the use of per-tenant limits by the tenants of current and recent tasks.
            tenant: A tenant whose use to add instead, or an empty string.
            timeout_s: Deadline in seconds for finding the tenants.

        Returns:
            The limits.
        """
        view = self._components.views.limits({tenant} - {""})
        if with_tenants and not tenant and any(one.scope == TENANT for one in view.named):
            view = self._components.views.limits(self._recent_tenants(min(timeout_s, TENANTS_SEARCH_S)))
            named = (replace(one, tenants=tuple(use for use in one.tenants if use.used)) for one in view.named)
            view = replace(view, named=tuple(named))
        return replace(view, paused=view.paused + self._components.changes.paused_limits())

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
        return self.limits()

    def pause_limit(self, subject: str, for_s: float, *, who: str, timeout_s: float) -> LimitsView:
        """Pause a named limit for a given time, unless it is already paused for longer.

        Args:
            subject: `limit:NAME`, or `limit:NAME/TENANT` for one tenant.
            for_s: The duration in seconds, counted from this call.
            who: Name of the caller, which is shown with the pause.
            timeout_s: Deadline in seconds.

        Returns:
            The limits after the change.

        Raises:
            Refused: The subject or duration is invalid.
            Unavailable: No quorum responded in time.
        """
        self._components.changes.pause_limit(subject, for_s, who=who, timeout_s=timeout_s)
        return self.limits()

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
