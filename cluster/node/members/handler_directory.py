"""The handlers that the other nodes have, according to their status reports, and those of the workers.

Nodes need not have the same handlers, or the same version of a handler. A version is known by its parameter list.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Self, TypeVar

from quorate.cluster.node.members.node_news import NodeNews
from quorate.cluster.values.workers.handler_patterns import ByHandler
from quorate.executor import Batch, Handler, Limit
from quorate.executor.internal_api import CallShape, code_of, misfit

Value = TypeVar("Value")


@dataclass(frozen=True, slots=True)
class HandlerDirectory:
    """The other nodes' handlers.

    Attributes:
        versions: By handler, the parameters of each version, or None where they are unknown.
        modules: By handler, the modules that define it.
        absent: Handlers of remote workers that have not connected since their node restarted.
        has_waiters: Whether a caller has recently waited on another node for a task to finish.
        dead: The highest number of unsettled dead tasks that another node reports.
        limits: By handler, the named limits of each version, or None where they are unknown.
        on_workers: The handlers that workers with sessions have declared, including workers that have left.
        batches: The `batch` option of each batch handler that a live worker has.
        hidden: The hidden arguments of all versions of each handler that has any, including those of departed workers.
        codes: By handler, the digest and the parameters of each version that a live worker has.
    """

    versions: Mapping[str, Collection[str | None]] = field(default_factory=dict)
    modules: Mapping[str, Collection[str]] = field(default_factory=dict)
    absent: Collection[str] = ()
    has_waiters: bool = False
    dead: int = 0
    limits: Mapping[str, Collection[tuple[Limit, ...] | None]] = field(default_factory=dict)
    on_workers: Collection[str] = ()
    batches: Mapping[str, Batch] = field(default_factory=dict)
    hidden: Mapping[str, Collection[str]] = field(default_factory=dict)
    codes: Mapping[str, Collection[tuple[str, str | None]]] = field(default_factory=dict)

    @classmethod
    def of(cls, others: Sequence[NodeNews]) -> Self:
        """Merge the latest status reports of the other nodes."""
        versions: dict[str, set[str | None]] = {}
        modules: dict[str, set[str]] = {}
        limits: dict[str, set[tuple[Limit, ...] | None]] = {}
        for news in others:
            for handler in news.handlers:
                versions.setdefault(handler, set()).add(news.parameters.get(handler))
                modules.setdefault(handler, set()).add(news.modules.get(handler, ""))
                declared = None if news.limits is None else tuple(news.limits.get(handler, ()))
                limits.setdefault(handler, set()).add(declared)
        absent = {handler for news in others for handler in news.absent}
        dead = max((news.dead for news in others), default=0)
        hidden = _by_handler((handler, text.split()) for news in others for handler, text in news.hidden.items())
        return cls(versions, modules, absent, any(news.has_waiters for news in others), dead, limits, hidden=hidden)

    @classmethod
    def of_workers(
        cls, live: Collection[Handler], on_workers: Collection[str], hidden: Iterable[tuple[str, Iterable[str]]] = ()
    ) -> Self:
        versions: dict[str, set[str | None]] = {}
        modules: dict[str, set[str]] = {}
        limits: dict[str, set[tuple[Limit, ...] | None]] = {}
        batches: dict[str, Batch] = {}
        for handler in live:
            versions.setdefault(handler.name, set()).add(handler.parameters)
            modules.setdefault(handler.name, set()).add(handler.module)
            limits.setdefault(handler.name, set()).add(handler.limits)
            if handler.batch is not None:
                batches[handler.name] = handler.batch
        return cls(
            ByHandler(versions),
            modules,
            limits=ByHandler(limits),
            on_workers=on_workers,
            batches=batches,
            hidden=_by_handler(hidden),
            codes=_by_handler((each.name, [(code, each.parameters)]) for each in live if (code := code_of(each))),
        )

    def with_workers(self, workers: HandlerDirectory) -> HandlerDirectory:
        """Return this directory of nodes together with a result of `of_workers`."""
        return replace(
            self,
            versions=_united(self.versions, workers.versions),
            modules=_united(self.modules, workers.modules),
            limits=_united(self.limits, workers.limits),
            on_workers=workers.on_workers,
            batches=workers.batches,
            codes=workers.codes,
            hidden=_united(self.hidden, workers.hidden),
        )

    def knows(self, handler: str) -> bool:
        """Like `has`, but also true if the handler's workers have all left."""
        return handler in self.versions or handler in self.on_workers

    @property
    def handlers(self) -> Collection[str]:
        return self.versions.keys()

    def has(self, handler: str) -> bool:
        return handler in self.versions

    def parameters(self, handler: str) -> Collection[str | None]:
        """Return the parameters of each version of the handler that another node has."""
        return self.versions.get(handler, ())

    def has_other_code(self, handler: str, rejected_by: Collection[str], call: CallShape | None) -> bool:
        """Return whether a live worker has code that has not rejected some arguments, and parameters that fit them."""
        return any(
            code not in rejected_by and (call is None or misfit(parameters, *call) is None)
            for code, parameters in self.codes.get(handler, ())
        )

    def limits_with(self, handler: str, local: Handler | None) -> list[tuple[Limit, ...] | None]:
        """Return the named limits of each version of a handler, beginning with this node's."""
        return [*([] if local is None else [local.limits]), *self.limits.get(handler, ())]


def _by_handler(pairs: Iterable[tuple[str, Iterable[Value]]]) -> dict[str, set[Value]]:
    united: dict[str, set[Value]] = {}
    for handler, values in pairs:
        united.setdefault(handler, set()).update(values)
    return united


def _united(
    few: Mapping[str, Collection[Value]], many: Mapping[str, Collection[Value]]
) -> Mapping[str, Collection[Value]]:
    if not (few and many):
        return few or many
    return ByHandler({**many, **{name: {*each, *many.get(name, ())} for name, each in few.items()}})


EMPTY_DIRECTORY = HandlerDirectory()
