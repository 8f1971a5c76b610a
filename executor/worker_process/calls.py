"""One task as a call: which function, with which arguments, and what is told of its value or its failure.

`Calls.find` finds the function once for each (handler, kind) and keeps what every task of it needs. A call that cannot be made (unknown
name, bytes that are no arguments, arguments that do not fit) is an `InvalidCall`, whose text is written for the person who submitted the
task.
"""

from __future__ import annotations

import inspect
import traceback
from collections.abc import Callable, Mapping, Sequence
from types import TracebackType
from typing import Any

from quorate.executor.context import Context
from quorate.executor.errors import HandlerError, PayloadError, RetryLater, TaskCancelled, TimeLimitExceeded
from quorate.executor.handlers.foreign import ForeignError
from quorate.executor.handlers.guarantee import checked_handler
from quorate.executor.handlers.registry import RegisteredHandler
from quorate.executor.payload import decode_arguments, encode_arguments, encode_lost, encode_value
from quorate.executor.retries import MISFIT, class_names
from quorate.executor.task import Fault, Status
from quorate.executor.time_zones import split_zones
from quorate.executor.worker_process.check_call import check_as_handler
from quorate.executor.worker_process.django_connections import closing_connections
from quorate.executor.worker_process.lazy_results import running_to_end, unfinished_work
from quorate.executor.worker_process.meter import Pace
from quorate.executor.worker_process.submitted_functions import SubmittedFunctions
from quorate.executor.worker_process.task_context import TaskContext

ERROR_CHARS_MAX = 2_000
TRACEBACK_CHARS_MAX = 16_000
KNOWN_MAX = 10_000  # kinds are chosen by those who submit
NO_ARGUMENTS = encode_arguments((), {})
CLASSES_MAX = 16  # named of an error
FINAL = Fault(is_final=True)  # the call itself cannot be made
# Frames of these are left out at the beginning of a traceback; asyncio runs the coroutines.
_OURS = ("quorate.executor.worker_process.", "asyncio.")
_NO_KWARGS: Mapping[str, Any] = {}

Interrupt = type[TimeLimitExceeded] | type[TaskCancelled]


class InvalidCall(Exception):
    """This call cannot be made; the text is the task's error."""


class UnknownHandler(InvalidCall):
    """No handler has this name."""


class LeaseNotHeld(InvalidCall):
    """The task did not begin, because its lease is not held here."""


class TaskExpired(InvalidCall):
    """The task did not begin, because it was too late for it."""


class UnfinishedWork(InvalidCall):
    """The handler returned work that has not run and that the worker cannot run."""


