"""`Relay`: submits committed outbox rows and then deletes them.

Each round takes rows in order, submits them in one call, and deletes those that the cluster has stored. The process may
die at any step: a remaining row is submitted again with the same key and is therefore the same task. For the same
reason, several relays may share a table. In PostgreSQL, a round locks its rows and other relays skip them. SQLite has a
single lock for all writers, so no lock is held there during calls to the cluster.

Tasks that share an order key must be submitted in the order of their rows.

Database and cluster outages are logged when they start and when they end, and the relay keeps retrying.
"""

from __future__ import annotations

import logging
import signal
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from quorate.cluster.client.client import Client
from quorate.cluster.clocks import wall_clock_ms
from quorate.cluster.outbox.database import Database, database_of, describe_error
from quorate.cluster.outbox.outbox_table import (
    ORDER_KEY_PATTERN,
    RETRY_MS,
    ROW_LOCK_CLAUSE,
    OutboxRow,
    OutboxTable,
    RowUpdate,
    row_of,
    rows_that_fit,
    task_of,
    update_after_submit,
)
from quorate.cluster.outbox.row_order import OrderedRow, postpone_blocked_rows
from quorate.cluster.stop_flag import StopFlag
from quorate.cluster.values.errors import QuorateError, Refused
from quorate.cluster.values.refusals import predecessor_refusal
from quorate.cluster.values.similar_tasks import must_arrive_in_order
from quorate.cluster.values.task import NewTask, Submitted
from quorate.cluster.watched_thread import WatchedThread

POLL_S = 0.1  # poll interval; a task waits half of it on average, and a poll costs the database 0.1 ms
RECONNECT_S = 1.0  # pause after a database error
ROWS_MAX = 1000  # per round, so that they fit in one call
KEYS_S = 1.0  # timeout for reserving keys; about ten times as long as a leader election
SUBMIT_S = 5.0  # bounds how long rows stay locked and how long stopping takes
QUIET_S = 10.0  # an outage ends after this long without an error; longer than a failing round, which takes 6 s

_log = logging.getLogger(__name__)


