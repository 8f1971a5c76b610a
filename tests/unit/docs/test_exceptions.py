"""The public exceptions have one root, and only a handler's interrupts escape `except Exception`."""

from __future__ import annotations

import copy
import pickle
from importlib import import_module
from pkgutil import iter_modules

import pytest

import quorate
from quorate import QuorateError, WaitTimeout

INTERRUPTS = {"AlreadyMarked", "ShutdownInterrupt", "TaskCancelled", "TimeLimitExceeded"}
NEEDS_DJANGO = {"quorate.django_tasks"}


def exported_exceptions() -> set[type[BaseException]]:
    """Return the exception classes in the `__all__` of `quorate` and of its modules and packages."""
    paths = {module.name for module in iter_modules(quorate.__path__, "quorate.")} - NEEDS_DJANGO
    paths |= {"quorate", "quorate.executor.checks"}
    modules = map(import_module, sorted(paths))
    values = [getattr(module, name) for module in modules for name in getattr(module, "__all__", ())]
    classes = {value for value in values if isinstance(value, type)}
    return {each for each in classes if issubclass(each, BaseException) and not issubclass(each, Warning)}


def test_every_public_error_derives_from_the_root() -> None:
    errors = {each for each in exported_exceptions() if issubclass(each, Exception)}
    assert {each.__name__ for each in errors} >= {"TaskDead", "NoQuorum", "ExecutorFull"}
    assert [each for each in errors if not issubclass(each, quorate.QuorateBaseError)] == []


def test_only_the_interrupts_of_a_handler_escape_except_exception() -> None:
    assert {each.__name__ for each in exported_exceptions() if not issubclass(each, Exception)} == INTERRUPTS


@pytest.mark.parametrize("kind", [quorate.RetryLater, quorate.TaskDied, quorate.PayloadError, quorate.OutcomeUnknown])
def test_except_quorate_error_catches_no_more_than_in_released_versions(kind: type[Exception]) -> None:
    assert not issubclass(kind, QuorateError)


def test_a_wait_timeout_is_a_timeout_error_that_keeps_its_message() -> None:
    error = WaitTimeout("too late")
    for each in (error, copy.copy(error), pickle.loads(pickle.dumps(error))):  # noqa: S301
        assert isinstance(each, TimeoutError)
        assert isinstance(each, QuorateError)
        assert (type(each), str(each), each.args, each.answers) == (WaitTimeout, "too late", ("too late",), ())
