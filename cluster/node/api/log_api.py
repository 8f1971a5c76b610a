"""The node's API methods for the logs of tasks."""

from __future__ import annotations

from collections.abc import Callable

from quorate.cluster.node.api.components import ApiComponents
from quorate.cluster.node.api.task_api import NO_QUORUM
from quorate.cluster.node.task_logs.log_pages import unknown_task
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.task import OutputView
from quorate.cluster.values.views import LogPage

OUTPUT_S = 30.0


class LogApi:
    """A base class of `Node`. The methods are thread-safe, and need a started node."""

    _components: ApiComponents

    def log_page(self, key: int, after: str = "", *, timeout_s: float, is_following: bool = False) -> LogPage:
        """Return the next entries of a task's log, without waiting for new ones.

        Args:
            key: The task key.
            after: The cursor of an entry or a page, or an empty string for the start of the log.
            timeout_s: Deadline in seconds.
            is_following: If true, a page with entries is returned sooner, but never with `is_current` set.

        Returns:
            The page, which may be empty although more entries follow.

        Raises:
            Refused: `after` is not a cursor.
            Unavailable: Kafka or a quorum did not respond in time.
        """
        ledger = self._components.ledger
        timeout_s = self._components.gate.await_keys([key], ledger.high_water(), timeout_s)
        if key not in ledger.reserved_keys():
            try:
                ledger.barrier(timeout_s=timeout_s)  # another node may just have issued the key
            except TimeoutError:
                raise Unavailable(NO_QUORUM) from None
            if key not in ledger.reserved_keys():
                return unknown_task(key, after)
        return self._components.logs.page(key, after, timeout_s, is_following=is_following)

    def when_logged(self, key: int, after: str, timeout_s: float, callback: Callable[[], object]) -> None:
        """Return at once, and call `callback` when the task has finished or its log may have new entries.

        Args:
            key: The task key.
            after: The cursor behind which entries count as new.
            timeout_s: Seconds after which `callback` is called in any case.
            callback: Runs once, possibly on the Raft thread, so it must neither block nor raise.
        """
        self._components.logs.when_logged(key, after, timeout_s, callback)

    def output(self, key: int, *, timeout_s: float = OUTPUT_S) -> OutputView | None:
        """Return the text that a task has printed and logged so far, wherever it ran.

        Args:
            key: The task key.
            timeout_s: Deadline in seconds.

        Returns:
            The output, or None if none is stored.

        Raises:
            Unavailable: Kafka did not respond in time.
        """
        return self._components.logs.output(key, timeout_s)
