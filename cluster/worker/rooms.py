"""Tells a worker's host what the executor has room for.

The host computes the room with the executor's own `Capacity`, so it needs the same inputs: a snapshot, and a profile
of each handler and kind. A worker may have 10,000 handlers, so it *describes* only those that the host asks about, and
from then on sends their changes.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Mapping
from typing import cast

from msgspec.structs import replace

from quorate.cluster.values.workers.protocol import Description, HandlerKind, LoadKey, Report, Room
from quorate.executor import Capacity, Obstacle, ObstacleKind
from quorate.executor.internal_api import Profile

DESCRIBED_MAX = 20_000  # beyond this, both sides start again
MEAN_TOLERANCE = 0.1  # the share by which a mean run time must change to be sent again


class Rooms:
    """What the host of one connection was last told.

    Attributes:
        received: The number of tasks that have arrived on the connection.
        asked: The handlers and kinds to describe in the next report.
    """

    def __init__(self) -> None:
        self.received = 0
        self.asked: set[HandlerKind] = set()
        self._room: Room | None = None
        self._described: dict[HandlerKind, Description] = {}
        self._blocked: Mapping[str, str] = {}

    def report(
        self,
        capacity: Capacity,
        waiting_tasks: tuple[int, ...],
        active: Iterable[HandlerKind],
        blocked: Mapping[str, str],
    ) -> Report | None:
        """Return what has changed, if anything.

        `active` are the handlers and kinds that have had tasks since the last call. `blocked` has the handlers that
        should get no tasks for now, with the reason.
        """
        snapshot, find_profile, offered, total = capacity.inputs()
        loads = {_portable(key): load for key, load in snapshot.loads.items()}
        pools = {id(pool): state for pool, state in snapshot.pools.items()}
        room = Room(
            received=self.received,
            total=total,
            waiting_tasks=waiting_tasks,
            pools=pools,
            loads=loads,
            queued=offered,
            isolated=dict(snapshot.isolated),
            tokens=dict(snapshot.tokens),
            is_accepting=snapshot.is_accepting,
            revision=snapshot.revision,
            gathering=dict(snapshot.gathering),
            memory_share=snapshot.memory_share,
        )
        if forgets := len(self._described) > DESCRIBED_MAX:
            self._described = {}
        names = {*self.asked, *active, *(name for name, _ in offered)}
        names.update(key for key in loads if isinstance(key, tuple) and len(key) == 2)
        if self._room is None or self._room.revision != room.revision or blocked != self._blocked:
            names.update(self._described)
        descriptions = {name: _describe(find_profile(*name), blocked) for name in names}
        changed = {
            name: each
            for name, each in descriptions.items()
            if name in self.asked or not _is_similar(each, self._described.get(name))
        }
        self._described |= changed
        before, self._room, self._blocked, self.asked = self._room, room, blocked, set()
        if room == before and not (changed or forgets):
            return None
        return Report(room=room, descriptions=changed, forgets=forgets)


def _portable(key: Hashable) -> LoadKey:
    return cast("LoadKey", key) if isinstance(key, (str, tuple)) else id(key)


def _describe(profile: Profile, blocked: Mapping[str, str]) -> Description:
    why = blocked.get(profile.handler_kind[0])
    return Description(
        handler_kind=profile.handler_kind,
        pool=None if profile.pool is None else id(profile.pool),
        lane=profile.lane,
        mean_s=profile.mean_s,
        is_unknown=profile.is_unknown,
        limits=[(_portable(key), limit) for key, limit in profile.limits],
        rate=profile.rate,
        burst=profile.burst,
        blocker=profile.blocker if why is None else Obstacle(ObstacleKind.FAILING_WORKERS, detail=why),
        batch_size=profile.batch_size,
        note=profile.note,
        rank=profile.rank,
    )


def _is_similar(new: Description, old: Description | None) -> bool:
    if old is None or new.mean_s is None or old.mean_s is None:
        return new == old
    return abs(new.mean_s - old.mean_s) <= MEAN_TOLERANCE * old.mean_s and replace(new, mean_s=old.mean_s) == old
