"""Inspects a node's disk, resource limits, clock and brokers, whether or not the node is running."""

from __future__ import annotations

import os
import platform
import shutil
import sys
from collections.abc import Iterable
from datetime import datetime
from pathlib import Path

import psutil

from quorate.cluster.clocks import wall_clock_ms
from quorate.cluster.kafka.topics.topic_owner import TopicOwner
from quorate.cluster.kafka.topics.topic_survey import survey
from quorate.cluster.node.all_tables import new_tables
from quorate.cluster.node.recovery.identity import cluster_id
from quorate.cluster.node.recovery.key_ceiling import has_issued_keys
from quorate.cluster.node.recovery.markers import is_restored, why_outdated
from quorate.cluster.node.recovery.owner_upkeep import host_if_loopback
from quorate.cluster.node.recovery.rollback import outdated_ledger
from quorate.cluster.node.recovery.takeover import is_minority, takeover_refusal
from quorate.cluster.values.errors import SettingsError, Unavailable
from quorate.cluster.values.settings import NodeSettings
from quorate.cluster.values.views import MachineView
from quorate.cluster.version import VERSION
from quorate.consensus import ConsensusError, StoredLedger
from quorate.executor.internal_api import ControlGroups

SHARED_SETTINGS = ("guarantee", "result_ttl_s", "history_mb", "logs_mb", "sync", "prefix")  # must be equal on all nodes
KAFKA_TIMEOUT_S = 8.0


def inspect_machine(
    settings: NodeSettings,
    *,
    nodes: int,
    certificate_ends: datetime | None,
    sources: Iterable[str] = (),
    timeout_s: float = KAFKA_TIMEOUT_S,
    is_running: bool = False,
) -> MachineView:
    """Describe this node's machine and its access to Kafka, for `quorate doctor` and `quorate node --check`.

    `nodes` is the number of voters in the cluster, and `sources` describes the handler sources that cannot be used.
    Unless the node `is_running`, this also checks whether the topics belong to another cluster.

    `certificate_ends` is when the node's TLS certificate expires, if it has one.
    """
    disk, groups = shutil.disk_usage(_nearest_existing(settings.data_dir)), ControlGroups()
    machine, process = psutil.virtual_memory(), psutil.Process()
    # Of the machine's memory and the cgroup limits, report the one that is closest to being full.
    limits = [(machine.total - machine.available, machine.total), *groups.memory()]
    used_bytes, limit_bytes = max(limits, key=lambda one: one[0] / max(1, one[1]))
    files_max = process.rlimit(psutil.RLIMIT_NOFILE)[0]
    kafka_error, topics = _check_kafka(settings, nodes, min(timeout_s, KAFKA_TIMEOUT_S), is_running=is_running)
    return MachineView(
        node=settings.name,
        version=VERSION,
        python=platform.python_version(),
        data_dir=str(settings.data_dir),
        disk_free_bytes=disk.free,
        disk_bytes=disk.total,
        descriptors=process.num_fds(),
        descriptors_max=files_max if files_max >= 0 else sys.maxsize,  # -1: no limit
        memory_bytes=max(0, used_bytes),
        memory_max_bytes=limit_bytes,
        cores=groups.cores() or float(len(os.sched_getaffinity(0))),
        shared={name: str(getattr(settings, name)) for name in SHARED_SETTINGS},
        certificate_ends=None if certificate_ends is None else certificate_ends.isoformat(),
        kafka_trouble=kafka_error,
        topics=topics,
        sources=tuple(sources),
        now_ms=wall_clock_ms(),  # last, as the caller compares it with the time of the response
    )


def _nearest_existing(directory: Path) -> Path:
    """Return the directory, or its nearest existing ancestor."""
    return next(one for one in (directory.resolve(), *directory.resolve().parents) if one.exists())


def _check_kafka(
    settings: NodeSettings, nodes: int, timeout_s: float, *, is_running: bool
) -> tuple[str, tuple[str, ...]]:
    """Return why Kafka cannot be used, or "", and the misconfigured topics. A node creates missing ones itself."""
    try:
        found = survey(settings.kafka_access, settings.prefix, nodes=nodes, timeout_s=timeout_s)
        refusal = "" if is_running else ownership_error(settings)
    except (SettingsError, Unavailable) as error:
        return str(error), ()
    return refusal, tuple(one.topic for one in found if one.is_wrong)


def ownership_error(settings: NodeSettings) -> str:
    """Return why a stopped node would refuse its topics, or "" if that is not certain. Raises `Unavailable`.

    This is the read-only version of the check in `topics_owner.py`.
    """
    if evidence := why_outdated(settings.data_dir):
        return str(outdated_ledger(settings, evidence))
    topic = TopicOwner(settings.kafka_access, settings.prefix)
    owner, ledger = topic.read(create=False), _stored_ledger(settings.data_dir / "ledger")
    members = {settings.listen, *settings.peers} if ledger is None else set(ledger.members)
    if ledger is None:
        # A node with an empty directory may get the owner's ledger from its peers.
        if len(members) > 1 and (owner is None or not owner.nodes or not members.isdisjoint(owner.nodes)):
            return ""
    elif owner is None:
        # This ledger has been used for tasks, so topics without an owner may well be its own.
        if has_issued_keys(ledger.reserved_keys()):
            return ""
    elif cluster_id(ledger) == owner.cluster:
        return ""
    if owner is None and not topic.were_used():
        return ""
    # A ledger that cannot be read here may be the owner's, and a non-voting node waits for the voters.
    is_certain = settings.listen in members if ledger is not None else not (settings.data_dir / "ledger").exists()
    is_certain &= not (ledger is None and owner is not None and is_minority(owner, members))  # it would join instead
    facts = settings.prefix, owner, members, host_if_loopback(members), settings.take_over_topics
    may_be_restored = not is_certain or is_restored(settings.data_dir)
    return takeover_refusal(*facts, is_restored=may_be_restored)


def _stored_ledger(directory: Path) -> StoredLedger | None:
    try:
        return StoredLedger(directory, new_tables())
    except ConsensusError:
        return None
