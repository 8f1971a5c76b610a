"""What a function can be called with travels as text, and says the same as the function itself."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.executor.handlers.parameters import describe_parameters, misfit


def plain(to: str) -> None: ...
def with_context(context: Any, to: str, subject: str = "", *, copy: bool, **more: Any) -> None: ...
def by_place(a: int, b: int = 2, /, c: int = 3, *rest: int, d: int = 4) -> None: ...
def by_name(*, a: int, b: int = 2) -> None: ...
def places_only(a: int, /) -> None: ...
def nothing() -> None: ...


FUNCTIONS = [plain, by_place, by_name, places_only, nothing]


@pytest.mark.parametrize(
    ("function", "text"),
    [
        (plain, "to"),
        (with_context, "to, subject=, *, copy, **more"),
        (by_place, "a, b=, /, c=, *rest, d="),
        (by_name, "*, a, b="),
        (places_only, "a, /"),
        (nothing, ""),
    ],
)
def test_a_signature_as_text_has_no_context_and_no_types(function: Callable[..., Any], text: str) -> None:
    assert describe_parameters(function) == text


@given(st.sampled_from(FUNCTIONS), st.integers(0, 4), st.sets(st.sampled_from("abcdex")))
def test_a_call_fits_the_text_if_it_fits_the_function(
    function: Callable[..., Any], positional: int, names: set[str]
) -> None:
    try:
        inspect.signature(function).bind(*range(positional), **dict.fromkeys(names))
        fits = True
    except TypeError:
        fits = False
    assert (misfit(describe_parameters(function), positional, sorted(names)) is None) is fits


def test_a_wrapper_that_gives_an_argument_itself_is_not_taken_for_what_it_wraps() -> None:
    def with_session(function: Callable[..., Any]) -> Callable[..., Any]:
        @functools.wraps(function)
        def call(*args: Any, **kwargs: Any) -> Any:
            return function("session", *args, **kwargs)

        return call

    @with_session
    def pay(session: str, order: int) -> None: ...

    assert misfit(describe_parameters(pay), 1, ()) is None


@pytest.mark.parametrize("text", [None, "a b=c, **", "later: a new form"])
def test_what_is_not_known_fits(text: str | None) -> None:
    assert misfit(text, 7, ("x",)) is None
