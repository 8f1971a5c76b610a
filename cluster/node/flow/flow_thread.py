"""The one thread that owns all tasks in flight: it feeds events to the cores and carries out their instructions (shell).

Everything reaches it through one queue, many at a time: records from the consumers, outcomes from the executor, partitions that are
lost. Acknowledgements from Kafka and answers from the ledger lie ready where they were asked for. Two cores share the tasks, and no key
is in both: undisturbed first runs of at-least-once tasks are in `FastPath`, all others in `TaskLife`; what turns out to be disturbed goes
over. What consumers may deliver is the executor's room less what is on its way there, lane by lane, so that a fast consumer can neither
fill this queue nor offer the executor more than it takes, and a full lane stalls no other.
"""

from __future__ import annotations

import logging
import random
import threading
import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence

from quorate.cluster.engine.life import events as claims
from quorate.cluster.engine.life.claimed_task import State
from quorate.cluster.engine.life.fast_path import FastPath
from quorate.cluster.engine.life.record_sorter import RecordSorter
from quorate.cluster.engine.life.retry_record import Retrying
from quorate.cluster.engine.life.task_life import TaskLife
from quorate.cluster.engine.life.terms import HandlerTerms
from quorate.cluster.engine.load.credits import Credits
from quorate.cluster.engine.members.handler_directory import HandlerDirectory
from quorate.cluster.engine.tables.cancels import CancelsTable
from quorate.cluster.engine.tables.operator_rules import OperatorRules
from quorate.cluster.kafka.lane_consumer import LaneConsumer
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.kafka.writing.reliable_store import ReliableStore
from quorate.cluster.node.flow.cancel_reporter import CancelReporter
from quorate.cluster.node.flow.claimed_tasks import ClaimedTasks
from quorate.cluster.node.flow.claimed_tasks import ToStore as ClaimedToStore
from quorate.cluster.node.flow.fast_path_tasks import FastPathTasks, ToStore
from quorate.cluster.node.flow.hand_over import HandOver
from quorate.cluster.node.flow.inbox import DoneKeys, FlowInbox, Item, Word
from quorate.cluster.node.flow.run_notes import RunNotes
from quorate.cluster.node.flow.tenant_gate import TenantGate
from quorate.cluster.values.envelope import Envelope, decode_envelope, encode_key
from quorate.cluster.values.records import RawRecords, RecordPlace
from quorate.cluster.values.topics import DUE, LANES, QUEUES, task_topic
from quorate.cluster.watched_thread import WatchedThread
from quorate.consensus import KeyService
from quorate.executor import Executor, ExecutorFull, ExecutorStopped, Guarantee, Lane, Outcome, Status, Task
from quorate.executor.time_zones import split_zones

log = logging.getLogger(__name__)

TICK_S, IDLE_TICK_S = 0.05, 0.25
DRAIN_LOOK_S = 0.02
OFFER_TASKS_MAX = 1000
# Of a lane: the executor learns what a cold handler costs, and wants fewer, while the next ones are claimed
CLAIMING_PLAIN_MAX = 200
DUE_AHEAD_MAX = 16  # of a lane: fetched though its queue here is full, as they go before it
HELD_BYTES_MAX = 256 << 20  # of records in flight; above, nothing is fetched
RANKS = {priority: rank for rank, priority in enumerate(QUEUES)}


