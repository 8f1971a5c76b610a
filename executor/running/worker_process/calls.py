"""Resolves a task to a function call, and converts the call's return value or exception to a result.

A task arrives with the name of a function and encoded arguments. The worker then takes three steps:

1. `CallResolver.find` looks up the name, and returns the function wrapped in a `HandlerCall`.
2. The `HandlerCall` decodes the arguments for the function.
3. After the function has run, `result_bytes` encodes its return value, or `describe_failure` describes its exception.

An unknown name or undecodable arguments raise `InvalidCall`, with a message for the submitter.

The name refers to one of the following:

- A handler, which was loaded when the worker started. A *foreign* handler is in another language, such as Java or C.
- A handler's check.
- A *submitted function*, which was passed to `Executor.submit` and need not be declared with `@handler`.
"""

from __future__ import annotations

import traceback
from collections.abc import Callable, Mapping, Sequence
from types import TracebackType
from typing import Any

from quorate.executor.errors import (
    HandlerError,
    PayloadError,
    RetryLater,
    ShutdownInterrupt,
    TaskCancelled,
    TimeLimitExceeded,
)
from quorate.executor.handlers.call import Call
from quorate.executor.handlers.context import Context
from quorate.executor.handlers.foreign import ForeignError
from quorate.executor.handlers.guarantee import checked_handler
from quorate.executor.handlers.hooks import around_hooks
from quorate.executor.handlers.parameter_types import ParameterTypes
from quorate.executor.handlers.registry import RegisteredHandler
from quorate.executor.retries import MISFIT, Retry, class_names, deciding_error
from quorate.executor.running.worker_process.check_call import check_as_handler
from quorate.executor.running.worker_process.django_connections import closing_connections
from quorate.executor.running.worker_process.lazy_results import running_to_end, unfinished_work
from quorate.executor.running.worker_process.reporting.meter import TimingSampler
from quorate.executor.running.worker_process.submitted_functions import SubmittedFunctions
from quorate.executor.running.worker_process.task_context import TaskContext
from quorate.executor.values.encoding.payload import (
    NO_ARGUMENTS,
    decode_arguments,
    decode_call,
    encode_lost,
    encode_value,
)
from quorate.executor.values.encoding.time_zones import split_zones
from quorate.executor.values.task import Fault, Status
from quorate.executor.values.text.printable import utf8_safe
from quorate.executor.values.typed_values.mismatch import Mismatch, ModelMismatch

ERROR_CHARS_MAX = 2_000
TRACEBACK_CHARS_MAX = 16_000
CACHED_CALLS_MAX = 10_000  # bounds `CallResolver`'s cache, whose keys include text that submitters choose
CLASSES_MAX = 16  # class names reported per error
_NO_RETRY = Fault(is_final=True)  # for a call that cannot be made
# Leading traceback frames from these modules are omitted. asyncio is included because it runs the coroutines.
_INTERNAL_MODULES = ("quorate.executor.running.worker_process.", "asyncio.")
_NO_KWARGS: Mapping[str, Any] = {}

Interrupt = type[TimeLimitExceeded | TaskCancelled | ShutdownInterrupt]  # raised in a running task to stop it


class InvalidCall(Exception):
    """The call cannot be made. The message becomes the task's error."""


class UnfitArgument(InvalidCall):
    """An argument does not fit its annotation in this version of the handler.

    If the caller passed a model, a version with the caller's class accepts it. Plain data may just be wrong.
    """

    def __init__(self, message: str, *, has_model: bool) -> None:
        super().__init__(message)
        self.has_model = has_model


class UnknownHandler(InvalidCall):
    """No handler has this name."""


class TaskHandedBack(InvalidCall):
    """The task did not start, and is queued again without using an attempt. The message is its outcome's error."""


class LeaseNotHeld(TaskHandedBack):
    """The task did not start, because the node's lease has ended."""


class TaskExpired(InvalidCall):
    """The task did not start, because it had expired."""


class TaskWithdrawn(InvalidCall):
    """A library's handler did not run the task, because the application had withdrawn it. It counts as cancelled."""


