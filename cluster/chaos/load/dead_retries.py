"""The operator of a chaos run who keeps retrying the dead tasks of `chaos_retried`, also during the faults."""

from __future__ import annotations

import threading
import time
from collections.abc import Set
from contextlib import suppress
from pathlib import Path

from quorate.cluster.chaos.checking.history import TaskType
from quorate.cluster.chaos.load.workload import read_effects
from quorate.cluster.client.client import Client
from quorate.cluster.clocks import polling
from quorate.cluster.values.errors import QuorateError
from quorate.cluster.values.views import DeadFilter

RETRY_EVERY_S = 3.0
CALL_TIMEOUT_S = 10.0
POLL_S = 0.5


class DeadRetries:
    """A thread that retries dead tasks. `new_keys` has the retries that the cluster has confirmed."""

    def __init__(self, addresses: str) -> None:
        self.new_keys: set[int] = set()
        self._client = Client(addresses, timeout_s=CALL_TIMEOUT_S)
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, name="chaos-dead-retries", daemon=True)
        self.start = self._thread.start

    def await_effects(self, numbers: Set[int], effects: Path, deadline: float) -> None:
        """Wait until the submits with these numbers have taken effect and the retries have finished, or `deadline`."""
        for _ in polling(deadline - time.monotonic(), POLL_S):
            if numbers <= {effect.number for effect in read_effects(effects) if effect.task_type is TaskType.RETRIED}:
                with suppress(QuorateError):
                    self._client.wait(list(self.new_keys), POLL_S)
                    return

    def stop(self) -> None:
        self._stopping.set()
        self._thread.join(2 * CALL_TIMEOUT_S)
        self._client.close()

    def _run(self) -> None:
        while not self._stopping.wait(RETRY_EVERY_S):
            with suppress(QuorateError):
                for page in self._client.settle_dead("retry", DeadFilter(handler="chaos_retried")):
                    self.new_keys |= {task.new_key for task in page.tasks if task.new_key and not task.error}
