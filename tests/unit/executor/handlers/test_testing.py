"""`quorate.executor.testing.run`: a handler in a user's own test behaves as in a worker."""

from __future__ import annotations

import asyncio
import logging
import signal
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any

import pytest

from quorate.executor import Batch, Call, Context, PayloadError, Retry, TimeLimitExceeded, handler, testing
from quorate.executor.testing import run
from quorate.executor.values.task import Answer

WITHIN_S = 20.0


def test_the_value_is_what_the_one_who_waits_gets() -> None:
    def echo(*values: object, **named: object) -> object:
        return (values, named)

    moment = datetime(2026, 1, 2, tzinfo=UTC)
    assert run(echo, 1, (2, 3), at=moment, cost=Decimal("1.5")).value == [
        [1, [2, 3]],
        {"at": moment, "cost": Decimal("1.5")},
    ]
    assert run(lambda: None).value is None


def test_arguments_arrive_as_they_would_travel() -> None:
    seen: list[Any] = []
    run(seen.append, (1, 2))
    assert seen == [[1, 2]]


def test_what_cannot_be_sent_is_refused_on_both_ways() -> None:
    with pytest.raises(PayloadError, match=r"a builtins\.set cannot be sent"):
        run(len, {1})
    with pytest.raises(PayloadError, match=r"a builtins\.object cannot be sent"):
        run(object)


def test_a_context_that_stands_apart_leaves_its_name_to_an_argument() -> None:
    @handler(name="context_apart")
    def apart(context: Context, /, first: int, **data: object) -> list[object]:
        return [context.key, first, data]

    assert run(apart, 1, context="mine", key=7).value == [7, 1, {"context": "mine"}]


def test_the_context_is_that_of_a_task() -> None:
    def about(context: Context, extra: int) -> list[object]:
        context.progress(1, 2, "half")
        context.progress(2, 2)
        return [context.key, context.attempt, context.handler, context.kind, context.cancelled, extra]

    ran = run(about, 5, key=7, attempt=2, kind="big")
    assert ran.value == [7, 2, "about", "big", False, 5]
    assert [report[1:] for report in ran.progress] == [(7, 1.0, 2.0, "half"), (7, 2.0, 2.0, "")]


def test_a_context_given_by_the_caller_is_refused() -> None:
    def about(context: Context) -> None: ...

    with pytest.raises(TypeError, match="'context' argument is supplied by the worker"):
        run(about, context=1)


def test_what_is_printed_and_logged_is_kept_and_the_streams_come_back(capsys: pytest.CaptureFixture[str]) -> None:
    def say(context: Context) -> None:
        print("to stdout")
        sys.stderr.write("to stderr\n")
        context.logger.info("hello")
        logging.getLogger("somebody").error("oh no")

    ran = run(say)
    assert ran.output == "to stdout\nto stderr\nINFO task.say: hello\nERROR somebody: oh no\n"
    print("after")
    assert capsys.readouterr().out == "after\n"


def test_what_the_handler_raises_is_raised() -> None:
    def fail() -> None:
        raise LookupError("broken on purpose")

    with pytest.raises(LookupError, match="broken on purpose"):
        run(fail)


def test_arguments_that_do_not_fit_are_a_type_error() -> None:
    def two(a: int, b: int) -> None: ...

    with pytest.raises(TypeError, match="missing 1 required positional argument: 'b'"):
        run(two, 1)


def test_a_coroutine_runs_to_its_end() -> None:
    async def later(value: int) -> int:
        await asyncio.sleep(0)
        return value + 1

    assert run(later, 1).value == 2


def _sleep() -> None:
    time.sleep(60)


async def _sleep_async() -> None:
    await asyncio.sleep(60)


@handler(name="testing-limited", timeout_s=0.05)
def _limited() -> None:
    time.sleep(60)


@pytest.mark.parametrize("function", [_sleep, _sleep_async])
def test_the_time_limit_strikes(function: Any) -> None:
    with pytest.raises(TimeLimitExceeded, match=r"ran longer than its timeout_s of 0\.05"):
        run(function, timeout_s=0.05)


def test_a_declared_time_limit_holds() -> None:
    with pytest.raises(TimeLimitExceeded, match=r"'testing-limited' ran longer than its timeout_s of 0\.05"):
        run(_limited)


def _in_thread(call: Callable[[], object]) -> BaseException | None:
    """What it raises."""
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(call).exception(WITHIN_S)


