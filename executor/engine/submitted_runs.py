"""Implements `Executor.submit`: runs a function as a task, and passes its outcome to a future.

The executor has two entry points. `Executor.offer` takes ready-made tasks and reports their outcomes to callbacks.
`Executor.submit` takes a function and returns a future. Both kinds of task go through the same main loop, which
identifies a task by its `seq` number. Submitted functions get negative numbers, so that their outcomes can be picked
out and passed to their futures.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import wait
from functools import partial
from typing import Any

from quorate.executor.engine.intake import Intake
from quorate.executor.errors import ExecutorError, ExecutorStopped
from quorate.executor.handlers.annotated_parameters import encode_for
from quorate.executor.handlers.declaration import Handler
from quorate.executor.handlers.guarantee import Guarantee
from quorate.executor.handlers.outer_decorators import RunnableHandlers
from quorate.executor.retries import is_shared
from quorate.executor.running.submission import SubmittedFunction, TaskFuture, locate
from quorate.executor.values.task import Outcome, Status, Task

POLL_S = 0.5


class SubmittedRuns:
    """Tracks the runs of submitted functions.

    Args:
        _intake: The queue through which tasks reach the executor's main loop.
        _handlers: The handlers that workers have loaded.
        _guarantee: The delivery guarantee, such as at-least-once, of handlers that declare none.
        _add_handler: Registers a submitted function as a new handler.
        _cancel: `Executor.cancel`.
    """

    def __init__(
        self,
        intake: Intake,
        handlers: Mapping[str, Handler],
        guarantee: Guarantee,
        add_handler: Callable[[SubmittedFunction], None],
        cancel: Callable[[int], bool],
    ) -> None:
        self._intake = intake
        self._handlers = handlers
        self._guarantee = guarantee
        self._add_handler = add_handler
        self._cancel = cancel
        self._seqs = itertools.count(-1, -1)  # offered tasks use non-negative numbers
        self._functions: dict[Callable[..., Any], SubmittedFunction] = {}  # those registered with `_add_handler`
        self._futures: dict[int, tuple[TaskFuture, Task]] = {}  # the unfinished runs, by `seq`

    def locate(self, function: Callable[..., Any]) -> SubmittedFunction:
        """Return where a worker can import the function from. Raises `HandlerError` if it cannot be imported."""
        return self._functions.get(function) or locate(function)

    def submit(
        self,
        function: Callable[..., Any],
        located: SubmittedFunction,
        args: Sequence[object],
        kwargs: Mapping[str, object],
    ) -> TaskFuture:
        """Queue a call of `function` and return its future. `located` is the result of `locate`."""
        name = self._handler_name(function, located)
        seq = next(self._seqs)
        future = TaskFuture(partial(self._cancel_run, seq))
        task = Task(seq=seq, key=-seq, attempt=1, handler=name, arguments=encode_for(function, args, kwargs))
        self._futures[seq] = future, task
        try:
            self._intake.offer([task], wait=True)
        except ExecutorError:
            del self._futures[seq]
            raise
        return future

    def _cancel_run(self, seq: int) -> bool:
        try:
            return self._cancel(seq)
        except ExecutorStopped:
            return False

    def _handler_name(self, function: Callable[..., Any], located: SubmittedFunction) -> str:
        """Return the function's handler name. If it is not a loaded handler, register it as `module:qualname` first."""
        if function not in self._functions:
            for name, known in RunnableHandlers().items():
                if known.function is function and name in self._handlers:
                    return name
            # Register first: another thread may queue a task as soon as it finds the function in `_functions`.
            self._add_handler(located)
            self._functions[function] = located
        return located.name

    def wait(self) -> None:
        """Block until all submitted functions have finished or the executor has stopped."""
        # Wait on the futures, because the intake's count of tasks briefly omits a task that is about to run again.
        while self._futures and self._intake.is_open:
            wait([future for future, _ in tuple(self._futures.values())], POLL_S)

    # Called by the executor's main loop.

    def route_outcomes(self, outcomes: list[Outcome]) -> list[Outcome]:
        """Pass the outcomes of submitted functions to their futures, and return the other outcomes."""
        if self._futures:
            retries = [self._complete(outcome) for outcome in outcomes if outcome.seq < 0]
            outcomes = [outcome for outcome in outcomes if outcome.seq >= 0]
            self._intake.offer_again([task for task in retries if task is not None])
        return outcomes

    def route_done(self, seqs: list[int]) -> list[int]:
        """Given the tasks that returned `None`, complete the futures of submitted functions and return the rest."""
        if self._futures:
            self.route_outcomes([Outcome(seq, -seq, Status.DONE) for seq in seqs if seq < 0])
            seqs = [seq for seq in seqs if seq >= 0]
        return seqs

    def _complete(self, outcome: Outcome) -> Task | None:
        """Complete the outcome's future, or return its task if that must run again."""
        future, task = self._futures[outcome.seq]
        if self._intake.is_open and self._may_repeat(task):
            if outcome.status is Status.LOST:  # its worker exited for a reason unrelated to this task
                return task
            if outcome.fault is not None and is_shared(outcome.fault):
                # The task ran in a batch that failed as a whole, perhaps because of another task. With a higher
                # attempt number, it joins a smaller batch.
                retry = task._replace(attempt=task.attempt + 1)
                self._futures[outcome.seq] = future, retry
                return retry
        del self._futures[outcome.seq]
        future.conclude(outcome)
        return None

    def _may_repeat(self, task: Task) -> bool:
        """Return whether a task may run again after another task made its batch fail or its worker exit.

        Only a batch handler restricts this: it must be at-least-once.
        """
        declared = self._handlers.get(task.handler)
        if declared is None or declared.batch is None:
            return True
        return (declared.guarantee or self._guarantee) is Guarantee.AT_LEAST_ONCE
