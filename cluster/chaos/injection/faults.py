"""Defines the process, network, resource and clock faults, each of which is undone when its time is over.

A chaos run calls `begin` to inject a fault into `sandbox`, its temporary cluster, and `end` to undo it. Every fault has
a `name`, a `target` from which the nodes are chosen, a range `lasts_s` for its duration, an estimate `recovery_s` of
how long ending it takes, and the operator actions that may run meanwhile (`allowed_maintenance`).

To add a fault, write a class that implements `Fault` and list it in `kinds.py`. Faults never overlap, so an instance
can keep state between `begin` and `end`, such as the processes that it stopped.
"""

from __future__ import annotations

import signal
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Protocol

import psutil

from quorate.cluster.chaos.injection.network import Direction
from quorate.cluster.chaos.injection.plan import Kind, Maintenance, Target
from quorate.cluster.chaos.injection.proxy import Rule
from quorate.cluster.chaos.sandbox import Sandbox
from quorate.cluster.local.processes import send_signal

# Ranges from which the planner draws a fault's duration, in seconds.
DOWN_S = (0.2, 6.0)  # for a process that is killed or exits
# For most other faults, which may thus be shorter or longer than a Raft election and Kafka's session timeout (6 s).
PAUSED_S = (0.5, 10.0)
# For a frozen node. After 11 s it loses its lease, and others take over the tasks that its workers still run.
FROZEN_S = (0.5, 20.0)
INSTANT = (0.0, 0.0)
ANY_MAINTENANCE = tuple(Maintenance)
NO_RESTARTS = (Maintenance.MEMBERS,)  # only membership changes, for faults that a restart of the node would undo
CUT = Rule(cut=True)
DELAYED = Rule(delay_s=0.1, jitter_s=0.1)  # a round trip of 0.2 to 0.4 s; the election timeout is at least 0.4 s
LOSSY = Rule(loss=0.1)
THROTTLED = Rule(bandwidth_bytes_s=30_000)  # per connection and direction


class TargetUnavailable(Exception):
    """The target of the fault is not available now, so the fault is skipped."""


class Fault(Kind, Protocol):
    """A fault that affects the nodes in `names`. `begin` may raise `TargetUnavailable`; `end` is always called.

    `Kind` declares the attributes that every fault has.
    """

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None: ...
    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None: ...


@dataclass(frozen=True, slots=True, kw_only=True)
class Kill:
    """Kills nodes with SIGKILL, and restarts them when the fault ends."""

    name: str
    target: Target
    lasts_s: tuple[float, float] = DOWN_S
    recovery_s: float = 0.5
    allowed_maintenance: tuple[Maintenance, ...] = NO_RESTARTS

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.kill(names)

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.start(names)


@dataclass(frozen=True, slots=True, kw_only=True)
class Pause:
    """Freezes nodes with SIGSTOP until the fault ends. Their workers keep running."""

    name: str
    target: Target
    lasts_s: tuple[float, float] = FROZEN_S
    recovery_s: float = 0.0
    allowed_maintenance: tuple[Maintenance, ...] = NO_RESTARTS

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.signal(names, signal.SIGSTOP)

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.signal(names, signal.SIGCONT)


@dataclass(frozen=True, slots=True, kw_only=True)
class SignalWorker:
    """Sends a signal to one worker process of a node, and SIGCONT when the fault ends."""

    name: str
    signum: signal.Signals
    lasts_s: tuple[float, float]
    target: Target = Target.NODE
    recovery_s: float = 0.0
    allowed_maintenance: tuple[Maintenance, ...] = NO_RESTARTS
    _signaled: list[psutil.Process] = field(default_factory=list, compare=False)

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        worker = sandbox.worker(names[0])
        if worker is None:
            raise TargetUnavailable(f"{names[0]} has no worker process yet")
        self._signaled.append(worker)
        send_signal(worker, self.signum)

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        while self._signaled:
            send_signal(self._signaled.pop(), signal.SIGCONT)


@dataclass(frozen=True, slots=True, kw_only=True)
class Restart:
    """Shuts a node down gracefully, as an orchestrator would, and starts it again."""

    name: str
    target: Target = Target.NODE
    lasts_s: tuple[float, float] = INSTANT
    recovery_s: float = 3.0
    allowed_maintenance: tuple[Maintenance, ...] = NO_RESTARTS

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        for name in names:
            sandbox.restart(name)

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.start(names)


@dataclass(frozen=True, slots=True, kw_only=True)
class KillBroker:
    """Kills the first broker, and restarts it with its data."""

    name: str
    target: Target = Target.BROKER
    lasts_s: tuple[float, float] = (0.2, 4.0)
    recovery_s: float = 6.0
    allowed_maintenance: tuple[Maintenance, ...] = ANY_MAINTENANCE

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.brokers.kill_first()

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.brokers.start()


