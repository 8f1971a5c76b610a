"""Cancels tasks: records the request, waits for every node to acknowledge it, and marks those not running.

`cancels_table.py` explains this order, and `cancel_answer.py` determines the result. If this node fails
partway, the tasks still never start, and repeating the call on any node completes the cancellation.

Each live node has an open session, under which it acknowledges. A session that has not acknowledged is *silent*.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from quorate.backoff import Backoff
from quorate.cluster.clocks import polling
from quorate.cluster.node.cancels.cancel_answer import (
    LedgerFacts,
    answer_until_checked,
    can_mark_cancelled,
    decide_answer,
    is_about_to_mark,
    may_await_retry,
    unacknowledged_sessions,
)
from quorate.cluster.node.cancels.cancels_table import CancelsTable, unwanted
from quorate.cluster.node.members.session_names import SessionNames
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.task import Cancellation
from quorate.consensus import ConsensusError, KeyService, NoQuorum, Outcome

ACK_TIMEOUT_S = 3.0  # how long one call waits for a silent node; the caller can retry
MARK_WAIT_S = 1.0  # how long it waits for a node that has claimed a task in order to mark it
PAUSE = Backoff(0.001, 0.02)

HastenChecks = Callable[[Mapping[int, int], float], dict[int, bool]]  # `RetryChecks.hasten`

_log = logging.getLogger(__name__)


class Cancels:
    """Implements the cancel call. Thread-safe. `name` is this node's name, and `record` adds to the history."""

    def __init__(
        self,
        name: str,
        ledger: KeyService,
        table: CancelsTable,
        record: Callable[[Sequence[int]], None],
        hasten_checks: HastenChecks,
    ) -> None:
        self._name = name
        self._ledger = ledger
        self._table = table
        self._record = record
        self._hasten_checks = hasten_checks

    def cancel(self, keys: Sequence[int], *, is_forced: bool, timeout_s: float) -> list[Cancellation]:
        """Cancel tasks, and return the result for each. Raises `Unavailable`.

        If `is_forced` is true, the worker of a task that ignores the interruption is killed.
        """
        deadline = time.monotonic() + timeout_s
        initial = self._ledger_facts(keys)
        number = self._propose(unwanted(keys, is_forced=is_forced), timeout_s)
        _log.info("cancelled tasks=%d first=%d is_forced=%s", len(keys), keys[0], is_forced)
        silent_sessions = []
        # There is no need to wait if every task had already finished in some other way.
        if any(one.outcome in (None, Outcome.CANCELLED) for one in initial):
            # Leave part of the timeout for marking the tasks.
            silent_sessions = self._await_acks(number, min(ACK_TIMEOUT_S, timeout_s * 0.7))
        session_names, started = SessionNames(self._ledger, self._name), self._table.state.started
        after_acks = self._ledger_facts(keys)
        unchecked: dict[int, bool] = {}
        # A silent node may be running one of the tasks, so nothing can be marked until it has acknowledged.
        if not silent_sessions:
            idle = [one for one in after_acks if can_mark_cancelled(one, started, session_names)]
            if retrying := {one.key: one.attempt for one in idle if may_await_retry(one)}:
                unchecked = self._hasten_checks(retrying, max(0.1, deadline - time.monotonic()) * 0.7)
            self._mark([one.key for one in idle if one.key not in unchecked], deadline)
            self._await_marks(keys, started, session_names, deadline)
        silent_nodes = {session_names(session)[0] for session in silent_sessions}
        workers = {one.number for one in self._ledger.sessions() if one.is_guest}
        after_marks = self._ledger_facts(keys)

        def attempts_made(facts: LedgerFacts) -> int:
            """Return the latest attempt number, without a claim that serves only to mark the task."""
            return facts.attempt - (not silent_sessions and is_about_to_mark(facts, started, session_names))

        # Marking a task removes its claim, so the attempt number comes from the two earlier reads.
        attempts = (max(one.attempt, attempts_made(later)) for one, later in zip(initial, after_acks, strict=True))
        return [
            answer_until_checked(final.key, attempt, is_due=unchecked[final.key])
            if final.key in unchecked and final.outcome is None
            else decide_answer(
                final, started, session_names, silent_nodes=silent_nodes, attempt=attempt, worker_sessions=workers
            )
            for final, attempt in zip(after_marks, attempts, strict=True)
        ]

    def _propose(self, command: Sequence[Any], timeout_s: float) -> int:
        """Record the request in the ledger, and return the number that the nodes will acknowledge."""
        try:
            number: int = self._ledger.command(command, timeout_s=timeout_s)
        except NoQuorum as error:
            raise Unavailable(f"nothing was cancelled: {error}") from error
        except (ConsensusError, TimeoutError) as error:
            raise Unavailable(f"the tasks may or may not have been cancelled, so cancel them again: {error}") from error
        return number

    def _await_acks(self, number: int, timeout_s: float) -> list[int]:
        """Wait until all open sessions have acknowledged cancellation `number`, and return those that have not."""
        deadline, pauses = time.monotonic() + timeout_s, 0
        while True:
            open_sessions = [one.number for one in self._ledger.sessions() if one.open]
            unacknowledged = unacknowledged_sessions(self._table.state, number, open_sessions)
            if not unacknowledged or time.monotonic() >= deadline:
                return unacknowledged
            time.sleep(PAUSE.after(pauses))
            pauses += 1

    def _await_marks(
        self, keys: Sequence[int], started: Mapping[int, int], names: SessionNames, deadline: float
    ) -> None:
        """Wait until no node is about to mark one of these tasks, which would otherwise be reported as running."""
        for _ in polling(min(MARK_WAIT_S, (deadline - time.monotonic()) / 2), PAUSE.max_s):
            if not (keys := [one.key for one in self._ledger_facts(keys) if is_about_to_mark(one, started, names)]):
                return

    def _mark(self, keys: Sequence[int], deadline: float) -> None:
        """Mark keys as cancelled. The ledger skips those that were claimed or executed in the meantime."""
        if not keys:
            return
        try:
            self._ledger.cancel(keys, timeout_s=max(0.1, deadline - time.monotonic()))
        except (ConsensusError, TimeoutError) as error:
            raise Unavailable(
                f"no node will run these tasks, but they are not yet marked as cancelled, so cancel them again: {error}"
            ) from error
        self._record(keys)

    def _ledger_facts(self, keys: Sequence[int]) -> list[LedgerFacts]:
        """Return each key's outcome and claim, and the issued keys."""
        claims = self._ledger.claims(keys)  # read first: a claim is gone when its key is executed
        issued = self._ledger.reserved_keys()
        return [
            LedgerFacts(key=key, outcome=self._ledger.outcome(key), claim=claim, issued=issued)
            for key, claim in zip(keys, claims, strict=True)
        ]
