"""The methods of `Client` and `AsyncClient` that read a task's log. `log_follower.py` has their steps."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import AsyncIterator, Iterator
from typing import TypeVar

from quorate.cluster.client.administration.blocking_calls import BlockingCalls
from quorate.cluster.client.client_state import ClientState
from quorate.cluster.client.conversation import Steps
from quorate.cluster.client.log_follower import LogFollower
from quorate.cluster.values.views import LogEntry, LogPage

Value = TypeVar("Value")


class LogMethods(BlockingCalls):
    """A base class of `Client`."""

    def log(
        self, key: int, *, follow: bool = False, after: str = "", timeout_s: float | None = None
    ) -> Iterator[LogEntry]:
        """Iterate over a task's log: its output, progress and emitted values, in order and by attempt.

        If a node fails, the iterator continues on another one, and neither skips nor repeats an entry.

        Args:
            key: The task's key.
            follow: Whether to wait for new entries until the task has finished. By default, the iterator ends with
                the entries that are stored.
            after: The `cursor` of the last entry that you already have. By default, the log is read from its start.
            timeout_s: How long the whole iteration may take, in seconds. By default, there is no limit.

        Yields:
            A `LogEntry` for each entry.

        Raises:
            WaitTimeout: The log did not end in time. The task is not cancelled.
            Refused: `after` is not a cursor.
            Unavailable: No node responded within the client's timeout.
        """
        for page in self.log_pages(key, follow=follow, after=after, timeout_s=timeout_s):
            yield from page.entries

    def log_pages(
        self, key: int, *, follow: bool = False, after: str = "", timeout_s: float | None = None
    ) -> Iterator[LogPage]:
        """Like `log`, but iterate over pages, which also say why a log is missing.

        While a followed task is silent, an empty page arrives every few seconds.

        Args:
            key: The task's key.
            follow: As for `log`.
            after: As for `log`.
            timeout_s: As for `log`.

        Yields:
            At least one `LogPage`.
        """
        follower = LogFollower(self._conversation, key, after, follow, self._timeout_s, timeout_s)
        while not follower.is_over:
            yield self._run(follower.next_page())


class AsyncLogMethods(ClientState):
    """A base class of `AsyncClient`, which provides `_run`."""

    @abstractmethod
    async def _run(self, steps: Steps[Value]) -> Value: ...

    async def log(
        self, key: int, *, follow: bool = False, after: str = "", timeout_s: float | None = None
    ) -> AsyncIterator[LogEntry]:
        """Iterate with `async for` over a task's log. See `Client.log`."""
        async for page in self.log_pages(key, follow=follow, after=after, timeout_s=timeout_s):
            for entry in page.entries:
                yield entry

    async def log_pages(
        self, key: int, *, follow: bool = False, after: str = "", timeout_s: float | None = None
    ) -> AsyncIterator[LogPage]:
        """Iterate with `async for` over the pages of a task's log. See `Client.log_pages`."""
        follower = LogFollower(self._conversation, key, after, follow, self._timeout_s, timeout_s)
        while not follower.is_over:
            yield await self._run(follower.next_page())
