"""The context that a handler receives if it has a parameter named `context`."""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from numbers import Integral
from typing import Literal

from quorate.executor.values.traces import traceparent_here

NOTE_CHARS_MAX = 200
REAL_COST_MAX = 2**53


class Context:
    """Information about the current run of a task, and methods to report on it.

    A handler receives a context if it has a parameter named `context`. The worker creates one for each run. In tests,
    `quorate.testing.run` does the same.

    Args:
        key: The task's unique ID, which is the same in every attempt. Use it as an idempotency key.
        attempt: Attempt number. It starts at 1 and increases, so it can serve as a fencing token.
        handler: Name of the handler.
        kind: The `kind` option of the submit, or an empty string.
        trace: The W3C `traceparent` of the submit, or an empty string.
        lost_attempts: Number of earlier attempts that ended without an outcome, for example because a worker died.
        metadata: The value of `NewTask.metadata`, for libraries such as `quorate.django_tasks`.
        report: Function that receives the values passed to `progress`.
        emit: Function that receives the values passed to `emit`.
        report_cost: Function that receives the value passed to `correct_cost`.
        is_cancelled: Function that provides the value of `cancelled`.
        is_stopping: Function that provides the value of `stopping`.
        tenant: The `tenant` option of the submit, or an empty string.
        priority: The priority with which the task was queued.
        is_last_attempt: Whether the retry policy allows no further attempt.
        after: The keys in the `after` option of the submit.
        tags: The task's tags.

    Attributes:
        key: The task's unique ID.
        attempt: Attempt number.
        handler: Name of the handler.
        kind: The `kind` option of the submit.
        lost_attempts: Number of earlier attempts that ended without an outcome.
        metadata: The value of `NewTask.metadata`.
        tenant: The `tenant` option of the submit, or an empty string. Subtasks do not inherit it.
        priority: `"high"`, `"normal"` or `"low"`. It is `"high"` for a delayed task with `when_due="run"`.
        is_last_attempt: Whether the task fails permanently if this run raises an exception that has no rule of its own
            in the retry policy. It is always true in an at-most-once task.
        after: The keys of the tasks that this one has waited for, in the order of the submit's `after` option. A task
            that an operator has retried appears with the key of its retry.
        tags: The `tags` option of the submit, after the tags that the task has inherited from its parent.
    """

    __slots__ = (
        "_emit",
        "_io_s",
        "_is_cancelled",
        "_is_stopping",
        "_report",
        "_report_cost",
        "_trace",
        "after",
        "attempt",
        "handler",
        "is_last_attempt",
        "key",
        "kind",
        "lost_attempts",
        "metadata",
        "priority",
        "tags",
        "tenant",
    )

    def __init__(
        self,
        *,
        key: int,
        attempt: int,
        handler: str,
        kind: str = "",
        trace: str = "",
        lost_attempts: int = 0,
        metadata: bytes = b"",
        report: Callable[[float, float | None, str], None] = lambda done, total, note: None,
        emit: Callable[[object], None] = lambda value: None,
        report_cost: Callable[[int], None] = lambda cost: None,
        is_cancelled: Callable[[], bool] = lambda: False,
        is_stopping: Callable[[], bool] = lambda: False,
        tenant: str = "",
        priority: Literal["high", "normal", "low"] = "normal",
        is_last_attempt: bool = False,
        after: Sequence[int] = (),
        tags: Sequence[str] = (),
    ) -> None:
        self.after = tuple(after)
        self.tags = tuple(tags)
        self.key = key
        self.attempt = attempt
        self.handler = handler
        self.kind = kind
        self.lost_attempts = lost_attempts
        self.metadata = metadata
        self.tenant = tenant
        self.priority = priority
        self.is_last_attempt = is_last_attempt
        self._is_stopping = is_stopping
        self._trace = trace
        self._report = report
        self._emit = emit
        self._report_cost = report_cost
        self._is_cancelled = is_cancelled
        self._io_s = 0.0

    def progress(self, done: float, total: float | None = None, note: str = "") -> None:
        """Report the task's progress, which appears in its status and in its log.

        The call is cheap, so you can make it as often as you like. At most five reports per second are sent, and the
        latest one is always included.

        Args:
            done: Amount of work completed, in any unit.
            total: Total amount of work, or `None` if unknown.
            note: Short description, truncated to 200 characters.

        Raises:
            TypeError: `done` or `total` is not a number.
            ValueError: `done` or `total` is infinite or NaN.
        """
        for name, value in (("done", done), ("total", 0 if total is None else total)):
            if isinstance(value, bool) or not isinstance(value, int | float):
                raise TypeError(f"progress: {name} is {value!r}; expected a number")
            if not math.isfinite(value):
                raise ValueError(f"progress: {name} is {value!r}; expected a finite number")
        text = str(note)[:NOTE_CHARS_MAX].encode("utf-8", "replace").decode()
        self._report(float(done), None if total is None else float(total), text)

    def emit(self, value: object) -> None:
        """Add a value to the task's log, from which `Client.log` and the HTTP API pass it to followers.

        The call does not wait, so it is the same in an async handler. The log keeps the first 4 MB of an attempt's
        values.

        Args:
            value: Anything that a handler can return, such as the next words of a text or a dict.

        Raises:
            PayloadError: The value has an unsupported type, or is larger than 256 KB when encoded.
        """
        self._emit(value)

    def correct_cost(self, cost: int) -> None:
        """Replace the `cost` of this run with the real one, such as the tokens that a language model has used.

        When the run ends, its weighted rate limits are charged or refunded the difference. A retry starts with the
        submitted cost again. Without such a limit, the call has no effect.

        Args:
            cost: The real cost, which may be 0.

        Raises:
            TypeError: `cost` is not an integer.
            ValueError: `cost` is negative or larger than 2**53.
        """
        if isinstance(cost, bool) or not isinstance(cost, Integral):
            raise TypeError(f"correct_cost: cost is {cost!r}; expected an integer")
        if not 0 <= cost <= REAL_COST_MAX:
            raise ValueError(f"correct_cost: cost is {cost}; expected a number from 0 to 2**53")
        self._report_cost(int(cost))

    @property
    def cancelled(self) -> bool:
        """Whether a cancellation, a timeout or a shutdown has interrupted the run.

        Poll this in code that exceptions cannot interrupt, such as a thread that the handler has started.
        """
        return self._is_cancelled()

    @property
    def stopping(self) -> bool:
        """Whether a shutdown has started, which will interrupt this run unless it finishes soon."""
        return self._is_stopping()

    @property
    def trace(self) -> str:
        """The W3C `traceparent` to pass to other services, or an empty string if the submit was not traced.

        Libraries that are instrumented with OpenTelemetry propagate it automatically.
        """
        return traceparent_here(self._trace)

    @property
    def logger(self) -> logging.Logger:
        """A logger whose messages at level INFO and above are saved in the task's log.

        Messages of other loggers are saved too, according to their own levels.
        """
        logger = logging.getLogger(f"task.{self.handler}")
        if logger.level == logging.NOTSET:
            logger.setLevel(logging.INFO)
        return logger

    @contextmanager
    def io(self, name: str) -> Iterator[None]:
        """Measure a `with` block as time spent waiting for I/O, as in `with context.io("smtp"): ...`.

        Args:
            name: Description of the operation, for readers of your code. It is not recorded.

        Yields:
            `None`.
        """
        started_s = time.perf_counter()
        try:
            yield
        finally:
            self._io_s += time.perf_counter() - started_s

    @property
    def io_s(self) -> float:
        """Total seconds that this run has spent in completed `io` blocks."""
        return self._io_s