class FlowThread:
    """`room(lane)`: what may be offered now. `rules()`: what operators say now. `lane_of(handler, kind)`: where the cluster routes it now.
    `guarantee`: the cluster's, for handlers that declare none. `node`: its name, for histories. `directory()`: what other nodes can run.

    `counters` is read by other threads; single numbers, so a torn view is impossible."""

    def __init__(
        self,
        prefix: str,
        keys: KeyService,
        executor: Executor,
        producer: TaskProducer,
        cancels: CancelsTable,
        inbox: FlowInbox,
        notes: RunNotes,
        *,
        failed: Callable[[BaseException], None],
        room: Callable[[Lane], int],
        rules: Callable[[], OperatorRules],
        lane_of: Callable[[str, str], Lane],
        guarantee: Guarantee,
        node: str,
        directory: Callable[[], HandlerDirectory],
    ) -> None:
        self._prefix, self._executor, self._room = prefix, executor, room
        self._inbox, self._directory = inbox, directory
        terms = HandlerTerms(executor.handlers, guarantee)
        fast_path, life = FastPath(), TaskLife()
        self._store: ReliableStore[ToStore] = ReliableStore(producer, inbox.wake)
        self._store_of_claimed: ReliableStore[ClaimedToStore] = ReliableStore(producer, inbox.wake)
        self._cancels = CancelReporter(cancels, keys, executor, fast_path, life, wake=inbox.wake)
        self._sorter = RecordSorter(
            prefix,
            terms=terms,
            claimed=life.keys,
            executed=keys.executed,
            unwanted=self._cancels.unwanted,
            rules=rules,
            lane_of=lane_of,
            room=room,
            handlers=executor.handlers,
            directory=directory,
        )
        self._tasks = FastPathTasks(
            prefix, keys, fast_path, self._store, notes, complete=self._complete, heard=inbox.wake
        )
        self.lose_ledger = life.lose_ledger
        self._claimed = ClaimedTasks(
            prefix,
            keys,
            executor,
            life,
            Retrying(prefix, handlers=executor.handlers, node=node, random=random.Random().random),
            self._store_of_claimed,
            notes,
            complete=self._complete,
            way_again=self._sorter.way_again,
            heard=inbox.wake,
        )
        self.tenants = TenantGate(rules, life.value, self._cancels.is_unwanted, inbox.wake)
        self._hand_over = HandOver(self._tasks, self._claimed, self._cancels, self._sorter, terms, notes)
        self._consumers: dict[str, LaneConsumer] = {}  # by topic
        self._complete_fired: Callable[[RecordPlace, Sequence[int]], None]
        self._not_taken: list[Task] = []  # by the executor, when it was full
        self._running = True
        self._is_fast_path_busy = False
        self._left: set[int] = set()  # not to be run any more: the next owner of their partitions reads them
        self._credits_lock = threading.Lock()
        self._credits = {lane: Credits(len(QUEUES)) for lane in LANES}
        self._delivered = 0
        self._thread = WatchedThread("flow", self._run, failed)

    def start(
        self, consumers: Sequence[LaneConsumer], complete_fired: Callable[[RecordPlace, Sequence[int]], None]
    ) -> None:
        """`complete_fired`: of delayed tasks that fired on this node."""
        self._complete_fired = complete_fired
        self._consumers = {consumer.topic: consumer for consumer in consumers}
        self._thread.start()

    def retried(self) -> Mapping[str, int]:
        """By handler."""
        return dict(self._claimed.failures.retried)

    def died(self) -> Mapping[str, int]:
        """By handler."""
        return Counter(dict(self._claimed.failures.dead)) + Counter(dict(self._tasks.buried))

    @property
    def counters(self) -> dict[str, int]:
        """`overtaken`: marks that came after others had claimed the key: possible double effects."""
        counters = {"delivered": self._delivered, **self._hand_over.counters, **self._tasks.counters}
        for name, count in self._claimed.counters.items():
            counters[name] = counters.get(name, 0) + count
        counters["parked"] += self._sorter.parked
        counters["moved"] = self._sorter.moved
        counters["passed_on"] = self._sorter.passed_on
        counters["overtaken"] += self._tasks.overtaken
        counters["stray_words"] = self._claimed.flow.stray_count
        counters["mark_retries"] = self._tasks.repeats + self._claimed.repeats
        counters["store_retries"] = self._store.retries + self._store_of_claimed.retries
        return counters

    def take(self, lane: str, priority: str, wanted: int, *, taken_over: bool) -> int:
        """How many records of this lane and priority may be delivered now, to the thread of their consumer; what it does not use is given
        back. `taken_over`: some may have to be claimed, as a former owner may have begun them."""
        held = self._consumers[task_topic(self._prefix, lane, DUE)].open_records if priority == DUE else None
        return self._take(lane, priority, wanted, held, taken_over=taken_over)

    def take_fired(self, lane: str, wanted: int, held: int) -> int:
        """How many of so many tasks that are due on this node may run here now. `held`: those that do already."""
        granted = self._take(lane, DUE, wanted, held, taken_over=True)
        self.give_back(lane, DUE, 0)  # the others wait for nothing here
        return granted

    def _take(self, lane: str, priority: str, wanted: int, held: int | None, *, taken_over: bool) -> int:
        held_bytes = self._tasks.flow.held_bytes + self._claimed.flow.held_bytes
        if not self._running or self._not_taken or held_bytes > HELD_BYTES_MAX or self._claimed.flow.is_isolating:
            return 0
        room = self._room(Lane(lane)) - self._claimed.claiming[lane]
        if taken_over:
            room = min(room, CLAIMING_PLAIN_MAX - self._claimed.claiming_plain[lane])
        if held is not None:
            room = max(room, DUE_AHEAD_MAX - held)
        with self._credits_lock:
            return self._credits[lane].take(RANKS[priority], wanted, room, time.monotonic())

    def give_back(self, lane: str, priority: str, count: int) -> None:
        with self._credits_lock:
            self._credits[lane].give_back(RANKS[priority], count)

    def deliver(self, records: RawRecords) -> None:
        self._inbox.deliver(records)

    def revoked(self, place: RecordPlace) -> None:
        self._inbox.revoked(place)

    def is_running(self, key: int) -> bool:
        return self._tasks.flow.is_running(key) or self._claimed.flow.state(key) is State.RUNNING

    def envelope(self, key: int) -> Envelope | None:
        """Of a task that is here and has not ended. Any thread."""
        plain, claimed = self._tasks.flow.record(key), self._claimed.flow.record(key)
        if plain is not None:
            return plain[2]
        return None if claimed is None else decode_envelope(claimed.value)

    def in_hand(self, count: int) -> list[int]:
        """Keys that run here or wait to, longest first, at most `count`."""
        return [*self._tasks.flow.running(), *self._claimed.flow.keys()][:count]

    def stop_running(self) -> None:
        """Call before the executor stops: from now on nothing is offered to it, what it returns is left alone."""
        self._running = False
        self._inbox.stop()

    def drain(self, timeout_s: float) -> bool:
        """Waits until all that has run is marked and completed; False at the deadline."""
        deadline = time.monotonic() + timeout_s
        while (open_tasks := self._open_count() > len(self._left)) and time.monotonic() < deadline:
            if not self._thread.is_alive():
                break
            time.sleep(DRAIN_LOOK_S)
        return not open_tasks

    def _open_count(self) -> int:
        return len(self._tasks.flow) + len(self._claimed.flow)

    def stop(self, timeout_s: float = 5.0) -> None:
        self._thread.stopping.set()
        self._inbox.wake()
        self._thread.stop(timeout_s)

    def _run(self) -> None:
        while not self._thread.stopping.is_set():
            self._step()

    def _step(self) -> None:
        now = time.monotonic()
        tick_s = TICK_S if self._open_count() or self._not_taken else IDLE_TICK_S
        wait_s = self._claimed.wait_s(now, self._tasks.wait_s(now, tick_s))
        items = self._inbox.take(wait_s)
        now = time.monotonic()
        if self._cancels.has_news():
            self._claimed.hear(claims.Unwanted(keys=self._cancels.unwanted()), now)
        arrived = dict.fromkeys(LANES, 0)
        for item in items:
            if isinstance(item, RawRecords):
                arrived[item.place.lane] += len(item.offsets)
            self._heed(item, now)
        for what, places in self._store.stored(now):
            self._tasks.stored(what, places)
        again, self._tasks.again = self._tasks.again, []
        for one in again:
            self._arrived(RawRecords(one.place, [encode_key(one.key)], [one.value], [one.offset], 0), now)
        for what_of_claimed, places in self._store_of_claimed.stored(now):
            self._claimed.stored(what_of_claimed, places, now)
        self._tasks.turn(now)
        self._report_fast_path(now)
        self._claimed.turn(now)
        self._offer(now)
        self._cancels.turn(now)
        with self._credits_lock:
            for lane, count in arrived.items():
                self._credits[lane].arrived(count)
        self._store.send_again(now)
        self._store_of_claimed.send_again(now)

    def _report_fast_path(self, now: float) -> None:
        if (is_busy := len(self._tasks.flow) > 0) != self._is_fast_path_busy:
            self._is_fast_path_busy = is_busy
            self._claimed.hear(claims.FastPathBusy(is_busy=is_busy), now)

    def _heed(self, item: Item, now: float) -> None:
        match item:
            case RawRecords():
                self._arrived(item, now)
            case DoneKeys(keys=keys, run_s=run_s):
                self.tenants.ended(keys)
                self._hand_over.done(keys, run_s, now)
            case list():
                self.tenants.ended(outcome.key for outcome in item if outcome.checked is None)
                self._hand_over.ended(item if self._directory().all_know_zones else _without_zones(item), now)
            case RecordPlace():
                self._hand_over.adopt(self._tasks.flow.running_of(item), now, is_revoked=True)
                self._claimed.hear(claims.Revoked(place=item), now)
            case Word.STOP:
                self._claimed.hear(claims.Stopping(), now)
            case Word.WAKE:
                pass

    def _arrived(self, records: RawRecords, now: float) -> None:
        self._delivered += len(records.offsets)
        for event in self._sorter.events(*records):
            if isinstance(event, claims.Arrived):
                self._report_fast_path(now)
                self._hand_over.arrived(event, now)
            else:
                self._tasks.hear(event)

    def _complete(self, place: RecordPlace, offsets: Sequence[int]) -> None:
        if place.is_near:
            self._complete_fired(place, offsets)
        else:
            self._consumers[place.topic].complete(place, offsets)

    def _offer(self, now: float) -> None:
        was_full = bool(self._not_taken)
        runs, aside, again = self.tenants.sort(self._tasks.runs + self._claimed.runs, self._claimed.session, now)
        runs = self._not_taken + runs if self._running else self._not_taken + runs + self.tenants.empty()
        self._not_taken, self._tasks.runs, self._claimed.runs = [], [], []
        if aside:
            self._claimed.put_aside(aside, now)
        runs, unwanted = self._cancels.sort(runs)
        if again or unwanted:
            self.tenants.ended([task.key for task in unwanted])
            self._hand_over.ended([Outcome(task.seq, task.key, Status.RETURNED) for task in again + unwanted], now)
        if not runs:
            return
        while runs and self._running:
            try:
                self._executor.offer(runs[:OFFER_TASKS_MAX])  # it takes all or none
                del runs[:OFFER_TASKS_MAX]
            except ExecutorFull as error:  # credit keeps below its bound, tasks that run again come on top
                if not was_full:
                    log.warning("executor_full", extra={"tasks": len(runs), "error": str(error)})
                self._not_taken = runs
                return
            except ExecutorStopped:
                if self._running:
                    raise  # it broke: the node must end aloud
        if not runs:
            return
        held = self._claimed.flow.keys()
        self._claimed.returned([task for task in runs if task.key in held], now)
        self._left.update(task.key for task in runs if task.key not in held)


def _without_zones(outcomes: list[Outcome]) -> list[Outcome]:
    """A node of 0.2 would pass the zones of a stored result on to clients that cannot decode them."""
    return [one._replace(result=split_zones(one.result)[0]) if one.result else one for one in outcomes]
