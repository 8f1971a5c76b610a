"""Handlers for the tests of `after` and `on_dead`. They use files, because a node runs them in other processes."""

from __future__ import annotations

import json
from pathlib import Path

from quorate import Client, Context, Limit, checks, handler


def noted(folder: str | Path) -> list:
    file = Path(folder) / "notes"
    return [json.loads(line) for line in file.read_text().split("\n")[:-1]] if file.exists() else []


def note(folder: str, value: object) -> None:
    with (Path(folder) / "notes").open("a") as notes:
        notes.write(f"{json.dumps(value)}\n")


@handler(retry=None)
def after_part(value: object, unless_exists: str = "") -> object:
    if unless_exists and Path(unless_exists).exists():
        raise ValueError(f"part {value} is broken")
    return value


@handler
def after_keys(context: Context) -> list[int]:
    return list(context.after)


@handler(retry=None)
def after_values(context: Context) -> list:
    with Client() as client:
        return client.group(context.after).values()


@handler(guarantee="exactly-once", check=checks.callback(lambda: True), check_when="always")
def after_paid_earlier() -> str:
    return "receipt"


@handler
def after_values_with_retries(context: Context) -> list:
    return after_values(context)


@handler
def after_order_failed(key: int, args: list, kwargs: dict, error: str, context: Context) -> None:
    note(args[0], [key, args[1:], kwargs, error, context.tenant])


@handler(retry=None, on_dead=after_order_failed)
def after_order(folder: str, number: int, *, is_broken: bool = False) -> None:
    if is_broken:
        raise ValueError(f"order {number} is broken")


@handler
def after_split(count: int, context: Context) -> list[int]:
    with Client() as client:
        scope = f"split:{count}"
        parts = client.submit_many(after_part, [(number,) for number in range(count)], unique_scope=scope)
        return [*parts.keys, client.options(after=parts, unique_scope=scope).submit(after_values).key]


SEAT = Limit("after-seat", concurrency=1)


@handler(limits=[SEAT])
def seated_child() -> str:
    return "done"


@handler(limits=[SEAT], retry=None)
def seated_parent(key: int) -> str:
    with Client() as client:
        return client.options(key=key).submit(seated_child).result(3600)
