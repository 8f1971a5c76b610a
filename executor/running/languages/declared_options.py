"""Converts the options of a Java or C handler to a `Handler` declaration.

The options arrive as a plain mapping, and mirror those of Python's `@handler`. A check that is not fencing is called
only after `settle_s`, so that a late effect can arrive first.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from quorate.executor.checks.answer import validate_settle_time
from quorate.executor.errors import HandlerError
from quorate.executor.handlers.declaration import Handler, parse_lane
from quorate.executor.handlers.guarantee import CHECK_TIMEOUT_S, CheckTerms, parse_check_when, parse_guarantee
from quorate.executor.retries import Retry

SETTLE_S = 60.0  # the same default as for `checks.callback`


def read_options(options: Mapping[str, object]) -> Handler:
    """Build a declaration, using the defaults of `@handler` for missing options. Raises `HandlerError`.

    `has_check` declares a check, and `is_fencing`, `settle_s`, `check_timeout_s` and `check_when` configure it.
    """
    name = _text(options, "name") or ""
    lane, guarantee = _text(options, "lane"), _text(options, "guarantee")
    attempts = _count(options, "max_attempts")
    return Handler(
        name=name,
        lane=None if lane is None else parse_lane(name, lane),
        guarantee=parse_guarantee(name, guarantee),
        timeout_s=_seconds(options, "timeout_s"),
        version=_text(options, "version") or "1",
        isolate=options.get("isolate") is True,
        max_running=_count(options, "max_running"),
        retry=Retry() if attempts is None else Retry(max_attempts=attempts),
        check=_check_terms(name, options) if options.get("has_check") is True else None,
    )


def _check_terms(name: str, options: Mapping[str, object]) -> CheckTerms:
    is_fencing = options.get("is_fencing") is True
    settle_s = _seconds(options, "settle_s")
    if is_fencing:
        settle_s = 0.0
    elif settle_s is None:
        settle_s = SETTLE_S
    validate_settle_time(f"the check of handler {name!r}", is_fencing=is_fencing, settle_s=settle_s)
    return CheckTerms(
        when=parse_check_when(name, _text(options, "check_when") or "recovery"),
        is_fencing=is_fencing,
        settle_s=settle_s,
        timeout_s=_seconds(options, "check_timeout_s") or CHECK_TIMEOUT_S,
    )


def _text(options: Mapping[str, object], option: str) -> str | None:
    value: str | None = _value(options, option, (str,), "a string")
    return value


def _seconds(options: Mapping[str, object], option: str) -> float | None:
    value = _value(options, option, (int, float), "a number of seconds")
    return None if value is None else float(value)


def _count(options: Mapping[str, object], option: str) -> int | None:
    value: int | None = _value(options, option, (int,), "an integer")
    return value


def _value(options: Mapping[str, object], option: str, types: tuple[type, ...], expected: str) -> Any:
    value = options.get(option)
    if value is None or type(value) in types:
        return value
    raise HandlerError(f"handler {options.get('name')!r}: {option} is {value!r}; expected {expected}")
