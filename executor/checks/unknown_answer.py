"""Converts an error in a check to an unknown answer, with credentials removed from the reason.

Nodes store, display and log the reason for a check's answer, and the error messages of drivers and servers often repeat
their input.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from urllib.parse import quote, quote_plus

from quorate.executor.values.task import Answer, CheckResult

WHY_CHARS_MAX = 300
_READ_CHARS_MAX = 4_000  # bounds the text that the patterns below are run on
_MASK = "***"
_USER_INFO = re.compile(r"(?<=://)[^/\s]+(?=@)")  # the user and password in a URL
# Matches text like `password=x` or `Authorization: Bearer x`. Group 1 is the name, and group 2 the value.
_SECRET_ASSIGNMENT = re.compile(
    r"(?i)((?:password|passwd|pwd|secret|token|api[_-]?key|authorization)\w*\W{0,2}[=:]\s*)"
    r"((?:bearer|basic)\s+\S+|'[^']*'|\"[^\"]*\"|[^\s&;,'\"]+)"
)


def without_secrets(text: str, secrets: Iterable[str] = ()) -> str:
    """Mask `secrets`, credentials in URLs and the values of secret-like names, and truncate the text."""
    # Longest first, so that a secret that contains another one is masked completely.
    for secret in sorted({each for each in secrets if each}, key=len, reverse=True):
        for form in (secret, quote(secret, safe=""), quote_plus(secret)):
            text = text.replace(form, _MASK)
    text = _SECRET_ASSIGNMENT.sub(rf"\1{_MASK}", _USER_INFO.sub(_MASK, text[:_READ_CHARS_MAX]))
    # Replace lone surrogates, which cannot be stored as UTF-8, and put the text on one line.
    return " ".join(text.encode("utf-8", "replace").decode().split())[:WHY_CHARS_MAX]


def unknown(what: str, error: BaseException, secrets: Iterable[str] = ()) -> CheckResult:
    """Return an unknown answer whose reason is `what` followed by the error, with credentials masked."""
    return CheckResult(Answer.UNKNOWN, without_secrets(f"{what}: {type(error).__name__}: {error}", secrets))
