"""The errors for a value that does not fit an annotation, and for an annotation that cannot be evaluated."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from quorate.executor.errors import PayloadError

ERRORS_SHOWN_MAX = 5


class Mismatch(PayloadError):
    """The value does not fit one type. Unlike other errors, this lets a union try its next member."""


class ModelMismatch(Mismatch):
    """An argument in which the caller passed a dataclass or a pydantic model does not fit its parameter."""


class Unresolved(PayloadError):
    """An annotation of `owner` cannot be evaluated, so nothing is known about whether the value fits."""

    def __init__(self, owner: str, error: Exception) -> None:
        super().__init__(
            f"an annotation of {owner} cannot be resolved ({type(error).__name__}: {error}); define or import its "
            "types at the top level of the module, outside `if TYPE_CHECKING`"
        )


@contextmanager
def errors_as_mismatch(target: object, path: str) -> Iterator[None]:
    """Report an exception from a constructor or validator as a value that does not fit."""
    try:
        yield
    except (MemoryError, RecursionError, Mismatch):
        raise
    except Exception as error:
        if type(error).__module__.startswith("pydantic_core") and hasattr(error, "errors"):
            raise invalid(error.errors(), path) from None
        raise Mismatch(f"{path}: cannot create a {name_of(target)}: {type(error).__name__}: {error}") from None


def invalid(errors: list[dict[str, Any]], path: str) -> Mismatch:
    """Return the error for the entries of a pydantic `ValidationError`."""
    shown = errors[:ERRORS_SHOWN_MAX]
    return Mismatch("; ".join(f"{'.'.join(map(str, (path, *one['loc'])))}: {one['msg']}" for one in shown))


def expected(target: type, value: object, path: str) -> Mismatch:
    """Return the error for a value of the wrong type."""
    return Mismatch(f"{path}: expected {name_of(target)}, but got {value!r:.60}")


def name_of(annotation: object) -> str:
    """Return an annotation as it is shown in errors."""
    return annotation.__name__ if isinstance(annotation, type) else repr(annotation)
