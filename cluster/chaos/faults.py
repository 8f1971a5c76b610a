"""The kinds of faults: each strikes a part of a site, and undoes it when its time is over (shell).

Another kind is a class with the same five fields and two methods, and a line in `kinds.py`. A kind that stops processes
keeps in mind which, as nobody else knows it; a fault has ended before the next begins.
"""

from __future__ import annotations

import signal
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Protocol

import psutil

from quorate.cluster.chaos.network import Way
from quorate.cluster.chaos.plan import Kind, Maintenance, Target
from quorate.cluster.chaos.proxy import Rule
from quorate.cluster.chaos.site import Site
from quorate.cluster.local.process_ends import send

DOWN_S = (0.2, 6.0)
PAUSED_S = (0.5, 10.0)  # shorter and longer than an election, and a session with Kafka of 6 s
STILL_S = (
    0.5,
    20.0,
)  # after 11 s the session of a silent node is closed, and others take over what its workers still run
AT_ONCE = (0.0, 0.0)
ANY_MAINTENANCE = tuple(Maintenance)
NO_RESTARTS = (Maintenance.MEMBERS,)  # beside a fault that holds the processes of nodes: a restart would undo it
CUT = Rule(cut=True)
LATE = Rule(delay_s=0.1, jitter_s=0.1)  # a round trip of 0.2 to 0.4 s; an election waits for 0.4 s at least
LOSSY = Rule(loss=0.1)
NARROW = Rule(bandwidth_bytes_s=30_000)  # of each connection, in each direction


class NothingToStrike(Exception):
    """What the fault would hit is not there just now."""


class Fault(Kind, Protocol):
    """`names`: the nodes that it hits. `begin` may raise `NothingToStrike`. `end` is called after each `begin`, whatever happened."""

    def begin(self, site: Site, names: Sequence[str]) -> None: ...
    def end(self, site: Site, names: Sequence[str]) -> None: ...


@dataclass(frozen=True, slots=True, kw_only=True)
class Kill:
    """SIGKILL, and a start when it ends."""

    name: str
    target: Target
    lasts_s: tuple[float, float] = DOWN_S
    heals_s: float = 0.5
    admits: tuple[Maintenance, ...] = NO_RESTARTS

    def begin(self, site: Site, names: Sequence[str]) -> None:
        site.kill(names)

    def end(self, site: Site, names: Sequence[str]) -> None:
        site.start(names)


@dataclass(frozen=True, slots=True, kw_only=True)
class Pause:
    """SIGSTOP, and SIGCONT when it ends: a machine that stands still, and believes afterwards that it did not. Workers go on."""

    name: str
    target: Target
    lasts_s: tuple[float, float] = STILL_S
    heals_s: float = 0.0
    admits: tuple[Maintenance, ...] = NO_RESTARTS

    def begin(self, site: Site, names: Sequence[str]) -> None:
        site.signal(names, signal.SIGSTOP)

    def end(self, site: Site, names: Sequence[str]) -> None:
        site.signal(names, signal.SIGCONT)


@dataclass(frozen=True, slots=True, kw_only=True)
class StrikeWorker:
    """One signal to a worker process of a node, and SIGCONT when it ends."""

    name: str
    number: signal.Signals
    lasts_s: tuple[float, float]
    target: Target = Target.NODE
    heals_s: float = 0.0
    admits: tuple[Maintenance, ...] = NO_RESTARTS
    _struck: list[psutil.Process] = field(default_factory=list, compare=False)

    def begin(self, site: Site, names: Sequence[str]) -> None:
        worker = site.worker(names[0])
        if worker is None:
            raise NothingToStrike(f"{names[0]} has no worker process yet")
        self._struck.append(worker)
        send(worker, self.number)

    def end(self, site: Site, names: Sequence[str]) -> None:
        while self._struck:
            send(self._struck.pop(), signal.SIGCONT)


@dataclass(frozen=True, slots=True, kw_only=True)
class Restart:
    """A node ends as an orchestrator would end it, and starts again."""

    name: str
    target: Target = Target.NODE
    lasts_s: tuple[float, float] = AT_ONCE
    heals_s: float = 3.0
    admits: tuple[Maintenance, ...] = NO_RESTARTS

    def begin(self, site: Site, names: Sequence[str]) -> None:
        for name in names:
            site.restart(name)

    def end(self, site: Site, names: Sequence[str]) -> None:
        site.start(names)


@dataclass(frozen=True, slots=True, kw_only=True)
class StopBroker:
    """Kafka is killed, and started again over the same data."""

    name: str
    target: Target = Target.BROKER
    lasts_s: tuple[float, float] = (0.2, 4.0)
    heals_s: float = 6.0
    admits: tuple[Maintenance, ...] = ANY_MAINTENANCE

    def begin(self, site: Site, names: Sequence[str]) -> None:
        site.brokers.kill_first()

    def end(self, site: Site, names: Sequence[str]) -> None:
        site.brokers.start()


