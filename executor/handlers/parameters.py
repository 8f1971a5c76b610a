"""Encodes a handler's signature as text, so that the node can reject a call with wrong arguments at submit time.

    def mail(context, to, /, subject="", *, copy, **more)  ->  "to, /, subject=, *, copy, **more"

The text omits types and default values. For a wrapped function, it describes the wrapper, which is the function that is
actually called.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache
from typing import Any

TEXT_CHARS_MAX = 2000  # a longer signature is not reported, so every call is accepted
REMEMBERED_CHARS_MAX = 500  # verdicts are cached for calls whose keyword names total at most this length
_MARKS: dict[Any, str] = {inspect.Parameter.VAR_POSITIONAL: "*", inspect.Parameter.VAR_KEYWORD: "**"}
_KINDS = {mark: kind for kind, mark in _MARKS.items()}


def parameters_of(function: Callable[..., Any]) -> str | None:
    """Return the function's signature as text, without `context`, or `None` if it is unknown or too long."""
    if hasattr(function, "__signature__"):  # an overridden signature may differ from the real one
        return None
    try:
        signature = inspect.signature(function, follow_wrapped=False)
    except (TypeError, ValueError):
        return None
    text = _text(one for one in signature.parameters.values() if one.name != "context")
    return text if len(text) <= TEXT_CHARS_MAX else None


def misfit(parameters: str | None, positional: int, names: Sequence[str]) -> str | None:
    """Return why a call does not match `parameters`, or `None` if it matches or the signature is unknown.

    `positional` is the number of positional arguments, and `names` are the keyword arguments.
    """
    if sum(map(len, names)) > REMEMBERED_CHARS_MAX:
        return _misfit(parameters, positional, tuple(names))
    return _known_misfit(parameters, positional, tuple(names))


def _misfit(parameters: str | None, positional: int, names: tuple[str, ...]) -> str | None:
    signature = None if parameters is None else _signature(parameters)
    if signature is None:
        return None
    try:
        signature.bind(*range(positional), **dict.fromkeys(names))
    except TypeError as error:
        return str(error)
    return None


_known_misfit = lru_cache(maxsize=4096)(_misfit)


def takes_by_name(parameters: str | None, name: str) -> bool:
    """Return whether `name` is an explicit keyword parameter (not `**kwargs`), or the signature is unknown."""
    signature = None if parameters is None else _signature(parameters)
    return signature is None or (
        name in signature.parameters
        and signature.parameters[name].kind not in (*_MARKS, inspect.Parameter.POSITIONAL_ONLY)
    )


def _text(parameters: Iterable[inspect.Parameter]) -> str:
    words: list[str] = []
    before: Any = inspect.Parameter.POSITIONAL_OR_KEYWORD
    for one in parameters:
        if before is one.POSITIONAL_ONLY and one.kind is not before:
            words.append("/")
        if one.kind is one.KEYWORD_ONLY and before not in (one.KEYWORD_ONLY, one.VAR_POSITIONAL):
            words.append("*")
        words.append(_MARKS.get(one.kind, "") + one.name + ("" if one.default is one.empty else "="))
        before = one.kind
    return ", ".join([*words, "/"] if before is inspect.Parameter.POSITIONAL_ONLY else words)


@lru_cache(maxsize=4096)
def _signature(text: str) -> inspect.Signature | None:
    """Parse a signature, or return `None` if the text is damaged or in the format of a later version."""
    kind: Any = inspect.Parameter.POSITIONAL_OR_KEYWORD
    parameters: list[inspect.Parameter] = []
    try:
        for word in filter(None, text.split(", ")):
            if word == "/":
                parameters = [one.replace(kind=one.POSITIONAL_ONLY) for one in parameters]
            elif word == "*":
                kind = inspect.Parameter.KEYWORD_ONLY
            else:
                name = word.lstrip("*")
                own = _KINDS.get(word[: len(word) - len(name)], kind)
                default = None if name.endswith("=") else inspect.Parameter.empty
                parameters.append(inspect.Parameter(name.removesuffix("="), own, default=default))
                kind = inspect.Parameter.KEYWORD_ONLY if own is inspect.Parameter.VAR_POSITIONAL else kind
        return inspect.Signature(parameters)
    except ValueError:
        return None
