"""The methods of `Executor` that change its sources of handlers, its limits and its labels while it runs."""

from __future__ import annotations

import time
from collections.abc import Sequence
from functools import partial

from quorate.executor.engine.intake import Intake
from quorate.executor.engine.owner_thread import OwnerThread
from quorate.executor.handlers.source import Source
from quorate.executor.values.task import Label, Limits


class ControlCalls:
    """Base of `Executor`, which sets these attributes."""

    _intake: Intake
    _owner: OwnerThread
    _limits: Limits

    def load(self, source: Source, *, trial: bool = True) -> None:
        """Add a source of handlers, or replace a source with a new version.

        A new version takes over without losing or duplicating tasks. The old version stays in use if the new one cannot
        be loaded, if its workers cannot start, or if the first five runs of one of its handlers all fail although the
        old version worked. The call returns immediately; use `sources` to see the result.

        Args:
            source: The source. It is a new version if a source with the same name is already loaded.
            trial: Whether a new version is rolled back if its first runs fail.

        Raises:
            ExecutorStopped: The executor has stopped.
        """
        self._intake.post(lambda: self._owner.sources.add(source, time.monotonic(), trial=trial))

    def unload(self, name: str) -> bool:
        """Disable a source of handlers.

        Running tasks can finish. Queued tasks of its handlers end as `Status.UNKNOWN_HANDLER`.

        Args:
            name: Name of the source.

        Returns:
            `False` if there is no such source, or it is already disabled.
        """
        return self._intake.call(lambda: self._owner.sources.disable(name, time.monotonic()))

    @property
    def limits(self) -> Limits:
        """The current limits, as given to the constructor or to `tune`."""
        return self._limits

    def tune(self, limits: Limits) -> None:
        """Replace all concurrency limits, rate limits and pauses.

        Args:
            limits: The complete new set. Any limit that it omits is removed.

        Raises:
            ExecutorStopped: The executor has stopped.
        """
        self._limits = limits
        self._intake.post(lambda: self._owner.scheduler.tune(limits, time.monotonic()))

    def tell(self, labels: Sequence[Label]) -> None:
        """Provide the lanes that other executors have chosen, for handlers that this one has not measured yet.

        Args:
            labels: The complete set, which replaces the labels of earlier calls.

        Raises:
            ExecutorStopped: The executor has stopped.
        """
        peer_labels = tuple(labels)
        self._intake.post(lambda: self._owner.scheduler.set_peer_labels(peer_labels, time.monotonic()))

    def last_will(self, argv: Sequence[str]) -> None:
        """Register a command to run once if this process dies.

        The command runs only when all worker processes are known to have exited. It does not run after a normal `stop`,
        or if the machine or the fork server (the process that starts the workers) dies first.

        Args:
            argv: The program and its arguments. An empty sequence removes the command.

        Raises:
            ExecutorStopped: The executor has stopped.
        """
        self._intake.post(partial(self._owner.supervisor.last_will, tuple(argv)))
