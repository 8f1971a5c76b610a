"""The operator methods of `Client`: inspect and administer a cluster, its limits and its dead-letter queue."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from typing import TypeVar

from quorate.cluster.client.caller import caller, utc_offset_s
from quorate.cluster.client.conversation import Steps
from quorate.cluster.client.operator_conversation import OperatorConversation
from quorate.cluster.values.task import OutputView
from quorate.cluster.values.views import (
    DeadFilter,
    DeadPage,
    DelayedPage,
    DoubtsPage,
    ExplainView,
    HandlersView,
    HistoryPage,
    LabelView,
    LanesView,
    LimitsView,
    MachineView,
    MemberView,
    NodeView,
    OvertakenPage,
    QueuesView,
    ResolvedView,
    RunNowView,
    RunsView,
    SettledPage,
    TaskFilter,
    UnfinishedPage,
)

DELAYED_SHOWN = 200

Value = TypeVar("Value")
Page = TypeVar("Page")
Cursor = TypeVar("Cursor", str, int)


class Administration(ABC):
    """Base class of `Client`, which provides the conversation and runs its steps."""

    _conversation: OperatorConversation
    _timeout_s: float

    @abstractmethod
    def _run(self, steps: Steps[Value]) -> Value: ...

    def nodes(self) -> list[NodeView]:
        """Return each node's report on itself and its peers.

        Returns:
            One `NodeView` per node. Nodes that do not respond are omitted.
        """
        return self._run(self._conversation.ask_each("View"))

    def machines(self) -> list[MachineView]:
        """Return each node's report on its host: disk, memory, limits, clock and Kafka access.

        Returns:
            One `MachineView` per node, with the clocks adjusted to the same instant so that they can be compared. Nodes
            that do not respond are omitted.
        """
        return self._run(self._conversation.machines())

    def members(self) -> list[MemberView]:
        """Return the voting and non-voting nodes of the Raft group.

        Returns:
            One `MemberView` per node, as the first responding node sees it.
        """
        return self._run(self._conversation.ask("Members", self._timeout_s))

    def add_member(self, node: str, timeout_s: float | None = None) -> list[str]:
        """Add a voting member to the Raft group. The call is safe to repeat.

        Args:
            node: The new node's peer address (its `--listen`). The node must be running and waiting to join.
            timeout_s: Deadline in seconds. The default is the client's.

        Returns:
            The peer addresses of the members after the change.

        Raises:
            Refused: The address is invalid.
        """
        return self._run(self._conversation.ask("AddMember", self._or_default(timeout_s), node=node))

    def remove_member(self, node: str, timeout_s: float | None = None) -> list[str]:
        """Remove a voting member from the Raft group. The call is safe to repeat.

        Args:
            node: The member's peer address. The node may be down; if it is running, stop it afterward.
            timeout_s: Deadline in seconds. The default is the client's.

        Returns:
            The peer addresses of the members after the change.

        Raises:
            Refused: The address is invalid, or the node is the last member.
        """
        return self._run(self._conversation.ask("RemoveMember", self._or_default(timeout_s), node=node))

    def finish_upgrade(self, timeout_s: float | None = None) -> list[str]:
        """Finish a rolling upgrade without waiting for old or absent nodes. Safe to repeat, but cannot be undone.

        An upgrade finishes automatically once every node runs the new version. Afterward, older nodes are refused until
        they are upgraded. Stop any that still run.

        Args:
            timeout_s: Deadline in seconds. The default is the client's.

        Returns:
            The peer addresses of the nodes that were holding up the upgrade.

        Raises:
            Refused: The leader or the responding node has not been upgraded, or the upgraded voters are not a quorum.
        """
        return self._run(self._conversation.ask("FinishUpgrade", self._or_default(timeout_s), who=caller()))

    def session_ended(self, node: str, session: int, timeout_s: float | None = None) -> None:
        """Close a dead member's session, so that its tasks are taken over without waiting for its lease.

        Call this only if you know that the node and all its workers have exited. The call is safe to repeat.

        Args:
            node: The member's peer address.
            session: Its session number.
            timeout_s: Deadline in seconds. The default is the client's.

        Raises:
            Refused: The session belongs to another node, or the node may still be running.
        """
        self._run(self._conversation.ask("SessionEnded", self._or_default(timeout_s), node=node, session=session))

    def lanes(self, *, with_reasons: bool = False) -> list[LanesView]:
        """Return each node's lanes and runners, and the cluster's backlog.

        Args:
            with_reasons: Include each node's recent scheduling decisions.

        Returns:
            One `LanesView` per node. Nodes that do not respond are omitted.
        """
        return self._run(self._conversation.ask_each("Lanes", with_reasons=with_reasons))

    def runs(self, *, after_ms: int = 0) -> list[RunsView]:
        """Return each node's run statistics, per handler and for the last hour.

        Args:
            after_ms: Include only periods that began after this time, in milliseconds since the Unix epoch.

        Returns:
            One `RunsView` per node. Nodes that do not respond are omitted.
        """
        return self._run(self._conversation.ask_each("Runs", after_ms=after_ms))

    def labels(self) -> list[LabelView]:
        """Return the measured cost of each handler and kind.

        Returns:
            One `LabelView` per handler, kind and measuring node.
        """
        return self._run(self._conversation.ask("Labels", self._timeout_s))

    def handlers(self) -> list[HandlersView]:
        """Return each node's handler sources, and the tasks that are waiting for missing handlers.

        Returns:
            One `HandlersView` per node. Nodes that do not respond are omitted.
        """
        return self._run(self._conversation.ask_each("Handlers"))

    def reload_handlers(self, name: str = "") -> list[HandlersView]:
        """Reload handler code in new worker processes, without losing, repeating or pausing tasks.

        The reload continues in the background; call `handlers` to see the outcome. If the new version cannot be loaded,
        the old one keeps running.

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

        Args:
            old: The name under which the tasks are submitted.
            new: The handler that should run them.
            who: The name to record for the change. The default is `user@host`.

        Returns:
            The responding node's `HandlersView`.

        Raises:
            Refused: The rename is invalid.
        """
        return self._run(self._conversation.rename_handler(old, new, who or caller(), self._timeout_s))

    def unrename_handler(self, old: str, *, who: str | None = None) -> HandlersView:
        """Remove a rename. Tasks that have already been renamed keep the new name.

        Args:
            old: The old name that was passed to `rename_handler`.
            who: The name to record for the change. The default is `user@host`.

        Returns:
            The responding node's `HandlersView`.
        """
        return self._run(self._conversation.rename_handler(old, "", who or caller(), self._timeout_s))

    def free_unique(self, value: str, *, who: str | None = None) -> int:
        """End a deduplication window early, so that the next submit with `unique=value` is a new task.

        Args:
            value: The idempotency key.
            who: The name to record for the change. The default is `user@host`.

        Returns:
            The key of the task that had the value, or 0 if the value was already free.

        Raises:
            Refused: That task has not finished. Wait for it or cancel it first.
        """
        return self._run(self._conversation.free_unique(value, who or caller(), self._timeout_s))

    def limits(self) -> LimitsView:
        """Return the limits, pauses and purges in effect, and the recent changes, as a `LimitsView`."""
        return self._run(self._conversation.ask("Limits", self._timeout_s))

    def set_limit(self, subject: str, value: int, *, who: str | None = None) -> LimitsView:
        """Set a rate limit, concurrency limit or capacity. It survives restarts until it is cleared.

        The subjects are:

        - `"rate:NAME"`: Tasks of a handler that start per minute, in the whole cluster.
        - `"total:NAME"`: Concurrent tasks of a handler, in the whole cluster.
        - `"tenant:NAME"`: Concurrent tasks of a handler per tenant, in the whole cluster.
        - `"handler:NAME"`, `"lane:NAME"`: Concurrent tasks of a handler or lane, on each node.
        - `"workers"`, `"io-threads"`, `"loop-tasks"`: Worker processes, I/O threads and asyncio tasks, on each node.
        - `"max-backlog-s"`: The seconds of queued work above which submits raise `Exhausted`.

        Args:
            subject: One of the subjects above.
            value: The limit, at least 1.
            who: The name to record for the change. The default is `user@host`.

        Returns:
            The limits, pauses and purges now in effect.

        Raises:
            Refused: The subject is unknown or the value is out of range.
        """
        return self._change_limit("set", subject, value, who)

    def clear_limit(self, subject: str, *, who: str | None = None) -> LimitsView:
        """Remove a limit.

        Args:
            subject: A subject of `set_limit`, or `"purge:handler:NAME"` to forget a purge.
            who: The name to record for the change. The default is `user@host`.

        Returns:
            The limits, pauses and purges now in effect.

        Raises:
            Refused: The subject is invalid.
        """
        return self._change_limit("clear", subject, None, who)

    def pause(self, subject: str, *, who: str | None = None) -> LimitsView:
        """Stop starting the tasks of a handler or lane. Running tasks finish, and submits are still accepted.

        Args:
            subject: `"handler:NAME"` or `"lane:NAME"`. `"source:NAME"` disables a handler source, and
                `"node:HOST:PORT"` drains a node.
            who: The name to record for the change. The default is `user@host`.

        Returns:
            The limits, pauses and purges now in effect.

        Raises:
            Refused: The subject is invalid.
        """
        return self._change_limit("pause", subject, None, who)

    def resume(self, subject: str, *, who: str | None = None) -> LimitsView:
        """Resume a paused handler or lane.

        Args:
            subject: The subject that was passed to `pause`.
            who: The name to record for the change. The default is `user@host`.

        Returns:
            The limits, pauses and purges now in effect.

        Raises:
            Refused: The subject is invalid.
        """
        return self._change_limit("resume", subject, None, who)

    def purge(self, subject: str, *, who: str | None = None) -> LimitsView:
        """Cancel every task of a handler or lane that was submitted before this call and has not started.

        Args:
            subject: `"handler:NAME"` or `"lane:NAME"`.
            who: The name to record for the change. The default is `user@host`.

        Returns:
            The limits, pauses and purges now in effect.

        Raises:
            Refused: The subject is invalid.
        """
        return self._change_limit("purge", subject, None, who)

    def output(self, key: int) -> OutputView | None:
        """Return the end of a task's printed and logged output.

        Args:
            key: The task's key.

        Returns:
            An `OutputView`, or `None` if no responding node has the output.
        """
        return self._run(self._conversation.output(key))

    def dead(self, chosen: DeadFilter, *, with_arguments: bool = False) -> Iterator[DeadPage]:
        """List the tasks in the dead-letter queue that have not been retried or discarded.

        Args:
            chosen: Which tasks to list; `DeadFilter()` selects all. Tasks selected by key or place are listed even if
                they have been retried or discarded.
            with_arguments: Include each task's encoded arguments.

        Yields:
            One `DeadPage` per request.

        Raises:
            Refused: The filter is invalid.
        """
        return self._pages(
            lambda cursor: self._conversation.dead(chosen, cursor, with_arguments, self._timeout_s),
            "",
            lambda page: page.cursor,
        )

    def history(self, chosen: TaskFilter | None = None, *, cursor: str = "", limit: int = 200) -> Iterator[HistoryPage]:
        """List recently finished runs from all nodes, newest first.

        Args:
            chosen: Which runs to list; all by default.
            cursor: The `cursor` of an earlier page, to continue after it.
            limit: The maximum number of runs per page.

        Yields:
            One `HistoryPage` per request. A page can be empty without being the last.

        Raises:
            Refused: The filter or cursor is invalid.
        """
        wanted = chosen or TaskFilter()
        return self._pages(
            lambda position: self._conversation.history(wanted, position, limit, self._timeout_s),
            cursor,
            lambda page: page.cursor,
        )

    def explain(self, key: int, *, zone_s: int | None = None) -> ExplainView:
        """Explain a task's state, such as why it has not run yet or why it ran twice.

        Args:
            key: The task's key.
            zone_s: The UTC offset, in seconds, for times in the explanation. The default is this machine's.

        Returns:
            An `ExplainView` with the reasons and the task's runs in the history.
        """
        return self._run(self._conversation.explain(key, utc_offset_s() if zone_s is None else zone_s, self._timeout_s))

    def settle_dead(self, verb: str, chosen: DeadFilter, *, who: str | None = None) -> Iterator[SettledPage]:
        """Retry or discard tasks in the dead-letter queue.

        Nothing happens until you iterate over the result. It is safe to interrupt the iteration and call again: no task
        is retried twice.

        Args:
            verb: `"retry"` to submit each task again under a new key, or `"discard"`.
            chosen: Which tasks to retry or discard.
            who: The name to record for the change. The default is `user@host`.

        Yields:
            One `SettledPage` per request.

        Raises:
            Refused: The verb or filter is invalid.
        """
        author = who or caller()
        return self._pages(
            lambda cursor: self._conversation.settle_dead(verb, chosen, cursor, author, self._timeout_s),
            "",
            lambda page: page.cursor,
        )

    def delayed(self, handler: str = "", *, limit: int = DELAYED_SHOWN) -> DelayedPage:
        """List the tasks that are not due yet, including those waiting for a retry.

        Args:
            handler: List only this handler's tasks; all by default.
            limit: The maximum number of tasks, up to 1,000.

        Returns:
            A `DelayedPage` with the tasks that are due soonest.
        """
        return self._run(self._conversation.ask("Delayed", self._timeout_s, handler=handler, limit=limit))

    def queues(self) -> QueuesView:
        """Count each handler's waiting and running tasks in the whole cluster.

        Returns:
            A `QueuesView`, which also has the age of each queue and the reason if it is not moving.
        """
        return self._run(self._conversation.ask("Queues", self._timeout_s))

    def unfinished(
        self,
        state: str = "waiting",
        *,
        handler: str = "",
        tenant: str = "",
        with_arguments: bool = False,
        cursor: str = "",
        limit: int = 200,
    ) -> Iterator[UnfinishedPage]:
        """List the tasks in one state, from all nodes.

        Waiting tasks are listed roughly oldest first, running tasks by key, and the others by due time. The pages are
        not a snapshot: a task that changes its state in the meantime may be left out or repeated.

        Args:
            state: `"waiting"`, `"running"`, `"delayed"` or `"retrying"`. A retry that is due is `"waiting"`.
            handler: List only this handler's tasks; all by default.
            tenant: List only the tasks with this `tenant` option; all by default.
            with_arguments: Include each task's encoded arguments.
            cursor: The `cursor` of an earlier page, to continue after it.
            limit: The maximum number of tasks per page, up to 500.

        Yields:
            One `UnfinishedPage` per request. A page can be empty without being the last.

        Raises:
            Refused: The state or cursor is invalid.
        """
        return self._pages(
            lambda position: self._conversation.unfinished(
                state, handler, tenant, with_arguments, position, limit, self._timeout_s
            ),
            cursor,
            lambda page: page.cursor,
        )

    def run_now(self, keys: Sequence[int], *, who: str | None = None) -> list[RunNowView]:
        """Make delayed tasks and retries due immediately. They do not run again at their old time.

        Pauses and limits still apply. The call is safe to repeat.

        Args:
            keys: The tasks' keys.
            who: The name to log for the change. The default is `user@host`.

        Returns:
            One `RunNowView` per key. It has an error if the task is neither delayed nor waiting for a retry.
        """
        return self._run(self._conversation.run_now(keys, who or caller(), self._timeout_s))

    def doubts(self, keys: Sequence[int] = (), *, with_tasks: bool = False) -> Iterator[DoubtsPage]:
        """List the tasks in doubt, whose check could not determine whether their effect happened.

        Args:
            keys: List only these tasks, if they are in doubt; all by default.
            with_tasks: Also read each task's handler, arguments and attempts from Kafka.

        Yields:
            One `DoubtsPage` per request.
        """
        return self._pages(
            lambda after: self._conversation.ask(
                "Doubts", self._timeout_s, keys=keys, after=after, with_tasks=with_tasks
            ),
            0,
            lambda page: page.next,
        )

    def overtaken(self) -> OvertakenPage:
        """List possible double effects: runs that were reported after their task had been claimed again.

        Returns:
            An `OvertakenPage` with the latest 1,000, newest first.
        """
        return self._run(self._conversation.ask("Overtaken", self._timeout_s))

    def resolve_doubts(self, keys: Sequence[int], decision: str, *, who: str | None = None) -> list[ResolvedView]:
        """Record an operator's decision about tasks in doubt. The call is safe to repeat.

        Args:
            keys: The tasks' keys.
            decision: `"executed"` if the effect happened, or `"retry"` to run the tasks again.
            who: The name to record for the change. The default is `user@host`.

        Returns:
            One `ResolvedView` per key.

        Raises:
            Refused: The decision is invalid, or a key was never issued.
        """
        return self._run(self._conversation.resolve_doubts(keys, decision, who or caller(), self._timeout_s))

    def _change_limit(self, verb: str, subject: str, value: int | None, who: str | None) -> LimitsView:
        return self._run(self._conversation.change_limit(verb, subject, value, who or caller(), self._timeout_s))

    def _or_default(self, timeout_s: float | None) -> float:
        return self._timeout_s if timeout_s is None else timeout_s

    def _pages(
        self, request_page: Callable[[Cursor], Steps[Page]], first: Cursor, next_cursor: Callable[[Page], Cursor]
    ) -> Iterator[Page]:
        """Yield pages, starting at `first`, until `next_cursor` returns an empty cursor."""
        cursor = first
        while True:
            page = self._run(request_page(cursor))
            yield page
            cursor = next_cursor(page)
            if not cursor:
                return
