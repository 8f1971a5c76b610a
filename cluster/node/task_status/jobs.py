"""Reads the tasks of a job from Kafka, for the searches in `dependencies/job_graph.py`.

No index leads from a task to its dependents, because every submit would pay for it. A search for dependents therefore
reads all unfinished records. Only for an explanation, which may miss a task that is just moving, does it take the
delayed ones from the index of `DelayLookup`.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import lru_cache, partial

from pyroaring import BitMap64

from quorate.cluster.clocks import seconds_left
from quorate.cluster.kafka.queries.open_records import OpenRecords, dependents_in
from quorate.cluster.kafka.queries.search import open_search
from quorate.cluster.kafka.queries.search_cursor import Cursor
from quorate.cluster.node.dead_letters.dead import NOT_READ
from quorate.cluster.node.dead_letters.dead_search import decode_task
from quorate.cluster.node.delays.delay_lookup import DelayLookup
from quorate.cluster.node.dependencies import job_graph
from quorate.cluster.node.dependencies.links import Keys
from quorate.cluster.node.dependencies.reports import dependents_view
from quorate.cluster.node.results.result_reader import ResultReader
from quorate.cluster.values.errors import RecordError, Unavailable
from quorate.cluster.values.formats.dead_record import DeadRecord, decode_dead
from quorate.cluster.values.formats.delayed_record import Delayed
from quorate.cluster.values.formats.envelope import DEPENDENCIES, decode_envelope, envelope_or_none
from quorate.cluster.values.log.topics import dead_topic
from quorate.cluster.values.settings import NodeSettings
from quorate.cluster.values.views import DependentsView
from quorate.consensus import ConsensusError, KeyService

KAFKA_TIMEOUT_S = 8.0
BARRIER_S = 2.0
_OPTION_NAME = DEPENDENCIES.encode()
LISTS_CACHED = 64  # the tasks of one `submit_many` have the same dependencies
DEAD_RECORDS_MAX = 200  # read together; each can have a megabyte


class Jobs:
    """Finds the dependents and the dead dependencies of tasks. Thread-safe."""

    def __init__(self, settings: NodeSettings, ledger: KeyService, results: ResultReader, delays: DelayLookup) -> None:
        self._settings = settings
        self._ledger = ledger
        self._results = results
        self._delays = delays

    def dependents(self, keys: Sequence[int], *, timeout_s: float) -> list[int]:
        """See `job_graph.all_dependents`. Raises `Unavailable` unless the search is complete."""
        found: dict[int, bytes] = {}
        self._read_dependents(found, time.monotonic() + timeout_s, bool)
        self._catch_up()
        # A task that has finished during the search still leads to its dependents.
        return job_graph.all_dependents(keys, found, self._ledger)

    def direct_dependents(self, key: int, *, timeout_s: float) -> DependentsView:
        """Return the tasks that wait for `key`, as far as they were found in time."""
        found, is_complete = dict[int, bytes](), False
        has_key = lru_cache(LISTS_CACHED)(lambda packed: key in job_graph.current_keys(packed, self._ledger))
        deadline = time.monotonic() + timeout_s

        def add_delayed(dependent: int, record: Delayed) -> bool:
            if (envelope := envelope_or_none(record.value)) and has_key(
                packed := job_graph.packed_dependencies(envelope)
            ):
                found[dependent] = packed
            return False

        has_all_delayed = self._delays.dependents(add_delayed, timeout_s / 2)
        with suppress(Unavailable):
            self._read_dependents(found, deadline, has_key, delayed=False)
            is_complete = has_all_delayed
        return dependents_view(self._unfinished(found), is_complete=is_complete)

    def needed_keys(self, *, timeout_s: float) -> tuple[BitMap64, bool]:
        """Return the dependencies of all unfinished tasks and dead letters, and whether the search was complete."""
        found, of_dead, needed, is_complete = dict[int, bytes](), set[bytes](), BitMap64(), False
        with suppress(Unavailable):
            self._read_dependents(found, time.monotonic() + timeout_s, bool)
            is_complete = self._read_dead_dependents(of_dead, time.monotonic() + timeout_s)
        for packed in {*self._unfinished(found).values(), *of_dead}:
            needed |= job_graph.current_keys(packed, self._ledger)
        return needed, is_complete

    def dead_dependencies(self, keys: Sequence[int], *, timeout_s: float) -> list[int]:
        """See `job_graph.dead_dependencies`. Raises `Unavailable`."""
        deadline = time.monotonic() + timeout_s
        self._catch_up()
        unsettled = self._results.unsettled_dead() if self._results.has_read_all_dead(timeout_s / 2) else None
        if unsettled is None:
            raise Unavailable(NOT_READ)
        # A task that is not dead has no dead record. One that was already retried still leads to its dependencies.
        read = partial(self._packed_of_dead, {*keys}, unsettled.keys, deadline)
        return job_graph.dead_dependencies(keys, read, self._ledger)

    def _catch_up(self) -> None:
        """Wait for the newest links and outcomes. Raises `Unavailable`."""
        try:
            self._ledger.barrier(timeout_s=BARRIER_S)
        except (ConsensusError, TimeoutError):
            raise Unavailable("no quorum responded in time: try again") from None

    def _unfinished(self, found: dict[int, bytes]) -> dict[int, bytes]:
        executed = self._ledger.executed(list(found))
        return {key: packed for (key, packed), is_over in zip(found.items(), executed, strict=True) if not is_over}

    def _read_dependents(
        self, found: dict[int, bytes], deadline: float, is_wanted: Callable[[bytes], bool], *, delayed: bool = True
    ) -> None:
        """Add the packed dependencies of each task's latest attempt to `found`, if wanted. Raises `Unavailable`."""
        kafka, timeout_s = self._settings.kafka_access, min(KAFKA_TIMEOUT_S, seconds_left(deadline))
        attempts: dict[int, int] = {}
        with OpenRecords.of_cluster(kafka, self._settings.prefix, timeout_s, delayed=delayed) as records:
            for _, messages in records.batches(deadline):
                for key, envelope in dependents_in(messages):
                    if envelope.after >= attempts.get(key, 0):
                        attempts[key], found[key] = envelope.after, job_graph.packed_dependencies(envelope)
                        if not is_wanted(found[key]):
                            del found[key]
        if not records.cursor.is_finished:
            raise Unavailable(
                f"the search for dependents read only {records.records_read:,} of {records.total:,} records in "
                "time: use a longer timeout"
            )

    def _read_dead_dependents(self, found: set[bytes], deadline: float) -> bool:
        """Add the packed dependencies of each dead task that may yet be retried. Return whether all were read."""
        with open_search(self._settings.kafka_access, [dead_topic(self._settings.prefix)], KAFKA_TIMEOUT_S) as search:
            cursor = Cursor(search.bounds())
            for record in search.records(cursor, deadline, where=lambda one: _OPTION_NAME in (one.value() or b"")):
                if isinstance(dead := decode_dead(record.value), DeadRecord):
                    key, envelope = decode_task(record.key, dead)
                    if envelope is not None and not self._results.is_settled(key, record.place):
                        found.update(filter(None, [job_graph.packed_dependencies(envelope)]))
        return cursor.is_finished

    def _packed_of_dead(
        self, roots: Keys, dead_letters: Keys, deadline: float, keys: Sequence[int]
    ) -> dict[int, bytes]:
        keys, found = [key for key in keys if key in roots or key in dead_letters], dict[int, bytes]()
        for first in range(0, len(keys), DEAD_RECORDS_MAX):
            part = keys[first : first + DEAD_RECORDS_MAX]
            records = self._results.dead_records(part, seconds_left(deadline))
            if time.monotonic() >= deadline or any(key in dead_letters and key not in records for key in part):
                raise Unavailable("the dead tasks of the job could not be read in time: use a longer timeout")
            for key, record in records.items():
                with suppress(RecordError):
                    found[key] = job_graph.packed_dependencies(decode_envelope(record.value))
        return found