@dataclass(frozen=True, slots=True, kw_only=True)
class PauseBroker:
    """Freezes the first broker. Connections stay open without responses, and Kafka sessions may time out."""

    name: str
    target: Target = Target.BROKER
    lasts_s: tuple[float, float] = PAUSED_S
    recovery_s: float = 2.0
    allowed_maintenance: tuple[Maintenance, ...] = ANY_MAINTENANCE

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.brokers.signal_first(signal.SIGSTOP)

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.brokers.signal_first(signal.SIGCONT)


@dataclass(frozen=True, slots=True, kw_only=True)
class KillRelay:
    """Kills the relay, which submits the tasks in the outbox table, and restarts it when the fault ends."""

    name: str
    target: Target = Target.RELAY
    lasts_s: tuple[float, float] = DOWN_S
    recovery_s: float = 0.5
    allowed_maintenance: tuple[Maintenance, ...] = ANY_MAINTENANCE

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.orders.kill_relay()

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.orders.start_relay()


@dataclass(frozen=True, slots=True, kw_only=True)
class FailOver:
    """Kills a broker that has unreplicated records. Another takes over, and the killed one returns as a follower."""

    name: str
    target: Target = Target.BROKER
    lasts_s: tuple[float, float] = (4.0, 12.0)  # the controller notices after 3 s
    recovery_s: float = 6.0
    allowed_maintenance: tuple[Maintenance, ...] = ANY_MAINTENANCE

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.brokers.kill_with_unreplicated_records()

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.brokers.start()


@dataclass(frozen=True, slots=True, kw_only=True)
class DisruptNetwork:
    """Cuts or degrades some of the nodes' network links.

    A cut is silent: connections stay open, and the data is delivered afterward unless its sender has given up.
    """

    name: str
    target: Target
    directions: Direction = Direction.ALL
    rule: Rule = CUT
    lasts_s: tuple[float, float] = PAUSED_S
    recovery_s: float = 0.5
    allowed_maintenance: tuple[Maintenance, ...] = ANY_MAINTENANCE

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.network.disrupt(names, self.directions, self.rule)

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.network.heal()


@dataclass(frozen=True, slots=True, kw_only=True)
class ResetConnections:
    """Resets the nodes' connections once, as a restarted firewall would."""

    name: str
    target: Target = Target.ALL_NODES
    lasts_s: tuple[float, float] = INSTANT
    recovery_s: float = 0.5
    allowed_maintenance: tuple[Maintenance, ...] = ANY_MAINTENANCE

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.network.reset(names)

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        pass


@dataclass(frozen=True, slots=True, kw_only=True)
class ExhaustDescriptors:
    """Prevents a node from opening file descriptors, and resets its connections so that it needs new ones."""

    name: str
    target: Target = Target.NODE
    lasts_s: tuple[float, float] = PAUSED_S
    recovery_s: float = 0.5
    allowed_maintenance: tuple[Maintenance, ...] = NO_RESTARTS

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        if not {view.name for view in sandbox.views()}.issuperset(names):
            raise TargetUnavailable(
                f"{', '.join(names)} is still starting and could not finish without these resources"
            )
        for name in names:
            sandbox.limit_descriptors(name)
        sandbox.network.reset(names)

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.lift_limits()


@dataclass(frozen=True, slots=True, kw_only=True)
class ExhaustMemory:
    """Denies a node more memory while it has to reconnect and receive large submits.

    The node may exit when an allocation fails, and is then restarted.
    """

    name: str
    target: Target = Target.NODE
    lasts_s: tuple[float, float] = PAUSED_S
    recovery_s: float = 3.0
    allowed_maintenance: tuple[Maintenance, ...] = NO_RESTARTS

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        for name in names:
            sandbox.limit_memory(name)
        sandbox.network.reset(names)
        for name in names:
            sandbox.submit_large_tasks(name)

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.lift_limits()
        sandbox.start(names)


@dataclass(frozen=True, slots=True, kw_only=True)
class SetClock:
    """Makes a node's wall clock jump by `ahead_s`, or drift, until the fault ends.

    `max_error_s` is an upper bound on the resulting clock error, for which the checks of the run allow.
    """

    name: str
    ahead_s: float = 0.0
    drift: float = 0.0  # seconds gained per second
    max_error_s: float = 2.0
    target: Target = Target.NODE
    lasts_s: tuple[float, float] = PAUSED_S
    recovery_s: float = 0.0
    allowed_maintenance: tuple[Maintenance, ...] = ANY_MAINTENANCE

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        for name in names:
            sandbox.machines.set_clock(name, self.ahead_s, self.drift)

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        for name in names:
            sandbox.machines.set_clock(name)
