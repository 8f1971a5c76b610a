"""Submits the chaos workload at a low, steady rate, and records each acknowledgment before continuing.

An unanswered submit is repeated with the same key until it is answered, as an application should do. `number` is a
submit's sequence number.
"""

from __future__ import annotations

import json
import threading
import time
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import asdict, replace
from pathlib import Path
from typing import TextIO

from quorate.cluster.chaos.checking.history import AcceptedSubmit, TaskType
from quorate.cluster.chaos.checking.queries import has_never_run
from quorate.cluster.client.client import Client
from quorate.cluster.values.errors import Exhausted, Refused, Unavailable
from quorate.cluster.values.task import NewTask, Submitted

TASKS_PER_S = 60.0  # tasks per second: about a tenth of what two busy cores can handle
ATTEMPT_TIMEOUT_S = 5.0
RETRY_S = 0.1
CANCEL_THREADS = 4
BACKLOG_TIMEOUT_S = 60.0
# The (task type, error code) pairs after which a task is skipped. `BACKLOGGED` tasks are rate-limited, so their queue
# may be full. The handler of `SPECIAL` tasks exists on only one node, which may be down.
EXPECTED_REFUSALS = {(TaskType.BACKLOGGED, "resource-exhausted"), (TaskType.SPECIAL, "unknown-handler")}
# The fields of `AcceptedSubmit` that have another name in the log file, whose format must not change.
JSON_NAMES = {"task_type": "work", "requested_s": "asked_s"}


class Submitter:
    """A thread that submits the tasks from `make_task(number)`, and logs each accepted one to `file` as JSON."""

    def __init__(self, addresses: str, make_task: Callable[[int], tuple[TaskType, NewTask]], file: Path) -> None:
        self.accepted: list[AcceptedSubmit] = []
        self.cancelled: set[int] = set()  # the keys of the tasks that were cancelled before they started
        self.refused: str = ""  # the error, if a permanent refusal stopped the thread
        self.is_user_task_refused = False  # whether the refused task was for the user's handler, which may be at fault
        self._client = Client(addresses, timeout_s=ATTEMPT_TIMEOUT_S)
        self._make_task = make_task
        self._file = file
        # `_stopping` prevents further submits, and `_giving_up` also ends the retries of the current one.
        self._stopping = threading.Event()
        self._giving_up = threading.Event()
        self._cancels = ThreadPoolExecutor(CANCEL_THREADS, "chaos-cancels")  # cancellations are slower than submits
        self._thread = threading.Thread(target=self._run, name="chaos-submits", daemon=True)
        self.start = self._thread.start

    def submit_backlog(self, tasks: Mapping[int, NewTask]) -> None:
        """Submit the rate-limited tasks that wait during the faults, given by number. Raises `QuorateError`.

        Call it before `start`.
        """
        requested_s = time.time()
        responses = self._client.submit_tasks(list(tasks.values()), timeout_s=BACKLOG_TIMEOUT_S)
        task_type, now_s = TaskType.BACKLOGGED, time.time()
        with self._file.open("a", encoding="utf-8") as file:
            for number, response in zip(tasks, responses, strict=True):
                if response.error is None:
                    accepted = AcceptedSubmit(
                        number=number, task_type=task_type, key=response.key, requested_s=requested_s, accepted_s=now_s
                    )
                    self._record(accepted, file)
                elif (task_type, response.code) not in EXPECTED_REFUSALS:
                    raise Unavailable(f"the backlog could not be submitted: {response.error}")

    def stop(self, timeout_s: float) -> bool:
        """Stop submitting. Return False if the submit in progress was not answered within `timeout_s`."""
        self._stopping.set()
        self._thread.join(timeout_s)
        is_answered = not self._thread.is_alive()
        self._giving_up.set()
        self._thread.join(2 * ATTEMPT_TIMEOUT_S)
        self._cancels.shutdown(cancel_futures=True)
        self._client.close()
        return is_answered

    def _run(self) -> None:
        next_s = time.monotonic()
        with self._file.open("a", encoding="utf-8") as file:
            number = 0
            while not self._stopping.wait(max(0.0, next_s - time.monotonic())):
                number += 1
                # After an outage, catch up by at most one second.
                next_s = max(next_s + 1 / TASKS_PER_S, time.monotonic() - 1.0)
                task_type, task = self._make_task(number)
                try:
                    accepted = self._submit(number, task_type, task)
                except Exception as error:  # any error must stop the run, which is pointless without submits
                    self.is_user_task_refused = task_type is TaskType.USER_HANDLER
                    self.refused = f"submit {number} of {task.handler!r} was refused: {error}"
                    return
                if accepted is None:
                    continue
                if task_type is TaskType.CANCELLED:
                    self._cancels.submit(self._cancel, accepted.key)
                self._record(accepted, file)

    def _record(self, accepted: AcceptedSubmit, file: TextIO) -> None:
        fields = asdict(accepted) | {"task_type": accepted.task_type.value}
        file.write(json.dumps({JSON_NAMES.get(name, name): value for name, value in fields.items()}) + "\n")
        file.flush()
        self.accepted.append(accepted)

    def _submit(self, number: int, task_type: TaskType, task: NewTask) -> AcceptedSubmit | None:
        """Repeat a submit until it is answered. Return None if it is skipped or the run ends. Raises `Refused`."""
        requested_s = time.time()
        while not self._giving_up.is_set():
            response = self._submit_once(task)
            if response.error is None:
                return AcceptedSubmit(
                    number=number,
                    task_type=task_type,
                    key=response.key,
                    requested_s=requested_s,
                    accepted_s=time.time(),
                    delay_s=0.0 if task.debounce_key else task.delay_s,  # the maximum delay may shorten it
                    unique=task.unique,
                    order_key=task.order_key,
                    debounce_key=task.debounce_key,
                )
            if (task_type, response.code) in EXPECTED_REFUSALS:
                return None
            if response.code not in ("unavailable", "resource-exhausted"):
                raise Refused(response.error)
            task = replace(task, key=response.key or task.key)
            self._giving_up.wait(response.retry_after_s or RETRY_S)
        return None

    def _cancel(self, key: int) -> None:
        """Cancel a task, and record its key only if the cluster confirms that it never started."""
        with suppress(Unavailable):
            (response,) = self._client.cancel([key], timeout_s=ATTEMPT_TIMEOUT_S)
            if has_never_run(response):
                self.cancelled.add(key)

    def _submit_once(self, task: NewTask) -> Submitted:
        """Submit a task, and return a temporary error as a response instead of raising it."""
        try:
            (response,) = self._client.submit_tasks([task])
            return response
        except Exhausted as error:
            return Submitted(key=0, error=str(error), code="resource-exhausted", retry_after_s=error.retry_after_s)
        except Unavailable as error:
            return Submitted(key=error.key, error=str(error), code="unavailable")
