"""Reads the signatures and annotations of the user's functions and classes.

An annotation may name a type that is defined later, or imported only under `TYPE_CHECKING`. From Python 3.14 it needs
no quotes for that, and `inspect.signature` raises `NameError` for it. Use `signature_of` instead, and `resolve` an
annotation only when its type is needed.
"""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable
from typing import Any, get_type_hints

if sys.version_info >= (3, 14):
    from annotationlib import Format


def signature_of(function: Callable[..., Any], *, follow_wrapped: bool = True) -> inspect.Signature:
    """Like `inspect.signature`, but leave an annotation that cannot be evaluated as a forward reference."""
    if sys.version_info >= (3, 14):
        try:
            return inspect.signature(function, follow_wrapped=follow_wrapped, annotation_format=Format.FORWARDREF)
        except Exception:  # an annotation that only type checkers can evaluate, such as `QuerySet[User]`
            return inspect.signature(function, follow_wrapped=follow_wrapped, annotation_format=Format.STRING)
    return inspect.signature(function, follow_wrapped=follow_wrapped)


def resolve(annotation: object, module: str) -> Any:
    """Evaluate the postponed parts of an annotation that is written in `module`. Raises any error that it causes."""
    # `get_type_hints` cannot evaluate a bare annotation, so attach it to a throwaway class.
    holder: Any = type("Holder", (), {"__annotations__": {"it": annotation}})
    names = vars(sys.modules[module]) if module in sys.modules else {}
    return get_type_hints(holder, names, {}, include_extras=True)["it"]
