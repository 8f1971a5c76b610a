"""Where a task can run whose handler is not on this node: told by the news of the others (pure).

Nodes need not have the same handlers. A record that is read where its handler is missing is written again, into a partition that is read
by a node which has it; when there is none, it is parked until there is. Neither counts as an attempt. The news may be a second old: then
the record is passed on once more.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Self

from quorate.cluster.engine.members.node_news import NodeNews
from quorate.executor.handlers.parameters import misfit
from quorate.executor.payload import CallShape

QueuePartition = tuple[str, int]  # lane and priority, "cpu-short.normal", and partition


@dataclass(frozen=True, slots=True)
class HandlerDirectory:
    """`readers`: handler -> all places that are read by nodes which have it; none: they are there, and read nothing now. `versions`: the
    same, by what it can be called with there; None: that is not known. `modules`: where it is defined on those nodes."""

    readers: Mapping[str, Sequence[QueuePartition]] = field(default_factory=dict)
    versions: Mapping[str, Mapping[str | None, Sequence[QueuePartition]]] = field(default_factory=dict)
    modules: Mapping[str, Collection[str]] = field(default_factory=dict)
    all_know_zones: bool = True

    @classmethod
    def of(cls, others: Iterable[NodeNews]) -> Self:
        readers: dict[str, list[QueuePartition]] = {}
        versions: dict[str, dict[str | None, list[QueuePartition]]] = {}
        modules: dict[str, set[str]] = {}
        all_know_zones = True
        for news in others:
            all_know_zones &= news.knows_zones
            places = [(topic, partition) for topic, parts in news.reads.items() for partition in parts]
            for handler in news.handlers:
                readers.setdefault(handler, []).extend(places)
                versions.setdefault(handler, {}).setdefault(news.parameters.get(handler), []).extend(places)
                modules.setdefault(handler, set()).add(news.modules.get(handler, ""))
        return cls(readers, versions, modules, all_know_zones)

    def has(self, handler: str) -> bool:
        """Another node runs it."""
        return handler in self.readers

    def reached(self) -> set[str]:
        """Handlers whose tasks can be passed on now."""
        return {handler for handler, places in self.readers.items() if places}

    def parameters(self, handler: str) -> Collection[str | None]:
        """Of each version that other nodes have."""
        return self.versions.get(handler, {}).keys()

    def place_for(self, handler: str, topic: str, number: int, call: CallShape | None = None) -> QueuePartition | None:
        """Of the places where a task of `topic` (lane and priority) meets its handler, the one for this number; best in the same topic.
        `call`: only where a version takes it."""
        places = self.readers.get(handler, ())
        if call is not None:
            versions = self.versions.get(handler, {})
            fitting = [each for parameters, each in versions.items() if misfit(parameters, *call) is None]
            places = [place for each in fitting for place in each]
        best = [place for place in places if place[0] == topic] or places
        return best[number % len(best)] if best else None


EMPTY_DIRECTORY = HandlerDirectory()