class UnfinishedWork(InvalidCall):
    """The handler returned work that has not run and that the worker cannot run, such as a list of coroutines."""


class HandlerCall:
    """A function, prepared once so that it can be called for many tasks.

    Attributes:
        interrupt_foreign: Stops a foreign handler, in which no Python exception can be raised. It is `None` for
            a Python handler.
        around: The application's `around_task` hooks.
        is_plain: Whether the handler is synchronous, and has no `context` argument, time limit or `around` hook.
        sampler: Decides which runs are measured.
        types: Converts arguments to the annotated types of their parameters.
    """

    def __init__(self, registered: RegisteredHandler, handler: str) -> None:
        self.registered = registered
        self.handler = handler
        self.interrupt_foreign = None if registered.foreign is None else registered.foreign.interrupt
        self.is_async = registered.declaration.is_async
        self.function = running_to_end(registered.function, is_async=self.is_async)
        self.timeout_s = registered.declaration.timeout_s
        self.retry = registered.declaration.retry
        self.batch = registered.declaration.batch
        self.around = around_hooks()
        self._wants_context = registered.wants_context
        self.is_plain = not (self.is_async or self._wants_context or self.around or self.timeout_s is not None)
        self.sampler = TimingSampler()
        self.types = ParameterTypes(registered)
        # Where a declared handler takes `context` among its positional arguments.
        self._context_index: int | None = None
        self._is_context_positional_only = False  # if so, a keyword of that name is an ordinary argument
        if registered.is_declared and registered.signature is not None:
            for index, parameter in enumerate(registered.signature.parameters.values()):
                if parameter.name == "context" and parameter.kind is not parameter.KEYWORD_ONLY:
                    self._context_index = index
                    self._is_context_positional_only = parameter.kind is parameter.POSITIONAL_ONLY

    def call_plain(self, encoded: bytes) -> Any:
        """Decode the arguments and call the function. This fast path requires `is_plain`."""
        args, kwargs = self._decoded(encoded)
        return self.function(*args, **kwargs)

    def bind(self, context: TaskContext) -> tuple[Sequence[Any], Mapping[str, Any]]:
        """Return the `args` and `kwargs` for calling `function` with the task in `context`. Raises `InvalidCall`."""
        if self.interrupt_foreign is not None:
            # A foreign handler decodes the msgpack data itself. Strip the time zone names that may accompany it.
            return (split_zones(context.fields.arguments)[0], context), _NO_KWARGS
        return self.arguments(context.fields.arguments, context.make)

    def arguments(self, encoded: bytes, context: Callable[[], Context]) -> tuple[list[Any], dict[str, Any]]:
        """Decode a Python handler's arguments. Raises `InvalidCall`.

        `context` is a factory, which is called only if the handler needs a `Context` argument.
        """
        args, kwargs = ([], {}) if encoded == NO_ARGUMENTS else self._decoded(encoded)
        if self._wants_context:
            if not self._has_context(args, kwargs):
                self._add_context(args, kwargs, context())
            elif self.registered.is_declared:
                # A submitter may pass a value for `context` only to a function that is not declared with `@handler`.
                raise InvalidCall(
                    f"{self.handler}: the 'context' argument is supplied by the worker; do not pass it when you submit "
                    "the task"
                )
        return args, kwargs

    def batch_item(self, encoded: bytes, context: Context) -> Call:
        """Decode one task for the list that a batch handler receives. Raises `InvalidCall`."""
        args, kwargs = self._decoded(encoded)
        return Call(tuple(args), kwargs, context)

    def _decoded(self, encoded: bytes) -> tuple[list[Any], dict[str, Any]]:
        """Decode the arguments, and convert them to their annotated types where needed. Raises `InvalidCall`."""
        try:
            args, kwargs, typed = decode_call(encoded)  # `typed` lists the arguments that held a dataclass or model
            if typed or self.types.converts_all:
                self.types.convert(args, kwargs, typed)
        except Mismatch as error:
            raise UnfitArgument(f"PayloadError: {error}", has_model=isinstance(error, ModelMismatch)) from None
        except PayloadError as error:
            raise InvalidCall(f"PayloadError: {error}") from None
        return args, kwargs

    def _add_context(self, args: list[Any], kwargs: dict[str, Any], context: Context | None) -> None:
        """Insert the context, which submitters omit: `def f(context, a)` is submitted with only `a`."""
        index = self._context_index
        if index is not None and len(args) >= index:
            args.insert(index, context)
        else:
            kwargs["context"] = context

    def _has_context(self, args: list[Any], kwargs: dict[str, Any]) -> bool:
        """Return whether the submitter's arguments already include a value for `context`."""
        if self._is_context_positional_only:
            return False
        if self.registered.is_declared or "context" in kwargs or self.registered.signature is None:
            return "context" in kwargs
        # A function without `@handler` may also have been given its `context` by position.
        try:
            return "context" in self.registered.signature.bind_partial(*args, **kwargs).arguments
        except TypeError:
            return False

    def mismatch(self, error: BaseException, encoded: bytes) -> str | None:
        """Return a message if `error` was caused by arguments that do not match the signature, or else `None`."""
        signature = self.registered.signature if self.batch is None else None
        # A traceback that reaches the handler's code means that the call itself was valid.
        if type(error) is not TypeError or signature is None or _handler_traceback(error) is not None:
            return None
        try:
            args, kwargs = decode_arguments(encoded)
            if self._wants_context and not self._has_context(args, kwargs):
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


