"""Carries out the steps of debounced submits (`debounced_store.py`) with a node's ledger and Kafka producer."""

from __future__ import annotations

import math
import threading
import time
from collections import OrderedDict
from collections.abc import Callable, Container, Sequence
from typing import Any

from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.node.limits.operator_rules import OperatorRules
from quorate.cluster.node.ordering.bursts import BurstTable, Joined
from quorate.cluster.node.submitting.confirmed_store import why_ledger_failed
from quorate.cluster.node.submitting.debounced_store import (
    Command,
    Debounced,
    LedgerFailed,
    Write,
    is_doomed,
    run_steps,
    store_debounced,
)
from quorate.cluster.values.formats.delayed_record import encode_delayed
from quorate.cluster.values.formats.envelope import encode_key
from quorate.cluster.values.log.delay_tiers import tier_s
from quorate.cluster.values.log.topics import delay_topic
from quorate.cluster.values.task import Submitted
from quorate.consensus import ConsensusError, KeyService

WRITING_MAX = 20_000  # the joins that are kept for repeated requests; without its join, a request writes again

WriteName = tuple[int, int]  # a task's key and a revision


class DebouncedSubmits:
    """Thread-safe. `producer` must use `acks=all`.

    `cancelling` returns the keys with a pending cancellation, and `rules` the operators' rules, such as purges.
    """

    def __init__(
        self,
        prefix: str,
        ledger: KeyService,
        producer: TaskProducer,
        bursts: BurstTable,
        cancelling: Callable[[], Container[int]],
        rules: Callable[[], OperatorRules],
    ) -> None:
        self._prefix = prefix
        self._ledger = ledger
        self._producer = producer
        self._bursts = bursts
        self._cancelling = cancelling
        self._rules = rules
        # By submit key, oldest first: the submit's join, and the name of the write that covers it.
        self._writing: OrderedDict[int, tuple[Joined, WriteName]] = OrderedDict()
        self._lock = threading.Lock()

    def store(self, submits: Sequence[Debounced], deadline: float) -> list[Submitted]:
        """Return an answer for each submit. `deadline` is a time on the monotonic clock."""
        steps = store_debounced([self._continued(submit) for submit in submits], _now_ms, self._is_doomed)
        return run_steps(steps, lambda step: self._perform(step, max(0.1, deadline - time.monotonic())))

    def _continued(self, submit: Debounced) -> Debounced:
        """Add the join of an earlier request for this submit, if its write can still be joined."""
        joined, name = self._writing.get(submit.task.key, (None, None))
        return submit._replace(earlier=joined) if name in self._producer.in_flight else submit

    def _is_doomed(self, submit: Debounced, joined: Joined) -> bool:
        return is_doomed(submit, joined, self._cancelling(), self._rules())

    def _perform(self, step: Command | Write, timeout_s: float) -> Any:
        if isinstance(step, Command):
            try:
                return self._ledger.command(step.fields, timeout_s=timeout_s)
            except (ConsensusError, TimeoutError) as error:
                raise LedgerFailed(why_ledger_failed(self._ledger, error)) from error
        return self._write(step, timeout_s)

    def _write(self, step: Write, timeout_s: float) -> list[str | None]:
        now_ms = _now_ms()
        records = [
            (delay_topic(self._prefix, tier_s(record.due_ms - now_ms)), encode_key(key), encode_delayed(record))
            for key, record in step.records
        ]
        names = [(last.key, last.revision) for *_, (_, last) in step.covered]
        with self._lock:
            for name, covered in zip(names, step.covered, strict=True):
                self._writing.update((key, (joined, name)) for key, joined in covered if key)
            while len(self._writing) > WRITING_MAX:
                self._writing.popitem(last=False)
        reasons = self._producer.produce_many(records, timeout_s=timeout_s, names=names)
        with self._lock:
            for name, covered in zip(names, step.covered, strict=True):
                for key, _ in () if name in self._producer.in_flight else covered:
                    self._writing.pop(key, None)
        return reasons


def _now_ms() -> int:
    return math.ceil(time.time() * 1000)
