"""Finds likely mistakes in the *subject* of a limit or a pause, such as `handler:send_mail`.

They are warnings and not errors, because a handler or a named limit may be deployed later.
"""

from __future__ import annotations

from collections.abc import Sequence

from quorate.cluster.values.views import NamedLimitView


def handler_in(subject: str, *, is_limit: bool) -> str:
    """Return the handler that a subject names, or "". `tenant:NAME` names a handler only in a limit."""
    kind, _, name = subject.partition(":")
    return name if kind in ("handler", "total", "rate") or (kind == "tenant" and is_limit) else ""


def named_limit_warning(subject: str, named: Sequence[NamedLimitView], change: str) -> str:
    """Return a warning if the subject names a limit that no handler declares, or a tenant for one of another scope.

    `change` is "value" or "pause".
    """
    name, has_tenant, _ = subject.partition("/")
    scopes = {each.scope for each in named if each.subject == name}
    if name.startswith("limit:") and not scopes:
        return f"no handler declares {name} now; the {change} applies when one does"
    if has_tenant and scopes and "tenant" not in scopes:
        return f'{name} does not have scope="tenant", so a {change} for one tenant has no effect'
    return ""
