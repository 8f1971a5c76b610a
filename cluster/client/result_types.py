"""Tells type checkers which results arrive with the type that the handler declares."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, ClassVar, Protocol, TypeAlias, TypeVar

if TYPE_CHECKING:  # the default applies to a bare `TaskHandle`, and to `submit_many` with a name or a batch handler
    from typing_extensions import TypeVar as TypeVarWithDefault

    Returned = TypeVarWithDefault("Returned", covariant=True, default=Any)
else:
    Returned = TypeVar("Returned", covariant=True)


class _Dataclass(Protocol):
    __dataclass_fields__: ClassVar[dict[str, Any]]


class _Model(Protocol):
    def model_dump(self) -> dict[str, Any]: ...


_Plain: TypeAlias = "bool | int | float | str | bytes | Sequence[_Plain] | Mapping[Any, _Plain] | None"
Plain = TypeVar("Plain", bound=_Plain)  # arrives unchanged
Record: TypeAlias = _Dataclass | _Model  # arrives as a dict
Listed: TypeAlias = tuple[object, ...] | set[Any] | frozenset[object]  # arrives as a list
