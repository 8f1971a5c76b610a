"""The results of operator calls about nodes and their machines."""

from __future__ import annotations

import enum
from dataclasses import dataclass, field

from quorate.cluster.values.views.workers import LostWorkerView, WorkerView


@dataclass(frozen=True, slots=True, kw_only=True)
class LaneView:
    """The load of one lane on one node.

    Attributes:
        lane: The lane's name.
        queued: Tasks queued in the node's executor.
        running: Tasks that are running.
        slots: The number of tasks that can run concurrently.
        room: How many more tasks the lane would accept now.
        backlog_s: The estimated total run time of the queued tasks in seconds, not divided by the number of slots.
        mean_s: The mean run time of a task.
        median_wait_s: The median time that tasks waited before starting.
        waiting: Tasks in this node's partitions that have not started.
        waits_since_ms: Since when the oldest of them has been waiting, in milliseconds since the Unix epoch, or 0.
        started: Tasks sent to workers since the node started.
    """

    lane: str
    queued: int
    running: int
    slots: int
    room: int = 0
    backlog_s: float = 0.0
    mean_s: float = 0.0
    median_wait_s: float = 0.0
    waiting: int = 0
    waits_since_ms: int = 0
    started: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class PeerView:
    """One member of the cluster, as the responding node sees it.

    Attributes:
        name: The member's name.
        peer: Its peer address.
        api: Its API address, or empty if not yet known.
        connected: Whether the responding node is connected to it.
        round_trip_ms: The last measured round-trip time, or `None`.
    """

    name: str
    peer: str
    api: str
    connected: bool
    round_trip_ms: float | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class ProblemView:
    """A lasting problem that a node has with Kafka, its disk or another node.

    Attributes:
        about: "Kafka", "disk" or "cluster".
        action: The operation that fails: "connect", "find", "read", "write", "commit", "delete", "transfer",
            "rotate", "configure" or "keep".
        reason: A short code, such as the name of Kafka's error.
        sentence: The explanation and the remedy.
        is_wrong: Whether the problem can hold up or lose tasks. Otherwise it is a warning.
    """

    about: str
    action: str
    reason: str
    sentence: str
    is_wrong: bool


class DrainState(enum.StrEnum):
    """How far a node has been drained. The members are strings.

    Attributes:
        NONE: The node is not being drained.
        UNDER_WAY: The node accepts no new work, but tasks are still running on it.
        DONE: The node is drained.
    """

    NONE = ""
    UNDER_WAY = "under way"
    DONE = "done"


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeView:
    """One node's report on itself and its peers, from `Client.nodes`.

    Attributes:
        name: The node's name.
        peer: Its peer address.
        api: Its API address.
        pid: Its process ID.
        version: Its Quorate version.
        ready: Whether it is ready to serve.
        leader: The leader's peer address, or `None` if no leader is known.
        is_leader: Whether this node is the leader.
        term: The current Raft term.
        session: The number of its session, its leased membership in the ledger, or `None`.
        executed: The number of executed keys in its replica of the ledger.
        high_water: The lowest key that has not been issued.
        state_hash: A hash of its ledger state, for comparing replicas.
        kafka: The addresses of its Kafka brokers.
        worker_pids: The process IDs of its own worker processes.
        handlers: The names of its handlers.
        lanes: The load of each lane.
        peers: The members, as this node sees them.
        counters: Event counters since the node started, by name.
        certificate_ends: When its peer certificate or CA expires (ISO 8601), or `None` without TLS between nodes.
        drain: A `DrainState` value.
        why_not_ready: Why the node is not ready. Empty if it is ready.
        ledger_lost_ms: When a lost ledger was replaced, in milliseconds since the Unix epoch, if that happened within
            the last week. Otherwise 0.
        problems: Its lasting problems with Kafka or its disk.
        start_errors: For each type of worker that it cannot start, the handler source and the error.
        disconnected_handlers: Those of its handlers whose remote workers have all left.
        workers: The workers that are connected to it. Their handlers and tasks are included in the node's own.
        lost_workers: The last 100 workers that it has lost within the last hour, oldest first.
        cluster_id: The cluster's identity, which does not depend on its addresses. Empty until the cluster's first start
            has chosen it, and if the node runs a version before 0.8.
    """

    name: str
    peer: str
    api: str
    pid: int
    version: str
    ready: bool
    leader: str | None
    is_leader: bool
    term: int
    session: int | None
    executed: int
    high_water: int
    state_hash: str
    kafka: str
    worker_pids: tuple[int, ...] = ()
    handlers: tuple[str, ...] = ()
    lanes: tuple[LaneView, ...] = ()
    peers: tuple[PeerView, ...] = ()
    counters: dict[str, int] = field(default_factory=dict)
    certificate_ends: str | None = None
    drain: str = ""
    why_not_ready: str = ""
    ledger_lost_ms: int = 0
    problems: tuple[ProblemView, ...] = ()
    start_errors: tuple[str, ...] = ()
    disconnected_handlers: tuple[str, ...] = ()
    workers: tuple[WorkerView, ...] = ()
    lost_workers: tuple[LostWorkerView, ...] = ()
    cluster_id: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class MachineView:
    """One node's report on its host and environment, from `Client.machines`.

    Attributes:
        node: The node's name.
        version: Its Quorate version.
        python: Its Python version.
        now_ms: Its wall clock, in milliseconds since the Unix epoch.
        data_dir: The path of its data directory.
        disk_free_bytes: The free space on that directory's file system.
        disk_bytes: The size of that file system.
        descriptors: The number of open file descriptors.
        descriptors_max: The limit on open file descriptors.
        memory_bytes: The memory used by the control group that is closest to its limit, or by the machine.
        memory_max_bytes: The corresponding memory limit.
        cores: The number of CPU cores available to the node.
        shared: The settings that must be the same on all nodes, by name.
        certificate_ends: When its peer certificate or CA expires (ISO 8601), or `None`.
        kafka_trouble: Why the node cannot use Kafka, or empty if it can.
        topics: Problems with Kafka topics.
        sources: Problems with handler sources.
        adjustments: By handler, why the node has lowered its concurrency or keeps replacing its workers.
    """

    node: str
    version: str
    python: str
    now_ms: int
    data_dir: str
    disk_free_bytes: int
    disk_bytes: int
    descriptors: int
    descriptors_max: int
    memory_bytes: int
    memory_max_bytes: int
    cores: float
    shared: dict[str, str] = field(default_factory=dict)
    certificate_ends: str | None = None
    kafka_trouble: str = ""
    topics: tuple[str, ...] = ()
    sources: tuple[str, ...] = ()
    adjustments: dict[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberView:
    """One node of the Raft group, from `Client.members`.

    Attributes:
        node: Its peer address.
        is_leader: Whether it is the leader.
        connected: Whether the responding node is connected to it.
        without_vote: Whether it is a non-voting node, which runs tasks but does not count toward the quorum.
        drained: Whether an operator has told it to accept no new work.
    """

    node: str
    is_leader: bool
    connected: bool
    without_vote: bool = False
    drained: bool = False
