"""Nodes and workers are killed under load, and every accepted task must still be executed."""

from __future__ import annotations

import os
import select
import signal
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from quorate.cluster.client.client import Client
from quorate.cluster.kafka.consuming.whole_topics import whole_topics_consumer
from quorate.cluster.kafka.queries.record_keys import read_record_keys
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.local.audit import audit_tasks
from quorate.cluster.values.errors import Unavailable
from quorate.cluster.values.formats.dead_record import DeadRecord, decode_dead
from quorate.cluster.values.log.topics import dead_topic, tasks_topic
from quorate.cluster.values.task import TaskState
from quorate.cluster.values.views import NodeView
from tests.clusters import Cluster, Clusters
from tests.waiting import leader_of, until

pytestmark = [pytest.mark.timeout(180), pytest.mark.slow]

HANDLERS = '''
import os, time
from quorate.executor import handler


@handler
def note(file, context):
    """A few milliseconds of work, then one line: the effect."""
    time.sleep(0.003)
    with open(file, "a") as effects:
        effects.write(f"{context.key}\\n")


@handler
def hold(marker, told):
    """The first run says which process it is and never ends; the next run does."""
    if os.path.exists(marker):
        return "second run"
    open(marker, "w").close()
    with open(told, "w") as pipe:
        pipe.write(str(os.getpid()))
    time.sleep(3600)


@handler
def pass_gate(gates, file, context):
    """Waits for a byte at the gate of its node; then one line: the effect, and whose worker did it."""
    with open(f"/proc/{os.getppid()}/stat") as fork_server:  # the node's child, and this process's parent
        node = int(fork_server.read().rpartition(")")[2].split()[1])
    gate = os.open(f"{gates}/{node}", os.O_RDONLY)
    os.read(gate, 1)
    os.close(gate)
    with open(file, "a") as effects:
        effects.write(f"{context.key} {node}\\n")
'''


@pytest.fixture
def start_cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, topic_prefix: str, clusters: Clusters
) -> Callable[[str], tuple[Cluster, Client]]:
    """Starts three nodes with the handlers above on the given broker."""
    (tmp_path / "noted.py").write_text(HANDLERS)
    monkeypatch.chdir(tmp_path)

    def start(kafka: str) -> tuple[Cluster, Client]:
        cluster = clusters.start(3, ["noted"], kafka=kafka, prefix=topic_prefix)
        return cluster, cluster.connect(timeout_s=20)

    return start


class Gates:
    """One named pipe per node; a worker passes by taking a byte out of it."""

    def __init__(self, folder: Path, pids: list[int]) -> None:
        self.folder, self.pids = folder, set(pids)
        folder.mkdir()
        self._pipes: dict[int, int] = {}
        for pid in pids:
            os.mkfifo(folder / str(pid))
            # Also open for writing, so that no worker sees EOF.
            self._pipes[pid] = os.open(folder / str(pid), os.O_RDWR)

    def let_pass(self, pid: int, tasks: int) -> None:
        os.write(self._pipes[pid], b"." * tasks)  # a pipe holds 64 KiB

    def __enter__(self) -> Gates:
        return self

    def __exit__(self, *_: object) -> None:
        for pipe in self._pipes.values():
            os.close(pipe)


def await_executed(client: Client, keys: list[int], share: float) -> None:
    """Wait until this fraction of `keys` is executed."""
    client.wait(keys[: int(len(keys) * share)], timeout_s=60)


def await_silence(client: Client, node: NodeView, timeout_s: float = 30.0) -> None:
    """Wait until the node stops serving its API, which is its first step in a shutdown."""
    until(
        lambda: node.name not in {view.name for view in client.nodes()},
        f"{node.name} still answers after {timeout_s:g} s",
        timeout_s,
    )


def lines(file: Path) -> list[int]:
    return [int(line) for line in file.read_text().split()]


