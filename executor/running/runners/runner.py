"""The interface through which the executor controls a runner: a local worker process or a remote worker.

A runner's tasks are numbered in the order in which they are sent, and all later messages refer to a task by that
number.

A runner receives tasks once it is ready. It exits when it has been *drained* (asked to finish its tasks and stop), when
it is killed, or when it crashes. The executor then calls `final_statuses` to learn what became of the tasks that have
no outcome yet, and `close` to release the runner's resources.

Only the thread of the executor's main loop uses runners.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable, Sequence

from quorate.executor.handlers.source import Source
from quorate.executor.running.runners.channel import Channel
from quorate.executor.running.runners.exit_statuses import KillReason
from quorate.executor.values.task import Form, Status, Task


class Runner(ABC):
    """A local worker process or a remote worker. No method blocks."""

    form: Form  # how it runs tasks: one at a time, in threads or in an event loop
    pid = 0  # set once a local process has been forked
    can_be_killed = True  # whether its exit proves that all code of its tasks has stopped
    channels: Sequence[Channel] = ()  # the sockets that the main loop reads and writes

    def __init__(self, number: int, name: str, source: Source, slots: int) -> None:
        self.number = number
        self.name = name  # used in logs and error messages
        self.source = source
        self.slots = slots
        self.is_ready = False  # tasks may be sent to it
        self.refusal: str | None = None  # the error message, if it failed to start
        self.rss_bytes = 0  # including the programs that it has started
        self.loaded: set[str] = set()  # names of the functions that were passed to `load`
        self.killed: KillReason | None = None  # the reason of the first `kill`
        self.code: int | None = None  # exit code

        # Times on the monotonic clock.
        self.untried_since_s = float("-inf")  # when it became ready, unless it has been sent a task since
        self.drain_started_at_s: float | None = None
        self.last_busy_at_s = float("-inf")  # when it was last seen to have tasks while draining
        self.socket_closed_at_s: float | None = None
        self.exit_seen_at_s: float | None = None

    @property
    @abstractmethod
    def is_alive(self) -> bool: ...
    @property
    @abstractmethod
    def how_it_ended(self) -> str:
        """The cause of the exit, as text for error messages."""

    @property
    def may_outlive_kill_until_s(self) -> float:
        """The monotonic time until which a runner that cannot be killed directly may stay alive after `kill`."""
        return 0.0

    @abstractmethod
    def send(self, first: int, tasks: Sequence[Task]) -> None:
        """Send a batch of tasks, numbered from `first`."""

    @abstractmethod
    def cancel(self, number: int, *, is_shutdown: bool = False) -> None:
        """Ask the runner to interrupt a running task, because of a cancellation or a shutdown."""

    @abstractmethod
    def announce_shutdown(self, numbers: Sequence[int], exit_by_s: float) -> None:
        """Notify these tasks of a shutdown. The runner must not delay its exit beyond the monotonic `exit_by_s`."""

    @abstractmethod
    def recall(self, numbers: Sequence[int]) -> None:
        """Ask the runner to return those of the tasks that have not started."""

    @abstractmethod
    def drain(self, now: float) -> None:
        """Ask the runner to finish its tasks and exit. No more tasks may be sent to it."""

    @abstractmethod
    def set_lease(self, lease: int, until_s: float) -> None:
        """Set or renew the current lease.

        A task whose `Task.lease` is this number may run until the monotonic time `until_s`. Tasks without a lease are
        not affected.
        """

    @abstractmethod
    def kill(self, why: KillReason) -> None:
        """Kill the runner, and record the reason for `final_statuses`.

        `why` names the task that is responsible, if any. The runner's other tasks are not blamed for its exit.
        """

    @abstractmethod
    def kill_as_crash(self) -> None:
        """Kill the runner as if it had crashed.

        Unlike `kill`, this records no reason, so its running tasks count as having died.
        """

    @abstractmethod
    def running(self) -> list[tuple[int, float]]:
        """Return the number and monotonic start time of each running task."""

    @abstractmethod
    def final_statuses(self, unanswered: Iterable[int]) -> list[tuple[int, Status]]:
        """Return `(number, status)` for the `unanswered` tasks: those for which the runner reported no outcome.

        Call this after the runner's exit, once all its messages have been read.
        """

    @abstractmethod
    def close(self) -> None:
        """Release the runner's resources in this process."""

    # These methods do nothing by default, because they do not apply to remote workers.

    def load(self, functions: Sequence[tuple[str, str, str | None]]) -> None:  # noqa: B027
        """Tell the runner where to find functions that were passed to `Executor.submit`, as `(name, module, file)`."""

    def note_death(self, task: Task, *, is_timed_out: bool, why: str) -> None:  # noqa: B027
        """Report that another process died while running this task, so that this runner calls `@on_failure` hooks."""

    def resize(self, slots: int) -> None:  # noqa: B027
        """Change the number of tasks that run concurrently."""

    def renice(self) -> None:  # noqa: B027
        """Lower the runner's CPU priority for long tasks. Undoing this would require privileges."""
