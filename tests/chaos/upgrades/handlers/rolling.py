"""Handlers that every release can load: each run leaves a line in a file of its task's key."""

from pathlib import Path

from quorate import Context, handler


def effect(folder: str, context: Context) -> None:
    with open(Path(folder) / str(context.key), "a") as lines:
        lines.write(f"{context.attempt}\n")


def did_it(folder: str, context: Context) -> bool:
    return (Path(folder) / str(context.key)).exists()


@handler
def at_least_once(folder: str, context: Context) -> None:
    effect(folder, context)


@handler(guarantee="exactly-once", check=did_it, settle_s=0.1)
def exactly_once(folder: str, context: Context) -> None:
    effect(folder, context)


@handler(guarantee="at-most-once")
def at_most_once(folder: str, context: Context) -> None:
    effect(folder, context)
