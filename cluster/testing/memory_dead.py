"""The dead-letter queue of an in-memory cluster: a list of records, searched and resolved as on a node.

To *settle* a dead task is to retry or discard it. As in the Kafka topic, that appends a second record with the task's
key.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Sequence
from dataclasses import replace

from quorate.cluster.node.dead_letters.dead_search import (
    DeadSearch,
    FoundDead,
    corrected,
    retry_of_dead,
    validate_request,
)
from quorate.cluster.node.dependencies.links import retry_link
from quorate.cluster.node.dependencies.losses import DISCARDED
from quorate.cluster.node.dependencies.verdict import awaiting_retries
from quorate.cluster.node.retries.retry_record import encode_copy
from quorate.cluster.testing.memory_aliases import MemoryAliases
from quorate.cluster.testing.memory_tasks import MemoryTasks
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.formats.dead_record import Settlement, Verb, encode_settlement
from quorate.cluster.values.formats.envelope import Envelope, encode_key
from quorate.cluster.values.log.records import StoredRecord
from quorate.cluster.values.task import Submitted
from quorate.cluster.values.views import DeadFilter, DeadPage, SettledPage, SettledView
from quorate.consensus import SingleLedger


class MemoryDead:
    """A dead-letter queue that returns all results in one page."""

    def __init__(self, ledger: SingleLedger, aliases: MemoryAliases, *, now_ms: Callable[[], int]) -> None:
        self._ledger = ledger
        self._aliases = aliases
        self._now_ms = now_ms
        self.records: list[StoredRecord] = []
        self._settled: set[int] = set()
        self._unsettled: set[int] = set()

    def page(self, chosen: DeadFilter, *, with_arguments: bool) -> DeadPage:
        views = [found.view if with_arguments else replace(found.view, arguments=None) for found in self._find(chosen)]
        return DeadPage(tasks=tuple(views), cursor="", looked=len(self.records), total=len(self.records))

    def settle(self, verb: str, chosen: DeadFilter, *, who: str, tasks: MemoryTasks) -> SettledPage:
        """Retry or discard the chosen dead tasks. Each retry is stored in `tasks` under a new key."""
        validate_request(chosen, verb)
        looked = len(self.records)
        page = {found.view.key: found for found in self._find(chosen)}
        views = [self._settle(Verb(verb), found, who, tasks, page) for found in page.values()]
        return SettledPage(tasks=tuple(views), cursor="", looked=looked, total=looked)

    def retry_corrected(self, key: int, new_key: int, arguments: bytes, *, who: str, tasks: MemoryTasks) -> None:
        """Retry a dead task as `new_key`, with other arguments. Raises `Refused`."""
        found, submit = corrected(self._find(DeadFilter(keys=(key,))), key, arguments)
        if isinstance(refusal := tasks.refusal_or_options(submit), Submitted):
            raise Refused(refusal.error)
        self._settle(Verb.RETRY, found, who, tasks, (), new_key)

    def envelopes(self, keys: Sequence[int], *, even_if_settled: Container[int]) -> dict[int, Envelope]:
        """Return the envelopes of those of these tasks that are in the dead-letter queue."""
        return {
            found.view.key: found.envelope
            for found in self._find(DeadFilter(keys=tuple(keys)))
            if found.envelope is not None and (not found.view.settled or found.view.key in even_if_settled)
        }

    def _settle(
        self, verb: Verb, found: FoundDead, who: str, tasks: MemoryTasks, page: Container[int], new_key: int = 0
    ) -> SettledView:
        view = found.view
        if view.settled:
            return found.already_settled()
        if verb is Verb.RETRY and found.envelope is not None:
            new_key = new_key or self._ledger.reserve(1).start
            tasks.link(retry_link(view.key, new_key, self._now_ms()))
            envelope = awaiting_retries(found.envelope, self._ledger, self._unsettled, page)
            tasks.store(new_key, encode_copy(retry_of_dead(envelope, view.key, self._now_ms())), found.priority)
            if found.alias:
                self._aliases.assign(found.alias, new_key)
        else:
            tasks.lost[view.key] = DISCARDED
            if found.alias:
                self._aliases.release(found.alias, view.key)
        settlement = Settlement(
            verb=verb, place=view.place, who=who or "unknown", at_ms=self._now_ms(), new_key=new_key
        )
        self.append(view.key, encode_settlement(settlement))
        self._settled.add(view.key)
        self._unsettled.remove(view.key)
        tasks.wake_dependents(view.key)
        return found.settled_view(new_key)

    def _find(self, chosen: DeadFilter) -> list[FoundDead]:
        validate_request(chosen)
        search = DeadSearch(
            query=chosen,
            limit=len(self.records),
            outcome_of=lambda key: self._ledger.outcome(key) or "",
            is_settled=lambda key, _: key in self._settled,
        )
        for record in self.records:
            search.scan(record)
        return list(search.found.values())

    def append(self, key: int, value: bytes) -> None:
        """Append an encoded record: a dead task, or the settlement of one."""
        self._unsettled.add(key)
        partition, offset = 0, len(self.records)
        self.records.append(StoredRecord(partition, offset, self._now_ms(), encode_key(key), value))
