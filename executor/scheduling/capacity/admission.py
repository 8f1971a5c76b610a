"""Admission control: `Capacity` says how many more tasks the executor could start now.

A node keeps its backlog outside the executor, and offers it only the tasks that can start soon. The number of a
handler's tasks to offer is that handler's *room*. It is computed on demand from a `Snapshot` of the scheduler, plus the
tasks that were offered since.

Tasks run in the slots of a pool. How they may use the slots depends on their measured duration. The rules mirror those
of `scheduling/sender.py`:

- A short task may use any slot. Several are admitted for one slot: one to run, and about 25 ms of work behind it.
- Long tasks may use at most `long_slots` slots. The rest are short-only slots.
- An *unknown* task, whose handler has not been measured enough, is treated like a long one. However, a few of them may
  run in the short-only slots.
- The executor's `slots`, if set, caps the load of all pools together. It may have a reserve for short tasks too.

Occupancy is counted in integers, as *load*. A long or unknown task has a load of one `SLOT`, and a short task has a
fraction of that. For example, a pool with 4 slots that runs 3 long tasks has one `SLOT` free. That is room for 6 short
tasks with a load of about `SLOT / 6` each.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Hashable, Iterable, Mapping
from dataclasses import dataclass
from operator import attrgetter

from quorate.executor.handlers.guarantee import check_name
from quorate.executor.scheduling.capacity.demand import QUEUE_TASKS_MAX
from quorate.executor.scheduling.capacity.snapshot import (
    ALL_LONG,
    ALL_POOLS,
    CAP_KEYS,
    SLOT,
    HandlerKind,
    PoolState,
    Profile,
    Snapshot,
    short_load,
)
from quorate.executor.values.stats import Obstacle, ObstacleKind

SHORT_GUESS_S, LONG_GUESS_S = 0.01, 1.0  # run times that are assumed for unmeasured handlers
MEAN_S_MIN = 1e-6
STARTING_TASKS_MAX = 4  # this many tasks may be queued while a pool's first worker process starts
UNUSED_POOL = PoolState(slots=2, long_slots=1, is_starting=True)  # represents a pool without processes
_SHARED_LONG_GROUP = "long tasks in processes"


@dataclass(slots=True)
class _PoolUse:
    """What occupies a pool, including tasks that have not started. `long` and `unknown` count tasks."""

    state: PoolState
    long: int
    unknown: int
    short_load: int
    queued: int = 0


ISOLATED = "tasks that may have crashed a worker or failed a batch are retried in isolation first"


class Capacity:
    """How many more tasks an executor could start now, or within about 25 ms of work.

    `Executor.capacity` returns a new object that accounts for every task offered so far. It does not follow later
    changes, so use it for one round of decisions, on one thread. Do not construct it yourself.
    """

    def __init__(
        self,
        snapshot: Snapshot,
        find: Callable[[str, str], Profile],
        offered: Iterable[tuple[HandlerKind, int]] = (),
        total: int = 1 << 30,
    ) -> None:
        self._snapshot = snapshot
        self._find_profile = find  # returns the `Profile` of a handler and kind
        self._has_failing_pools = any(state.failure for state in snapshot.pools.values())
        self._total_room = total  # how many more tasks the executor accepts, of all handlers together
        # `(handler_kind, count)` for tasks that have not started. `_update_counts` moves them into the fields below.
        self._uncounted = [*snapshot.queued, *offered]
        self._profiles: dict[HandlerKind, Profile] = {}
        self._pools: dict[Hashable, _PoolUse] = {}
        # The remaining fields are totals over the tasks that have not started.
        self._added_loads: dict[Hashable, int] = {}  # their load, by handler, by `(handler, kind)` and by `(lane,)`
        self._tokens_used: dict[str, int] = {}  # by handler: the tokens of its rate limit that they will use
        self._batched_tasks: dict[HandlerKind, int] = {}  # their number, for each batch handler
        self._pending_shared_long = 0  # long tasks in the pools that share one limit on long tasks
        self._pending_short_load = 0

    def room(self, handler: str, kind: str = "") -> int:
        """Return how many more tasks of a handler and kind could start now, or within about 25 ms of work.

        Args:
            handler: Name of the handler.
            kind: Kind of the tasks.

        Returns:
            The number of tasks. It is 0 if their slots are busy with long tasks, a concurrency or rate limit is
            reached, the handler or its lane is paused, the handler is not loaded, the handler or its check has no
            workers, or memory is short.
        """
        profile = self._profile(handler, kind)
        # A handler and kind is `isolated` while one of its queued tasks must run alone in a process.
        if profile.blocker or not self._snapshot.is_accepting or profile.handler_kind in self._snapshot.isolated:
            return 0
        if self._has_failing_pools and (checks := self._check_pool(handler, kind)).failure and not checks.slots:
            return 0
        slot_room = self._slot_room(profile, profile.handler_kind)
        room = self._within_limits(profile, _task_load(profile), slot_room)
        if not profile.batch_size or (room <= 0 and self._pool(profile).state.failure):
            return room  # without workers, not even a partly filled batch takes more tasks
        return self._batch_room(profile, room)

    def obstacle(self, handler: str, kind: str = "") -> Obstacle | None:
        """Return why no more tasks of a handler and kind can start now, or `None` if one can.

        If a limit is reached and no slot is free either, the limit is returned, because more workers would not help.

        Args:
            handler: Name of the handler.
            kind: Kind of the tasks.
        """
        profile, snapshot = self._profile(handler, kind), self._snapshot
        if profile.blocker:
            return profile.blocker
        if not snapshot.is_accepting:
            return Obstacle(
                ObstacleKind.MEMORY if snapshot.memory_share else ObstacleKind.STOPPING, snapshot.memory_share
            )
        if failure := self._pool(profile).state.failure:
            return Obstacle(ObstacleKind.FAILING_WORKERS, detail=failure)
        if self.room(handler, kind) > 0:
            return None
        if failure := self._check_pool(handler, kind).failure:
            return Obstacle(ObstacleKind.FAILING_WORKERS, detail=failure)
        reached = [
            limit for key, limit in profile.limits if key not in CAP_KEYS and self._free_load(profile, key, limit) <= 0
        ]
        if reached:
            return min(reached, key=attrgetter("limit"))._replace(note=profile.note)
        if profile.burst is not None and self._free_tokens(handler, profile.burst) <= 0:
            return profile.rate
        note = ISOLATED if profile.handler_kind in snapshot.isolated else profile.note
        if (cap := self._reached_cap(profile)) is not None:
            return cap._replace(note=note)
        return Obstacle(ObstacleKind.SLOTS, detail=profile.lane.value, note=note)

    def isolated(self) -> Mapping[tuple[str, str], int]:
        """Return how many offered tasks wait to be retried in isolation, by handler and kind.

        Unlike other tasks that cannot start soon, these stay in the executor.
        """
        return dict(self._snapshot.isolated)

    def is_full(self, handler: str, kind: str = "") -> bool:
        """Return whether no slot is free for these tasks, whatever their handler's own limits.

        The answer is the same for all tasks with the same `slot_class`, so a caller need not ask about the others.

        Args:
            handler: Name of the handler.
            kind: Kind of the tasks.
        """
        profile = self._profile(handler, kind)
        if not self._snapshot.is_accepting:
            return True
        return not profile.blocker and (self._slot_room(profile, None) <= 0 or self._reached_cap(profile) is not None)

    def is_stocked(self, handler: str, kind: str = "") -> bool:
        """Return whether more than half of the short tasks that may wait behind the running ones are there.

        A caller can then put off its next offer until another task has ended, without leaving a slot idle.

        Args:
            handler: Name of the handler.
            kind: Kind of the tasks.
        """
        profile, room = self._profile(handler, kind), self.room(handler, kind)
        if (load := _task_load(profile)) == SLOT:
            return False
        admitted = room + self._current_load(profile.handler_kind) // load
        return 2 * room < admitted * (1 - load / SLOT)  # the share `load / SLOT` of the admitted tasks is running

    def slot_class(self, handler: str, kind: str = "") -> Hashable:
        """Return a value that is equal for tasks that may use exactly the same slots. It subdivides `group`.

        Args:
            handler: Name of the handler.
            kind: Kind of the tasks.
        """
        profile = self._profile(handler, kind)
        return profile.pool, profile.lane.is_long, profile.is_unknown

    def rank(self, handler: str, kind: str = "") -> int:
        """Return the rank of these tasks within their priority. The lowest goes first. For internal use.

        Args:
            handler: Name of the handler.
            kind: Kind of the tasks.
        """
        return self._profile(handler, kind).rank

    def queue_kind(self, handler: str, kind: str) -> str:
        """Return the kind under which these tasks are scheduled, which is "" if the handler has too many kinds.

        Args:
            handler: Name of the handler.
            kind: Kind of the tasks.
        """
        return self._profile(handler, kind).handler_kind[1]

    def reserve(self, handler: str, kind: str, count: int) -> None:
        """Count tasks that are about to be offered, so that later calls of `room` allow for them.

        This reduces the room of their own handler, and of every handler that shares slots or limits with it.

        Args:
            handler: Name of the handler.
            kind: Kind of the tasks.
            count: Number of tasks.
        """
        if count > 0:
            self._total_room -= count
            self._uncounted.append(((handler, kind), count))

    def mean_s(self, handler: str, kind: str = "") -> float:
        """Return the expected run time of a task in seconds. It is a guess if nothing is measured, and never 0.

        For a batch handler, it is one task's share of a full batch.

        Args:
            handler: Name of the handler.
            kind: Kind of the task.
        """
        profile = self._profile(handler, kind)
        if profile.mean_s is None:
            return (LONG_GUESS_S if profile.lane.is_long else SHORT_GUESS_S) / (profile.batch_size or 1)
        return max(profile.mean_s, MEAN_S_MIN)

    def is_measured(self, handler: str, kind: str = "") -> bool:
        """Return whether `mean_s` is more than a guess. For internal use.

        Args:
            handler: Name of the handler.
            kind: Kind of the task.
        """
        return self._profile(handler, kind).mean_s is not None

    def group(self, handler: str, kind: str = "") -> Hashable:
        """Return a value that is equal for tasks that compete for the same slots.

        Args:
            handler: Name of the handler.
            kind: Kind of the tasks.
        """
        profile = self._profile(handler, kind)
        is_long = profile.lane.is_long
        if is_long and self._snapshot.pools.get(profile.pool, UNUSED_POOL).is_shared:
            return _SHARED_LONG_GROUP
        return profile.pool, is_long

    def is_long(self, handler: str, kind: str = "") -> bool:
        """Return whether tasks count as long.

        Call `reserve` for short tasks before long ones, because short tasks take precedence for free slots.

        Args:
            handler: Name of the handler.
            kind: Kind of the tasks.
        """
        return self._profile(handler, kind).lane.is_long

    def inputs(self) -> tuple[Snapshot, Callable[[str, str], Profile], list[tuple[HandlerKind, int]], int]:
        """Return what another process needs to compute the same answers. For internal use.

        Returns:
            The constructor's arguments, with the snapshot's queued tasks among the offered ones. Call this first.
        """
        return self._snapshot, self._find_profile, self._uncounted, self._total_room

    def _profile(self, handler: str, kind: str) -> Profile:
        """Return the cached scheduling properties of a handler and kind, such as its pool, lane and limits."""
        profile = self._profiles.get((handler, kind))
        if profile is None:
            profile = self._profiles[handler, kind] = self._find_profile(handler, kind)
        return profile

    def _check_pool(self, handler: str, kind: str) -> PoolState:
        """Return the state of the pool that runs a handler's checks, or `UNUSED_POOL` if it has no check."""
        return self._snapshot.pools.get(self._profile(check_name(handler), kind).pool, UNUSED_POOL)

    def _pool(self, profile: Profile) -> _PoolUse:
        pool = self._pools.get(profile.pool)
        if pool is None:
            state = self._snapshot.pools.get(profile.pool, UNUSED_POOL)
            short_tasks_load = self._snapshot.loads.get(profile.pool, 0)
            pool = self._pools[profile.pool] = _PoolUse(state, state.long, state.unknown, short_tasks_load)
        return pool

    def _slot_room(self, profile: Profile, handler_kind: HandlerKind | None) -> int:
        """Return how many more such tasks fit in their pool. With None, assume that none of them is running."""
        if self._uncounted:
            self._update_counts()
        pool = self._pool(profile)
        if profile.lane.is_long:
            room = self._long_room(pool)
        elif profile.is_unknown:
            room = self._unknown_room(pool, handler_kind)
        else:
            free = (pool.state.slots - pool.long - pool.unknown) * SLOT - pool.short_load
            room = -(-free // _task_load(profile))  # rounded up
        queued_max = STARTING_TASKS_MAX if pool.state.is_starting else QUEUE_TASKS_MAX
        return min(room, queued_max - pool.queued, self._total_room)

    def _long_room(self, pool: _PoolUse) -> int:
        """Return how many more long tasks fit in the pool.

        They are limited by the pool's `long_slots`, by the long tasks of other pools, and by its own short tasks. The
        last two limits still let a pool run one long task.
        """
        state = pool.state
        occupied = pool.long + pool.unknown
        has_no_long_task = pool.long == 0
        room = state.long_slots - occupied

        # Process pools compete for the cores, so `long_slots` also applies to all of them together (`is_shared`).
        if state.is_shared:
            running = sum(each.long for each in self._snapshot.pools.values() if each.is_shared)
            shared_room = state.long_slots - running - self._pending_shared_long
            # Do not exceed the limit while an admitted long task waits to start: the extra task could take its slot.
            shared_minimum = 1 if has_no_long_task and self._pending_shared_long == 0 else 0
            room = min(room, max(shared_minimum, shared_room))

        # Long tasks get the slots that short tasks do not use.
        short_slots = (pool.short_load + SLOT // 2) // SLOT  # rounded to the nearest slot
        idle_slots = state.slots - occupied - short_slots
        minimum = 1 if has_no_long_task else 0
        return min(room, max(minimum, idle_slots), state.slots - occupied)

    def _unknown_room(self, pool: _PoolUse, handler_kind: HandlerKind | None) -> int:
        """Return how many more unknown tasks fit in the pool.

        They use the long tasks' slots first. When those are full, one task of a handler and kind may run in a
        short-only slot, as a *probe*. A pool runs at most `state.probes` probes.
        """
        state = pool.state
        occupied = pool.long + pool.unknown
        room = state.long_slots - occupied
        # A probe is admitted only when all admitted long and unknown tasks have started. Otherwise it could start
        # in a slot that was promised to one of them.
        have_all_started = occupied == state.long + state.unknown
        if room <= 0 and have_all_started and not self._current_load(handler_kind):
            long_slots_left = max(0, state.long_slots - pool.long)  # unknown tasks have filled these
            running_probes = pool.unknown - long_slots_left
            room = int(running_probes < state.probes)
        return min(room, state.slots - occupied)

    def _batch_room(self, profile: Profile, calls: int) -> int:
        """Convert the room of a batch handler from a number of `calls` to a number of tasks.

        A batch handler runs up to `batch_size` tasks in one call. Slots and limits count calls, not tasks.

        For example, take a batch size of 10 and room for 2 calls, while a partly filled batch has 7 tasks. If that
        batch is one of the 2 calls, there is room for 13 tasks. If `_count_calls` has already counted it, there is
        room for 23.
        """
        size = profile.batch_size
        counted_tasks = self._batched_tasks.get(profile.handler_kind)
        tasks_max = max(0, self._total_room - QUEUE_TASKS_MAX)  # leave part of the total room to other handlers
        tasks = min(calls, tasks_max // size) * size
        if counted_tasks is None:
            in_partial_batch = self._snapshot.gathering.get(profile.handler_kind, 0)
            tasks -= in_partial_batch
        else:
            missing_from_partial_batch = -counted_tasks % size
            tasks += missing_from_partial_batch
        return max(0, min(tasks, self._total_room))

    def _count_calls(self, profile: Profile, tasks: int) -> int:
        """Add tasks to a batch handler's batches, and return the number of additional calls.

        The snapshot may have a partly filled batch (`gathering`). That batch counts as a call only once this method
        adds tasks to it. Otherwise it would keep a slot from other handlers while it waits to fill.
        """
        size = profile.batch_size
        counted_before = self._batched_tasks.get(profile.handler_kind, 0)
        if not counted_before:
            tasks += self._snapshot.gathering.get(profile.handler_kind, 0)
        counted_after = counted_before + tasks
        self._batched_tasks[profile.handler_kind] = counted_after
        return math.ceil(counted_after / size) - math.ceil(counted_before / size)

    def _current_load(self, key: Hashable) -> int:
        """Return the load of a handler, a `(handler, kind)` or a `(lane,)`, including tasks that have not started."""
        return self._snapshot.loads.get(key, 0) + self._added_loads.get(key, 0)

    def _within_limits(self, profile: Profile, load: int, count: int) -> int:
        """Return how many of `count` tasks the concurrency and rate limits allow."""
        for key, limit in profile.limits:
            count = min(count, -(-self._free_load(profile, key, limit) // load))  # rounded up
        if profile.burst is not None:
            count = min(count, self._free_tokens(profile.handler_kind[0], profile.burst))
        return max(0, count)

    def _free_load(self, profile: Profile, key: Hashable, limit: Obstacle) -> int:
        """Return the load that one of the profile's limits still allows."""
        free = int(limit.limit) * SLOT - self._current_load(key)
        if free <= 0 and key == ALL_POOLS and (profile.lane.is_long or profile.is_unknown):
            # As in `_long_room`, a flood of short tasks still lets a pool run one task that may be long.
            pool, snapshot = self._pool(profile), self._snapshot
            if not (pool.long if profile.lane.is_long else pool.unknown):
                running_short_load = sum(snapshot.loads.get(each, 0) for each in snapshot.pools)
                return min(SLOT, free + running_short_load + self._pending_short_load)
        return free

    def _reached_cap(self, profile: Profile) -> Obstacle | None:
        """Return the executor's cap if it allows no more such tasks."""
        for key, limit in profile.limits:
            if key in CAP_KEYS and self._free_load(profile, key, limit) <= 0:
                return limit
        return None

    def _free_tokens(self, handler: str, burst: int) -> int:
        """Return the tokens in a rate limit's bucket. One that the snapshot does not list is full."""
        return self._snapshot.tokens.get(handler, burst) - self._tokens_used.get(handler, 0)

    def _update_counts(self) -> None:
        """Count queued, offered and reserved tasks. Those that a limit holds back take no room from other handlers."""
        uncounted, self._uncounted = self._uncounted, []
        for (handler, kind), count in uncounted:
            profile = self._profile(handler, kind)
            if profile.blocker:
                continue
            load, pool = _task_load(profile), self._pool(profile)
            runs = self._count_calls(profile, count) if profile.batch_size else count
            runnable = self._within_limits(profile, load, runs)
            for key in (handler, profile.handler_kind, (profile.lane,), ALL_POOLS):
                self._added_loads[key] = self._added_loads.get(key, 0) + runnable * load
            self._tokens_used[handler] = self._tokens_used.get(handler, 0) + runnable
            pool.queued += runnable
            if profile.lane.is_long:
                pool.long += runnable
                self._added_loads[ALL_LONG] = self._added_loads.get(ALL_LONG, 0) + runnable * load
                self._pending_shared_long += runnable * pool.state.is_shared
            elif profile.is_unknown:
                pool.unknown += runnable
            else:
                pool.short_load += runnable * load
                self._pending_short_load += runnable * load


def _task_load(profile: Profile) -> int:
    """Return the load of one task: a whole slot, unless the task is known to be short."""
    return SLOT if profile.is_unknown or profile.lane.is_long or profile.batch_size else short_load(profile.mean_s)