class Relay:
    """Submits committed outbox rows to the cluster and then deletes them. Create it with `Outbox.relay`.

    As a context manager it calls `start` and `stop`. A relay can be killed at any time, and several can share a table:
    a row that is submitted again keeps its key and is therefore the same task. Database and cluster errors are logged
    and retried.
    """

    def __init__(self, client: Client, table: OutboxTable, connect: Callable[[], Any]) -> None:
        self._client = client
        self._table = table
        self._connect = connect
        self._stop = StopFlag()
        self._thread = WatchedThread("quorate-outbox", self._run, self._failed, wake=self._stop.set)
        self._database_outage = _OutageLog("the database")
        self._cluster_outage = _OutageLog("the cluster")
        self._logged_warnings: set[str] = set()  # a few for each handler at most

    def __enter__(self) -> Relay:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def start(self) -> None:
        """Start the relay in a background thread, once. In a server that forks, call this after the fork."""
        self._thread.start()

    def stop(self) -> None:
        """Stop the relay after its current batch. The remaining rows stay in the table for the next relay."""
        self._thread.stop()

    def run(self) -> None:
        """Run the relay in the foreground until SIGTERM or SIGINT. Call this from the main thread."""
        before = {signum: signal.signal(signum, self._stop.set) for signum in (signal.SIGTERM, signal.SIGINT)}
        try:
            self._run()
        finally:
            for signum, handler in before.items():
                signal.signal(signum, handler)

    def run_once(self) -> None:
        """Submit the committed rows and return, for example in a test.

        Rows that the cluster does not accept stay in the table. Database errors propagate to the caller.
        """
        database = database_of(self._connect())
        try:
            while self._round(database) == 0.0:
                pass
        finally:
            _close(database)

    def _run(self) -> None:
        """Run rounds until the relay is stopped, reconnecting after any error."""
        database: Database | None = None
        pause_s = 0.0
        while not self._stop.wait(pause_s):
            try:  # each driver has its own exception classes
                if database is None:
                    database = database_of(self._connect())
                pause_s = self._round(database)
                self._database_outage.end_if_quiet()
                self._cluster_outage.end_if_quiet()
            except Exception as error:
                self._database_outage.note_error(describe_error(error, self._table.name))
                _close(database)
                database, pause_s = None, RECONNECT_S
        _close(database)

    def _failed(self, error: BaseException) -> None:
        _log.critical("outbox: the relay has crashed, and no tasks are submitted until it is restarted: %r", error)

    def _round(self, database: Database) -> float:
        """Submit one batch of rows, and return the seconds to wait before the next round."""
        rows = self._due_rows(database)
        if without_key := [row for row in rows if row.task_key is None]:
            self._assign_keys(database, without_key)  # its commit releases the row locks
            rows = [row for row in self._due_rows(database) if row.task_key is not None]
        if not rows:
            database.rollback()
            return POLL_S
        updates = self._submit(database, rows)
        deletions = [{"id": row.id} for row in rows if row.id not in updates]
        if deletions:
            database.execute(self._table.delete, deletions)
        self._postpone(database, updates)
        database.commit()
        return 0.0 if deletions else POLL_S

    def _due_rows(self, database: Database) -> list[OutboxRow]:
        """Return the next rows that are due, as many as fit in a round. In PostgreSQL they are now locked."""
        lock_clause = "" if database.is_sqlite else ROW_LOCK_CLAUSE
        now_ms = wall_clock_ms()
        lengths = database.execute(self._table.select_sizes + lock_clause, {"now_ms": now_ms, "count": ROWS_MAX})
        if not lengths:
            return []
        count = rows_that_fit([length for (length,) in lengths])
        found = database.execute(self._table.select_due + lock_clause, {"now_ms": now_ms, "count": count})
        if database.is_sqlite:
            database.rollback()  # do not block the application during the call to the cluster
        return [row_of(values) for values in found]

    def _assign_keys(self, database: Database, rows: Sequence[OutboxRow]) -> None:
        """Assign keys and commit them before the submit, so that a relay crash cannot cause a second task.

        A row keeps a key that another relay has already assigned.
        """
        try:
            keys = self._client.reserve(len(rows), KEYS_S)
        except QuorateError as error:  # rows that have a key can still be submitted
            self._cluster_outage.note_error(str(error))
            try_ms = wall_clock_ms() + RETRY_MS
            self._postpone(database, {row.id: RowUpdate(try_ms, row.refusals, str(error)) for row in rows})
        else:
            assignments = [{"id": row.id, "task_key": key} for row, key in zip(rows, keys, strict=True)]
            database.execute(self._table.assign_key, assignments)
        database.commit()

    def _submit(self, database: Database, rows: Sequence[OutboxRow]) -> dict[str, RowUpdate]:
        """Submit the rows' tasks, and return the new values of the rows that stay in the table, by ID."""
        now_ms = time.time() * 1000
        # `task_of` returns a `RowUpdate` instead of a `NewTask` for a row that cannot be submitted.
        converted = [(row, task_of(row, now_ms)) for row in sorted(rows, key=lambda row: row.id)]
        updates = {row.id: task for row, task in converted if isinstance(task, RowUpdate)}
        # Postpone the rows that would overtake an earlier row with the same order key that is not in this batch.
        if ordered := {
            row.id: row for row, task in converted if isinstance(task, NewTask) and must_arrive_in_order([task])
        }:
            updates |= postpone_blocked_rows(ordered, self._rows_with_order_key(database, max(ordered)), int(now_ms))
            if database.is_sqlite:
                database.rollback()
        tasks = [(row, task) for row, task in converted if isinstance(task, NewTask) and row.id not in updates]
        answers = self._submit_tasks([task for _, task in tasks], time.monotonic() + SUBMIT_S)
        for (row, _), answer in zip(tasks, answers, strict=True):
            if (update := update_after_submit(answer, row.refusals, time.time() * 1000)) is not None:
                updates[row.id] = update
        self._log_failures(rows, updates, answers)
        self._log_warnings(answers)
        return updates

    def _rows_with_order_key(self, database: Database, before: str) -> Iterator[OrderedRow]:
        """Yield the rows that have an order key and an ID below `before`, in order of ID."""
        values = {"after": "", "before": before, "pattern": ORDER_KEY_PATTERN, "count": ROWS_MAX}
        while page := database.execute(self._table.select_with_order_key, values):
            yield from page
            values["after"] = page[-1][0]  # the last row's ID

    def _submit_tasks(self, tasks: Sequence[NewTask], deadline: float) -> list[Submitted]:
        """Return one answer per task. If the whole call is refused, submit each task alone to isolate the cause."""
        if not tasks:
            return []
        try:
            return self._client.submit_tasks(tasks, max(0.0, deadline - time.monotonic()))
        except (QuorateError, TypeError, ValueError) as error:  # the last two mean that a value cannot be encoded
            is_invalid = isinstance(error, Refused | TypeError | ValueError)
            if is_invalid and len(tasks) > 1:
                return list(self._one_by_one(tasks, deadline))
            code = "invalid" if is_invalid else "unavailable"
            return [Submitted(key=task.key, error=str(error), code=code) for task in tasks]

    def _one_by_one(self, tasks: Sequence[NewTask], deadline: float) -> Iterator[Submitted]:
        """Submit each task alone. After a failure, later tasks with the same order key fail without being sent."""
        failed: dict[str, str] = {}  # the error code by order key
        for task in tasks:
            if task.order_key in failed:
                yield predecessor_refusal(task.key, failed[task.order_key])
                continue
            [answer] = self._submit_tasks([task], deadline)
            if task.order_key and answer.error is not None:
                failed[task.order_key] = answer.code
            yield answer

    def _postpone(self, database: Database, updates: dict[str, RowUpdate]) -> None:
        if updates:
            database.execute(
                self._table.reschedule, [{"id": row_id} | update._asdict() for row_id, update in updates.items()]
            )

    def _log_warnings(self, answers: Sequence[Submitted]) -> None:
        for warning in {answer.warning for answer in answers if answer.warning} - self._logged_warnings:
            self._logged_warnings.add(warning)
            _log.warning("outbox: %s", warning)

    def _log_failures(
        self, rows: Sequence[OutboxRow], updates: dict[str, RowUpdate], answers: Sequence[Submitted]
    ) -> None:
        temporary_errors = [answer.error for answer in answers if answer.code in ("unavailable", "resource-exhausted")]
        if temporary_errors:
            self._cluster_outage.note_error(str(temporary_errors[0]))
        refused = [row for row in rows if row.id in updates and updates[row.id].refusals > row.refusals]
        if refused:
            first = refused[0]
            _log.warning(
                "outbox: %d tasks were refused, the first for %s (key %s): %s; see `quorate outbox list`",
                len(refused),
                first.handler,
                first.task_key,
                updates[first.id].error,
            )


class _OutageLog:
    """Logs the start and the end of an outage, instead of an error in every round."""

    def __init__(self, subject: str) -> None:
        self._subject = subject
        self._last_error_at: float | None = None

    def note_error(self, why: str) -> None:
        if self._last_error_at is None:
            _log.warning("outbox: tasks are waiting for %s; retrying: %s", self._subject, why)
        self._last_error_at = time.monotonic()

    def end_if_quiet(self) -> None:
        if self._last_error_at is not None and time.monotonic() - self._last_error_at > QUIET_S:
            _log.warning("outbox: tasks are no longer waiting for %s", self._subject)
            self._last_error_at = None


def _close(database: Database | None) -> None:
    try:
        if database is not None:
            database.close()
    except Exception as error:  # the connection is discarded anyway
        _log.debug("outbox: a connection could not be closed: %r", error)
