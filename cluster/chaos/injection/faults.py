"""Defines the process, network, resource and clock faults, each of which is undone when its time is over.

A chaos run calls `begin` to inject a fault into `sandbox`, its temporary cluster, and `end` to undo it.

To add a fault, write a subclass of `Fault` and list it in `kinds.py`. Faults never overlap, so an instance
can keep state between `begin` and `end`, such as the processes that it stopped.
"""

from __future__ import annotations

import signal
import subprocess
from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass, field

import psutil

from quorate.cluster.chaos.injection.network import Direction
from quorate.cluster.chaos.injection.plan import Kind, Maintenance, Target
from quorate.cluster.chaos.injection.proxy import Rule
from quorate.cluster.chaos.sandbox import Sandbox
from quorate.cluster.local.processes import send_signal
from quorate.cluster.values.errors import Unavailable

# Ranges from which the planner draws a fault's duration, in seconds.
DOWN_S = (0.2, 6.0)  # for a process that is killed or exits
# For a frozen node. After 11 s it loses its lease, and others take over the tasks that its workers still run.
FROZEN_S = (0.5, 20.0)
INSTANT = (0.0, 0.0)
ANY_MAINTENANCE = tuple(Maintenance)
CUT = Rule(cut=True)
DELAYED = Rule(delay_s=0.1, jitter_s=0.1)  # a round trip of 0.2 to 0.4 s; the election timeout is at least 0.4 s
LOSSY = Rule(loss=0.1)
THROTTLED = Rule(bandwidth_bytes_s=30_000)  # per connection and direction
EXIT_S = 40.0  # time for a worker to finish its tasks and close its session


class TargetUnavailable(Exception):
    """The target of the fault is not available now, so the fault is skipped."""


class Fault(Kind, ABC):
    """A fault that affects the nodes in `names`. `begin` may raise `TargetUnavailable`; `end` is always called."""

    @abstractmethod
    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None: ...

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        """Start the nodes that are not running, which is how most faults end."""
        sandbox.start(names)


@dataclass(frozen=True, kw_only=True)
class Kill(Fault):
    """Kills nodes with SIGKILL, and restarts them when the fault ends."""

    lasts_s: tuple[float, float] = DOWN_S

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.kill(names)


@dataclass(frozen=True, kw_only=True)
class Pause(Fault):
    """Freezes nodes with SIGSTOP until the fault ends. Their workers keep running."""

    lasts_s: tuple[float, float] = FROZEN_S
    recovery_s: float = 0.0

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.signal(names, signal.SIGSTOP)

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.signal(names, signal.SIGCONT)


@dataclass(frozen=True, kw_only=True)
class SignalWorker(Fault):
    """Sends a signal to one worker process of a node, and SIGCONT when the fault ends."""

    signum: signal.Signals
    recovery_s: float = 0.0
    _signaled: list[psutil.Process] = field(init=False, default_factory=list, compare=False)

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        worker = sandbox.worker(names[0])
        if worker is None:
            raise TargetUnavailable(f"{names[0]} has no worker process yet")
        self._signaled.append(worker)
        send_signal(worker, self.signum)

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        while self._signaled:
            send_signal(self._signaled.pop(), signal.SIGCONT)


@dataclass(frozen=True, kw_only=True)
class SignalRemoteWorker(Fault):
    """Sends a signal to the main process of the busiest remote worker, which afterward continues or starts again."""

    signum: signal.Signals
    target: Target = Target.REMOTE_WORKER

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.remote_workers.processes[names[0]].send_signal(self.signum)

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        process = sandbox.remote_workers.processes[names[0]]
        if self.signum is signal.SIGSTOP:
            process.send_signal(signal.SIGCONT)
            return
        try:
            process.wait(EXIT_S)
        except subprocess.TimeoutExpired:
            raise Unavailable(f"{names[0]} did not exit within {EXIT_S:g} s of {self.signum.name}") from None
        sandbox.remote_workers.start()


