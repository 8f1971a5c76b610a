"""On the leader, cancels the purged tasks that wait in the delay tiers.

A purged task is normally dropped when it is dispatched or swept. In a delay tier, neither happens before it is due. So
after a purge, the leader reads all tiers once. A task that was running during the purge may enter a tier after that
pass. It is then cancelled when it is due, or as soon as it blocks an order key or debounce key.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from contextlib import closing, suppress

from pyroaring import BitMap64

from quorate.cluster.kafka.queries.search import SEARCH_MAX_S
from quorate.cluster.node.delays.delay_lookup import DelayLookup
from quorate.cluster.node.delays.delayed_tasks import DelayedTasks
from quorate.cluster.node.flow.node_state import NodeContext
from quorate.cluster.node.limits.operator_rules import OperatorRules
from quorate.cluster.node.ordering.order_upkeep import OrderCursor
from quorate.cluster.values.errors import RecordError, Unavailable
from quorate.cluster.values.formats.envelope import Envelope, decode_envelope, tenant_of
from quorate.cluster.watched_thread import OnDemandThread
from quorate.consensus import CancelKind, ClaimState, ConsensusError

SPARED_KEYS_MAX = 1_000_000  # beyond this, the keys are forgotten, and those that still block are looked up again

_log = logging.getLogger(__name__)


class PurgedDelays(OnDemandThread):
    """Does the next part of the work when `start_if_needed` is called. It uses a thread, because it reads from Kafka."""

    def __init__(
        self, context: NodeContext, delays: DelayLookup, delayed: DelayedTasks, record: Callable[[Sequence[int]], None]
    ) -> None:
        self._ledger = context.ledger
        self._orders = context.orders
        self._limits = context.limits
        self._labels = context.labels
        self._delays = delays
        self._record = record
        self._delayed = delayed
        self._cursor = OrderCursor(context.orders)
        self._scanned_for: object = None  # the purges at the last pass over the tiers
        self._rules, self._spared = context.limits.rules(), BitMap64()  # the keys that these rules do not purge
        super().__init__("purged-delays", self._cancel_next, context.failed)

    def start_if_needed(self) -> None:
        """Call this about once a second."""
        purges = self._limits.state().purged
        if purges and (purges != self._scanned_for or len(self._orders)) and self._ledger.statistics().is_leader:
            self.start()

    def _cancel_next(self) -> None:
        state = self._limits.state()
        if (rules := OperatorRules.of(state)) != self._rules or len(self._spared) > SPARED_KEYS_MAX:
            self._rules, self._spared = rules, BitMap64()
        try:
            self._cancel(self._purged_among(self._next_retrying_heads()))
            if state.purged != self._scanned_for:
                self._scan_tiers()
                self._scanned_for = state.purged
        except (ConsensusError, TimeoutError, Unavailable) as error:
            _log.debug("purged_delays_not_cancelled why=%s", error)  # the next pass finds them again

    def _scan_tiers(self) -> None:
        with closing(self._delayed.batches()) as batches:
            while not self.stopping.is_set() and (tasks := next(batches, None)) is not None:
                self._cancel([key for key, task in tasks.items() if self._is_purged(task)])

    def _cancel(self, keys: list[int]) -> None:
        issued_below = self._ledger.high_water()  # one foreign key would make the ledger refuse all
        if keys := [key for key in keys if key < issued_below]:
            answers = zip(keys, self._ledger.cancel(keys), strict=True)
            self._record([key for key, answer in answers if answer.kind is CancelKind.CANCELLED])

    def _is_purged(self, task: Envelope) -> bool:
        lane = self._labels.lane_for(task.handler, task.kind)
        return self._rules.is_purged(task.handler, lane, task.submitted_ms, tenant_of(task.options))

    def _next_retrying_heads(self) -> list[int]:
        heads = [key for key in self._cursor.next_blocking_keys(self._ledger.executed) if key not in self._spared]
        return [claim.key for claim in self._ledger.claims(heads) if claim and claim.state is ClaimState.ENDED]

    def _purged_among(self, keys: list[int]) -> list[int]:
        purged = []
        records, _ = self._delays.records(keys, SEARCH_MAX_S)
        for key, delayed in records.items():
            with suppress(RecordError):  # the tier dead-letters an invalid record
                if self._is_purged(decode_envelope(delayed.value)):
                    purged.append(key)
                else:
                    self._spared.add(key)
        return purged