class HandlerCall:
    """What all tasks of one (handler, kind) share. `is_plain`: it gets nothing but its arguments, and has no time limit. `interrupt`: of a
    foreign handler, which no exception reaches."""

    def __init__(self, registered: RegisteredHandler, handler: str) -> None:
        self.registered = registered
        self.handler = handler
        self.interrupt = None if registered.foreign is None else registered.foreign.interrupt
        self.is_async = registered.declaration.is_async
        self.function = running_to_end(registered.function, is_async=self.is_async)
        self.timeout_s = registered.declaration.timeout_s
        self.is_plain = not (self.is_async or registered.wants_context or self.timeout_s is not None)
        self.pace = Pace()
        self._context_at = _position(registered)
        self._is_context_apart = _is_apart(registered)

    def call_plain(self, encoded: bytes) -> Any:
        """The short way, for a plain function only."""
        args, kwargs = _decoded(encoded)
        return self.function(*args, **kwargs)

    def bind(self, context: TaskContext) -> tuple[Sequence[Any], Mapping[str, Any]]:
        """What the function is called with for this task; raises InvalidCall. A foreign one reads its arguments itself."""
        if self.interrupt is not None:
            return (split_zones(context.fields[4])[0], context), _NO_KWARGS
        return self.arguments(context.fields[4], context.make)

    def arguments(self, encoded: bytes, context: Callable[[], Context]) -> tuple[list[Any], dict[str, Any]]:
        """Arguments and, if the function wants it, the context; raises InvalidCall."""
        args, kwargs = ([], {}) if encoded == NO_ARGUMENTS else _decoded(encoded)
        if self.registered.wants_context:
            if not self._has_context(args, kwargs):
                self._add_context(args, kwargs, context())
            elif self.registered.is_declared:
                raise InvalidCall(
                    f"{self.handler}: the 'context' argument is supplied by the worker; do not pass it when you submit "
                    "the task"
                )
        return args, kwargs

    def _add_context(self, args: list[Any], kwargs: dict[str, Any], context: Context | None) -> None:
        """Callers leave the context out, wherever it stands: `def f(context, a)` is called with `a` alone."""
        at = self._context_at
        if at is not None and len(args) >= at:
            args.insert(at, context)
        else:
            kwargs["context"] = context

    def _has_context(self, args: list[Any], kwargs: dict[str, Any]) -> bool:
        if self._is_context_apart:
            return False
        if self.registered.is_declared or "context" in kwargs or self.registered.signature is None:
            return "context" in kwargs
        try:
            return "context" in self.registered.signature.bind_partial(*args, **kwargs).arguments
        except TypeError:
            return False

    def mismatch(self, error: BaseException, encoded: bytes) -> str | None:
        """The text if `error` only says that the arguments do not fit the function; None if it came from the function itself."""
        signature = self.registered.signature
        if type(error) is not TypeError or signature is None or _handler_part(error) is not None:
            return None
        try:
            args, kwargs = decode_arguments(encoded)
            if self.registered.wants_context and not self._has_context(args, kwargs):
                self._add_context(args, kwargs, None)
            signature.bind(*args, **kwargs)
        except TypeError as mismatch:
            name = self.handler
            return _error_text(
                f"TypeError: wrong arguments for handler {name!r}, declared as {name}{signature}: {mismatch}"
            )
        except PayloadError:
            return None
        return None


def _decoded(encoded: bytes) -> tuple[list[Any], dict[str, Any]]:
    try:
        return decode_arguments(encoded)
    except PayloadError as error:
        raise InvalidCall(f"PayloadError: {error}") from None


def _position(registered: RegisteredHandler) -> int | None:
    """Where among positional arguments the context stands; None: it is given by name."""
    if not registered.is_declared or registered.signature is None:
        return None
    for index, parameter in enumerate(registered.signature.parameters.values()):
        if parameter.name == "context":
            return None if parameter.kind is parameter.KEYWORD_ONLY else index
    return None


def _is_apart(registered: RegisteredHandler) -> bool:
    """Of `def f(context, /, **data)` a keyword named context is the caller's own."""
    if not (registered.is_declared and registered.wants_context and registered.signature is not None):
        return False
    return registered.signature.parameters["context"].kind is inspect.Parameter.POSITIONAL_ONLY


class Calls:
    """All functions that this process can call: those of `handlers`, their checks, and submitted ones that were announced."""

    def __init__(self, handlers: Mapping[str, RegisteredHandler], *, is_worker: bool = False) -> None:
        self._handlers = handlers
        self._is_worker = is_worker  # elsewhere the database connections belong to the caller, such as a test
        self._functions = SubmittedFunctions()
        self._found: dict[tuple[str, str], HandlerCall] = {}

    def announce(self, functions: Sequence[tuple[str, str, str | None]]) -> None:
        """Name, module and file of functions that later tasks name."""
        for name, module, file in functions:
            self._functions.announce(name, module, file)

    def peek(self, handler: str, kind: str) -> HandlerCall | None:
        """None: it was not called before, and something may have to be imported for it."""
        return self._found.get((handler, kind))

    def find(self, handler: str, kind: str) -> HandlerCall:
        """Raises InvalidCall when there is no such function here. The first call of a submitted function imports its module."""
        found = self._found.get((handler, kind))
        if found is None:
            found = HandlerCall(self._registered(handler), handler)
            if self._is_worker:
                found.function = closing_connections(found.function, is_async=found.is_async)
            if len(self._found) >= KNOWN_MAX:
                self._found.clear()
            self._found[(handler, kind)] = found
        return found

    def _registered(self, handler: str) -> RegisteredHandler:
        registered = self._handlers.get(handler)
        if registered is None and (name := checked_handler(handler)) is not None:
            declared = self._handlers.get(name)
            registered = None if declared is None else check_as_handler(declared)
        if registered is None:
            try:
                registered = self._functions.find(handler)
            except HandlerError as error:
                raise InvalidCall(_error_text(f"HandlerLoadError: {error}")) from None
        if registered is None:
            raise UnknownHandler(f"no handler is named {handler!r} in this worker")
        return registered