def test_the_leader_is_killed_under_load_and_nothing_is_lost(
    start_cluster: Callable[[str], tuple[Cluster, Client]], kafka: str, tmp_path: Path, topic_prefix: str
) -> None:
    cluster, client = start_cluster(kafka)
    effects = tmp_path / "effects"
    keys = [handle.key for handle in client.submit_many("note", [(str(effects),)] * 2000)]
    await_executed(client, keys, 0.1)
    killed = leader_of(client)
    cluster.kill(killed.name)
    more = [handle.key for handle in client.submit_many("note", [(str(effects),)] * 100)]
    client.wait(keys + more, timeout_s=90)
    cluster.start_node(killed.name)
    stored = read_record_keys(kafka, [tasks_topic(topic_prefix)], timeout_s=30)
    executed = [status.key for status in client.statuses(keys + more) if status.state is TaskState.DONE]
    verdict = audit_tasks(submitted=stored, executed=executed, effects=lines(effects))
    assert set(keys + more) <= set(stored)
    assert verdict.lost == 0
    assert verdict.missing_effects == 0


def await_waiting_work(client: Client, timeout_s: float = 30.0) -> NodeView:
    """Wait until a node has queued tasks, and return the node with the most."""
    deadline = time.monotonic() + timeout_s
    while time.monotonic() < deadline:
        fullest = max(client.nodes(), key=waiting_tasks)
        if waiting_tasks(fullest) > 0:
            return fullest
    pytest.fail(f"no node holds waiting tasks after {timeout_s:g} s: the test would show nothing")


def waiting_tasks(view: NodeView) -> int:
    return sum(lane.queued for lane in view.lanes)


def test_a_worker_killed_in_mid_task_costs_only_a_second_run(
    start_cluster: Callable[[str], tuple[Cluster, Client]], kafka: str, tmp_path: Path
) -> None:
    _, client = start_cluster(kafka)
    marker, told, effects = tmp_path / "marker", tmp_path / "told", tmp_path / "effects"
    os.mkfifo(told)
    pipe = os.open(told, os.O_RDONLY | os.O_NONBLOCK)
    held = client.submit("hold", str(marker), str(told))
    others = [handle.key for handle in client.submit_many("note", [(str(effects),)] * 200)]
    assert select.select([pipe], [], [], 30)[0], "the task never started"
    os.kill(int(os.read(pipe, 20)), signal.SIGKILL)
    os.close(pipe)
    assert held.result(timeout_s=30) == "second run"
    client.wait(others, timeout_s=60)
    assert set(lines(effects)) == set(others)


def test_without_a_majority_submits_fail_clearly_and_all_resumes_when_a_node_returns(
    start_cluster: Callable[[str], tuple[Cluster, Client]], kafka: str, tmp_path: Path
) -> None:
    cluster, client = start_cluster(kafka)
    effects = tmp_path / "effects"
    keys = [handle.key for handle in client.submit_many("note", [(str(effects),)] * 1000)]
    cluster.kill("node1")
    cluster.kill("node2")
    left = next(view for view in client.nodes() if view.name == "node3")
    with Client(left.api, timeout_s=4) as alone, pytest.raises(Unavailable):
        alone.submit("note", str(effects))
    cluster.start_node("node1")
    client.wait(keys, timeout_s=90)
    late = client.submit("note", str(effects))
    late.wait(timeout_s=60)
    assert set(lines(effects)) >= {*keys, late.key}


def test_a_record_that_is_no_task_goes_to_dead_and_other_work_goes_on(
    start_cluster: Callable[[str], tuple[Cluster, Client]], kafka: str, tmp_path: Path, topic_prefix: str
) -> None:
    _, client = start_cluster(kafka)
    producer = TaskProducer(kafka, acks="all", name="test")
    topic = tasks_topic(topic_prefix)
    assert producer.produce_many([(topic, b"stranger", b"no envelope")], timeout_s=20) == [None]
    producer.stop()
    client.submit("note", str(tmp_path / "effects")).wait(timeout_s=30)
    reader = whole_topics_consumer(kafka, [dead_topic(topic_prefix)], timeout_s=20)
    try:
        record = reader.poll(30)
    finally:
        reader.close()
    assert record is not None
    dead = decode_dead(record.value() or b"")
    assert isinstance(dead, DeadRecord)
    reason, value = dead.reason, dead.value
    assert value == b"no envelope"
    assert "not a Quorate task" in reason
