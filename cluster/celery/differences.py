"""Warns, once per process, about each Celery feature that Quorate ignores or handles differently."""

from __future__ import annotations

import sys
import warnings

PACKAGE_PREFIX = "quorate."
_warned: set[str] = set()


class CeleryDifference(UserWarning):
    """Warns that Quorate ignores a Celery feature or handles it differently. The message names the alternative."""


def warn_once(message: str) -> None:
    if message not in _warned:
        _warned.add(message)
        warnings.warn(message, CeleryDifference, stacklevel=_level_of_caller())


def _level_of_caller() -> int:
    """Return the stack level of the first frame outside Quorate, so that the warning points to it."""
    level, frame = 1, sys._getframe(1)
    while frame.f_back is not None and str(frame.f_globals.get("__name__")).startswith(PACKAGE_PREFIX):
        level, frame = level + 1, frame.f_back
    return level
