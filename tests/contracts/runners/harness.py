"""An executor under contract: the harness of the executor's own tests, that can also ask checks, hold leases and notice a second answer."""

from __future__ import annotations

import threading
import time
from typing import Any

from quorate.executor import CheckResult, GiveUp, Outcome, Source, Task, decide, encode_arguments, fault_of
from tests.integration.standalone_executor import executor_harness


class RunnerHarness(executor_harness.ExecutorHarness):
    """`doubled`: tasks that got more than one outcome."""

    def __init__(self, *sources: Source) -> None:
        self.doubled: list[int] = []
        self._offering = threading.Lock()
        super().__init__((), sources=sources)

    def offer_many(self, *args: Any, **kwargs: Any) -> list[int]:
        with self._offering:  # slow cases share a harness across threads, and must get distinct sequence numbers
            return super().offer_many(*args, **kwargs)

    def _take(self, outcomes: list[Outcome]) -> None:
        self.doubled += [outcome.seq for outcome in outcomes if outcome.seq in self.outcomes]
        super()._take([outcome for outcome in outcomes if outcome.seq not in self.outcomes])

    def ask(self, handler: str, *args: object) -> CheckResult:
        """What the check of this handler says of a task with these arguments."""
        self._seq += 1
        task = Task(seq=self._seq, key=self._seq, attempt=2, handler=handler, arguments=encode_arguments(args, {}))
        self.executor.check([task])
        checked = self.outcome(task.seq).checked
        assert checked is not None
        return checked

    def is_final(self, handler: str, outcome: Outcome) -> bool:
        """Whether a task of this handler that ended so is not tried again."""
        policy = self.executor.handlers[handler].retry
        return isinstance(decide(policy, fault_of(outcome), {}, lambda: 0.5), GiveUp)

    def hold(self, lease: int, *, for_s: float) -> None:
        self.executor.hold(lease, time.monotonic() + for_s)
