"""The task that `on_dead` submits: its arguments, and the end of a chain of such tasks."""

from __future__ import annotations

from typing import Any

import pytest

from quorate import handler
from quorate.executor import PAYLOAD_BYTES_MAX
from quorate.testing import MemoryClient

CALLS: list[tuple[list[Any], str]] = []


@pytest.fixture(autouse=True)
def _no_calls() -> None:
    CALLS.clear()


@handler
def hooks_record(key: int, args: list[Any], kwargs: dict[str, Any], error: str) -> None:
    CALLS.append((args, error))


@handler(retry=None, on_dead=hooks_record)
def hooks_fail(data: bytes, message: str, times: int = 1, is_group: bool = False) -> None:
    error = ValueError(message * times)
    raise ExceptionGroup(message, [error]) if is_group else error


@pytest.mark.parametrize(
    ("message", "is_group", "expected"),
    [("two", True, "ExceptionGroup: two (1 sub-exception)"), ("one\nmore", False, "ValueError: one\nmore")],
)
def test_the_error_is_the_message_without_the_traceback(message: str, is_group: bool, expected: str) -> None:
    with MemoryClient(at_once=True) as client:
        client.submit(hooks_fail, b"", message, is_group=is_group)
    assert [error for _, error in CALLS] == [expected]


def test_the_message_is_shortened_before_the_arguments_are_omitted() -> None:
    data = bytes(PAYLOAD_BYTES_MAX - 300)
    with MemoryClient(at_once=True) as client:
        client.submit(hooks_fail, data, "long ", 1000)
    [(args, error)] = CALLS
    assert len(args) == 3
    assert error.startswith("ValueError: long long")


def test_arguments_that_leave_no_space_for_a_message_are_omitted() -> None:
    with MemoryClient(at_once=True) as client:
        client.submit(hooks_fail, bytes(PAYLOAD_BYTES_MAX - 15), "x")
    [(args, error)] = CALLS
    assert args == []
    assert error.startswith("ValueError: x (the arguments are omitted: ")


def _notify(args: list[Any], error: str) -> None:
    CALLS.append((args, error))
    if len(CALLS) < 20:  # ends the test if nothing else ends the chain
        raise ConnectionError


@handler(retry=None, on_dead="hooks_page")
def hooks_mail(key: int, args: list[Any], kwargs: dict[str, Any], error: str) -> None:
    _notify(args, error)


@handler(retry=None, on_dead=hooks_mail)
def hooks_page(key: int, args: list[Any], kwargs: dict[str, Any], error: str) -> None:
    _notify(args, error)


def test_hooks_that_name_each_other_end_after_five_tasks() -> None:
    with MemoryClient(at_once=True) as client:
        client.submit(hooks_mail, 0, [], {}, "")
    assert len(CALLS) == 1 + 5