class CallResolver:
    """Finds the functions that this process can call: `handlers`, their checks, and submitted functions.

    It caches one `HandlerCall` per handler and `kind`.
    """

    def __init__(self, handlers: Mapping[str, RegisteredHandler], *, is_worker: bool = False) -> None:
        self._handlers = handlers
        self._is_worker = is_worker
        self._functions = SubmittedFunctions()
        self._cache: dict[tuple[str, str], HandlerCall] = {}

    def announce(self, functions: Sequence[tuple[str, str, str | None]]) -> None:
        """Record the name, module and file of each submitted function. The node sends these before the tasks."""
        for name, module, file in functions:
            self._functions.announce(name, module, file)

    def peek(self, handler: str, kind: str) -> HandlerCall | None:
        """Return the cached call, or `None` if `find` is needed and may import a module."""
        return self._cache.get((handler, kind))

    def find(self, handler: str, kind: str) -> HandlerCall:
        """Return the call, or raise `InvalidCall`. The first lookup of a submitted function imports its module."""
        call = self._cache.get((handler, kind))
        if call is None:
            call = HandlerCall(self._registered(handler), handler)
            # Only a worker process closes Django's database connections. If a task runs in the caller's process, such
            # as in a test, the connections belong to the caller.
            if self._is_worker:
                call.function = closing_connections(call.function, is_async=call.is_async)
            if len(self._cache) >= CACHED_CALLS_MAX:
                self._cache.clear()
            self._cache[(handler, kind)] = call
        return call

    def _registered(self, handler: str) -> RegisteredHandler:
        """Look the name up as a handler, then as a handler's check, and then as a submitted function."""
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
    """Encode a handler's return value, or return `None` for `None`.

    A value that cannot be encoded does not fail the task, because the handler has already done its work. It is replaced
    by a placeholder that raises `ValueLost` when it is decoded. If the value is work that has not run yet, such as a
    list of coroutines, `UnfinishedWork` is raised instead.
    """
    if value is None:
        return None
    try:
        return encode_value(value)
    except Exception as error:  # encoding can run the value's own code
        require_finished(name, value)
        reason = str(error) if isinstance(error, PayloadError) else f"{type(error).__name__}: {error}"
        return encode_lost(utf8_safe(f"the return value of {name!r} cannot be sent: {reason}"))


def require_finished(name: str, value: object) -> None:
    """Raise `UnfinishedWork` if the return value of the handler `name` contains work that has not run."""
    if (work := unfinished_work(value)) is not None:
        raise UnfinishedWork(
            f"handler {name!r} returned {work}, so the task is not done; await or run that work inside the handler"
        ) from None


