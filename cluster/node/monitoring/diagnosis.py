"""Finds current and impending problems in the nodes' reports, and suggests a remedy for each.

A finding with `is_wrong` prevents something from working or will lose data. The others are early warnings.

A node's `peer` is its Raft address.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta

from quorate.cluster.node.monitoring.health import ledger_loss, problems_of
from quorate.cluster.node.queues.queue_counts import OTHERS
from quorate.cluster.values.log.reasons import FAULTS, Cause
from quorate.cluster.values.views import MachineView, NodeView, QueueView, WorkerState

MEBIBYTE = 1 << 20
DISK_FREE_MIN = 1 << 30  # the journal allocates 64 MiB at a time, and a snapshot is as large as the ledger
DISK_SHARE_MIN = 0.1
DESCRIPTORS_MIN = 1024  # an idle node has 400 open, most of them to Kafka
DESCRIPTORS_SHARE_MAX = 0.75
MEMORY_SHARE_MAX = 0.9
CORES_MIN = 1.0
CLOCKS_APART_MS = 1_000  # clock skew shifts purges, delays and displayed times
CLOCKS_FAR_APART_MS = 30_000
STALL_S = 60.0  # a queue is stalled if a task has waited this long for no recorded reason, and none is running
CERTIFICATE_SOON = timedelta(days=30)


@dataclass(frozen=True, slots=True, kw_only=True)
class Finding:
    """One problem. `about` is a node, a worker, a handler, "cluster", "Kafka" or "disk"."""

    is_wrong: bool
    about: str
    sentence: str


def diagnose(
    nodes: Sequence[NodeView], machines: Sequence[MachineView], now: datetime, queues: Sequence[QueueView] = ()
) -> list[Finding]:
    """Return the findings, errors first. The clock readings in `machines` must refer to the same moment."""
    found = [Finding(is_wrong=one.is_wrong, about=one.about, sentence=one.sentence) for one in problems_of(nodes)]
    found += [*_members(nodes), *_differences(machines), *_clocks(machines), *_topics(machines), *_queues(queues, now)]
    found += [*_workers(nodes), *_lost_workers(nodes, now)]
    if lines := ledger_loss(nodes):
        found.append(_warning("cluster", f"{lines[0]} see `quorate status`"))
    for machine in machines:
        found += [*_machine(machine, now), *_adjustments(machine)]
    return sorted(found, key=lambda one: not one.is_wrong)


def _members(nodes: Sequence[NodeView]) -> Iterator[Finding]:
    """Find nodes that do not respond, are not ready, cannot start workers or are disconnected, and a missing leader."""
    answered = {node.peer for node in nodes}
    missing = {other.peer: other.name for node in nodes for other in node.peers if other.peer not in answered}
    for peer, name in sorted(missing.items()):
        advice = f"check its log and start it, or remove it with `quorate member remove {peer}`"
        yield _error(name or peer, f"the node is not responding: {advice}")
    for node in nodes:
        if not node.ready:
            why = node.why_not_ready or "see its log, or /readyz on its --probes address"
            yield _error(node.name, f"the node is not ready: {why}")
        for error in node.start_errors:
            yield _error(node.name, error)
        for other in node.peers:
            if other.peer in answered and not other.connected:
                sentence = f"the node is not connected to {other.name or other.peer} at {other.peer}"
                yield _error(node.name, f"{sentence}: check the network, firewalls and certificates")
    if nodes and not any(node.is_leader for node in nodes):
        yield _error("cluster", "there is no leader: start enough voters to form a quorum")


def _workers(nodes: Sequence[NodeView]) -> Iterator[Finding]:
    """Find the workers that cannot run their tasks, or have lowered a concurrency. Stopping one is not a problem."""
    for worker in (worker for node in nodes for worker in node.workers):
        if worker.state == WorkerState.NOT_READY:
            yield _error(f"worker {worker.name}", f"the worker is not ready: {worker.why_not_ready}")
        for handler, why in sorted(worker.adjustments.items()):
            yield _warning(f"handler {handler}", f"on {worker.name}, {why}")


def _lost_workers(nodes: Sequence[NodeView], now: datetime) -> Iterator[Finding]:
    """Report the most recently lost worker, and count the others, so that a crash loop gives one finding."""
    if lost := [worker for node in nodes for worker in node.lost_workers]:
        last = max(lost, key=lambda worker: worker.lost_ms)
        minutes = int(now.timestamp() - last.lost_ms / 1000) // 60
        when = f"{minutes} min ago" if minutes > 0 else "less than a minute ago"
        others = f" ({len(lost):,} workers were lost in the last hour)" if len(lost) > 1 else ""
        yield _warning(
            f"worker {last.name}",
            f"the worker was lost {when}{others}: it died or was disconnected, so check its log and its machine",
        )


def _queues(queues: Sequence[QueueView], now: datetime) -> Iterator[Finding]:
    """Find the tasks that wait for a reason that no operator has chosen. A limit or a pause is not a problem."""
    for queue in queues:
        about, tasks = f"handler {queue.handler}", f"{queue.waiting:,} {'task' if queue.waiting == 1 else 'tasks'}"
        is_old = 0 < queue.since_ms < 1000 * (now.timestamp() - STALL_S)
        if any(queue.reason == cause.queue_code for cause in FAULTS):
            yield _error(about, f"{tasks} cannot start: {queue.detail}")
        elif is_old and queue.reason in (Cause.NO_WORKER.queue_code, Cause.OUTAGE.queue_code):
            yield _warning(about, f"{tasks} cannot start: {queue.detail}")
        elif is_old and queue.waiting and not (queue.reason or queue.running) and queue.handler != OTHERS:
            sentence = f"the queue is stalled with {tasks}, and no node reports a reason: see the nodes' logs"
            yield _warning(about, sentence)


def _adjustments(machine: MachineView) -> Iterator[Finding]:
    """Find the handlers whose concurrency a node has lowered, or whose workers it keeps replacing."""
    for handler, why in sorted(machine.adjustments.items()):
        yield _warning(f"handler {handler}", f"on {machine.node}, {why}")


def _differences(machines: Sequence[MachineView]) -> Iterator[Finding]:
    """Find versions and settings that should be equal on all nodes but are not."""
    values: dict[str, dict[str, list[str]]] = defaultdict(lambda: defaultdict(list))  # setting -> value -> nodes
    for machine in machines:
        values["version"][machine.version].append(machine.node)
        for name, value in machine.shared.items():
            values[name][value].append(machine.node)
    for name, by_value in values.items():
        if len(by_value) > 1:
            listing = ", ".join(f"{value} on {' and '.join(nodes)}" for value, nodes in sorted(by_value.items()))
            sentence = f"{name} differs between nodes ({listing})"
            if name == "version":
                yield _warning("cluster", f"{sentence}: finish the rolling upgrade")
            else:
                yield _error("cluster", f"{sentence}: restart all nodes with the same --{name.replace('_', '-')}")


def _clocks(machines: Sequence[MachineView]) -> Iterator[Finding]:
    if not machines:
        return
    by_clock = sorted(machines, key=lambda one: one.now_ms)
    first, last = by_clock[0], by_clock[-1]
    apart_ms = last.now_ms - first.now_ms
    if apart_ms > CLOCKS_APART_MS:
        finding = _error if apart_ms > CLOCKS_FAR_APART_MS else _warning
        skew = f"the clock of {last.node} is {apart_ms / 1000:.1f} s ahead of {first.node}"
        yield finding("cluster", f"{skew}: synchronize the clocks with NTP")


def _topics(machines: Sequence[MachineView]) -> Iterator[Finding]:
    if problems := sorted({problem for machine in machines for problem in machine.topics}):
        sentence = f"{len(problems)} topics lack replicas, partitions or settings, for example {problems[0]}"
        yield _error("Kafka", f"{sentence}: run `quorate topics` for details, and with --commands for the repair")


def _machine(machine: MachineView, now: datetime) -> Iterator[Finding]:
    """Find the problems of one node: Kafka access, handlers that did not load, resources and its certificate."""

    def finding(sentence: str, *, is_wrong: bool = False) -> Finding:
        return Finding(is_wrong=is_wrong, about=machine.node, sentence=sentence)

    if machine.kafka_trouble:
        yield finding(f"the node cannot use Kafka: {machine.kafka_trouble}", is_wrong=True)
    for source in machine.sources:  # lists only the sources that have a problem
        yield finding(f"cannot use the handlers from {source}", is_wrong=True)
    free, share = machine.disk_free_bytes, machine.disk_free_bytes / max(1, machine.disk_bytes)
    if free < DISK_FREE_MIN or share < DISK_SHARE_MIN:
        yield finding(
            f"the disk of {machine.data_dir} has {free // MEBIBYTE} MiB left ({share:.0%}): "
            "free some space, because a node with a full disk cannot write its ledger",
            is_wrong=free < DISK_FREE_MIN,
        )
    if machine.descriptors_max < max(DESCRIPTORS_MIN, machine.descriptors / DESCRIPTORS_SHARE_MAX):
        yield finding(
            f"the limit on open files is {machine.descriptors_max}, and {machine.descriptors} are open: "
            "raise `ulimit -n`, or LimitNOFILE= in the systemd unit",
            is_wrong=True,
        )
    if machine.memory_bytes > MEMORY_SHARE_MAX * machine.memory_max_bytes:
        yield finding(
            f"{machine.memory_bytes // MEBIBYTE} of {machine.memory_max_bytes // MEBIBYTE} MiB of memory are in use: add memory, or "
            f"reduce --workers"
        )
    if machine.cores < CORES_MIN:
        yield finding(
            f"the cgroup CPU limit is {machine.cores:g} cores: allow at least one core, "
            "or other nodes may sometimes consider this node dead"
        )
    if machine.certificate_ends is not None:
        expires_at = datetime.fromisoformat(machine.certificate_ends)
        if expires_at - now < CERTIFICATE_SOON:
            yield finding(
                f"the node's certificate or its CA {'expired' if expires_at <= now else 'expires'} on {expires_at:%Y-%m-%d}: "
                "renew the file that `certificate_expires_soon` names in the node's log, at its issuer or with "
                "`quorate certs`; the node loads it without a restart",
                is_wrong=expires_at <= now,
            )


def _error(about: str, sentence: str) -> Finding:
    return Finding(is_wrong=True, about=about, sentence=sentence)


def _warning(about: str, sentence: str) -> Finding:
    return Finding(is_wrong=False, about=about, sentence=sentence)
