"""Lets type checkers compare a task's arguments with the parameters of its handler, which may include `context`.

A `ParamSpec` can leave out only leading parameters, so it describes just the handlers without `context` or with
`context` first. The types here verify the positional arguments of the others. `tests/declared_types.py` has examples.

The overloads that use them cannot be merged into unions: pyright chooses a union's member before it has seen the
arguments, and mypy infers no result type from a union of protocols. For a wrong call, mypy reports the first overload
that has no `ParamSpec`, so that one must describe an ordinary handler.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Literal, Never, Protocol, TypeAlias, TypeVar, TypeVarTuple

from quorate.executor import Call, Context

Given = TypeVarTuple("Given")  # the types of a task's positional arguments
A = TypeVar("A", contravariant=True)  # the same for the first four, because mypy cannot use `Given` in a protocol
B = TypeVar("B", contravariant=True)
C = TypeVar("C", contravariant=True)
D = TypeVar("D", contravariant=True)
_R = TypeVar("_R", covariant=True)


class _Unused(enum.Enum):
    MEMBER = 0


class OnlyContext(Protocol[_R]):
    def __call__(self, *, context: Context) -> _R: ...


class _ContextAfter1(Protocol[_R, A]):
    def __call__(self, a: A, /, *, context: Context) -> _R: ...


class _ContextAfter2(Protocol[_R, A, B]):
    def __call__(self, a: A, b: B, /, *, context: Context) -> _R: ...


class _ContextAfter3(Protocol[_R, A, B, C]):
    def __call__(self, a: A, b: B, c: C, /, *, context: Context) -> _R: ...


class _ContextAfter4(Protocol[_R, A, B, C, D]):
    def __call__(self, a: A, b: B, c: C, d: D, /, *, context: Context) -> _R: ...


# `context` follows up to four parameters. It may be keyword-only, and parameters with defaults may follow it.
ContextLater: TypeAlias = (
    _ContextAfter1[_R, A] | _ContextAfter2[_R, A, B] | _ContextAfter3[_R, A, B, C] | _ContextAfter4[_R, A, B, C, D]
)
# `context` is last, and up to two parameters before it are passed by keyword. Unlike above, mypy infers the result.
ContextLast: TypeAlias = (
    Callable[[*Given, Context], _R] | Callable[[*Given, Any, Context], _R] | Callable[[*Given, Any, Any, Context], _R]
)
# The arguments of these cannot be verified: `context` follows too many parameters, or the handler takes a batch.
UnverifiedHandler: TypeAlias = Callable[[Any, Any, Any, Any, Any, *Given, Context], _R] | Callable[[list[Call]], Any]

# mypy types these without regard to the parameter, and would reject `[1]` for `list[float]` or a dict for a `TypedDict`.
_Container: TypeAlias = list[Any] | dict[Any, Any]
Argument: TypeAlias = A | _Container | Literal[_Unused.MEMBER]  # with a `Literal` here, mypy keeps that of an argument
LeadingArguments: TypeAlias = tuple[A] | tuple[A, B] | tuple[A, B, C] | tuple[A, B, C, D, *tuple[Any, ...]]
# `Sequence[Never]` accepts a `Sequence[Any]`, but no tuple whose types are known.
UnverifiedArguments: TypeAlias = (
    list[Any]
    | Mapping[str, Any]
    | Sequence[Never]
    | tuple[_Container, *tuple[Any, ...]]
    | tuple[Any, _Container, *tuple[Any, ...]]
    | tuple[Any, Any, _Container, *tuple[Any, ...]]
    | tuple[Any, Any, Any, _Container, *tuple[Any, ...]]
)
