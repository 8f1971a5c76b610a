"""The handlers of `test_recovery_under_load.py`."""

from pathlib import Path

from quorate import handler


def is_paid(folder: str, name: str) -> bool:
    return Path(folder, name).exists()


@handler(guarantee="exactly-once", check=is_paid, settle_s=0.1)
def pay(folder: str, name: str) -> None:
    with Path(folder, name).open("a") as file:
        file.write("paid")


@handler
def echo(name: str) -> str:
    return name


@handler
def held(name: str) -> str:
    return name
