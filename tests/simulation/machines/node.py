"""A simulated machine that runs a real `Replica` in virtual time. Its disk and clock survive restarts.

The replica takes a step when a message arrives or its timer is due, but not while it is busy with the cost of the
previous step. Each process on the machine is called a life. A life ends with an injected crash or when the replica
raises; the checkers decide whether a fault justifies the exception.
"""

from __future__ import annotations

import enum
import errno
import math
from collections.abc import Callable
from random import Random
from typing import TYPE_CHECKING

from quorate.consensus.errors import DataDirectoryError
from quorate.consensus.raft.group_views import presumed_founders
from quorate.consensus.replica.replica import Replica
from quorate.consensus.storage.directory import open_storage
from tests.simulation.machines.background import SimBackground
from tests.simulation.machines.clock import NodeClock
from tests.simulation.machines.disk import SimDisk, SimulatedCrash
from tests.simulation.machines.watched_ledger import WatchedLedger

if TYPE_CHECKING:
    from quorate.consensus.storage.directory import Storage
    from tests.simulation.machines.network import SimLinks
    from tests.simulation.runs.cluster import Cluster

TIMER_S = 0.02
WAKE_S = 0.0004  # delay from an arrival to the next step; messages that arrive meanwhile share that step
STEP_S = 40e-6  # CPU time of a step, apart from its messages
RETRY_START_S = 0.5
CLUSTER = "simulation"


class State(enum.Enum):
    NEW = "never started"
    UP = "up"
    DOWN = "down"
    DAMAGED = "refuses to start: its disk was damaged"
    RETIRED = "removed and turned off"


