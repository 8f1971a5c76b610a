"""The declaration of a handler. Workers report declarations to the node, which never loads the code."""

from __future__ import annotations

import math
from dataclasses import dataclass, field, replace

from quorate.executor.errors import HandlerError
from quorate.executor.handlers.batch import Batch
from quorate.executor.handlers.guarantee import (
    CHECK_OF,
    CheckTerms,
    Guarantee,
    check_name,
    require_check,
    require_check_timeout,
)
from quorate.executor.handlers.limit import Limit, check_limits
from quorate.executor.handlers.source import PLAIN, Source
from quorate.executor.retries import Retry
from quorate.executor.values.encoding.fields import LOCAL, TRAILING, from_fields, to_fields
from quorate.executor.values.task import Lane, Resource

NAME_CHARS_MAX = 200
RATE_MAX = 1_000_000


@dataclass(frozen=True, slots=True, kw_only=True)
class Handler:
    """The declaration of a handler: its name and options, without its code.

    `@handler` creates the declaration, and workers report it to their node. See `handler` for details of the options.

    Attributes:
        name: Name under which tasks are submitted, 1 to 200 characters.
        lane: Fixed lane, or `None` to choose the lane by measurement.
        guarantee: Delivery guarantee, or `None` for the cluster's default.
        timeout_s: Time limit for one run in seconds, or `None` for no limit.
        version: Version string that is reported to the node.
        is_async: Whether the handler is a coroutine function.
        isolate: Whether the handler never shares a process with another running task.
        threads: Whether the handler is thread-safe and may share a process.
        max_running: Concurrency limit on each node, or `None` for no limit.
        max_rate: Rate limit on each node in task starts per second, or `None` for no limit.
        recycle_after: Number of this handler's tasks after which a worker process is replaced, or `None`.
        retry: Retry policy, or `None` for no retries.
        check: Settings of the handler's check, or `None` if it has no check.
        parameters: The parameter list as text, such as `"to, subject=, *, copy, **more"`, or `None` if unknown.
        finishes_when_cancelled: Whether a cancellation without `kill` lets the running attempt finish.
        module: The Python module that defines the handler, or empty if unknown.
        batch: How tasks are combined into one call, or `None` if each task is its own call.
        has_own_workers: Whether the handler runs in workers of its own, with exactly `max_running` slots.
        limits: The named limits that its tasks use.
        on_dead: The name of the handler that is submitted when a task has failed permanently, or empty.
        returns_none: Whether the function never returns a value, so that a crash cannot lose its result.
        hidden: The names and positions of the arguments that are masked in descriptions of its tasks; `"*"` for all.
        source: Where the handler's code was loaded from, such as a plugin. The node sets this field.

    Raises:
        HandlerError: An option is invalid, or two options conflict.
    """

    name: str
    lane: Lane | None = None
    guarantee: Guarantee | None = None
    timeout_s: float | None = None
    version: str = "1"
    is_async: bool = False
    isolate: bool = False
    threads: bool = False
    max_running: int | None = None
    max_rate: float | None = None
    recycle_after: int | None = None
    retry: Retry | None = Retry()  # noqa: RUF009 - frozen: one default for all
    check: CheckTerms | None = None
    parameters: str | None = None
    finishes_when_cancelled: bool = False
    module: str = ""
    batch: Batch | None = None
    has_own_workers: bool = False
    limits: tuple[Limit, ...] = ()
    on_dead: str = ""
    returns_none: bool = False
    hidden: tuple[str, ...] = field(default=(), metadata=TRAILING)
    source: Source = field(default=PLAIN, metadata=LOCAL)  # `LOCAL` fields are left out of `to_fields`

    def __post_init__(self) -> None:
        # A check is declared under its handler's name plus the prefix `CHECK_OF`, which does not count.
        if not self.name or len(self.name.removeprefix(CHECK_OF)) > NAME_CHARS_MAX:
            raise HandlerError(f"handler name {self.name!r} must have 1 to {NAME_CHARS_MAX} characters")
        require_check(self.name, self.guarantee, has_check=self.check is not None)
        if self.check is not None:
            require_check_timeout(self.name, self.check.timeout_s)
        if self.timeout_s is not None and not (math.isfinite(self.timeout_s) and self.timeout_s > 0):
            raise HandlerError(
                f"handler {self.name!r}: timeout_s is {self.timeout_s}; expected a positive number of seconds"
            )
        rate = self.max_rate
        if rate is not None and not (type(rate) in (int, float) and 0 < rate <= RATE_MAX):
            raise HandlerError(
                f"handler {self.name!r}: max_rate is {rate!r}; expected a positive number of task starts per second, "
                f"at most {RATE_MAX:,}"
            )
        if self.retry is not None and not isinstance(self.retry, Retry):
            raise HandlerError(
                f"handler {self.name!r}: retry is {self.retry!r}; expected a Retry, or None to disable retries"
            )
        if self.batch is not None and not isinstance(self.batch, Batch):
            raise HandlerError(f"handler {self.name!r}: batch is {self.batch!r}; expected a Batch, or None")
        if self.on_dead == self.name or len(self.on_dead) > NAME_CHARS_MAX:
            raise HandlerError(f"handler {self.name!r}: on_dead is {self.on_dead!r:.220}; expected another handler")
        check_limits(self.name, self.limits)
        object.__setattr__(self, "limits", tuple(self.limits))
        if self.batch is not None and self.threads:
            raise HandlerError(
                f"handler {self.name!r}: each batch has a worker process to itself, so threads=True has no effect; "
                "remove it"
            )
        if self.threads and self.isolate:
            raise HandlerError(f"handler {self.name!r}: threads=True and isolate=True cannot be combined; choose one")
        for option, count in (("max_running", self.max_running), ("recycle_after", self.recycle_after)):
            if count is not None and (type(count) is not int or count < 1):
                raise HandlerError(f"handler {self.name!r}: {option} is {count!r}; expected a positive integer")

    def promises(self, *, default: Guarantee = Guarantee.AT_LEAST_ONCE, wanted: Guarantee | None = None) -> Guarantee:
        """Determine the guarantee that applies to a task of this handler.

        Args:
            default: The cluster's default guarantee.
            wanted: The guarantee that the submit requested, if any.

        Returns:
            `wanted` if given, otherwise the handler's guarantee, otherwise `default`.

        Raises:
            HandlerError: `wanted` would override a guarantee other than at-least-once, or the result is exactly-once
                and the handler has no check.
        """
        own = self.guarantee or default
        if wanted is not None and wanted is not own and own is not Guarantee.AT_LEAST_ONCE:
            raise HandlerError(
                f"handler {self.name!r} is {own}, so its tasks cannot be {wanted}; only tasks of at-least-once "
                "handlers can request another guarantee"
            )
        effective = wanted or own
        if effective is Guarantee.EXACTLY_ONCE:
            require_check(self.name, effective, has_check=self.check is not None)
        return effective

    def check_handler(self) -> Handler | None:
        """Return the declaration under which the executor runs this handler's check, or `None` without a check.

        For internal use.
        """
        if self.check is None:
            return None
        is_io_bound = self.lane is not None and self.lane.resource is Resource.IO
        return replace(
            self,
            name=check_name(self.name),
            lane=Lane.IO_SHORT if is_io_bound else None,
            guarantee=None,
            timeout_s=self.check.timeout_s,
            is_async=self.check.is_async,
            retry=None,
            check=None,
            parameters=None,
            batch=None,
            has_own_workers=False,
            limits=(),
            on_dead="",
            returns_none=False,
        )

    def to_fields(self) -> list[object]:
        """Return the declaration as a list of plain values, which a worker sends to its node. For internal use."""
        return to_fields(self)

    @staticmethod
    def from_fields(fields: list[object]) -> Handler:
        """Rebuild a declaration from plain values. For internal use.

        Args:
            fields: The result of `to_fields`.

        Returns:
            The declaration, with the default `source`.

        Raises:
            HandlerError: The values are not a valid declaration.
        """
        try:
            return from_fields(Handler, fields)
        except (TypeError, ValueError):
            raise HandlerError(f"a worker sent an invalid handler declaration: {fields!r:.500}") from None


def parse_lane(name: str, lane: str) -> Lane:
    """Parse the lane of handler `name`, or raise a `HandlerError` that lists the valid lanes."""
    try:
        return Lane(lane)
    except ValueError:
        lanes = ", ".join(each.value for each in Lane)
        raise HandlerError(f"handler {name!r}: unknown lane {lane!r}; use one of {lanes}") from None
