"""The methods of `Client` for handlers, unique values, limits and pauses.

`self._conversation` builds each call as a generator that yields the requests to send and the times to sleep, and
`self._run` executes it. `ask` returns the first answer from any node, and `ask_each` the answers of all nodes
that respond.
"""

from __future__ import annotations

from quorate.cluster.client.administration.blocking_calls import BlockingCalls
from quorate.cluster.client.caller import caller
from quorate.cluster.values.views import HandlersView, LimitsView


class ControlMethods(BlockingCalls):
    """A base class of `Client`."""

    def handlers(self) -> list[HandlersView]:
        """Return each node's handler sources, and the tasks that are waiting for missing handlers.

        On the command line, use `quorate handlers list`.

        Returns:
            One `HandlersView` per node. Nodes that do not respond are omitted.
        """
        return self._run(self._conversation.ask_each("Handlers"))

    def reload_handlers(self, name: str = "") -> list[HandlersView]:
        """Reload handler code in new worker processes, without losing, repeating or pausing tasks.

        The reload continues in the background; call `handlers` to see the outcome. If the new version cannot be loaded,
        the old one keeps running.

        On the command line, use `quorate handlers reload`.

        Args:
            name: The handler source to reload; all by default.

        Returns:
            One `HandlersView` per node. Nodes that do not respond are omitted.

        Raises:
            Refused: No responding node has this source.
        """
        return self._run(self._conversation.ask_each("ReloadHandlers", name=name))

    def rename_handler(self, old: str, new: str, *, who: str | None = None) -> HandlersView:
        """Run the queued and future tasks of a missing handler with another handler.

        While some node still has `old`, its tasks run there. The rename applies to all nodes and survives restarts,
        until `unrename_handler` is called.

        On the command line, use `quorate handlers rename`.

        Args:
            old: The name under which the tasks are submitted.
            new: The handler that should run them.
            who: The name to record for the change. The default is `user@host`.

        Returns:
            The responding node's `HandlersView`.

        Raises:
            Refused: The rename is invalid.
        """
        return self._run(self._change("RenameHandler", who, old=old, new=new))

    def unrename_handler(self, old: str, *, who: str | None = None) -> HandlersView:
        """Remove a rename. Tasks that have already been renamed keep the new name.

        On the command line, use `quorate handlers unrename`.

        Args:
            old: The old name that was passed to `rename_handler`.
            who: The name to record for the change. The default is `user@host`.

        Returns:
            The responding node's `HandlersView`.
        """
        return self._run(self._change("RenameHandler", who, old=old, new=""))

    def free_unique(self, value: str, *, who: str | None = None) -> int:
        """End a deduplication window early, so that the next submit with `unique=value` is a new task.

        On the command line, use `quorate unique free`.

        Args:
            value: The idempotency key.
            who: The name to record for the change. The default is `user@host`.

        Returns:
            The key of the task that had the value, or 0 if the value was already free.

        Raises:
            Refused: That task has not finished. Wait for it or cancel it first.
        """
        return self._run(self._change("FreeUnique", who, value=value))

    def limits(self, *, with_tenants: bool = False, tenant: str = "") -> LimitsView:
        """Return the limits, pauses and purges in effect, and the recent changes.

        On the command line, use `quorate limit list`.

        Args:
            with_tenants: Add the use of per-tenant limits by the tenants of the first waiting and running tasks and of
                the latest runs, up to 500 tasks each. Tenants that use nothing are left out.
            tenant: Add this tenant's use of them instead.

        Returns:
            A `LimitsView`.
        """
        return self._run(self._conversation.limits(with_tenants, tenant, self._timeout_s))

    def set_limit(self, subject: str, value: int, *, who: str | None = None) -> LimitsView:
        """Set a rate limit, concurrency limit or capacity. It survives restarts until it is cleared.

        This is an operator's override; declare a lasting limit in code, as a `Limit`. The subjects are:

        - `"limit:NAME"`: The value of a `Limit`, in its declared unit. `"limit:NAME/TENANT"` is that for one tenant.
        - `"rate:NAME"`: Tasks of a handler that start per minute, in the whole cluster.
        - `"total:NAME"`: Concurrent tasks of a handler, in the whole cluster.
        - `"tenant:NAME"`: Concurrent tasks of a handler per tenant, in the whole cluster.
        - `"handler:NAME"`, `"lane:NAME"`: Concurrent tasks of a handler or lane, on each node.
        - `"workers"`, `"io-threads"`, `"loop-tasks"`: Worker processes, I/O threads and asyncio tasks, on each node.
        - `"max-backlog-s"`: The seconds of queued work above which submits raise `Exhausted`.

        On the command line, use `quorate limit set`.

        Args:
            subject: One of the subjects above.
            value: The limit, at least 1.
            who: The name to record for the change. The default is `user@host`.

        Returns:
            The limits, pauses and purges now in effect.

        Raises:
            Refused: The subject is unknown or the value is out of range.
        """
        return self._run(self._change("ChangeLimit", who, verb="set", subject=subject, value=value))

    def clear_limit(self, subject: str, *, who: str | None = None) -> LimitsView:
        """Remove a limit.

        On the command line, use `quorate limit clear`.

        Args:
            subject: A subject of `set_limit`, or `"purge:handler:NAME"` to forget a purge.
            who: The name to record for the change. The default is `user@host`.

        Returns:
            The limits, pauses and purges now in effect.

        Raises:
            Refused: The subject is invalid.
        """
        return self._run(self._change("ChangeLimit", who, verb="clear", subject=subject))

    def pause(self, subject: str, *, for_s: float | None = None, who: str | None = None) -> LimitsView:
        """Stop starting the tasks of a handler, lane, tenant or named limit.

        Running tasks finish, and submits are still accepted.

        On the command line, use `quorate pause`, `quorate handlers disable` or `quorate member drain`.

        Args:
            subject: `"handler:NAME"`, `"lane:NAME"`, `"tenant:ID"`, `"limit:NAME"` or `"limit:NAME/TENANT"`.
                `"source:NAME"` disables a handler source, and `"node:HOST:PORT"` drains a node.
            for_s: For a named limit, the seconds after which the pause ends, up to 366 days. A longer pause that is
                already in effect stays. By default, the pause lasts until `resume`.
            who: The name to record for the change. The default is `user@host`.

        Returns:
            The limits, pauses and purges now in effect.

        Raises:
            Refused: The subject or the duration is invalid.
        """
        return self._run(self._conversation.pause(subject, for_s, who or caller(), self._timeout_s))

    def resume(self, subject: str, *, who: str | None = None) -> LimitsView:
        """Resume a paused handler, lane, tenant or named limit.

        On the command line, use `quorate resume` or `quorate handlers enable`.

        Args:
            subject: The subject that was passed to `pause`.
            who: The name to record for the change. The default is `user@host`.

        Returns:
            The limits, pauses and purges now in effect.

        Raises:
            Refused: The subject is invalid.
        """
        return self._run(self._change("ChangeLimit", who, verb="resume", subject=subject))

    def purge(self, subject: str, *, who: str | None = None) -> LimitsView:
        """Cancel every task of a handler, lane or tenant that was submitted before this call and has not started.

        Args:
            subject: `"handler:NAME"`, `"lane:NAME"` or `"tenant:ID"`.
            who: The name to record for the change. The default is `user@host`.

        Returns:
            The limits, pauses and purges now in effect.

        Raises:
            Refused: The subject is invalid.
        """
        return self._run(self._change("ChangeLimit", who, verb="purge", subject=subject))