def describe_failure(
    name: str, call: HandlerCall | None, error: BaseException, encoded: bytes, why: Interrupt | None
) -> tuple[Status, str, str | None, Fault | None]:
    """Return the status, message, traceback and fault of a task that raised `error`.

    The `Fault` holds the facts about the failure that the retry policy needs. `encoded` holds the task's arguments.
    `why` is the interrupt with which the worker stopped the task, if any.
    """
    match error:
        case LeaseNotHeld():  # a reason would mean that the worker cannot run its tasks
            return Status.RETURNED, "", None, None
        case TaskHandedBack():
            return Status.RETURNED, _error_text(str(error)) or "the handler gave no reason", None, None
        case TaskExpired():
            return Status.EXPIRED, str(error), None, None
        case TaskWithdrawn():
            return Status.CANCELLED, str(error), None, None
        case UnknownHandler():  # another node, or a newer worker, may know it
            return Status.UNKNOWN_HANDLER, _error_text(str(error)), None, None
        case UnfitArgument():
            return Status.FAILED, _error_text(str(error)), None, Fault((MISFIT,), is_final=not error.has_model)
        case InvalidCall():
            return Status.FAILED, _error_text(str(error)), None, _NO_RETRY
    mismatch = call.mismatch(error, encoded) if call is not None else None
    if mismatch is not None:
        # `MISFIT` makes the retry policy try again, because another version of the handler may accept the arguments.
        return Status.FAILED, mismatch, None, Fault(classes=(MISFIT,))
    if why is not None and issubclass(why, TimeLimitExceeded):
        limit = "timeout_s" if call is None else f"timeout_s of {call.timeout_s}"
        text = f"handler {name!r} ran longer than its {limit}"
        return Status.TIMED_OUT, text, _trace(error), None
    if why is not None:  # the node knows whether the cause was a shutdown
        return Status.CANCELLED, f"the task of handler {name!r} was cancelled", _trace(error), None
    hint = call.types.hint(error) if call is not None else ""
    policy = None if call is None else call.registered.declaration.retry
    return Status.FAILED, _error_text(_message(error) + hint), _trace(error), _fault(error, policy)


def _fault(error: BaseException, policy: Retry | None) -> Fault:
    """Describe the error for the retry policy, or return an empty `Fault` if inspecting it raises."""
    if isinstance(error, ForeignError):
        classes = tuple(map(utf8_safe, error.classes[:CLASSES_MAX]))
        return Fault(classes, error.after_s, error.is_final)
    try:
        cause = deciding_error(error, policy)
        names = class_names(type(cause))
        if cause is not error:  # a rule for the group's own class comes first, but not one for `Exception`
            names = (*(name for name in class_names(type(error)) if name not in names), *names)
        classes = tuple(map(utf8_safe, names[:CLASSES_MAX]))
        if isinstance(cause, RetryLater):
            return Fault(classes, float(cause.after_s), next_arguments=cause.next_arguments)
        return Fault(classes)
    except BaseException:
        return Fault()


def _error_text(text: str) -> str:
    return utf8_safe(text[:ERROR_CHARS_MAX])


def _message(error: BaseException) -> str:
    try:
        message = str(error)
    except BaseException as broken:
        message = f"(its message cannot be shown: {type(broken).__name__})"
    return _error_text(message if isinstance(error, ForeignError) else f"{type(error).__name__}: {message}")


def _trace(error: BaseException) -> str | None:
    """Format the traceback without the worker's leading frames."""
    if isinstance(error, ForeignError):
        return None if error.trace is None else utf8_safe(error.trace[-TRACEBACK_CHARS_MAX:])
    try:
        lines = traceback.format_exception(type(error), error, _handler_traceback(error))
        return utf8_safe("".join(lines)[-TRACEBACK_CHARS_MAX:])
    except BaseException:
        return None


def _handler_traceback(error: BaseException) -> TracebackType | None:
    """Return the traceback from the first frame outside the worker and asyncio, or `None` if there is none."""
    trace = error.__traceback__
    while trace is not None and str(trace.tb_frame.f_globals.get("__name__", "")).startswith(_INTERNAL_MODULES):
        trace = trace.tb_next
    return trace
