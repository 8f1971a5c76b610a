"""Decides from measured run times where and how each handler's tasks are run.

Short tasks should not wait behind long ones, and I/O-bound tasks can share a process while CPU-bound ones cannot. So
the scheduler reports run times to `Labels`, which gives the tasks a *label*: CPU-bound or I/O-bound (the `Resource`),
and short or long. The boundary between short and long, the *cutoff*, adapts to the workload.

From the label and the handler's declaration, `Labels` answers three questions:

- `lane`: in which of four queues do the tasks wait? There is one for each possible label.
- `form`: which type of worker process (runner) takes them? It runs one task at a time, or many in threads or in an
  event loop.
- `batch_tasks`: how many tasks are sent to a runner in one message?

Each handler and kind has a row in a table, with its measurements and a classifier (`classifier.py`). When there is no
room for another row, a new kind shares the row of the handler's tasks that have no kind.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from quorate.executor.handlers.batch import Batch
from quorate.executor.handlers.declaration import Handler
from quorate.executor.handlers.source import Kind
from quorate.executor.scheduling.decision_log import DecisionLog
from quorate.executor.scheduling.labels.cutoff import CUTOFF_FIRST_S, CUTOFFS_S, Load, next_cutoff
from quorate.executor.scheduling.labels.label_rows import Assignment, HandlerKind, LabelRow, LabelRows
from quorate.executor.scheduling.labels.loop_blocking import Placement
from quorate.executor.scheduling.labels.statistics import Statistics
from quorate.executor.values.stats import HandlerStatistics
from quorate.executor.values.task import Form, Label, Lane, Reason, Resource, Sample

PEERS_MAX = 10_000  # labels received from other nodes
REASONS_KEPT = 200

TICK_S = 1.0
CUTOFF_TICK_S = 30.0
RATE_WEIGHT = 0.5  # weight of the latest `CUTOFF_TICK_S` in the moving average of runs per second
LOAD_SAMPLES = 20  # a handler with fewer samples does not influence the cutoff
SLOTS_FIRST = {Resource.CPU: 3, Resource.IO: 32}  # the number of worker slots to assume until `resize` is called

# A failed run costs about this much more than its measured time: for its traceback, and for storing and claiming its
# retry. If admission ignored that, other tasks would wait behind a thousand runs that fail immediately.
FAILURE_S = 0.0005
FAILURE_WINDOW_RUNS = 32
BATCH_S = 0.002  # target run time of the tasks that are sent to a runner in one message
BATCH_TASKS_MAX = 256
WARN_SAMPLES = 100  # needed before measurements can contradict a declared lane


class Labels:
    """The labels of all handlers. `handlers` is the executor's live mapping of declarations.

    One thread modifies this object. Any thread may call `labels`, `reasons` and `statistics`.
    """

    def __init__(self, handlers: Mapping[str, Handler]) -> None:
        self._handlers = handlers
        self._rows = LabelRows()
        self._peers: dict[HandlerKind, Label] = {}
        self._cutoffs = dict.fromkeys(Resource, CUTOFF_FIRST_S)
        self._slots = dict(SLOTS_FIRST)
        self._log = DecisionLog(REASONS_KEPT)
        self._ticked_s: float | None = None
        self._cutoff_ticked_s: float | None = None

    # Queries.

    def lane(self, handler: str, kind: str) -> Lane:
        """Return the lane for these tasks, from the first of the following that exists.

        1. The lane that the handler declares.
        2. The local label, once it is based on enough runs (*settled*).
        3. A label from another node (`set_peer_labels`).
        4. The local label, before it is settled.
        5. The default: io-short for coroutines, and otherwise cpu-short, where a task has a process to itself and can
           therefore be measured exactly.
        """
        declared = self._handlers.get(handler)
        if declared is not None and declared.lane is not None:
            return declared.lane
        return self._learned_lane(handler, kind, is_async=declared is not None and declared.is_async)

    def form(self, handler: str, kind: str, *, alone: bool = False) -> Form:
        """Return the type of runner for these tasks. With `alone`, each task needs a process to itself.

        Unless the declaration or the source of the handler decides, CPU-bound tasks run one per process. I/O-bound
        coroutines run in event loops (see `loop_blocking.py`). Other I/O-bound tasks run in threads if the handler
        allows that, and otherwise in `IO_PROCESS`, a larger pool of processes that run one task each.
        """
        declared = self._handlers.get(handler)
        if declared is not None and declared.source.is_remote:
            return Form.THREADS
        if declared is None or declared.isolate or declared.batch is not None:
            return Form.PROCESS
        is_io_bound = self.lane(handler, kind).resource is Resource.IO
        if alone:  # one JVM per blocked task would be too expensive
            return Form.IO_PROCESS if is_io_bound and declared.source.kind is not Kind.JAVA else Form.PROCESS
        if declared.source.form is not None:
            return declared.source.form
        if not is_io_bound:
            return Form.PROCESS
        if not declared.is_async:
            return Form.THREADS if declared.threads else Form.IO_PROCESS
        return Form.IO_PROCESS if self._placement(handler, kind) is Placement.PROCESSES else Form.LOOP

    def is_separate(self, handler: str, kind: str) -> bool:
        """Return whether these tasks must be kept out of the shared event loop, because they block it."""
        return self._placement(handler, kind) is not Placement.SHARED_LOOP

    def note(self, handler: str, kind: str) -> str:
        """Return why these coroutines do not run in an event loop and how to override that, or "" if they do."""
        row = self._rows.find(handler, kind)
        if row is None or self._placement(handler, kind) is not Placement.PROCESSES:
            return ""
        return (
            f"each task of the handler takes a process, because {row.classifier.blocking.why}: move blocking calls "
            'to `asyncio.to_thread`, or declare `lane="io-long"` to keep it in event loops'
        )

    def _placement(self, handler: str, kind: str) -> Placement:
        """Return where measurements have placed a coroutine, as far as its declaration leaves a choice."""
        row, declared = self._rows.find(handler, kind), self._handlers.get(handler)
        if row is None or declared is None or not declared.is_async:
            return Placement.SHARED_LOOP
        if declared.has_own_workers or declared.source.form is not None or declared.source.is_remote:
            return Placement.SHARED_LOOP
        placement = row.classifier.blocking.placement
        return placement if declared.lane is None else min(placement, Placement.SEPARATE_LOOPS)

    def _assignment(self, handler: str, kind: str) -> Assignment:
        return self.lane(handler, kind), self.form(handler, kind), self.is_separate(handler, kind)

    def batching(self, handler: str) -> Batch | None:
        """Return the handler's `batch` option, if any.

        A batch handler is measured per call.
        """
        declared = self._handlers.get(handler)
        return None if declared is None else declared.batch

    def is_unknown(self, handler: str, kind: str) -> bool:
        """Return whether there is neither a settled local label nor a label from another node."""
        row = self._rows.find(handler, kind)
        return (row is None or not row.classifier.is_settled) and (handler, kind) not in self._peers

    def queue_kind(self, handler: str, kind: str) -> str:
        """Return the kind under which to queue these tasks.

        Kinds that share a row also share the queue of the kind "", so that the number of queues is limited too.
        """
        return "" if self._rows.is_shared(handler, kind) else kind

    def mean_s(self, handler: str, kind: str, *, failure_s: float = FAILURE_S) -> float | None:
        """Return a task's expected run time in seconds, with the cost of its failure, or `None` if it is unknown.

        For a batch handler, this is the time of one call divided by the declared batch size.
        """
        row = self._rows.find(handler, kind)
        if row is not None and row.estimate_s is not None:
            run_s = row.estimate_s + row.failure_share * failure_s
        elif (peer := self._peers.get((handler, kind))) is not None:
            run_s = peer.mean_s
        else:
            return None
        batch = self.batching(handler)
        return run_s if batch is None else run_s / batch.size

    def batch_tasks(self, handler: str, kind: str) -> int:
        """Return how many tasks to send to a runner together: about 2 ms of work, and from 1 to 256 tasks.

        The runner still makes one call per task. Tasks are sent singly if they are long or unknown, or if one recently
        ran for much too long (see `overran`).
        """
        row = self._rows.find(handler, kind)
        if row is not None and row.classifier.overran_recently:
            return 1
        mean_s = self.mean_s(handler, kind, failure_s=0.0)  # smaller messages would only make failures dearer
        if mean_s is None or self.is_unknown(handler, kind) or self.lane(handler, kind).is_long:
            return 1
        declared = self._handlers.get(handler)
        if declared is not None and declared.batch is not None:
            return 1  # a batch handler's queue chooses the size of each call itself
        # The process is replaced after `recycle_after` tasks. Two messages can be in flight when that is due, so each
        # may hold at most half as many.
        recycle_after = None if declared is None else declared.recycle_after
        tasks_max = BATCH_TASKS_MAX if recycle_after is None else min(BATCH_TASKS_MAX, recycle_after // 2)
        return max(1, min(tasks_max, int(BATCH_S / max(mean_s, 1e-6))))

    def cutoff_s(self, resource: Resource) -> float:
        """Return the cutoff: the highest p95 run time that counts as short."""
        return self._cutoffs[resource]

    # Events. Each returns the labels whose lane or pool has changed. If a returned label has no kind, the change also
    # applies to the kinds that share the handler's row.

    def observe(
        self, handler: str, kind: str, samples: Sequence[Sample], count: int, now: float, *, unsuccessful: int = 0
    ) -> list[Label]:
        """Record `count` finished runs, of which `samples` were measured and `unsuccessful` did not succeed."""
        row = self._rows.own(handler, kind) or self._new_or_shared_row(handler, kind, now)
        row.observed_s = now
        row.failure_share += (unsuccessful - count * row.failure_share) / max(count, FAILURE_WINDOW_RUNS)
        classifier = row.classifier
        runs = count if self.batching(handler) is None else len(samples)  # every call is measured once
        changed = classifier.observe(samples, runs, now, self._cutoffs[classifier.resource])
        if samples:
            row.estimate_s = classifier.statistics.estimate_s
        return self._changes([self._rows.key(handler, kind)], now) if changed else []

    def overran(self, handler: str, kind: str, running_s: float, now: float) -> list[Label]:
        """Record that an unfinished run has exceeded twice the cutoff. Call this at most once per run."""
        row = self._rows.own(handler, kind) or self._new_or_shared_row(handler, kind, now)
        row.observed_s = now
        classifier = row.classifier
        changed = classifier.overran(running_s, now, self._cutoffs[classifier.resource])
        row.estimate_s = classifier.statistics.estimate_s
        return self._changes([self._rows.key(handler, kind)], now) if changed else []

    def watched(self, handler: str, kind: str, busy_cores: float, now: float) -> list[Label]:
        """Record how many cores an unfinished run has just needed."""
        row = self._rows.own(handler, kind) or self._new_or_shared_row(handler, kind, now)
        row.classifier.watched(busy_cores)
        return self._changes([self._rows.key(handler, kind)], now)

    def blocked_loop(self, handler: str, kind: str, now: float, *, is_separate: bool) -> list[Label]:
        """Record that an unfinished run has blocked an event loop for seconds. `is_separate` describes that loop."""
        row = self._rows.own(handler, kind) or self._new_or_shared_row(handler, kind, now)
        row.classifier.blocked_loop(Placement.PROCESSES if is_separate else Placement.SEPARATE_LOOPS)
        return self._changes([self._rows.key(handler, kind)], now)

    def tick(self, now: float) -> list[Label]:
        """Apply time-based rules every second and adjust the cutoffs every 30 s. Extra calls have no effect."""
        if self._ticked_s is None or self._cutoff_ticked_s is None:
            self._ticked_s = self._cutoff_ticked_s = now
        if now - self._ticked_s < TICK_S:
            return []
        self._ticked_s = now
        for key, row in self._rows.items():
            row.classifier.tick(now, self._cutoffs[row.classifier.resource])
            if not row.is_warned and row.classifier.statistics.samples >= WARN_SAMPLES:
                self._warn_if_lane_differs(key, row, now)
        elapsed_s = now - self._cutoff_ticked_s
        if elapsed_s >= CUTOFF_TICK_S:
            self._cutoff_ticked_s = now
            self._update_rates(elapsed_s)
            for resource in Resource:
                self._move_cutoff(resource, now)
        return self._changes(self._rows.keys(), now)

    def set_peer_labels(self, rows: Sequence[Label]) -> list[Label]:
        """Replace all labels from other nodes with the given ones."""
        peers = {(label.handler, label.kind): label for label in rows[:PEERS_MAX]}
        touched = self._peers.keys() | peers.keys()
        before = {key: self._assignment(*key) for key in touched}
        self._peers = peers
        changes = []
        for handler, kind in sorted(touched):
            assignment = self._assignment(handler, kind)
            row = self._rows.find(handler, kind)
            if row is not None:
                row.reported = assignment  # so that `_changes` does not report the same change again
            if assignment != before[handler, kind]:
                changes.append(self._label(handler, kind))
        return changes

    def resize(self, resource: Resource, slots: int) -> None:
        """Set how many tasks of a resource can run concurrently. The choice of its cutoff depends on this."""
        self._slots[resource] = max(2, slots)

    # Views.

    def labels(self) -> list[Label]:
        """Return the labels of all handlers and kinds that were measured locally."""
        return [self._label(*key) for key, row in self._rows.items() if row.estimate_s is not None]

    def reasons(self) -> Sequence[Reason]:
        """Return the recent decisions, oldest first."""
        return self._log.reasons()

    def statistics(self) -> dict[str, HandlerStatistics]:
        """Return the statistics of each handler, combined over its kinds."""
        parts: dict[str, list[Statistics]] = {}
        for (handler, _), row in self._rows.items():
            parts.setdefault(handler, []).append(row.classifier.statistics)
        return {handler: _combine(kinds) for handler, kinds in parts.items()}

    def _new_or_shared_row(self, handler: str, kind: str, now: float) -> LabelRow:
        """Return a row for a kind that has none of its own: a new row if there is room, or else the shared one."""
        declared = self._handlers.get(handler) or Handler(name=handler)
        reported = self._assignment(handler, kind)
        return self._rows.get_or_create(handler, kind, declared=declared, reported=reported, now=now)

    # Labels.

    def _learned_lane(self, handler: str, kind: str, *, is_async: bool) -> Lane:
        """Return the lane that local measurements and other nodes' labels suggest, ignoring a declared lane."""
        row = self._rows.find(handler, kind)
        peer = self._peers.get((handler, kind))
        resource = Resource.IO if is_async else Resource.CPU
        is_long = False
        if peer is not None:
            # A CPU lane would take a coroutine out of the event loops, which only this node's measurements may do.
            resource, is_long = resource if is_async else peer.lane.resource, peer.lane.is_long
        if row is not None:
            classifier = row.classifier
            if classifier.is_resource_settled or peer is None:
                resource = classifier.resource
            if classifier.is_settled or peer is None:
                is_long = classifier.is_long
        if resource is Resource.CPU:
            return Lane.CPU_LONG if is_long else Lane.CPU_SHORT
        return Lane.IO_LONG if is_long else Lane.IO_SHORT

    def _label(self, handler: str, kind: str) -> Label:
        """Describe the current lane, with the local measurements or else those of another node."""
        lane = self.lane(handler, kind)
        row = self._rows.find(handler, kind)
        peer = self._peers.get((handler, kind))
        if row is None or (row.classifier.statistics.is_empty and peer is not None):
            if peer is not None:
                return replace(peer, lane=lane, why=f"learned from the cluster: {peer.why}", samples=0)
            why = "nothing measured yet"
            return Label(handler=handler, kind=kind, lane=lane, why=why, mean_s=0.0, p95_s=0.0, cpu_s=0.0, samples=0)
        statistics = row.classifier.statistics
        declared = self._handlers.get(handler)
        is_declared = declared is not None and declared.lane is not None
        return Label(
            handler=handler,
            kind=kind,
            lane=lane,
            why="declared" if is_declared else row.classifier.why,
            mean_s=row.estimate_s or 0.0,
            p95_s=statistics.quantile_s(0.95),
            cpu_s=statistics.cpu_s,
            samples=round(statistics.weight),
        )

    def _changes(self, keys: Sequence[HandlerKind], now: float) -> list[Label]:
        """Log and return the labels among `keys` whose lane or pool differs from the one last reported."""
        changes = []
        for handler, kind in keys:
            row = self._rows.find(handler, kind)
            assignment = self._assignment(handler, kind)
            if row is None or assignment == row.reported:
                continue
            row.reported = assignment
            changes.append(self._label(handler, kind))
            lane, form, _ = assignment
            self._log.note(now, _subject(handler, kind), f"assign to {lane}, {form}", row.classifier.why)
        return changes

    def _warn_if_lane_differs(self, key: HandlerKind, row: LabelRow, now: float) -> None:
        """Record a note if the measurements contradict a declared lane. The declaration still applies."""
        handler, _ = key
        declared = self._handlers.get(handler)
        if declared is None or declared.lane is None:
            return
        learned = self._learned_lane(*key, is_async=declared.is_async)
        if learned is not declared.lane:
            row.is_warned = True
            why = f"measurements suggest {learned}: {row.classifier.why}"
            self._log.note(now, _subject(*key), f"keep the declared lane {declared.lane}", why)

    # Adjusting the cutoffs.

    def _update_rates(self, elapsed_s: float) -> None:
        """Update each row's moving average of runs per second."""
        for row in self._rows.values():
            runs = row.classifier.statistics.runs
            runs_per_s = (runs - row.runs_counted) / elapsed_s
            weight = RATE_WEIGHT if row.runs_per_s else 1.0
            row.runs_per_s += weight * (runs_per_s - row.runs_per_s)
            row.runs_counted = runs

    def _move_cutoff(self, resource: Resource, now: float) -> None:
        """Move the resource's cutoff one step if that suits the workload better, and reclassify its handlers."""
        loads = [
            self._load(handler, kind, row)
            for (handler, kind), row in self._rows.items()
            if row.runs_per_s > 0
            and row.classifier.statistics.weight >= LOAD_SAMPLES
            and row.reported[0].resource is resource  # that of the row's current lane
        ]
        move = next_cutoff(loads, self._cutoffs[resource], self._slots[resource])
        if move is None:
            return
        before_s = self._cutoffs[resource]
        self._cutoffs[resource], why = move
        decision = f"cutoff {before_s * 1000:g} -> {self._cutoffs[resource] * 1000:g} ms"
        self._log.note(now, f"resource {resource}", decision, why)
        for row in self._rows.values():
            if row.classifier.resource is resource:
                row.classifier.reclassify(self._cutoffs[resource])

    def _load(self, handler: str, kind: str, row: LabelRow) -> Load:
        """Summarize a row's workload as input for choosing the cutoff."""
        statistics = row.classifier.statistics
        declared = self._handlers.get(handler)
        if declared is not None and declared.lane is not None:
            is_long = (declared.lane.is_long,) * len(CUTOFFS_S)
        else:
            is_long = row.classifier.is_long_under_each(CUTOFFS_S)
        return Load(
            runs_per_s=row.runs_per_s,
            mean_s=statistics.mean_s,
            mean_square_s2=statistics.mean_square_s2,
            is_long=is_long,
        )


def _combine(kinds: Sequence[Statistics]) -> HandlerStatistics:
    """Average the statistics of a handler's kinds, weighted by their recent runs."""
    weights = [each.weight for each in kinds]

    def mean(values: Iterable[float]) -> float:
        total = sum(value * weight for value, weight in zip(values, weights, strict=True))
        return total / max(sum(weights), 1e-9)

    return HandlerStatistics(
        count=sum(each.runs for each in kinds),
        mean_wall_s=mean(each.mean_s for each in kinds),
        mean_cpu_s=mean(each.cpu_s for each in kinds),
        mean_blocked_s=mean(each.blocked_s for each in kinds),
        mean_run_queue_s=mean(each.run_queue_s for each in kinds),
        mean_io_s=mean(each.io_s for each in kinds),
        mean_memory_bytes=mean(each.memory_bytes for each in kinds),
    )


def _subject(handler: str, kind: str) -> str:
    return f"handler {handler}" if not kind else f"handler {handler}, kind {kind}"