def result_bytes(name: str, value: object) -> bytes | None:
    """Return the encoded result, or None for None. A value that cannot be encoded is not a failure, as the handler has had its effect.

    Raises `UnfinishedWork` if the value shows that the effect is still to come.
    """
    if value is None:
        return None
    try:
        return encode_value(value)
    except Exception as error:  # its own code is asked, too
        require_finished(name, value)
        why = str(error) if isinstance(error, PayloadError) else f"{type(error).__name__}: {error}"
        return encode_lost(clean(f"the return value of {name!r} cannot be sent: {why}"))


def require_finished(name: str, value: object) -> None:
    """Raise `UnfinishedWork` if the return value of the handler `name` contains work that has not run."""
    if (work := unfinished_work(value)) is not None:
        raise UnfinishedWork(
            f"handler {name!r} returned {work}, so the task is not done; await or run that work inside the handler"
        ) from None


def ending(
    name: str, call: HandlerCall | None, error: BaseException, encoded: bytes, why: Interrupt | None
) -> tuple[Status, str, str | None, Fault | None]:
    """Status, error, traceback and fault of a task of handler `name` that ended with `error`; `why`: it had been interrupted with this."""
    match error:
        case LeaseNotHeld():
            return Status.RETURNED, str(error), None, None
        case TaskExpired():
            return Status.EXPIRED, str(error), None, None
        case UnknownHandler():  # another node, or a newer worker, may know it
            return Status.UNKNOWN_HANDLER, _error_text(str(error)), None, None
        case InvalidCall():
            return Status.FAILED, _error_text(str(error)), None, FINAL
    mismatch = call.mismatch(error, encoded) if call is not None else None
    if mismatch is not None:
        return Status.FAILED, mismatch, None, Fault(classes=(MISFIT,))  # another version of the handler may take it
    if why is TimeLimitExceeded:
        limit_s = call.timeout_s if call is not None else None
        text = f"handler {name!r} ran longer than its timeout_s of {limit_s}"
        return Status.TIMED_OUT, text, _trace(error), None
    if why is TaskCancelled:
        return Status.CANCELLED, f"the task of handler {name!r} was cancelled", _trace(error), None
    return Status.FAILED, _message(error), _trace(error), _fault(error)


def _fault(error: BaseException) -> Fault:
    """A class may say anything of itself: what cannot be named or sent is left out."""
    if isinstance(error, ForeignError):
        classes = tuple(map(clean, error.classes[:CLASSES_MAX]))
        return Fault(classes, error.after_s, error.is_final)
    try:
        classes = tuple(map(clean, class_names(type(error))[:CLASSES_MAX]))
        if isinstance(error, RetryLater):
            return Fault(classes, float(error.after_s), next_arguments=error.next_arguments)
        return Fault(classes)
    except BaseException:
        return Fault()


def clean(text: str) -> str:
    """Text that can surely be encoded."""
    return text.encode("utf-8", "replace").decode()


def _error_text(text: str) -> str:
    return clean(text[:ERROR_CHARS_MAX])


def _message(error: BaseException) -> str:
    try:
        message = str(error)
    except BaseException as broken:
        message = f"(its message cannot be shown: {type(broken).__name__})"
    return _error_text(message if isinstance(error, ForeignError) else f"{type(error).__name__}: {message}")


def _trace(error: BaseException) -> str | None:
    """Without the frames of the worker at its beginning."""
    if isinstance(error, ForeignError):
        return None if error.trace is None else clean(error.trace[-TRACEBACK_CHARS_MAX:])
    try:
        lines = traceback.format_exception(type(error), error, _handler_part(error))
        return clean("".join(lines)[-TRACEBACK_CHARS_MAX:])
    except BaseException:
        return None


def _handler_part(error: BaseException) -> TracebackType | None:
    """The traceback from the first frame that is neither ours nor asyncio's; None if there is none."""
    trace = error.__traceback__
    while trace is not None and str(trace.tb_frame.f_globals.get("__name__", "")).startswith(_OURS):
        trace = trace.tb_next
    return trace
