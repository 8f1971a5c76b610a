"""Handlers for the client contract tests. They record effects in a file, because a node runs them in other processes."""

from __future__ import annotations

from dataclasses import InitVar, dataclass
from datetime import datetime, timedelta
from pathlib import Path

from quorate import Context, Retry, RetryLater, handler

QUICK = Retry(max_attempts=3, base_s=0.01, cap_s=0.02)


def note(folder: str, word: object) -> int:
    """Append a line to the notes, and return the number of notes."""
    with (Path(folder) / "notes").open("a") as notes:
        notes.write(f"{word}\n")
    return len(noted(folder))


def noted(folder: str | Path) -> list[str]:
    file = Path(folder) / "notes"
    return file.read_text().split() if file.exists() else []


@handler
def contract_echo(*args: object, **kwargs: object) -> object:
    return [args, kwargs]


@dataclass
class Price:
    """A worker cannot rebuild this class, because `factor` is not stored."""

    cents: int
    factor: InitVar[int]


@dataclass
class Doubled:
    number: int

    def __post_init__(self) -> None:
        self.number *= 2


@handler
def contract_model(model: Doubled | Price) -> Doubled | Price:
    return model


@handler
async def contract_double(number: int) -> int:
    return 2 * number


@handler
def contract_object() -> object:
    return object()


@handler
def contract_nothing(folder: str = "") -> None:
    if folder:
        note(folder, "ran")


@handler
def contract_fired(folder: str, fire_time: datetime) -> None:
    note(folder, fire_time.isoformat())


@handler(retry=QUICK)
def contract_fails(context: Context) -> None:
    raise ConnectionError(f"no, not at attempt {context.attempt}")


@handler(retry=QUICK)
def contract_third_time(folder: str) -> int:
    if (count := note(folder, "ran")) < 3:
        raise ConnectionError("not yet")
    return count


@handler
def contract_later(folder: str, after_s: float, context: Context) -> int:
    if note(folder, "ran") == 1:
        raise RetryLater(after_s)
    return context.attempt


@handler(retry=None)
def contract_mended(folder: str) -> str:
    if not (Path(folder) / "mended").exists():
        raise OSError("it is broken")
    return "well"


@handler(timeout_s=0.2, retry=None)
def contract_endless() -> None:
    while True:
        pass


def was_paid(folder: str, is_paid: bool) -> bool:
    return "paid" in noted(folder)


@handler(guarantee="exactly-once", check=was_paid, settle_s=0.1, retry=QUICK)
def contract_pays(folder: str, is_paid: bool) -> None:
    """Fail the first attempt: after the effect if `is_paid`, otherwise before it."""
    if is_paid or note(folder, "tried") > 1:
        note(folder, "paid")
    if noted(folder)[-1] == "tried" or is_paid:
        raise ConnectionError("nobody heard that it is paid")


@handler(guarantee="exactly-once", check=was_paid, settle_s=0.1)
def contract_pays_later(folder: str, is_paid: bool) -> None:
    note(folder, "paid" if is_paid else "tried")
    raise RetryLater(3600.0)


@handler(guarantee="exactly-once", check=was_paid, settle_s=0.1, retry=None)
def contract_pays_once(folder: str, is_paid: bool) -> None:
    note(folder, "paid" if is_paid or noted(folder) else "tried")
    if len(noted(folder)) == 1:
        raise ConnectionError("the answer was lost")


@handler(retry=QUICK)
def contract_half_a_year_later(moment: datetime, context: Context) -> datetime:
    if context.attempt == 1:
        raise ConnectionError("the zone has to survive a retry")
    return moment + timedelta(days=150)