class SimNode:
    """One machine. `peers` and `joining` are the options of its next start, as for `KeyService`."""

    def __init__(self, cluster: Cluster, name: str, peers: tuple[str, ...], *, joining: bool) -> None:
        self.cluster, self.name, self.peers, self.joining = cluster, name, peers, joining
        rng = Random(f"{cluster.plan.seed}/{name}")
        self.clock = NodeClock(timeline=cluster.timeline, boot_s=rng.uniform(1.0, 1e6))
        self.disk = SimDisk(Random(rng.random()), self.clock.wait)
        self.rng = rng
        self.state = State.NEW
        self.lives = 0
        self.boots = 1  # rises with each power cut
        self.paused = False
        self.rotted = False  # a bit was flipped, so the node may refuse to start
        self.rot_is_harmless = False  # the damaged data has a second copy, so the node must start
        self.received = ""  # the newest snapshot received from a peer; older snapshots do not connect to the log
        self.may_have_lost_entries = (
            True  # it may have lost acknowledged entries: new, wiped, or unsynced at a power cut
        )
        self.failed_io = False  # an I/O fault was injected, so the node may stop
        self.stop_reason: BaseException | None = None
        self.awake_since_s = 0.0
        self.replica: Replica
        self.storage: Storage
        self.links: SimLinks
        self.ledger: WatchedLedger
        self._replica_life = 0
        self._busy_until_s = 0.0
        self._next_step_s = math.inf
        self._inside = False

    # -- starting and stopping

    @property
    def up(self) -> bool:
        return self.state is State.UP

    @property
    def is_checked(self) -> bool:
        """Whether the checkers watch this node. A node of another group has its own history, so they do not."""
        return self.name in self.cluster.nodes and not self.cluster.is_forked

    def start(self) -> None:
        """Start a new process on this machine. If the disk is full, try again later."""
        if self.up or self.state in (State.DAMAGED, State.RETIRED):
            return
        self.lives += 1
        self.state = State.UP  # a crash during startup resets this
        self.paused = False
        self.stop_reason = None
        self._next_step_s = math.inf
        self._busy_until_s = self.cluster.timeline.now_s
        self.run_as_node(self._open)
        if self.up:
            self.cluster.note(f"{self.name} starts, life {self.lives}")
            if self.is_checked:
                self.cluster.checkers.started(self)
            self.wake_at(self._busy_until_s)

    def _open(self) -> None:
        self.storage = open_storage(
            self.disk,
            cluster=CLUSTER,
            node=self.name,
            founders=presumed_founders(self.name, self.peers, joining=self.joining),
            sync=self.cluster.sync,
            boot_id=f"boot-{self.boots}",
            segment_bytes_max=self.cluster.plan.segment_bytes,
        )
        self.ledger = WatchedLedger(self)
        self.links = self.cluster.network.attach(self.name, self)
        self.replica = self.cluster.build_replica(
            self,
            clock=self.cluster.monotonic,
            wall=self.clock.wall,
            rng=Random(self.rng.random()),
            background=SimBackground(self.clock.now_s, self._run_at, Random(self.rng.random())),
            ledger=self.ledger,
        )
        self._replica_life = self.lives

    def _run_at(self, time_s: float, action: Callable[[], None]) -> None:
        life = self.lives

        def run() -> None:
            if self.up and self.lives == life:
                if self.paused:
                    self.cluster.timeline.after(0.1, run)
                else:
                    self.run_as_node(action, blocks=False)
                    self.arrived()

        self.cluster.timeline.at(time_s, run)

    def crash(self, *, power: bool) -> None:
        """Kill the process. With `power`, also lose unsynced data."""
        if not self.up:
            return
        if power and self.cluster.plan.interval:  # only a minority may lose acknowledged entries
            power = self.cluster.may_lose_entries(self)
            self.may_have_lost_entries = self.may_have_lost_entries or power
            if not power:
                self.disk.clear_sync_failures()
        self.cluster.note(f"{self.name} {'loses power' if power else 'is killed'}")
        self.state = State.DOWN
        self.boots += power
        self.cluster.network.detach(self.name, immediately=not power)
        self.disk.crash(power=power)
        if self.is_checked:
            self.cluster.checkers.crashed(self)

    def wipe(self) -> None:
        """Replace the disk with an empty one."""
        self.crash(power=False)
        self.disk = SimDisk(Random(self.rng.random()), self.clock.wait)
        self.may_have_lost_entries = True
        self.cluster.checkers.wiped(self)

    def retire(self) -> None:
        self.crash(power=False)
        self.state = State.RETIRED

    def pause(self) -> None:
        if self.up and not self.paused:
            self.paused = True
            life = self.lives
            self.cluster.network.paused(self.name, lambda: self.paused and self.lives == life)

    def resume(self) -> None:
        if self.paused:
            self.paused = False
            self.awake_since_s = self.cluster.timeline.now_s
            self.arrived()

    # -- steps

    def run_as_node(self, action: Callable[[], None], *, blocks: bool = True) -> None:
        """Run `action` with this node's clock and handle crashes. If `blocks`, it occupies the Raft thread."""
        cluster = self.cluster
        self.clock.spent_s = max(0.0, self._busy_until_s - cluster.timeline.now_s) if blocks else 0.0
        cluster.current, self._inside = self.clock, True
        try:
            action()
        except SimulatedCrash as crash:
            self.stop_reason = crash
            self.crash(power=crash.power)
            cluster.timeline.after(cluster.restart_after_s(self), self.start)
        except Exception as error:
            self._stopped(error)
        finally:
            if blocks:
                self._busy_until_s = cluster.timeline.now_s + self.clock.spent_s
            self.clock.spent_s = 0.0
            cluster.current, self._inside = cluster.outside, False

    def _stopped(self, error: Exception) -> None:
        """Handle an exception from the replica. It is a violation unless an injected fault explains it."""
        cluster = self.cluster
        self.stop_reason = error
        cluster.note(f"{self.name} stops: {type(error).__name__}: {error}")
        code = error.errno if isinstance(error, OSError) else None
        if isinstance(error, DataDirectoryError) and self.rotted and not self.rot_is_harmless:
            self.crash(power=False)
            self.state = State.DAMAGED
        elif cluster.is_forked:  # a supervisor restarts the node
            self.crash(power=False)
            cluster.timeline.after(RETRY_START_S, self.start)
        elif code in (errno.EIO, errno.ENOSPC) and self.failed_io:
            # After a failed sync the page cache cannot be trusted, so reboot the machine.
            self.crash(power=code == errno.EIO)
            cluster.timeline.after(RETRY_START_S, self.start)
        else:
            cluster.checkers.stopped_without_cause(self, error)

    def snapshot_received(self) -> None:
        """Record the snapshot's name if a running node loaded it, which means that a peer sent it."""
        if self.has_replica():
            self.received = self.storage.snapshots._names()[-1]

    def has_replica(self) -> bool:
        """Return whether the current process has finished creating its replica."""
        return self._replica_life == self.lives

    def reachable(self) -> bool:
        return self.up and not self.paused

    def arrived(self) -> None:
        """Schedule a step, because the inbox has a new event."""
        if not self._inside:
            self.wake_at(max(self.cluster.timeline.now_s + WAKE_S, self._busy_until_s))

    def wake_at(self, time_s: float) -> None:
        if self.up and time_s < self._next_step_s:
            self._next_step_s = time_s
            life = self.lives
            self.cluster.timeline.at(time_s, lambda: self._step_if_due(time_s, life))

    def _step_if_due(self, time_s: float, life: int) -> None:
        if self.up and self.lives == life and self._next_step_s == time_s:
            self._next_step_s = math.inf
            if not self.paused:
                self.step()

    def step(self) -> None:
        links = self.links
        had_events = bool(links.inbox)
        self.run_as_node(self._step)
        self.cluster.stepped(self)
        if self.up:
            if self.may_have_lost_entries:
                self.may_have_lost_entries = self.replica.raft.log.must_catch_up
            pause_s = 0.0 if had_events or links.inbox else TIMER_S
            self.wake_at(self._busy_until_s + pause_s)

    def _step(self) -> None:
        self.clock.compute(STEP_S)
        self.replica.step(0.0)