def test_the_time_limit_strikes_in_any_thread() -> None:
    def turn() -> None:
        while True:
            time.sleep(0.001)

    error = _in_thread(lambda: run(turn, timeout_s=0.05))
    assert "'turn' ran longer than its timeout_s of 0.05" in str(error)
    assert isinstance(error, TimeLimitExceeded)
    assert _in_thread(lambda: run(turn.__name__.upper, timeout_s=WITHIN_S)) is None


def test_the_alarm_of_the_test_itself_still_rings() -> None:
    rang = threading.Event()
    before = signal.signal(signal.SIGALRM, lambda *_: rang.set())
    left = signal.setitimer(signal.ITIMER_REAL, 0.1)
    try:
        run(_nothing, timeout_s=60.0)
        assert rang.wait(WITHIN_S)
    finally:
        signal.signal(signal.SIGALRM, before)
        signal.setitimer(signal.ITIMER_REAL, *left)


def _nothing() -> None: ...


def test_a_coroutine_runs_also_where_the_test_is_one() -> None:
    async def value() -> int:
        return 7

    async def test() -> object:
        return run(value).value

    assert asyncio.run(test()) == 7


def test_the_sample_tells_what_it_cost() -> None:
    def call(context: Context) -> None:
        with context.io("somebody"):
            time.sleep(0.02)

    sample = run(call).sample
    assert 0.02 <= sample.io_s <= sample.wall_s
    assert sample.cpu_s < 0.02


CONTEXT_VALUES = {
    "tenant": "acme",
    "priority": "low",
    "after": [4, 2],
    "metadata": b"opaque",
    "trace": "00-" + "1" * 32 + "-" + "2" * 16 + "-01",
    "lost_attempts": 2,
    "is_last_attempt": True,
    "cancelled": True,
    "stopping": True,
}


@pytest.mark.parametrize(("name", "value"), CONTEXT_VALUES.items())
def test_a_keyword_sets_a_value_of_the_context(name: str, value: Any) -> None:
    def read(context: Context) -> object:
        return getattr(context, name)

    assert run(read).value != value
    assert run(read, **{name: value}).value == value


def test_a_test_can_set_every_value_that_a_handler_can_read() -> None:
    readable = {name for name in dir(Context) if not name.startswith("_") and not callable(getattr(Context, name))}
    assert readable - {"handler", "io_s", "logger"} == set(testing.ContextValues.__annotations__)


def test_a_keyword_that_the_handler_accepts_is_its_argument() -> None:
    def named(context: Context, tenant: str) -> list[object]:
        return [tenant, context.tenant]

    def collected(context: Context, **data: str) -> list[object]:
        return [data["tenant"], context.tenant]

    @handler(name="testing-batch-tenant", batch=Batch(size=2))
    def batched(calls: list[Call]) -> list[object]:
        return [[call.kwargs["tenant"], call.context.tenant] for call in calls]

    for function in (named, collected, batched):
        assert run(function, tenant="mine").value == ["mine", ""]
        assert testing.with_context(tenant="acme").run(function, tenant="mine").value == ["mine", "acme"]


def test_with_context_leaves_every_keyword_to_the_handler() -> None:
    def store(context: Context, key: str, timeout_s: int) -> list[object]:
        return [key, timeout_s, context.key, context.after == (3,)]

    assert testing.with_context(key=7, after=[3]).run(store, key="a", timeout_s=0).value == ["a", 0, 7, True]


def test_a_lost_attempt_is_not_a_failure() -> None:
    @handler(name="testing-lost", retry=Retry(max_attempts=2))
    def is_last(context: Context) -> bool:
        return context.is_last_attempt

    assert [run(is_last, attempt=2, lost_attempts=lost).value for lost in (0, 1)] == [True, False]


def test_a_check_gets_the_values_of_the_context_too() -> None:
    def is_of_acme(context: Context, tenant: str = "") -> bool:
        return context.tenant == "acme"

    @handler(name="testing-checked", guarantee="exactly-once", check=is_of_acme)
    def pay(context: Context) -> None: ...

    assert testing.check(pay).answer is Answer.NOT_DONE
    assert testing.check(pay, tenant="acme").answer is Answer.DONE
    assert testing.with_context(tenant="acme").check(pay, tenant="mine").answer is Answer.DONE


@pytest.mark.parametrize(
    ("values", "message"), [({"tennant": "acme"}, "cannot set 'tennant'"), ({"priority": "hihg"}, "'hihg'")]
)
def test_an_invalid_value_of_the_context_is_refused(values: Any, message: str) -> None:
    with pytest.raises((TypeError, ValueError), match=message):
        testing.with_context(**values).run(_nothing)
