"""Determines a task's `Terms`: its delivery guarantee, and the settings for recovering it after a node dies.

The guarantee is at-least-once, exactly-once or at-most-once. It is the one that the task's submit requested, or else
the one that its handler declares, or else the cluster's default. An exactly-once task needs a check.

A guarantee *cannot be provided* if it is exactly-once and the handler has no check, or if the submit tries to override
a guarantee other than at-least-once.

The node knows the handlers that its workers have declared. An unknown handler is treated as at-least-once unless the
submit asked otherwise. That is safe, because a worker reports the handler as missing before anything runs, and the
terms are determined again when the task is next dispatched.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from quorate.cluster.node.lifecycle.live_task import Terms
from quorate.executor import CheckWhen, Guarantee, Handler, HandlerError, TaskDied
from quorate.executor.internal_api import DEATHS, class_names

AT_LEAST_ONCE_TERMS = Terms(guarantee=Guarantee.AT_LEAST_ONCE)
CACHED_MAX = 10_000  # cached pairs of handler and requested guarantee


class HandlerTerms:
    """Looks up the terms of tasks by handler name, and caches them.

    `handlers` has the declarations by name, and the executor updates it as workers load handlers. `default` is the
    cluster's guarantee.
    """

    def __init__(self, handlers: Mapping[str, Handler], default: Guarantee = Guarantee.AT_LEAST_ONCE) -> None:
        self._handlers = handlers
        self._default = default
        # (handler name, requested guarantee) -> (the declaration that the terms were computed from, the terms)
        self._cache: dict[tuple[str, str | None], tuple[Handler | None, Terms]] = {}

    def terms(self, handler: str, wanted: str | None = None) -> Terms:
        """Return the terms for a task of the named handler. `wanted` is the guarantee requested by its submit.

        Raises `HandlerError` if the guarantee is unknown or cannot be provided.
        """
        declared = self._handlers.get(handler)
        cached = self._cache.get((handler, wanted))
        if cached is not None and cached[0] is declared:  # the handler has not been declared again since
            return cached[1]
        terms = self._compute_terms(handler, declared, wanted)
        if len(self._cache) >= CACHED_MAX:
            self._cache.clear()
        self._cache[handler, wanted] = declared, terms
        return terms

    def terms_of(self, handlers: Iterable[str]) -> dict[str, Terms]:
        """Return the terms by handler name, for a batch of tasks whose submits requested no guarantee.

        Return {} if the guarantee of any handler cannot be provided. The caller then handles the tasks one by one.
        """
        try:
            return {name: self.terms(name) for name in set(handlers)}
        except HandlerError:
            return {}

    def terms_or_fallback(self, handler: str) -> Terms:
        """Like `terms`, but return at-least-once instead of raising if the handler's guarantee cannot be provided.

        This is for a record that will not run under its own terms, such as a duplicate of a task that is in flight.
        """
        try:
            return self.terms(handler)
        except HandlerError:
            return AT_LEAST_ONCE_TERMS

    def _compute_terms(self, name: str, declared: Handler | None, wanted: str | None) -> Terms:
        requested = None if wanted is None else _parse_guarantee(name, wanted)
        if declared is None:
            return AT_LEAST_ONCE_TERMS if requested is None else Terms(guarantee=requested)
        check = declared.check
        # A task is dead-lettered after `DEATHS` deaths of its node, unless its retry policy for `TaskDied` allows more.
        deaths_max = DEATHS
        if declared.retry is not None:
            _rule_name, death_policy = declared.retry.rule(class_names(TaskDied))
            if death_policy is not None:
                deaths_max = max(DEATHS, death_policy.max_attempts)
        return Terms(
            guarantee=declared.promises(default=self._default, wanted=requested),
            is_always_checked=check is not None and check.when is CheckWhen.ALWAYS,
            # A check normally waits `settle_s`, in case an earlier attempt's effect arrives late. With fencing, the
            # target system rejects a second effect, so there is no need to wait.
            settle_s=0.0 if check is None or check.is_fencing else check.settle_s,
            deaths_max=deaths_max,
            returns_none=declared.returns_none,
        )


def _parse_guarantee(name: str, text: object) -> Guarantee:
    try:
        return Guarantee(text)  # type: ignore[arg-type]
    except ValueError:
        names = ", ".join(map(repr, map(str, Guarantee)))
        raise HandlerError(
            f"the task of handler {name!r} has the unknown guarantee {str(text)[:40]!r}: use one of {names}"
        ) from None
