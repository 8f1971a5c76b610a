"""The interface through which a worker calls and interrupts foreign handlers, which are not written in Python.

A foreign function takes the encoded arguments and a `ForeignTask`. It returns an `Encoded` result or `None`, and
reports a failure as `ForeignError`. Python exceptions cannot be raised inside it, so each language has its own way to
interrupt it. A `ForeignError` after an interrupt is attributed to that interrupt.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

from quorate.executor.encoding.payload import Encoded


class ForeignTask(Protocol):
    """A task as passed to a foreign handler.

    `fields` is the task as a tuple, in the field order of `executor.Task`. `trace` is its W3C `traceparent`.
    """

    @property
    def fields(self) -> Sequence[Any]: ...
    @property
    def trace(self) -> str: ...
    @property
    def is_cancelled(self) -> Callable[[], bool]: ...
    def progress(self, done: float, total: float | None, note: str) -> None: ...


ForeignFunction = Callable[[bytes, ForeignTask], Encoded | None]


@dataclass(frozen=True, slots=True, kw_only=True)
class ForeignCalls:
    """The functions that interrupt a foreign handler and call its check.

    `interrupt` asks the handler on the thread with the given ident to stop. Any thread may call it, and it does not
    block. `check`, if there is one, reports whether a task's side effect has already happened. It takes the same
    arguments as the handler and returns the encoded `[answer, reason]`.
    """

    interrupt: Callable[[int], None]
    check: ForeignFunction | None = None


class ForeignError(Exception):
    """A foreign handler's error.

    Attributes:
        trace: Its stack trace.
        classes: The names of its type and base types.
        after_s: The retry delay that the handler requested, if any.
        is_final: The failure is permanent, so the task must not be retried.
    """

    def __init__(
        self,
        text: str,
        trace: str | None = None,
        classes: Sequence[str] = (),
        *,
        after_s: float | None = None,
        is_final: bool = False,
    ) -> None:
        super().__init__(text)
        self.trace = trace
        self.classes = tuple(classes)
        self.after_s = after_s
        self.is_final = is_final
