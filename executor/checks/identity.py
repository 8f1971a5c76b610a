"""The identifier of a task in external systems, made of a scope (a name for the cluster) and the task's integer key.

It excludes the attempt number, because all attempts share one effect. The scope separates clusters that were
founded before version 0.8, whose keys all count from 1.
"""

from __future__ import annotations

import re

from quorate.executor.errors import HandlerError
from quorate.executor.handlers.context import Context

# These characters need no quoting in SQL, file names, URLs, headers or Message-IDs.
_SCOPE = re.compile(r"[A-Za-z0-9][A-Za-z0-9._]{0,63}\Z")


def require_scope(scope: str) -> str:
    """Return `scope` if it is empty or valid, and raise `HandlerError` otherwise."""
    if scope and not _SCOPE.match(scope):
        raise HandlerError(
            f"scope {scope!r} is invalid; use up to 64 letters, digits, dots and underscores, starting with a "
            "letter or digit"
        )
    return scope


def identity(context: Context, scope: str) -> str:
    """Return an identifier such as `shop-42`, or `42` without a scope."""
    return f"{scope}-{context.key:d}" if scope else f"{context.key:d}"


def public_identity(context: Context, scope: str) -> str:
    """Return an identifier such as `quorate-shop-42`, for systems that other applications also use."""
    return f"quorate-{identity(context, scope)}"
