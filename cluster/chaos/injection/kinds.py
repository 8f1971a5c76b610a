"""Lists all kinds of faults from which the plan of a chaos run can choose.

"The leader" is the node that leads the Raft group, and a node's "peers" are the other nodes. `MULTI_BROKER_KINDS` need
more than one Kafka broker.
"""

from __future__ import annotations

import errno
import signal

from quorate.cluster.chaos.injection.deployment_faults import LimitBroker, SilenceMachine, StartStrayNode
from quorate.cluster.chaos.injection.disk_faults import CorruptDisk, DegradeDisk, RefuseWrites, WipeDisk
from quorate.cluster.chaos.injection.faults import (
    DELAYED,
    DOWN_S,
    FROZEN_S,
    INSTANT,
    LOSSY,
    THROTTLED,
    DisruptNetwork,
    ExhaustDescriptors,
    ExhaustMemory,
    FailOver,
    Fault,
    Kill,
    KillBroker,
    KillRelay,
    Pause,
    PauseBroker,
    ResetConnections,
    Restart,
    SetClock,
    SignalRemoteWorker,
    SignalWorker,
)
from quorate.cluster.chaos.injection.network import Direction
from quorate.cluster.chaos.injection.plan import Target
from quorate.cluster.chaos.injection.silent_peers import SilenceBroker, SuspendClient

SLOW_FLUSH_S = 0.3  # just below the shortest election timeout, which is 0.4 s

KINDS: tuple[Fault, ...] = (
    Kill(name="kill a node", target=Target.NODE, is_one_machine=True),
    Kill(name="kill the leader", target=Target.LEADER, is_one_machine=True),
    Kill(name="kill a majority", target=Target.MAJORITY),
    Kill(name="kill all nodes", target=Target.ALL_NODES),
    Pause(name="pause a node", target=Target.NODE, is_one_machine=True),
    Pause(name="pause the leader", target=Target.LEADER, is_one_machine=True),
    Pause(name="pause a majority", target=Target.MAJORITY),
    Pause(name="pause all nodes", target=Target.ALL_NODES),
    SignalWorker(name="kill a worker", signum=signal.SIGKILL, lasts_s=INSTANT),
    SignalWorker(name="pause a worker", signum=signal.SIGSTOP),
    SignalRemoteWorker(name="kill a remote worker", signum=signal.SIGKILL, lasts_s=DOWN_S),
    SignalRemoteWorker(name="pause a remote worker", signum=signal.SIGSTOP, lasts_s=FROZEN_S),
    SignalRemoteWorker(name="restart a remote worker", signum=signal.SIGTERM, lasts_s=INSTANT, recovery_s=10.0),
    Kill(name="kill the host of a remote worker", target=Target.HOST, is_one_machine=True),
    Pause(name="pause the host of a remote worker", target=Target.HOST, is_one_machine=True),
    KillBroker(name="kill the broker"),
    PauseBroker(name="pause the broker"),
    KillRelay(name="kill the relay of the outbox"),
    Restart(name="restart a node", is_one_machine=True),
    DisruptNetwork(name="cut off a node", target=Target.NODE, is_one_machine=True),
    DisruptNetwork(name="cut the leader from its peers", target=Target.LEADER, directions=Direction.PEERS),
    DisruptNetwork(name="cut all nodes apart", target=Target.ALL_NODES, directions=Direction.PEERS),
    DisruptNetwork(
        name="cut what a node sends",
        target=Target.NODE,
        directions=Direction.TO_PEERS | Direction.TO_KAFKA | Direction.TO_CLIENTS,
    ),
    DisruptNetwork(
        name="cut what a node receives",
        target=Target.NODE,
        directions=Direction.FROM_PEERS | Direction.FROM_KAFKA | Direction.FROM_CLIENTS,
    ),
    DisruptNetwork(name="cut a node from Kafka", target=Target.NODE, directions=Direction.KAFKA),
    DisruptNetwork(name="cut all nodes from Kafka", target=Target.ALL_NODES, directions=Direction.KAFKA),
    DisruptNetwork(name="delay what all nodes send", target=Target.ALL_NODES, rule=DELAYED),
    DisruptNetwork(name="lose packets of all nodes", target=Target.ALL_NODES, rule=LOSSY),
    DisruptNetwork(name="throttle a node", target=Target.NODE, rule=THROTTLED),
    ResetConnections(name="reset all connections"),
    RefuseWrites(name="fail the disk of a node", write_errno=errno.EIO),
    RefuseWrites(name="fail the disk of the leader at a flush", flush_errno=errno.EIO, target=Target.LEADER),
    RefuseWrites(name="turn the disk of a node read-only", write_errno=errno.EROFS),
    WipeDisk(name="wipe the disk of a node"),
    CorruptDisk(name="rot the disk of a node"),
    DegradeDisk(name="fill the disk of a node", is_full=True),
    DegradeDisk(name="fill the disk of the leader", is_full=True, target=Target.LEADER),
    DegradeDisk(name="slow the disk of a node", flush_s=SLOW_FLUSH_S),
    ExhaustDescriptors(name="use up the descriptors of a node"),
    ExhaustMemory(name="use up the memory of a node"),
    SetClock(name="set the clock of a node ahead", ahead_s=2.0),
    SetClock(name="set the clock of a node back", ahead_s=-2.0),
    SetClock(name="drift the clock of a node", drift=0.1),
    SuspendClient(name="suspend a client"),
    SilenceMachine(name="silence a machine", target=Target.NODE),
    SilenceMachine(name="silence the machine of the leader", target=Target.LEADER),
    StartStrayNode(name="start a stray node"),
    LimitBroker(name="set a quota on the broker"),
)
MULTI_BROKER_KINDS: tuple[Fault, ...] = (FailOver(name="fail over a broker"), SilenceBroker(name="silence a broker"))