@dataclass(frozen=True, kw_only=True)
class Restart(Fault):
    """Shuts a node down gracefully, as an orchestrator would, and starts it again."""

    lasts_s: tuple[float, float] = INSTANT
    recovery_s: float = 3.0

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        for name in names:
            sandbox.restart(name)


@dataclass(frozen=True, kw_only=True)
class KillBroker(Fault):
    """Kills the first broker, and restarts it with its data."""

    target: Target = Target.BROKER
    lasts_s: tuple[float, float] = (0.2, 4.0)
    recovery_s: float = 6.0
    allowed_maintenance: tuple[Maintenance, ...] = ANY_MAINTENANCE

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.brokers.kill_first()

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.brokers.start()


@dataclass(frozen=True, kw_only=True)
class PauseBroker(Fault):
    """Freezes the first broker. Connections stay open without responses, and Kafka sessions may time out."""

    target: Target = Target.BROKER
    recovery_s: float = 2.0
    allowed_maintenance: tuple[Maintenance, ...] = ANY_MAINTENANCE

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.brokers.signal_first(signal.SIGSTOP)

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.brokers.signal_first(signal.SIGCONT)


@dataclass(frozen=True, kw_only=True)
class KillRelay(Fault):
    """Kills the relay, which submits the tasks in the outbox table, and restarts it when the fault ends."""

    target: Target = Target.RELAY
    lasts_s: tuple[float, float] = DOWN_S
    allowed_maintenance: tuple[Maintenance, ...] = ANY_MAINTENANCE

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.orders.kill_relay()

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.orders.start_relay()


@dataclass(frozen=True, kw_only=True)
class FailOver(Fault):
    """Kills a broker that has unreplicated records. Another takes over, and the killed one returns as a follower."""

    target: Target = Target.BROKER
    lasts_s: tuple[float, float] = (4.0, 12.0)  # the controller notices after 3 s
    recovery_s: float = 6.0
    allowed_maintenance: tuple[Maintenance, ...] = ANY_MAINTENANCE

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.brokers.kill_with_unreplicated_records()

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.brokers.start()


@dataclass(frozen=True, kw_only=True)
class DisruptNetwork(Fault):
    """Cuts or degrades some of the nodes' network links.

    A cut is silent: connections stay open, and the data is delivered afterward unless its sender has given up.
    """

    directions: Direction = Direction.ALL
    rule: Rule = CUT
    allowed_maintenance: tuple[Maintenance, ...] = ANY_MAINTENANCE

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.network.disrupt(names, self.directions, self.rule)

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.network.heal()


@dataclass(frozen=True, kw_only=True)
class ResetConnections(Fault):
    """Resets the nodes' connections once, as a restarted firewall would."""

    target: Target = Target.ALL_NODES
    lasts_s: tuple[float, float] = INSTANT
    allowed_maintenance: tuple[Maintenance, ...] = ANY_MAINTENANCE

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.network.reset(names)

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        pass


class ExhaustDescriptors(Fault):
    """Prevents a node from opening file descriptors, and resets its connections so that it needs new ones."""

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


@dataclass(frozen=True, kw_only=True)
class ExhaustMemory(Fault):
    """Denies a node more memory while it has to reconnect and receive large submits.

    The node may exit when an allocation fails, and is then restarted.
    """

    recovery_s: float = 3.0

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        for name in names:
            sandbox.limit_memory(name)
        sandbox.network.reset(names)
        for name in names:
            sandbox.submit_large_tasks(name)

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.lift_limits()
        sandbox.start(names)


@dataclass(frozen=True, kw_only=True)
class SetClock(Fault):
    """Makes a node's wall clock jump by `ahead_s`, or drift, until the fault ends.

    `max_error_s` is an upper bound on the resulting clock error, for which the checks of the run allow.
    """

    ahead_s: float = 0.0
    drift: float = 0.0  # seconds gained per second
    max_error_s: float = 2.0
    recovery_s: float = 0.0
    allowed_maintenance: tuple[Maintenance, ...] = ANY_MAINTENANCE

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        for name in names:
            sandbox.machines.set_clock(name, self.ahead_s, self.drift)

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        for name in names:
            sandbox.machines.set_clock(name)
