"""Converts the arguments of a task to the types in its handler's annotations.

An argument is converted if the caller passed a dataclass or a pydantic model in it, or if the handler is declared with
`convert=True`. Any other argument arrives as it was sent, whatever its annotation says. An annotation is evaluated only
when it is needed, so the other annotations may use names that exist only for type checkers.
"""

from __future__ import annotations

from collections.abc import Collection
from inspect import Parameter
from typing import Any, get_args

from quorate.executor.errors import PayloadError
from quorate.executor.handlers.registry import RegisteredHandler
from quorate.executor.typed_values.conversion import convert_at, resolve, unresolved, with_default
from quorate.executor.typed_values.flattening import is_model_class

_POSITIONAL = (Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD)
_NAMED = (Parameter.POSITIONAL_OR_KEYWORD, Parameter.KEYWORD_ONLY)


class ParameterTypes:
    """The annotations of one handler.

    A handler can have a *check*, a function that reports whether a task's effect has happened. A check receives the
    same arguments as its handler, so it uses the handler's annotations. `registered.checked` is that handler.
    """

    def __init__(self, registered: RegisteredHandler) -> None:
        registered = registered.checked or registered
        self.converts_all = registered.converts_all
        self._module = registered.declaration.module or getattr(registered.function, "__module__", None) or ""
        signature = None if registered.declaration.batch else registered.signature  # a batch handler takes a list
        declared = () if signature is None else signature.parameters.values()
        # With `@handler`, the worker supplies `context`. In any other function it is an ordinary parameter.
        self._parameters = [one for one in declared if not (registered.is_declared and one.name == "context")]
        self._positional = [one for one in self._parameters if one.kind in _POSITIONAL]
        self._named = {one.name: one for one in self._parameters if one.kind in _NAMED}
        self._by_kind = {one.kind: one for one in self._parameters}  # for *args and **kwargs
        self._annotations: dict[str, Any] = {}

    def convert(self, args: list[Any], kwargs: dict[str, Any], typed: Collection[int | str]) -> None:
        """Convert the arguments in place. Raises `PayloadError`.

        `typed` has the positions and names of the arguments that contained a model. An argument that matches no
        parameter is left alone, and the call reports the mismatch.
        """
        for index, value in enumerate(args):
            if index < len(self._positional):
                args[index] = self._converted(
                    self._positional[index].name, value, self._positional[index], index in typed
                )
            elif variadic := self._by_kind.get(Parameter.VAR_POSITIONAL):
                args[index] = self._converted(
                    f"{variadic.name}[{index - len(self._positional)}]", value, variadic, index in typed
                )
        for name, value in kwargs.items():
            if parameter := self._named.get(name) or self._by_kind.get(Parameter.VAR_KEYWORD):
                kwargs[name] = self._converted(name, value, parameter, name in typed)

    def hint(self, error: BaseException) -> str:
        """Return advice for an error that suggests that the handler got a dict instead of a model, or else ""."""
        if self.converts_all or not isinstance(error, AttributeError) or type(error.obj) is not dict:
            return ""
        for parameter in self._parameters:
            try:
                if _mentions_model(self._annotation(parameter)):
                    return (
                        f" (if {parameter.name!r} was submitted as a dict or as JSON, declare the handler with "
                        "@handler(convert=True) to receive the annotated type)"
                    )
            except PayloadError:
                continue
        return ""

    def _converted(self, path: str, value: object, parameter: Parameter, had_model: bool) -> Any:
        """Return one argument, converted if necessary. `path` names it in error messages."""
        if parameter.annotation is not Parameter.empty and (had_model or self.converts_all):
            # A submitted model was encoded by field name. Other data, such as JSON, may use pydantic's aliases.
            return convert_at(path, value, self._annotation(parameter), by_alias=not had_model)
        if had_model:
            raise PayloadError(
                f"{path} was submitted as a dataclass or pydantic model, but the parameter has no annotation; annotate "
                "it with the class, or with Any to receive plain values"
            )
        return value

    def _annotation(self, parameter: Parameter) -> Any:
        """Return the parameter's evaluated annotation, which is cached. Raises `PayloadError` if it is invalid."""
        if parameter.name not in self._annotations:
            try:
                self._annotations[parameter.name] = with_default(
                    resolve(parameter.annotation, self._module), parameter.default
                )
            except Exception as error:
                raise unresolved(f"the parameter {parameter.name!r}", error) from None
        return self._annotations[parameter.name]


def _mentions_model(annotation: object) -> bool:
    return is_model_class(annotation) or any(map(_mentions_model, get_args(annotation)))
