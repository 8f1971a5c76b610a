"""Recognizes arguments that look like task options, either misspelled or named as in other task queues.

A caller who writes `client.submit("mail", "a", countdown=3600)` wants a delay, not an argument named `countdown`.
Conversely, a keyword that `submit` takes as an option may have been meant as an argument.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from difflib import get_close_matches
from functools import lru_cache

from quorate.cluster.values.task import TASK_OPTIONS
from quorate.executor.internal_api import takes_by_name

# Callers write `at` for the field `at_ms`.
OPTIONS = {one.name for one in TASK_OPTIONS} - {"at_ms"} | {"at", "unique_scope"}
SUBMIT_KEYWORDS = frozenset(  # the options that `Client.submit` accepts with a handler's name
    {"kind", "unique", "unique_for_s", "guarantee", "delay_s", "at", "when_due", "expires_s"}
)
# These options are set only with `Client.options`. As keywords of `submit`, they are passed to the handler.
NOT_SUBMIT_KEYWORDS = {
    "unique_scope",
    "tenant",
    "order_key",
    "cost",
    "debounce_key",
    "max_delay_s",
    "after",
    "run_if",
    "alias",
    "tags",
}
_HANDLER_OPTION_HINT = "it is an option of the handler: use @handler({}=...)"
HINTS = {
    "countdown": "did you mean 'delay_s'?",
    "delay": "did you mean 'delay_s'?",
    "eta": "did you mean 'at'?",
    "expires": "did you mean 'expires_s'?",
    "priority": "it is a task option: use client.options(priority=...).submit(...)",
    "queue": "there are no named queues, because lanes are assigned automatically; for urgent tasks use "
    "client.options(priority=...).submit(...)",
    "retry": _HANDLER_OPTION_HINT.format("retry"),
    "retries": _HANDLER_OPTION_HINT.format("retry"),
    "timeout": _HANDLER_OPTION_HINT.format("timeout_s"),
}
# The options that may be suggested. Shorter names resemble too many words.
SUGGESTED = sorted(name for name in OPTIONS - NOT_SUBMIT_KEYWORDS if len(name) > 4)
SIMILARITY_MIN = 0.85


@lru_cache(maxsize=1024)
def option_hint(name: str) -> str:
    """Return a hint for an argument with this name, or "" if it does not look like an option."""
    if name in HINTS:
        return HINTS[name]
    close = get_close_matches(name, SUGGESTED, n=1, cutoff=SIMILARITY_MIN)
    return f"did you mean {close[0]!r}?" if close else ""


def ambiguous_option_refusal(handler: str, versions: Collection[str | None], option_keywords: Iterable[str]) -> str:
    """Return a refusal if keywords that `submit` took as options are also parameters of the handler, or "".

    `versions` has the parameter list of each version of the handler as text, or None where it is unknown.
    """
    names = [
        name
        for name in sorted(SUBMIT_KEYWORDS.intersection(option_keywords))
        if any(takes_by_name(parameters, name, if_unknown=False) for parameters in versions)
    ]
    if not names:
        return ""
    keywords = ", ".join(f"{name}=..." for name in names)
    return (
        f"submit({handler!r}, {keywords}) is ambiguous, because a task option and a parameter share a name: to pass an "
        f"argument, use .options().submit(..., {keywords}); to set the option, use .options({keywords}).submit(...)"
    )
