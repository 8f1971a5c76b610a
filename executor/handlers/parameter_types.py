"""Converts the arguments of a task to the types in its handler's annotations.

An argument is converted if the caller passed a dataclass or a pydantic model in it, or if the handler is declared with
`convert=True`. Any other argument arrives as it was sent, whatever its annotation says.
"""

from __future__ import annotations

from inspect import Parameter
from typing import Any, get_args

from quorate.executor.errors import PayloadError
from quorate.executor.handlers.annotated_parameters import AnnotatedParameters
from quorate.executor.handlers.registry import RegisteredHandler
from quorate.executor.values.encoding.payload import TypedArguments
from quorate.executor.values.typed_values.conversion import Converter, convert_at
from quorate.executor.values.typed_values.flattening import is_model_class
from quorate.executor.values.typed_values.mismatch import Mismatch, ModelMismatch
from quorate.executor.values.typed_values.repairs import Repair, attach_repairs


class ParameterTypes:
    """The annotations of one handler.

    A check receives the same arguments as its handler, so it uses the handler's annotations. `registered.checked` is
    that handler.
    """

    def __init__(self, registered: RegisteredHandler) -> None:
        registered = registered.checked or registered
        self.converts_all = registered.converts_all
        self._is_batch = registered.declaration.batch is not None
        self._parameters = AnnotatedParameters(
            None if self._is_batch else registered.signature,  # a batch handler takes a list
            registered.declaration.module or getattr(registered.function, "__module__", None) or "",
            has_context=registered.is_declared,  # in a function without `@handler`, it is an ordinary parameter
        )
        self._json = Converter()
        self._sent_model = Converter(is_sent_model=True, checks_metadata=self.converts_all)

    def convert(self, args: list[Any], kwargs: dict[str, Any], typed: TypedArguments) -> None:
        """Convert the arguments in place. Raises `PayloadError`.

        An argument that matches no parameter is left alone, and the call reports the mismatch.
        """
        for index, value in enumerate(args):
            args[index] = self._converted(index, value, typed.get(index))
        for name, value in kwargs.items():
            kwargs[name] = self._converted(name, value, typed.get(name))

    def hint(self, error: BaseException) -> str:
        """Return advice for an error that suggests that the handler got a dict instead of a model, or else ""."""
        if self.converts_all or not isinstance(error, AttributeError) or type(error.obj) is not dict:
            return ""
        for parameter in self._parameters.all:
            try:
                if _mentions_model(self._parameters.annotation(parameter)):
                    return (
                        f" (if {parameter.name!r} was submitted as a dict or as JSON, declare the handler with "
                        "@handler(convert=True) to receive the annotated type)"
                    )
            except PayloadError:
                continue
        return ""

    def _converted(self, position_or_name: int | str, value: object, repair: Repair | None) -> Any:
        """Return one argument, converted if necessary. `repair` is `None` unless the argument contained a model."""
        found = self._parameters.find(position_or_name)
        if found is None:
            return attach_repairs(value, repair) if repair and self._is_batch else value  # for `quorate.convert`
        parameter, path = found
        if repair is None:
            if not self.converts_all or parameter.annotation is Parameter.empty:
                return value
            return convert_at(path, value, self._parameters.annotation(parameter), self._json)
        if parameter.annotation is Parameter.empty:
            raise PayloadError(
                f"{path} was submitted as a dataclass or pydantic model, but the parameter has no annotation; annotate "
                "it with the class, or with Any to receive plain values"
            )
        if repair:
            value = attach_repairs(value, repair)
            if "refusal" in repair and not self._parameters.takes_plain_values(position_or_name):
                raise PayloadError(repair["refusal"])
        try:
            return convert_at(path, value, self._parameters.annotation(parameter), self._sent_model)
        except Mismatch as error:
            raise ModelMismatch(str(error)) from None


def _mentions_model(annotation: object) -> bool:
    return is_model_class(annotation) or any(map(_mentions_model, get_args(annotation)))