@dataclass(frozen=True, slots=True, kw_only=True)
class PauseBroker:
    """Kafka stands still: connections stay open and nothing is answered, and afterwards its sessions are over or not."""

    name: str
    target: Target = Target.BROKER
    lasts_s: tuple[float, float] = PAUSED_S
    heals_s: float = 2.0
    admits: tuple[Maintenance, ...] = ANY_MAINTENANCE

    def begin(self, site: Site, names: Sequence[str]) -> None:
        site.brokers.signal_first(signal.SIGSTOP)

    def end(self, site: Site, names: Sequence[str]) -> None:
        site.brokers.signal_first(signal.SIGCONT)


@dataclass(frozen=True, slots=True, kw_only=True)
class KillRelay:
    """What submits the tasks of committed transactions dies, and starts again."""

    name: str
    target: Target = Target.RELAY
    lasts_s: tuple[float, float] = DOWN_S
    heals_s: float = 0.5
    admits: tuple[Maintenance, ...] = ANY_MAINTENANCE

    def begin(self, site: Site, names: Sequence[str]) -> None:
        site.orders.kill_relay()

    def end(self, site: Site, names: Sequence[str]) -> None:
        site.orders.start_relay()


@dataclass(frozen=True, slots=True, kw_only=True)
class FailOver:
    """A broker dies with what the others had not copied yet, another takes its place, and it comes back to follow."""

    name: str
    target: Target = Target.BROKER
    lasts_s: tuple[float, float] = (4.0, 12.0)  # the controller notices after 3 s
    heals_s: float = 6.0
    admits: tuple[Maintenance, ...] = ANY_MAINTENANCE

    def begin(self, site: Site, names: Sequence[str]) -> None:
        site.brokers.kill_with_tail()

    def end(self, site: Site, names: Sequence[str]) -> None:
        site.brokers.start()


@dataclass(frozen=True, slots=True, kw_only=True)
class Disturb:
    """The network of the nodes that it hits is cut, or slow, on some of their ways. A cut is silent: connections stay open, and what was
    sent into it arrives when it is over, unless its sender has given up."""

    name: str
    target: Target
    ways: Way = Way.ALL
    rule: Rule = CUT
    lasts_s: tuple[float, float] = PAUSED_S
    heals_s: float = 0.5
    admits: tuple[Maintenance, ...] = ANY_MAINTENANCE

    def begin(self, site: Site, names: Sequence[str]) -> None:
        site.network.strike(names, self.ways, self.rule)

    def end(self, site: Site, names: Sequence[str]) -> None:
        site.network.heal()


@dataclass(frozen=True, slots=True, kw_only=True)
class ResetConnections:
    """Once, as a firewall does it that was started again."""

    name: str
    target: Target = Target.ALL_NODES
    lasts_s: tuple[float, float] = AT_ONCE
    heals_s: float = 0.5
    admits: tuple[Maintenance, ...] = ANY_MAINTENANCE

    def begin(self, site: Site, names: Sequence[str]) -> None:
        site.network.reset(names)

    def end(self, site: Site, names: Sequence[str]) -> None:
        pass


@dataclass(frozen=True, slots=True, kw_only=True)
class UseUpDescriptors:
    """The node can open nothing for a while: no connection, no file, no process. Those that it has are reset, so that it must."""

    name: str
    target: Target = Target.NODE
    lasts_s: tuple[float, float] = PAUSED_S
    heals_s: float = 0.5
    admits: tuple[Maintenance, ...] = NO_RESTARTS

    def begin(self, site: Site, names: Sequence[str]) -> None:
        if not {view.name for view in site.views()}.issuperset(names):
            raise NothingToStrike(f"{', '.join(names)} is still starting and could not finish without these resources")
        for name in names:
            site.limit_descriptors(name)
        site.network.reset(names)

    def end(self, site: Site, names: Sequence[str]) -> None:
        site.lift_limits()


@dataclass(frozen=True, slots=True, kw_only=True)
class UseUpMemory:
    """The node gets no more memory for a while, though it has to connect again and to read large submits. It may end, as every program may
    whose allocations fail, and starts again then."""

    name: str
    target: Target = Target.NODE
    lasts_s: tuple[float, float] = PAUSED_S
    heals_s: float = 3.0
    admits: tuple[Maintenance, ...] = NO_RESTARTS

    def begin(self, site: Site, names: Sequence[str]) -> None:
        for name in names:
            site.limit_memory(name)
        site.network.reset(names)
        for name in names:
            site.burden(name)

    def end(self, site: Site, names: Sequence[str]) -> None:
        site.lift_limits()
        site.start(names)


@dataclass(frozen=True, slots=True, kw_only=True)
class SetClock:
    """The wall clock of a node is set, or runs fast, and is right again when it ends. `off_s`: how wrong it is at most."""

    name: str
    ahead_s: float = 0.0
    gains: float = 0.0  # seconds in each second
    off_s: float = 2.0
    target: Target = Target.NODE
    lasts_s: tuple[float, float] = PAUSED_S
    heals_s: float = 0.0
    admits: tuple[Maintenance, ...] = ANY_MAINTENANCE

    def begin(self, site: Site, names: Sequence[str]) -> None:
        for name in names:
            site.machines.set_clock(name, self.ahead_s, self.gains)

    def end(self, site: Site, names: Sequence[str]) -> None:
        for name in names:
            site.machines.set_clock(name)
