"""Drives the node's task state machine, `TaskLife`, for one task record of an in-memory test cluster.

`TaskLife` does no I/O: it takes events and returns instructions. It makes every decision about the task, such as when
to run it, retry it or move it to the dead-letter queue. This module only carries out the instructions, immediately:

- Ledger instructions go to a real ledger.
- Store instructions, which a node would write to Kafka, go to a callback.
- A run of the handler, or of a check, is left in `pending` for the caller, who reports its end to `finish`.

The state machine's timers (the wait before a check, and the pauses between inconclusive checks) run on a private clock
that jumps ahead, so a test never waits for them.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Container
from typing import assert_never

from quorate.cluster.node.lifecycle import events, instructions
from quorate.cluster.node.lifecycle.live_task import Ending, Record, RunEnd
from quorate.cluster.node.lifecycle.task_life import TaskLife
from quorate.consensus import SingleLedger, operations
from quorate.executor import Answer, Task

StoreInstruction = instructions.StoreResults | instructions.StoreRetry | instructions.StoreDead | instructions.Doubt


class Delivery:
    """One record, from its arrival until the state machine has finished with it.

    `store` stores what a node would store in Kafka. `cancelling` holds the keys (IDs) of tasks being cancelled.
    `pending` is the run or check that the state machine is waiting for, if any, and `is_check` says which.
    """

    def __init__(
        self,
        record: Record,
        ledger: SingleLedger,
        store: Callable[[StoreInstruction, Record], None],
        cancelling: Container[int],
    ) -> None:
        self.record = record
        self._ledger = ledger
        self._store = store
        self._life = TaskLife()
        self._now = 0.0
        self.pending: Task | None = None
        self.is_check = False
        self.handle(events.SessionOpened(session=ledger.session))
        self.handle(events.CancelsChanged(keys=cancelling))
        self.handle(events.RecordsArrived(records=[record]))

    def finish(self, event: events.RunsSucceeded | events.RunsEnded | events.CheckAnswered) -> None:
        """Report the end of the pending run or check."""
        self.pending = None
        self.handle(event)

    def abort(self) -> None:
        """Report that the pending run or check was cut off, as when its worker is lost."""
        key = self.record.task.key
        self.handle(events.Stopping())
        if self.is_check:
            self.finish(events.CheckAnswered(key=key, answer=Answer.UNKNOWN))
        else:
            self.finish(events.RunsEnded(endings=[RunEnd(key, Ending.LOST)]))

    def handle(self, event: events.Event) -> None:
        """Pass an event to the state machine, and continue until it waits for a run or has finished."""
        queue = deque([event])
        while queue:
            answers = map(self._carry_out, self._life.handle(queue.popleft(), self._now))
            queue.extend(answer for answer in answers if answer is not None)
            # If the state machine waits only for a timer, jump to it.
            if not queue and self.pending is None and (due := self._life.next_due()) is not None:
                self._now = due
                queue.append(events.Tick())

    def _carry_out(self, instruction: instructions.Instruction) -> events.Event | None:
        """Carry out an instruction, and return the event that answers it, if there is one yet."""
        perform, keys = self._ledger.perform, [self.record.task.key]
        match instruction:
            case instructions.Claim(pairs=pairs):
                return events.ClaimAnswered(keys=keys, answers=perform(operations.claim(pairs)))
            case instructions.Release(pairs=pairs):
                return events.ReleaseAnswered(keys=keys, owns=perform(operations.release(pairs)))
            case instructions.Fail(pairs=pairs):
                return events.FailAnswered(keys=keys, owns=perform(operations.fail(pairs)))
            case instructions.MarkClaimed(pairs=pairs, outcome=outcome):
                return events.MarkAnswered(keys=keys, answers=perform(operations.execute(pairs, outcome)))
            case instructions.MarkUnclaimed(outcome=outcome):
                return events.MarkAnswered(keys=keys, answers=perform(operations.execute(keys, outcome)))
            case instructions.Doubt(why=why):  # it is unknown whether the task took effect
                self._store(instruction, self.record)
                return events.DoubtAnswered(keys=keys, doubted=set(perform(operations.doubt(keys, why))))
            case instructions.StoreResults() | instructions.StoreRetry() | instructions.StoreDead():
                self._store(instruction, self.record)
                return events.WriteAcked(keys=keys)
            case instructions.Run(tasks=tasks) | instructions.Check(tasks=tasks):
                [self.pending] = tasks  # there is only one record, and so exactly one task
                self.is_check = isinstance(instruction, instructions.Check)
            case instructions.Complete() | instructions.GiveBack():
                pass  # there are no offsets, and an unfinished record stays queued
            case (
                instructions.Stop() | instructions.Clear() | instructions.AwaitPermits() | instructions.ReturnPermits()
            ):
                raise AssertionError(f"{instruction}: in memory, the session never ends")
            case instructions.Acknowledge():
                raise AssertionError(f"{instruction}: in memory, there are no workers")
            case _:
                assert_never(instruction)
        return None
