"""Performs the I/O of the fast path, which runs the first attempt of an at-least-once task.

Normally, a node must claim a task in the *ledger*, the state that Raft replicates, before running it. The fast path
skips the claim. It runs the task, and only afterwards writes a *mark* to the ledger, which records the task's *key*
(integer ID) as finished.

The decisions are made by `FastPath`, a state machine that receives events and returns instructions. This module carries
out those instructions, by writing to Kafka and to the ledger, and reports the answers back as new events.

Only the *flow thread*, which dispatches a node's tasks, uses this module. That thread handles up to a hundred thousand
tasks per second, so the work is batched wherever possible.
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
from quorate.cluster.node.flow.history_buffer import HistoryBuffer
from quorate.cluster.values.formats.dead_record import encode_dead
from quorate.cluster.values.formats.envelope import decode_envelope, encode_key
from quorate.cluster.values.formats.history_block import RunState
from quorate.cluster.values.log.legacy_topics import lane_topic
from quorate.cluster.values.log.topics import dead_topic, results_topic
from quorate.consensus import ExecuteAnswer, KeyService
from quorate.executor import Task

ToStore = StoreResults | StoreDead


class FastPathTasks:
    """Connects a `FastPath` to Kafka and the ledger.

    The flow thread passes events to `handle`, and calls `turn` in each iteration of its loop. It also empties two lists
    that this class appends to:

    - `runs` has the tasks that the executor should run.
    - `settled` has the Kafka records that the fast path is done with: `Complete` if their offsets may be committed, and
      `GiveBack` if they must be dispatched again.

    `store` writes to Kafka, and retries until the write is acknowledged. `history_buffer` collects finished runs for
    the run history.
    """

    def __init__(
        self,
        prefix: str,
        ledger: KeyService,
        fast_path: FastPath,
        store: ReliableStore[ToStore],
        history_buffer: HistoryBuffer,
        settled: list[Complete | GiveBack],
        *,
        wake: Callable[[], None],
    ) -> None:
        self._prefix, self.store, self._settled = prefix, store, settled
        self._ledger_calls, self._history_buffer = LedgerCalls(ledger, wake), history_buffer
        self.overtaken = 0  # tasks that another node took over before their mark arrived
        self.fast_path = fast_path
        self.dead_lettered: Counter[str] = Counter()  # tasks that were dead-lettered without running, by handler
        self.runs: list[Task] = []
        self.counters = dict.fromkeys(("marked", "done", "dead", "cancelled", "expired"), 0)  # total, and by outcome

    @property
    def ledger_retries(self) -> int:
        return self._ledger_calls.repeats

    def wait_s(self, now: float, longest_s: float) -> float:
        """Return how long the flow thread may sleep before the next `turn`, at most `longest_s`."""
        return self._ledger_calls.wait_s(now, longest_s)

    def handle(self, event: Event) -> None:
        for instruction in self.fast_path.handle(event):
            self._execute(instruction)

    def _on_stored(self, request: ToStore, positions: Sequence[int]) -> None:
        """Continue after Kafka has acknowledged the records at `positions` of a write."""
        match request:
            case StoreDead(key=None, complete=complete):  # the record is not a task, so there is nothing to mark
                if complete is not None:
                    self._settled.append(complete)
            case StoreResults(keys=keys):
                self.handle(Stored(keys=[keys[position] for position in positions]))
            case StoreDead(key=int(key)):
                self.handle(Stored(keys=[key]))

    def turn(self, now: float, *, has_mark_waiters: bool) -> None:
        """Process Kafka's acknowledgments and the ledger's answers, and then send the pending marks.

        `has_mark_waiters` says whether anything may be waiting for the marks, such as a client that wants a result. If
        not, the marks of successful tasks are sent less often.
        """
        self._ledger_calls.has_mark_waiters = has_mark_waiters
        for request, positions in self.store.stored(now):
            self._on_stored(request, positions)
        self.store.send_again(now)
        for event in self._ledger_calls.events(now):
            # The fast path sends only marks to the ledger, so no other kind of answer can arrive.
            assert isinstance(event, MarkAnswered), "nothing else is asked here"
            keys = event.keys
            if ExecuteAnswer.OVERTAKEN in event.answers:  # another node has taken over some of these tasks
                pairs = list(zip(event.keys, event.answers, strict=True))
                overtaken = [key for key, answer in pairs if answer is ExecuteAnswer.OVERTAKEN]
                keys = [key for key, answer in pairs if answer is not ExecuteAnswer.OVERTAKEN]
                self.overtaken += len(overtaken)
                self.handle(Overtaken(keys=overtaken, outcome=event.outcome))
            if event.outcome in (RunState.CANCELLED, RunState.EXPIRED):
                # Add these tasks to the run history, which keeps only a sample of them.
                sampled_keys, record_values = self.fast_path.values(self._history_buffer.sample(keys))
                self._history_buffer.record_batch(sampled_keys, record_values, RunState(event.outcome))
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
                # Write to the dead-letter topic. A record that is not a task has no key or queue, and is kept as it is.
                raw_key = instruction.raw_key
                origin = ""
                if key is not None and queue is not None:
                    self._history_buffer.record(key, value, RunState.DEAD, error=instruction.reason)
                    self.dead_lettered[decode_envelope(value).handler] += 1
                    raw_key = encode_key(key)
                    # The dead-letter format has no field for the task's queue. The tenant goes into the value instead.
                    # The lane (cost class) and priority go into `origin`, as the name of the topic that earlier
                    # versions used for that lane and priority.
                    value = with_tenant(value, queue.tenant)
                    origin = lane_topic(self._prefix, queue.lane, queue.priority)
                dead = encode_dead(instruction.reason, value, topic=origin)
                self.store.store(instruction, dead_topic(self._prefix), [(raw_key, dead)])
