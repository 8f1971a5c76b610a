"""Errors of the executor. Each text says what happened, to what, and what to do next."""

from __future__ import annotations

import math
import sys


class ExecutorError(Exception):
    """Root of every error raised by this package."""


class PayloadError(ExecutorError):
    """A value cannot be encoded, is too large, or received bytes cannot be decoded."""


class ValueLost(PayloadError):
    """The task was done, and what it returned could not be sent: there is no value, and the text says why."""


class HandlerError(ExecutorError):
    """A handler declaration is wrong, or two handlers share a name."""


class HandlerLoadError(HandlerError):
    """A handler module could not be loaded by a worker process."""


class JavaMissing(HandlerLoadError):
    """This machine has no Java that can be used."""


class PluginRefused(HandlerError):
    """A file in the plugin directory may not be loaded, or is no plugin."""


class FrameError(ExecutorError):
    """Bytes between node and worker break the framing; the worker is ended."""


class ExecutorFull(ExecutorError):
    """More tasks were offered than the executor holds at most; ask `room()` first."""


class ExecutorStopped(ExecutorError):
    """The executor is not running: not started yet, or stopped."""


class TaskFailed(ExecutorError):
    """A submitted function raised; the text is "Type: message" of what it raised, `traceback` tells where."""

    traceback: str | None = None


class TaskTimedOut(TaskFailed):
    """A submitted function ran longer than it may."""


class TaskDied(TaskFailed):
    """The process in which a submitted function ran came to its end: a crash, a kill, no memory."""


class RetryLater(ExecutorError):
    """Raise it in a handler to be run again in `after_s` seconds, not before. It uses up no attempt: a limit is set by
    `Retry(on={RetryLater: Retry(..)})`.

    For what says itself when to come back: `raise RetryLater(float(response.headers["Retry-After"]))`.
    """

    next_arguments: bytes | None = None  # encoded arguments that replace the task's own from the next attempt on

    def __init__(self, after_s: float, why: str = "") -> None:
        if isinstance(after_s, bool) or not isinstance(after_s, int | float) or not 0 <= after_s < math.inf:
            raise ValueError(f"RetryLater: after_s is {after_s!r}; give seconds from 0")
        super().__init__(why or f"again in {after_s:g} s")
        self.after_s = float(after_s)


class TimeLimitExceeded(BaseException):
    """Raised inside a handler that runs longer than its `timeout_s`. No `except Exception` swallows it; clean up and let it pass."""


class TaskCancelled(BaseException):
    """Raised inside a handler whose task was cancelled. No `except Exception` swallows it; clean up and let it pass."""


class AlreadyMarked(BaseException):
    """Raised inside a handler by its check: another attempt of this task has begun or done its effect.

    No `except Exception` swallows it; let it pass, so that what this attempt has done so far is rolled back.
    """


def needs_linux(what: str) -> str | None:
    """Why it cannot be used on this system; None: it can. Asked when it is used, so that programs that only name it run anywhere."""
    if sys.platform == "linux":
        return None
    return f"{what} needs Linux, and this is {sys.platform}: from here a client can submit tasks, and quorate.testing runs them in tests"
