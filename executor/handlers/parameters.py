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

from quorate.executor.values.annotations import signature_of

TEXT_CHARS_MAX = 2000  # a longer signature is not reported, so every call is accepted
CACHED_CHARS_MAX = 500  # results are cached for calls whose keyword names total at most this length
_PREFIXES: dict[Any, str] = {inspect.Parameter.VAR_POSITIONAL: "*", inspect.Parameter.VAR_KEYWORD: "**"}
_KINDS = {prefix: kind for kind, prefix in _PREFIXES.items()}


def describe_parameters(function: Callable[..., Any]) -> str | None:
    """Return the function's signature as text, without `context`, or `None` if it is unknown or too long."""
    if hasattr(function, "__signature__"):  # an overridden signature may differ from the real one
        return None
    try:
        signature = signature_of(function, follow_wrapped=False)
    except (TypeError, ValueError):
        return None
    text = _format(parameter for parameter in signature.parameters.values() if parameter.name != "context")
    return text if len(text) <= TEXT_CHARS_MAX else None


def misfit(parameters: str | None, positional: int, names: Sequence[str]) -> str | None:
    """Return why a call does not match `parameters`, or `None` if it matches or the signature is unknown.

    `positional` is the number of positional arguments, and `names` are the keyword arguments.
    """
    if sum(map(len, names)) > CACHED_CHARS_MAX:
        return _misfit(parameters, positional, tuple(names))
    return _cached_misfit(parameters, positional, tuple(names))


def _misfit(parameters: str | None, positional: int, names: tuple[str, ...]) -> str | None:
    signature = None if parameters is None else _parse(parameters)
    if signature is None:
        return None
    try:
        signature.bind(*range(positional), **dict.fromkeys(names))
    except TypeError as error:
        return str(error)
    return None


_cached_misfit = lru_cache(maxsize=4096)(_misfit)


def takes_by_name(parameters: str | None, name: str, *, if_unknown: bool = True) -> bool:
    """Return whether `name` is an explicit keyword parameter (not `**kwargs`), or `if_unknown` without a signature."""
    signature = None if parameters is None else _parse(parameters)
    if signature is None:
        return if_unknown
    return name in signature.parameters and signature.parameters[name].kind not in (
        *_PREFIXES,
        inspect.Parameter.POSITIONAL_ONLY,
    )


def positional_names(parameters: str | None) -> list[str]:
    """Return the names of the parameters that take one positional argument each."""
    signature = None if parameters is None else _parse(parameters)
    declared = () if signature is None else signature.parameters.values()
    return [each.name for each in declared if each.kind < inspect.Parameter.VAR_POSITIONAL]


def _format(parameters: Iterable[inspect.Parameter]) -> str:
    """Write parameters as text, with the `/` and `*` separators of Python's syntax and `=` for a default."""
    tokens: list[str] = []
    previous_kind: Any = inspect.Parameter.POSITIONAL_OR_KEYWORD
    for parameter in parameters:
        if previous_kind is parameter.POSITIONAL_ONLY and parameter.kind is not previous_kind:
            tokens.append("/")
        if parameter.kind is parameter.KEYWORD_ONLY and previous_kind < parameter.VAR_POSITIONAL:
            tokens.append("*")
        tokens.append(
            _PREFIXES.get(parameter.kind, "") + parameter.name + ("" if parameter.default is parameter.empty else "=")
        )
        previous_kind = parameter.kind
    return ", ".join([*tokens, "/"] if previous_kind is inspect.Parameter.POSITIONAL_ONLY else tokens)


@lru_cache(maxsize=4096)
def _parse(text: str) -> inspect.Signature | None:
    """Parse a signature, or return `None` if the text is damaged or in the format of a later version."""
    kind: Any = inspect.Parameter.POSITIONAL_OR_KEYWORD
    parameters: list[inspect.Parameter] = []
    try:
        for token in filter(None, text.split(", ")):
            if token == "/":
                parameters = [parameter.replace(kind=parameter.POSITIONAL_ONLY) for parameter in parameters]
            elif token == "*":
                kind = inspect.Parameter.KEYWORD_ONLY
            else:
                name = token.lstrip("*")
                stars = token[: len(token) - len(name)]
                own_kind = _KINDS.get(stars, kind)
                default = None if name.endswith("=") else inspect.Parameter.empty
                parameters.append(inspect.Parameter(name.removesuffix("="), own_kind, default=default))
                # Parameters after `*args` are keyword-only.
                kind = inspect.Parameter.KEYWORD_ONLY if own_kind is inspect.Parameter.VAR_POSITIONAL else kind
        return inspect.Signature(parameters)
    except (ValueError, IndexError):  # `inspect.Parameter` raises `IndexError` for an empty name
        return None
