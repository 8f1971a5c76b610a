"""Fires schedules while this node is the leader.

Schedules and their firings are kept in a table of the ledger. When a schedule is due, the Raft leader takes three
steps:

1. Record the firing in the table, with a new key. The firing is now *open*.
2. Store the task in Kafka.
3. Confirm the firing in the table, which closes it.

If a step is interrupted, this node or the next leader resumes from the table. A deposed leader is harmless: the ledger
refuses its proposals, and a task that it stores again has the same key and is therefore the same task.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Collection
from concurrent.futures import Future
from itertools import islice
from typing import Any

from quorate.cluster.clocks import wall_clock_ms
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.node.members import features
from quorate.cluster.node.schedules.agenda import Agenda, Entry
from quorate.cluster.node.schedules.fire_times import ScheduleError
from quorate.cluster.node.schedules.firing_decision import Decision, decide, storable
from quorate.cluster.node.schedules.firing_task import task_of
from quorate.cluster.node.schedules.schedule_state import Firing, ScheduleState, is_ahead
from quorate.cluster.node.schedules.schedules_table import SchedulesTable, confirm, fire, rewind
from quorate.cluster.node.submitting.confirmed_store import CONFIRM_S, store_confirmed
from quorate.cluster.node.submitting.submits import Submits
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.task import Submitted
from quorate.cluster.watched_thread import Failed, OnDemandThread
from quorate.consensus import ConsensusError, KeyService
from quorate.executor import PayloadError

POLL_S = 0.25  # polls for a leader change, a clock step, or the end of a run that blocks a firing
RETRY_S = 1.0  # after a refusal by Kafka, the ledger or admission control
TIMEOUT_S = 5.0
BACKOFF_MAX_S = 30.0
BATCH_MAX = 500  # the maximum number of schedules decided, and of firings stored, in one step

log = logging.getLogger(__name__)


class ScheduleRunner(OnDemandThread):
    """The `schedules` thread.

    `node` is this node's peer address. `has_changed` is set whenever `table` changes. `submits` reserves keys and
    encodes tasks. `producer` must use `acks=all`. `failed` is called with the exception if the thread dies.
    `older_than` is that of `OtherNodes`.
    """

    def __init__(
        self,
        node: str,
        table: SchedulesTable,
        has_changed: threading.Event,
        ledger: KeyService,
        submits: Submits,
        producer: TaskProducer,
        failed: Failed,
        older_than: Callable[[int], Collection[str]] = lambda feature: (),
    ) -> None:
        self._node = node
        self._table = table
        self._has_changed = has_changed
        self._ledger = ledger
        self._submits = submits
        self._producer = producer
        self._older_than = older_than
        self._agenda: Agenda | None = None  # the schedules by next due time; only while this node leads
        self._backoffs: dict[str, tuple[float, str]] = {}  # by schedule name: monotonic retry time, and reason
        self.counters = dict.fromkeys(("schedules_fired", "schedules_skipped"), 0)
        super().__init__("schedules", self._run, failed)
        self._is_needed = False  # becomes true once there is a schedule, and stays true

    def start_if_needed(self) -> None:
        """Start the thread when the cluster gets its first schedule. Call this periodically."""
        if not self._is_needed and self._table.states():
            self._is_needed = True
            self.start()

    def stop(self, timeout_s: float = TIMEOUT_S) -> None:
        self.stopping.set()
        self._has_changed.set()
        super().stop(timeout_s)

    def _run(self) -> None:
        while not self.stopping.is_set():
            self._has_changed.wait(self._wait_s())
            try:
                self._step()
            except (Unavailable, ConsensusError, TimeoutError) as error:
                log.info("schedules_wait why=%s", error)
                self.stopping.wait(RETRY_S)

    def _wait_s(self) -> float:
        next_ms = None if self._agenda is None else self._agenda.next_ms()
        return POLL_S if next_ms is None else min(POLL_S, max(0.0, next_ms / 1000 - time.time()))

    def _step(self) -> None:
        """On the leader, record the due firings and store the tasks of the open ones. Other nodes do nothing."""
        if self._ledger.leader() != self._node:
            self._agenda = None
            self._has_changed.clear()
            return
        if self._agenda is None:
            self._ledger.barrier(timeout_s=TIMEOUT_S)  # so that the local replica has all earlier decisions
            self._agenda = Agenda()
            self._has_changed.set()
        self._update_agenda(self._agenda)
        now_ms = wall_clock_ms()
        if self._agenda.has_any_ahead(now_ms) and not self._older_than(features.SCHEDULE_REWINDS):
            self._rewind(now_ms)
        due = self._agenda.due(now_ms, BATCH_MAX)
        if due:
            self._propose_firings(due, now_ms)
            self._update_agenda(self._agenda)
        self._store(self._agenda)

    def _update_agenda(self, agenda: Agenda) -> None:
        """If the table has changed, update the due times, and log the schedules that have become unreadable."""
        if not self._has_changed.is_set():
            return
        self._has_changed.clear()
        known = set(agenda.unreadable)
        agenda.follow(self._table.states())
        for name in agenda.unreadable.keys() - known:
            log.error("schedule_unreadable name=%s why=%s", name, agenda.unreadable[name])

    def _rewind(self, now_ms: int) -> None:
        """Reset the schedules that a wrong clock has moved into the future, where they would not fire until then."""
        ahead = [state for state in self._table.states().values() if is_ahead(state, now_ms)][:BATCH_MAX]
        futures = [self._ledger.command_future(rewind(state.schedule.name), timeout_s=TIMEOUT_S) for state in ahead]
        for state, future in zip(ahead, futures, strict=True):
            if future.result(TIMEOUT_S):
                log.warning("schedule_rewound name=%s by_ms=%d", state.schedule.name, state.decided_through_ms - now_ms)

    def _propose_firings(self, due: list[Entry], now_ms: int) -> None:
        """Decide which times of the due schedules fire, give each firing a key, and propose them to the ledger."""
        decided: list[tuple[ScheduleState, Decision]] = []
        count = 0
        for state, times, _ in due:
            decision = decide(state, times, now_ms, self._ledger.is_executed)
            if decision is not None:
                decided.append((state, decision))
                count += len(decision.times)
            if count >= BATCH_MAX:
                break
        new_keys = iter(self._submits.keys.issue_keys(count, TIMEOUT_S))
        proposals: list[tuple[str, Decision, Future[Any]]] = []
        for state, decision in decided:
            firings = [Firing(time_ms, next(new_keys)) for time_ms in decision.times]
            command = fire(state, decision.through_ms, firings, decision.skipped)
            future = self._ledger.command_future(command, timeout_s=TIMEOUT_S)
            proposals.append((state.schedule.name, decision, future))
        accepted = [self._await_proposal(*proposal) for proposal in proposals]
        if not all(accepted):
            self.stopping.wait(POLL_S)  # let the local table catch up

    def _await_proposal(self, name: str, decision: Decision, future: Future[Any]) -> bool:
        """Wait for the ledger's answer, and return whether it accepted. If so, count the firings and log any skip."""
        try:
            future.result(TIMEOUT_S)
        except (ConsensusError, TimeoutError) as error:
            log.info("schedule_not_decided name=%s why=%s", name, error)
            return False
        self.counters["schedules_fired"] += len(decision.times)
        if decision.skipped is not None:
            self.counters["schedules_skipped"] += 1
            log.log(
                logging.INFO if decision.skipped.why == "overlap" else logging.WARNING,
                "schedule_skipped name=%s why=%s from_ms=%d before_ms=%d fired=%d",
                name,
                decision.skipped.why,
                decision.skipped.from_ms,
                decision.skipped.before_ms,
                len(decision.times),
            )
        return True

    def _store(self, agenda: Agenda) -> None:
        """Store the tasks of the open firings in Kafka, and confirm those firings.

        `storable` leaves out the firings that must wait for the schedule's previous task to finish.
        """
        now = time.monotonic()
        self._backoffs = {name: backoff for name, backoff in self._backoffs.items() if name in agenda.open}
        records: dict[int, tuple[str, bytes]] = {}
        names: dict[int, str] = {}
        for name in agenda.open:
            state = self._table.get(name)
            not_before, _ = self._backoffs.get(name, (0.0, ""))
            if state is None or not_before > now:
                continue
            for firing in islice(storable(state, self._ledger.is_executed), BATCH_MAX - len(records)):
                prepared = self._prepare(state, firing)
                if prepared is None:
                    break
                records[firing.key], names[firing.key] = prepared, name
        if not records:
            return
        errors = store_confirmed(
            self._producer,
            records,
            lambda key: self._ledger.command_future(confirm(names[key], [key]), timeout_s=CONFIRM_S),
            timeout_s=TIMEOUT_S,
        )
        for name, why in {names[key]: why for key, why in errors.items()}.items():
            self._back_off(name, f"Kafka did not acknowledge its tasks ({why})", RETRY_S)

    def _prepare(self, state: ScheduleState, firing: Firing) -> tuple[str, bytes] | None:
        """Return a firing's topic and record. On an error, back off from the schedule and return None."""
        name = state.schedule.name
        try:
            prepared = self._submits.prepare(task_of(state, firing, wall_clock_ms()))
        except (PayloadError, ScheduleError) as error:
            self._back_off(name, str(error), BACKOFF_MAX_S)
            return None
        if isinstance(prepared, Submitted):  # `prepare` returns a submit's result only to refuse the task
            self._back_off(name, prepared.error or prepared.code, prepared.retry_after_s)
            return None
        return prepared

    def _back_off(self, name: str, why: str, for_s: float) -> None:
        """Keep a schedule's firings open, and try them again after `for_s`."""
        _, previous_why = self._backoffs.get(name, (0.0, ""))
        if previous_why != why:
            log.warning("schedule_held name=%s why=%s", name, why)
        until = time.monotonic() + min(max(for_s, RETRY_S), BACKOFF_MAX_S)
        self._backoffs[name] = until, why
