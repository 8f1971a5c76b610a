"""Restores the aliases that a voter had gathered when it died (`alias_keeper.py`).

A task's record has its alias too. The owner of the record's partition offers that alias if it does not reach the ledger
soon, and in any case before it commits an offset. If the owner dies first, the next one reads the record again.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future, wait
from itertools import islice

from quorate.cluster.clocks import wall_clock_ms
from quorate.cluster.node.submitting.alias_keeper import GATHER_S, GATHERED_MAX, OFFER_S
from quorate.cluster.node.submitting.aliases import AliasRow, AliasTable, Change, change_commands
from quorate.cluster.values.celery_revocations import may_gather_alias
from quorate.cluster.values.formats.envelope import alias_of, envelope_or_none, keys_or_zeros
from quorate.cluster.values.formats.log_record import RecordGroup
from quorate.cluster.values.log.log_events import LogEvent, LogInbox, Scanned
from quorate.cluster.watched_thread import Failed, OnDemandThread
from quorate.consensus import KeyService

OVERDUE_S = 2 * GATHER_S
MISSING_MAX = 2 * GATHERED_MAX  # more than the voters can have gathered for one node's partitions; the rest is ignored


class AliasRepair:
    """A `LogInbox` that looks for missing aliases in the events that it passes to `inbox`. Thread-safe."""

    def __init__(self, ledger: KeyService, table: AliasTable, inbox: LogInbox, failed: Failed) -> None:
        self._ledger = ledger
        self._table = table
        self._inbox = inbox
        self._lock = threading.Lock()
        self._missing: set[AliasRow] = set()
        self._thread = OnDemandThread("alias-repair", self._offer_overdue, failed)
        self.start, self.stop = self._thread.start, self._thread.stop

    def has_room(self) -> bool:
        return self._inbox.has_room()

    def put(self, event: LogEvent) -> None:
        if type(event) is Scanned and not self._table.changes.is_unused:
            missing = missing_aliases(event.groups, self._table, wall_clock_ms())
            if rows := list(islice(missing, max(0, MISSING_MAX - len(self._missing)))):
                with self._lock:
                    self._missing.update(rows)
                self.start()
        self._inbox.put(event)

    def flush(self, to_disk: Callable[[], Future[None]] | None) -> Future[None]:
        """Store the missing aliases, and then call `to_disk`. Return a future that succeeds if both have."""
        return self._offer(self._still_missing(), to_disk)

    def _offer_overdue(self) -> None:
        while (earlier := self._still_missing()) and not self._thread.stopping.wait(OVERDUE_S):
            wait([self._offer(earlier & self._still_missing())], OFFER_S)

    def _still_missing(self) -> set[AliasRow]:
        with self._lock:
            self._missing = set(filter(self._table.lacks, self._missing))
            return set(self._missing)

    def _offer(self, rows: set[AliasRow], then: Callable[[], Future[None]] | None = None) -> Future[None]:
        commands = change_commands(Change.OFFER, list(rows))
        offers = [self._ledger.command_future(command, timeout_s=OFFER_S) for command in commands]
        done = Future[None]()

        def stored() -> None:
            with self._lock:
                self._missing -= rows  # the table may already have swept those that had expired
            _after_all([then()] if then else [], lambda: done.set_result(None), done.set_exception)

        _after_all(offers, stored, done.set_exception)
        return done


def missing_aliases(groups: Iterable[RecordGroup], table: AliasTable, now_ms: int) -> Iterator[AliasRow]:
    """Yield the aliases of these records that a voter may have gathered, and that are not in the table."""
    for group in groups:
        if "@" not in group.queue.handler:  # spares decoding the tasks that are not Celery's
            continue
        for key, task in zip(keys_or_zeros(group.keys), map(envelope_or_none, group.values), strict=True):
            if key and task is not None and (alias := alias_of(task.options)):
                row = AliasRow(alias, key, max(1, min(task.submitted_ms, now_ms)))
                if table.lacks(row) and may_gather_alias(task.handler, task.arguments):
                    yield row


def _after_all(
    futures: Sequence[Future[None]], succeeded: Callable[[], None], failed: Callable[[BaseException], None]
) -> None:
    """Call one of the two functions when all futures are done."""
    if pending := next((each for each in reversed(futures) if not each.done()), None):
        pending.add_done_callback(lambda _: _after_all(futures, succeeded, failed))
    elif error := next(filter(None, map(Future.exception, futures)), None):
        failed(error)
    else:
        succeeded()
