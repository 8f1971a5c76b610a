"""Checks for exactly-once handlers. After a crash, a check finds out whether a task's side effect happened.

A check answers done, not done or unknown. It is *fencing* if the target system also rejects a second effect.

Declare one with `@handler(guarantee="exactly-once", check=checks.sql(connect))`. See docs/use/checks.md.

`email` and `http` are imported on first use, because their libraries add 25 ms to the start of a worker process.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

from quorate.executor.checks.answer import Check
from quorate.executor.checks.ask_check import ask, ask_async
from quorate.executor.checks.async_sql_check import AsyncSqlCheck as async_sql
from quorate.executor.checks.callback_check import CallbackCheck as callback
from quorate.executor.checks.callback_check import as_check
from quorate.executor.checks.file_check import FileCheck as file
from quorate.executor.checks.sql_check import SqlCheck as sql
from quorate.executor.errors import AlreadyMarked
from quorate.executor.values.task import Answer, CheckResult

if TYPE_CHECKING:
    from quorate.executor.checks.email_check import EmailCheck as email
    from quorate.executor.checks.http_check import HttpCheck as http

__all__ = [
    "AlreadyMarked",
    "Answer",
    "Check",
    "CheckResult",
    "as_check",
    "ask",
    "ask_async",
    "async_sql",
    "callback",
    "email",
    "file",
    "http",
    "sql",
]

_LAZY_CLASSES = {"email": "EmailCheck", "http": "HttpCheck"}


def __getattr__(name: str) -> Any:
    """Import `email` or `http` on first use (PEP 562)."""
    if name not in _LAZY_CLASSES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    found = globals()[name] = getattr(import_module(f"quorate.executor.checks.{name}_check"), _LAZY_CLASSES[name])
    return found
