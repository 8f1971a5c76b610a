"""Undisturbed first runs at the node: instructions of `FastPath` carried out, marks and acknowledgements brought back to it (shell).

One thread owns it, the flow thread. It is the short way, at a hundred thousand tasks a second: nothing here is done for a single task that
can be done for a batch.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence

from quorate.cluster.engine.life.events import Executed
from quorate.cluster.engine.life.fast_path import FastPath
from quorate.cluster.engine.life.fast_path_events import (
    Complete,
    DeliverAgain,
    Event,
    Instruction,
    Mark,
    Marked,
    Overtaken,
    Run,
    StoreCopy,
    Stored,
    StoreDead,
    StoreResults,
)
from quorate.cluster.engine.life.instructions import ExecuteUnclaimed
from quorate.cluster.engine.life.ledger_calls import LedgerCalls
from quorate.cluster.kafka.writing.reliable_store import ReliableStore
from quorate.cluster.node.flow.run_notes import RunNotes
from quorate.cluster.values.dead_record import encode_dead
from quorate.cluster.values.envelope import decode_envelope, encode_key
from quorate.cluster.values.history_block import RunState
from quorate.cluster.values.records import RecordPlace
from quorate.cluster.values.topics import dead_topic, results_topic
from quorate.consensus import ExecuteAnswer, KeyService
from quorate.executor import Task

ToStore = StoreResults | StoreDead | StoreCopy


class FastPathTasks:
    """`complete(place, offsets)`: to the consumer. `runs`: what is to be offered to the executor. `again`: records
    that are to be judged once more."""

    def __init__(
        self,
        prefix: str,
        keys: KeyService,
        flow: FastPath,
        store: ReliableStore[ToStore],
        notes: RunNotes,
        *,
        complete: Callable[[RecordPlace, Sequence[int]], None],
        heard: Callable[[], None],
    ) -> None:
        self._prefix, self._store, self._complete = prefix, store, complete
        self._calls, self._notes = LedgerCalls(keys, heard), notes
        self.overtaken = 0
        self.flow = flow
        self.buried: Counter[str] = Counter()  # by handler: could never run
        self.runs: list[Task] = []
        self.again: list[DeliverAgain] = []
        self.counters = dict.fromkeys(("marked", "done", "dead", "cancelled", "expired"), 0)

    @property
    def repeats(self) -> int:
        return self._calls.repeats

    def wait_s(self, now: float, longest_s: float) -> float:
        return self._calls.wait_s(now, longest_s)

    def hear(self, event: Event) -> None:
        for instruction in self.flow.handle(event):
            self._carry_out(instruction)

    def stored(self, what: ToStore, places: Sequence[int]) -> None:
        match what:
            case StoreDead(key=None, complete=complete):
                if complete is not None:
                    self._complete(complete.place, complete.offsets)
            case StoreResults(keys=keys):
                self.hear(Stored(keys=[keys[place] for place in places]))
            case StoreDead(key=int(key)) | StoreCopy(key=key):
                self.hear(Stored(keys=[key]))

    def turn(self, now: float) -> None:
        """What was marked, and what is to be."""
        for event in self._calls.events(now):
            assert isinstance(event, Executed), "nothing else is asked here"
            keys = event.keys
            if ExecuteAnswer.OVERTAKEN in event.answers:
                pairs = list(zip(event.keys, event.answers, strict=True))
                again = [key for key, answer in pairs if answer is ExecuteAnswer.OVERTAKEN]
                keys = [key for key, answer in pairs if answer is not ExecuteAnswer.OVERTAKEN]
                self.overtaken += len(again)
                self.hear(Overtaken(keys=again, outcome=event.outcome))
            if event.outcome in (RunState.CANCELLED, RunState.EXPIRED):
                self._notes.ended(*self.flow.values(self._notes.chosen(keys)), RunState(event.outcome))
            self.counters["marked"] += len(keys)
            self.counters[event.outcome] += len(keys)
            self.hear(Marked(keys=keys))
        self._calls.send(now)

    def _carry_out(self, instruction: Instruction) -> None:
        match instruction:
            case Run():
                self.runs += instruction.tasks
            case Mark():
                self._calls.add(ExecuteUnclaimed(keys=instruction.keys, outcome=instruction.outcome))
            case DeliverAgain():
                self.again.append(instruction)
            case Complete():
                self._complete(instruction.place, instruction.offsets)
            case StoreResults(keys=keys, results=results):
                records = list(zip(map(encode_key, keys), results, strict=True))
                self._store.store(instruction, results_topic(self._prefix), records)
            case StoreDead(key=key, value=value):
                raw_key = instruction.raw_key if key is None else encode_key(key)
                if key is not None:
                    self._notes.note(key, value, RunState.DEAD, error=instruction.reason)
                dead = encode_dead(instruction.reason, value, topic=instruction.topic)
                self._store.store(instruction, dead_topic(self._prefix), [(raw_key, dead)])
                if key is not None:
                    self.buried[decode_envelope(value).handler] += 1
            case StoreCopy(key=key, topic=topic, value=value):
                record = encode_key(key), value
                self._store.store(instruction, topic, [record], partition=instruction.partition)
