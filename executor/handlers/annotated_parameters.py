"""Finds the annotation for each argument of a call, and encodes a call according to its handler's annotations."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from inspect import Parameter, Signature
from types import UnionType
from typing import Any, Union, get_args, get_origin

from quorate.executor.errors import PayloadError
from quorate.executor.handlers.declared_functions import declared_function, named_function
from quorate.executor.values.annotations import resolve, signature_of
from quorate.executor.values.encoding.payload import decode_call, encode_call
from quorate.executor.values.typed_values.conversion import Converter, with_default
from quorate.executor.values.typed_values.mismatch import Mismatch, Unresolved
from quorate.executor.values.typed_values.rehearsal import Use, extends_model
from quorate.executor.values.typed_values.repairs import attach_repairs

_POSITIONAL = (Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD)
_NAMED = (Parameter.POSITIONAL_OR_KEYWORD, Parameter.KEYWORD_ONLY)


class AnnotatedParameters:
    """The parameters of a function that is defined in `module`. `has_context` says that the worker supplies `context`.

    An annotation is evaluated only when it is needed, so the others may use names that exist only for type checkers.
    """

    def __init__(self, signature: Signature | None, module: str, *, has_context: bool) -> None:
        declared = () if signature is None else signature.parameters.values()
        self.all = [one for one in declared if not (has_context and one.name == "context")]
        self._module = module
        self._positional = [one for one in self.all if one.kind in _POSITIONAL]
        self._named = {one.name: one for one in self.all if one.kind in _NAMED}
        self._by_kind = {one.kind: one for one in self.all}  # for *args and **kwargs
        self._annotations: dict[str, Any] = {}

    def find(self, position_or_name: int | str) -> tuple[Parameter, str] | None:
        """Return the parameter that receives an argument and the argument's name in errors, or `None`."""
        if isinstance(position_or_name, str):
            parameter = self._named.get(position_or_name) or self._by_kind.get(Parameter.VAR_KEYWORD)
            return None if parameter is None else (parameter, position_or_name)
        if position_or_name < len(self._positional):
            return self._positional[position_or_name], self._positional[position_or_name].name
        variadic = self._by_kind.get(Parameter.VAR_POSITIONAL)
        return None if variadic is None else (variadic, f"{variadic.name}[{position_or_name - len(self._positional)}]")

    def annotation(self, parameter: Parameter) -> Any:
        """Return the parameter's evaluated annotation, which is cached. Raises `PayloadError` if it is invalid."""
        if parameter.name not in self._annotations:
            try:
                self._annotations[parameter.name] = with_default(
                    resolve(parameter.annotation, self._module), parameter.default
                )
            except Exception as error:
                raise PayloadError(str(Unresolved(f"the parameter {parameter.name!r}", error))) from None
        return self._annotations[parameter.name]

    def takes_plain_values(self, position_or_name: int | str) -> bool:
        """Return whether an argument's annotation names no class to rebuild, like `Any` or `list[dict[str, int]]`."""
        with suppress(PayloadError):
            found = self.find(position_or_name)
            return found is not None and _is_plain(self.annotation(found[0]))
        return False

    def require_fit(self, position_or_name: int | str, plain: object) -> None:
        """Raise `PayloadError` if the plain form of a model does not fit its parameter, as the worker would find."""
        if (found := self.find(position_or_name)) is None or found[0].annotation is Parameter.empty:
            return
        parameter, path = found
        try:
            Converter(is_sent_model=True, checks_metadata=False).convert(plain, self.annotation(parameter), path)
        except Mismatch as error:
            raise PayloadError(f"{error}; send the annotated class, or annotate the parameter with a union") from None
        except PayloadError:  # the worker may be able to evaluate the annotation
            return


def _is_plain(annotation: object) -> bool:
    target = get_origin(annotation) or annotation
    is_built_in = getattr(target, "__module__", "") in ("builtins", "collections.abc")
    return (is_built_in or target in (Any, Union, UnionType, Ellipsis)) and all(map(_is_plain, get_args(annotation)))


def encode_for(handler: str | Callable[..., Any], args: Sequence[object], kwargs: Mapping[str, object]) -> bytes:
    """Like `encode_arguments`, but refuse a model that cannot be rebuilt only if `handler` would rebuild it.

    For a name that no function in this process has, the node decides (`payload.model_refusal`).
    """
    subclassed: dict[
        int | str, AnnotatedParameters
    ] = {}  # the arguments whose annotation may lack some of their fields

    def use_of(position_or_name: int | str) -> Use:
        declared = named_function(handler) if isinstance(handler, str) else declared_function(handler)
        function = handler if declared is None else declared.function
        if isinstance(function, str):
            return Use.UNKNOWN
        if declared is not None and declared.is_batch:
            return Use.CONVERTIBLE
        try:
            signature = signature_of(function)
        except (TypeError, ValueError):
            return Use.PLAIN
        module = getattr(function, "__module__", None) or ""
        parameters = AnnotatedParameters(signature, module, has_context=declared is not None)
        if parameters.takes_plain_values(position_or_name):
            return Use.PLAIN
        if extends_model(_argument(args, kwargs, position_or_name)):
            subclassed[position_or_name] = parameters
        return Use.REBUILT

    encoded = encode_call(args, kwargs, use_of)
    if subclassed:
        plain_args, plain_kwargs, repairs = decode_call(encoded)
        for one, parameters in subclassed.items():
            parameters.require_fit(one, attach_repairs(_argument(plain_args, plain_kwargs, one), repairs[one]))
    return encoded


def _argument(args: Sequence[object], kwargs: Mapping[str, object], position_or_name: int | str) -> object:
    return kwargs[position_or_name] if isinstance(position_or_name, str) else args[position_or_name]
