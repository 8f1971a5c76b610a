"""A call that no version of its handler takes is refused at the submit, in words that lead on."""

from __future__ import annotations

import pytest

from quorate.cluster.node.submitting.call_check import call_refusal
from quorate.executor.values.encoding.payload import CallShape

SLIPS = {
    "countdown": "did you mean 'delay_s'?",
    "delay": "did you mean 'delay_s'?",
    "eta": "did you mean 'at'?",
    "expires": "did you mean 'expires_s'?",
    "priority": "client.options(priority=...)",
    "uniqe": "did you mean 'unique'?",
    "retry": "@handler(retry=...)",
    "timeout": "@handler(timeout_s=...)",
    "queue": "client.options(priority=...)",
}


@pytest.mark.parametrize("parameters", ["to, **more", "to"])
@pytest.mark.parametrize(("name", "words"), SLIPS.items())
def test_what_looks_like_an_option_is_not_given_to_a_handler(parameters: str, name: str, words: str) -> None:
    refusal = call_refusal("mail", [parameters], CallShape(1, (name,)), unsure=(name,))
    assert refusal is not None
    assert f"has no parameter {name!r}" in refusal
    assert words in refusal


@pytest.mark.parametrize("parameters", ["to, timeout=", "to, *, timeout", None])
def test_a_handler_that_has_such_a_parameter_is_given_it(parameters: str | None) -> None:
    assert call_refusal("fetch", [parameters], CallShape(1, ("timeout",)), unsure=("timeout",)) is None


def test_options_apart_leave_all_names_to_the_handler() -> None:
    assert call_refusal("mail", ["to, **more"], CallShape(1, ("countdown",))) is None


def test_a_missing_argument_is_named() -> None:
    refusal = call_refusal("plain", ["to"], CallShape(0, ()))
    assert refusal == "plain(to) cannot be called with these arguments: missing a required argument: 'to'"


def test_one_version_that_takes_it_is_enough() -> None:
    assert call_refusal("mail", ["to", "to, copy="], CallShape(1, ("copy",))) is None
    assert call_refusal("mail", ["to", "to, copy="], CallShape(1, ("bcc",))) is not None
