"""On the leader, cancels the purged tasks that block their order while they wait for a retry.

A purged task is normally dropped when it is dispatched or swept. A retry waits in a delay tier, where neither happens
before it is due, and until then the later tasks with its order key could not start.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from contextlib import suppress

from pyroaring import BitMap64

from quorate.cluster.node.delays.delay_lookup import FIND_S, DelayLookup
from quorate.cluster.node.handlers.labels import ClusterLabels
from quorate.cluster.node.history.history import TaskHistory
from quorate.cluster.node.limits.limits_in_force import LimitsInForce
from quorate.cluster.node.ordering.order_upkeep import OrderCursor
from quorate.cluster.node.ordering.task_order import OrderTable
from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.envelope import decode_envelope
from quorate.cluster.watched_thread import OnDemandThread
from quorate.consensus import CancelKind, ClaimState, ConsensusError, KeyService

SPARED_KEYS_MAX = 1_000_000  # beyond this, the keys are forgotten, and those that still block are looked up again

_log = logging.getLogger(__name__)


class PurgedHeads:
    """Examines the next orders whenever `start_if_needed` is called. It uses a thread, because it reads from Kafka."""

    def __init__(
        self,
        ledger: KeyService,
        orders: OrderTable,
        limits: LimitsInForce,
        labels: ClusterLabels,
        delays: DelayLookup,
        history: TaskHistory,
        *,
        failed: Callable[[BaseException], None],
    ) -> None:
        self._ledger, self._orders, self._limits = ledger, orders, limits
        self._labels, self._delays, self._history = labels, delays, history
        self._cursor = OrderCursor(orders)
        self._rules, self._spared = limits.rules(), BitMap64()  # the keys that these rules do not purge
        self._thread = OnDemandThread("purged-heads", self._cancel_next, failed)
        self.stop = self._thread.stop

    def start_if_needed(self) -> None:
        """Call this about once a second."""
        if self._limits.state().purged and len(self._orders) and self._ledger.statistics().is_leader:
            self._thread.start()

    def _cancel_next(self) -> None:
        if (rules := self._limits.rules()) is not self._rules or len(self._spared) > SPARED_KEYS_MAX:
            self._rules, self._spared = rules, BitMap64()
        if purged := self._purged_among(self._next_retrying_heads()):
            try:
                answers = self._ledger.cancel(purged)
            except (ConsensusError, TimeoutError) as error:
                _log.debug("purged_heads_not_cancelled why=%s", error)  # the next pass finds them again
                return
            self._history.cancelled(
                [key for key, answer in zip(purged, answers, strict=True) if answer.kind is CancelKind.CANCELLED]
            )

    def _next_retrying_heads(self) -> list[int]:
        heads = [key for key in self._cursor.next_blocking_keys(self._ledger.executed) if key not in self._spared]
        return [claim.key for claim in self._ledger.claims(heads) if claim and claim.state is ClaimState.ENDED]

    def _purged_among(self, keys: list[int]) -> list[int]:
        purged = []
        records, _ = self._delays.records(keys, FIND_S)
        for key, delayed in records.items():
            with suppress(RecordError):  # the tier dead-letters an invalid record
                task = decode_envelope(delayed.value)
                lane = self._labels.lane_for(task.handler, task.kind)
                if self._rules.is_purged(task.handler, lane, task.submitted_ms):
                    purged.append(key)
                else:
                    self._spared.add(key)
        return purged
