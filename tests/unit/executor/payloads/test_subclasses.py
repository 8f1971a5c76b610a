"""A subclass or imitation of a built-in type arrives as an equal built-in value, or is refused."""

from __future__ import annotations

import enum
from collections import UserString
from dataclasses import dataclass
from typing import Any
from uuid import UUID

import numpy
import pytest
from django.utils.datastructures import MultiValueDict
from django.utils.functional import SimpleLazyObject, lazystr
from django.utils.safestring import mark_safe
from markupsafe import Markup

from quorate.executor import PayloadError, decode_arguments, decode_value, encode_arguments, encode_value


@dataclass
class Box:
    value: Any


class Numbered(str, enum.Enum):  # noqa: UP042
    def __new__(cls, text: str, number: int) -> Numbered:
        member = str.__new__(cls, text)
        member._value_ = number  # type: ignore[assignment]
        return member

    ONE = "one", 1


def misleading(value: Any, other: Any) -> Any:
    """Return an instance of a subclass whose conversion method returns `other`."""
    return type("Misleading", (type(value),), {f"__{type(value).__name__}__": lambda _: other})(value)


@pytest.mark.parametrize(
    ("value", "plain"),
    [
        (mark_safe("<b>"), "<b>"),
        (Markup("<b>"), "<b>"),
        (lazystr("text"), "text"),
        (SimpleLazyObject(lambda: mark_safe("text")), "text"),
        (UserString("text"), "text"),
        (misleading("text", "***"), "text"),
        (misleading(7, 0), 7),
        (misleading(0.5, 0.0), 0.5),
        (misleading(b"data", b""), b"data"),
    ],
    ids=lambda value: type(value).__name__,
)
def test_a_scalar_arrives_as_the_equal_built_in_value(value: Any, plain: Any) -> None:
    assert repr(decode_arguments(encode_arguments([value, Box(value)], {}))[0]) == repr([plain, {"value": plain}])
    assert repr(decode_value(encode_value(value))) == repr(plain)


def test_a_key_is_converted_too() -> None:
    assert decode_arguments(encode_arguments([{lazystr("a"): 1}], {mark_safe("b"): 2})) == ([{"a": 1}], {"b": 2})


def test_an_enum_that_is_a_str_arrives_as_the_text_that_it_equals() -> None:
    assert decode_arguments(encode_arguments([Numbered.ONE], {}))[0] == [Numbered.ONE] == ["one"]


def test_a_query_string_with_single_values_is_accepted() -> None:
    assert decode_arguments(encode_arguments([MultiValueDict({"a": [1]})], {}))[0] == [{"a": 1}]


@pytest.mark.parametrize(
    "value",
    [
        MultiValueDict({"a": [1, 2]}),
        Box(MultiValueDict({"a": [1, 2]})),
        Box({UUID(int=1): 1, str(UUID(int=1)): 2}),
        numpy.datetime64(1, "ns"),
        numpy.timedelta64(1, "ns"),
    ],
    ids=lambda value: type(value).__name__,
)
def test_a_value_that_would_lose_a_part_is_refused(value: object) -> None:
    with pytest.raises(PayloadError):
        encode_arguments([value], {})
