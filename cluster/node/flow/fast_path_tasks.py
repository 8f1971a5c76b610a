"""Carries out the instructions of `FastPath`, and feeds marks and Kafka's acknowledgments back to it.

The fast path runs the first attempt of an at-least-once task, which needs no claim. The flow thread owns this object.
It handles up to a hundred thousand tasks per second, so it works in batches wherever it can.

The flow thread is the one thread that owns a node's queues and its tasks in flight. `KeyService` is this node's access
to the ledger, the state that Raft replicates. A *claim* there is the exclusive right to run a task, and a *mark*
records the task as executed. A mark is *overtaken* if another node has taken over the task in the meantime.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence

from quorate.cluster.engine.life.events import MarkAnswered
from quorate.cluster.engine.life.fast_path import FastPath
from quorate.cluster.engine.life.fast_path_events import (
    Complete,
    Event,
    GiveBack,
    Instruction,
    Mark,
    Marked,
    Overtaken,
    Run,
    Stored,
    StoreDead,
    StoreResults,
)
from quorate.cluster.engine.life.instructions import MarkUnclaimed
from quorate.cluster.engine.life.ledger_calls import LedgerCalls
from quorate.cluster.engine.life.retry_record import with_tenant
from quorate.cluster.kafka.writing.reliable_store import ReliableStore
from quorate.cluster.node.flow.run_notes import RunNotes
from quorate.cluster.values.formats.dead_record import encode_dead
from quorate.cluster.values.formats.envelope import decode_envelope, encode_key
from quorate.cluster.values.formats.history_block import RunState
from quorate.cluster.values.log.legacy_topics import lane_topic
from quorate.cluster.values.log.topics import dead_topic, results_topic
from quorate.consensus import ExecuteAnswer, KeyService
from quorate.executor import Task

ToStore = StoreResults | StoreDead


class FastPathTasks:
    """Appends the tasks to offer to the executor to `runs`, and completed or returned records to `settled`."""

    def __init__(
        self,
        prefix: str,
        keys: KeyService,
        fast_path: FastPath,
        store: ReliableStore[ToStore],
        notes: RunNotes,
        settled: list[Complete | GiveBack],
        *,
        wake: Callable[[], None],
    ) -> None:
        self._prefix, self.store, self._settled = prefix, store, settled
        self._ledger_calls, self._notes = LedgerCalls(keys, wake), notes
        self.overtaken = 0
        self.fast_path = fast_path
        self.dead_lettered: Counter[str] = Counter()  # tasks that were dead-lettered without running, by handler
        self.runs: list[Task] = []
        self.counters = dict.fromkeys(("marked", "done", "dead", "cancelled", "expired"), 0)

    @property
    def ledger_retries(self) -> int:
        return self._ledger_calls.repeats

    def wait_s(self, now: float, longest_s: float) -> float:
        """Return how long the flow thread may sleep before the next `turn`, at most `longest_s`."""
        return self._ledger_calls.wait_s(now, longest_s)

    def handle(self, event: Event) -> None:
        for instruction in self.fast_path.handle(event):
            self._execute(instruction)

    def _stored(self, request: ToStore, positions: Sequence[int]) -> None:
        """Continue after Kafka has acknowledged the records at `positions` of a write."""
        match request:
            case StoreDead(key=None, complete=complete):  # the record is not a task, so there is nothing to mark
                if complete is not None:
                    self._settled.append(complete)
            case StoreResults(keys=keys):
                self.handle(Stored(keys=[keys[position] for position in positions]))
            case StoreDead(key=int(key)):
                self.handle(Stored(keys=[key]))

    def turn(self, now: float, *, is_awaited: bool) -> None:
        """Process what was stored and marked, and send new marks. Unless `is_awaited`, they are sent less often."""
        self._ledger_calls.is_awaited = is_awaited
        for request, positions in self.store.stored(now):
            self._stored(request, positions)
        self.store.send_again(now)
        for event in self._ledger_calls.events(now):
            assert isinstance(event, MarkAnswered), "nothing else is asked here"
            keys = event.keys
            if ExecuteAnswer.OVERTAKEN in event.answers:
                pairs = list(zip(event.keys, event.answers, strict=True))
                overtaken = [key for key, answer in pairs if answer is ExecuteAnswer.OVERTAKEN]
                keys = [key for key, answer in pairs if answer is not ExecuteAnswer.OVERTAKEN]
                self.overtaken += len(overtaken)
                self.handle(Overtaken(keys=overtaken, outcome=event.outcome))
            if event.outcome in (RunState.CANCELLED, RunState.EXPIRED):
                self._notes.ended(*self.fast_path.values(self._notes.chosen(keys)), RunState(event.outcome))
            self.counters["marked"] += len(keys)
            self.counters[event.outcome] += len(keys)
            self.handle(Marked(keys=keys))
        self._ledger_calls.send(now)

    def _execute(self, instruction: Instruction) -> None:
        match instruction:
            case Run():
                self.runs += instruction.tasks
            case Mark():
                self._ledger_calls.add(MarkUnclaimed(keys=instruction.keys, outcome=instruction.outcome))
            case Complete() | GiveBack():
                self._settled.append(instruction)
            case StoreResults(keys=keys, results=results):
                records = list(zip(map(encode_key, keys), results, strict=True))
                self.store.store(instruction, results_topic(self._prefix), records)
            case StoreDead(key=key, value=value, queue=queue):
                raw_key, topic = instruction.raw_key, ""
                if key is not None and queue is not None:
                    self._notes.note(key, value, RunState.DEAD, error=instruction.reason)
                    self.dead_lettered[decode_envelope(value).handler] += 1
                    raw_key, value = encode_key(key), with_tenant(value, queue.tenant)
                    topic = lane_topic(self._prefix, queue.lane, queue.priority)
                dead = encode_dead(instruction.reason, value, topic=topic)
                self.store.store(instruction, dead_topic(self._prefix), [(raw_key, dead)])
