"""Resolves a task's guarantee from its handler, the cluster's default and its submit options.

The result is the task's `Terms`: at-least-once, exactly-once or at-most-once, with related settings. A handler's
*check* is its function that reports whether an earlier attempt took effect.

The node knows the handlers that its workers have declared. An unknown handler is treated as at-least-once unless the
submit asked otherwise. That is safe, because a worker reports the handler as missing before anything runs, and the
terms are resolved again when the task is next dispatched.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from quorate.cluster.engine.life.claimed_task import Terms
from quorate.executor import CheckWhen, Guarantee, Handler, HandlerError
from quorate.executor.errors import TaskDied
from quorate.executor.retries import DEATHS, class_names

PLAIN = Terms(guarantee=Guarantee.AT_LEAST_ONCE)
CACHED_MAX = 10_000  # cached pairs of handler and requested guarantee


class HandlerTerms:
    """Caches the terms of handlers. `handlers` is the executor's live mapping; `default` is the cluster's guarantee."""

    def __init__(self, handlers: Mapping[str, Handler], default: Guarantee = Guarantee.AT_LEAST_ONCE) -> None:
        self._handlers, self._default = handlers, default
        self._cache: dict[tuple[str, str | None], tuple[Handler | None, Terms]] = {}

    def terms(self, handler: str, wanted: str | None = None) -> Terms:
        """Return the terms for the guarantee `wanted` in a record. Raises `HandlerError` if it cannot be provided."""
        declared = self._handlers.get(handler)
        cached = self._cache.get((handler, wanted))
        if cached is not None and cached[0] is declared:
            return cached[1]
        terms = self._terms(handler, declared, wanted)
        if len(self._cache) >= CACHED_MAX:
            self._cache.clear()
        self._cache[handler, wanted] = declared, terms
        return terms

    def terms_of(self, handlers: Iterable[str]) -> dict[str, Terms]:
        """Return the terms by handler for tasks that request no guarantee, or {} if any cannot be provided."""
        try:
            return {name: self.terms(name) for name in set(handlers)}
        except HandlerError:
            return {}

    def terms_if_any(self, handler: str) -> Terms:
        """Return the handler's terms, or at-least-once if they cannot be provided.

        This is for a record that will not run under its own terms, such as a duplicate of a task that is in flight.
        """
        try:
            return self.terms(handler)
        except HandlerError:
            return PLAIN

    def _terms(self, name: str, declared: Handler | None, wanted: str | None) -> Terms:
        requested = None if wanted is None else _guarantee(name, wanted)
        if declared is None:
            return PLAIN if requested is None else Terms(guarantee=requested)
        check = declared.check
        # The retry policy for a task whose process died.
        on_death = None if declared.retry is None else declared.retry.rule(class_names(TaskDied))[1]
        return Terms(
            guarantee=declared.promises(default=self._default, wanted=requested),
            is_always_checked=check is not None and check.when is CheckWhen.ALWAYS,
            # With fencing, the target system rejects a second effect, so the check need not wait for a late one.
            settle_s=0.0 if check is None or check.is_fencing else check.settle_s,
            deaths_max=max(DEATHS, 0 if on_death is None else on_death.max_attempts),  # never below the default
        )


def _guarantee(name: str, text: object) -> Guarantee:
    try:
        return Guarantee(text)  # type: ignore[arg-type]
    except ValueError:
        names = ", ".join(map(repr, map(str, Guarantee)))
        raise HandlerError(
            f"the task of handler {name!r} has the unknown guarantee {str(text)[:40]!r}: use one of {names}"
        ) from None
