"""Finds the cancelled retries that must not be marked before their check has been called, and makes them due."""

from __future__ import annotations

import time
from collections.abc import Mapping
from contextlib import suppress

from quorate.cluster.node.cancels.cancel_answer import needs_check
from quorate.cluster.node.delays.delay_lookup import DelayLookup
from quorate.cluster.node.delays.early_runs import EarlyRuns
from quorate.cluster.node.queues.unfinished_pages import NOT_DELAYED
from quorate.cluster.node.task_status.stored_tasks import StoredTasks
from quorate.cluster.values.errors import RecordError, Unavailable
from quorate.cluster.values.formats.envelope import Envelope, decode_envelope


class RetryChecks:
    """Reads the guarantee of a retry from its record, because the ledger does not have it. Thread-safe."""

    def __init__(self, delays: DelayLookup, stored: StoredTasks, early: EarlyRuns) -> None:
        self._delays = delays
        self._stored = stored
        self._early = early

    def hasten(self, attempts: Mapping[int, int], timeout_s: float) -> dict[int, bool]:
        """Return the keys that need a check or may need one, each with whether it is known to be due for it now.

        `attempts` has the number of each task's last attempt, by key.
        """
        deadline = time.monotonic() + timeout_s
        try:
            envelopes, is_complete = self._envelopes(attempts, timeout_s / 4)
            unmarked = {key: False for key in attempts if key not in envelopes and not is_complete}
            checked = [key for key, envelope in envelopes.items() if needs_check(envelope)]
            left_s = max(0.1, deadline - time.monotonic())
            answers = self._early.run_now(checked, who="cancel", timeout_s=left_s) if checked else []
        except Unavailable:
            return dict.fromkeys(attempts, False)
        return unmarked | {answer.key: answer.error in ("", NOT_DELAYED) for answer in answers}

    def _envelopes(self, attempts: Mapping[int, int], timeout_s: float) -> tuple[dict[int, Envelope], bool]:
        """Return the records that were found, and whether the searches were complete."""
        delayed, is_complete = self._delays.records(attempts.keys(), timeout_s)
        found: dict[int, Envelope] = {}
        for key, record in delayed.items():
            with suppress(RecordError):
                if (envelope := decode_envelope(record.value)).after:  # otherwise it is the first record, and outdated
                    found[key] = envelope
        queued, is_queue_read = self._stored.find({key: attempts[key] for key in attempts.keys() - found}, timeout_s)
        found |= {key: task.envelope for key, task in queued.items() if task.envelope.after}
        return found, is_complete and is_queue_read
