"""A year in the life of a cluster, in some minutes: it grows, is updated, loses disks, moves, and shrinks. Before each step work is left
waiting; after it, files that handlers wrote say that nothing accepted was lost and no effect was there twice."""

from __future__ import annotations

import json
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from quorate import Client
from quorate.cluster.local.free_ports import free_addresses
from tests.chaos.upgrades.versioned_node import VersionedNode, unpack_release

pytestmark = [pytest.mark.chaos, pytest.mark.slow, pytest.mark.timeout(1200)]

QUORATE = Path(sys.executable).with_name("quorate")
GUARANTEES = ("at_least_once", "exactly_once", "at_most_once")
TASKS = 20  # of each guarantee, in each step
DELAY_S = 3.0  # of a third of them
WITHIN_S = 120.0


def run(*words: object) -> str:
    command = [str(word) for word in (QUORATE, *words)]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=WITHIN_S, check=False)
    assert ended.returncode == 0, ended.stderr
    return ended.stdout


def quorate(*words: object) -> Any:
    return json.loads(run(*words, "--json"))


class Year:
    def __init__(self, folder: Path, kafka: str, prefix: str) -> None:
        self._folder, self.kafka = folder, ["--kafka", kafka, "--prefix", prefix]
        self._released = unpack_release("0.1", folder / "released")
        self.tls, self._effects = folder / "tls", folder / "effects"
        self._effects.mkdir()
        quorate("certs", "ca", "--dir", self.tls)
        self._names = (f"n{number}" for number in count(1))
        self.nodes: list[VersionedNode] = []
        self._keys: dict[str, list[int]] = {guarantee: [] for guarantee in GUARANTEES}

    @property
    def api(self) -> str:
        return ",".join(node.api for node in self.nodes if node.is_running)

    def add(self, version: str = "today", *, founder: str = "") -> VersionedNode:
        """A new machine. `founder`: whom it asks to be let in; without one it founds the cluster."""
        listen, api = free_addresses(2)
        quorate("certs", "node", listen, "--dir", self.tls)
        options = [*self.kafka, "--tls-dir", str(self.tls), "--peers", founder or listen]
        options += ["--join"] if founder else []
        node = VersionedNode(self._folder / next(self._names), self._released, listen, api, options)
        self.nodes.append(node)
        node.start(version)
        return node

    def retire(self, *nodes: VersionedNode) -> None:
        for node in nodes:
            node.stop()
            self.nodes.remove(node)

    def await_ready(self) -> None:
        running = {node.listen for node in self.nodes if node.is_running}
        self.until(lambda view: view.ready, running)

    def until(self, is_so: Callable[[Any], bool], listens: set[str]) -> None:
        deadline = time.monotonic() + WITHIN_S
        with Client(self.api, timeout_s=WITHIN_S) as client:
            while not listens <= {view.peer for view in client.nodes() if is_so(view)}:
                assert time.monotonic() < deadline, "\n".join(node.last_words() for node in self.nodes)
                time.sleep(0.2)

    def leave_work(self) -> None:
        """Some of it runs at once, some while the next step is under way."""
        with Client(self.api, timeout_s=WITHIN_S) as client:
            for guarantee, keys in self._keys.items():
                for delay_s, tasks in ((0.0, TASKS - TASKS // 3), (DELAY_S, TASKS // 3)):
                    given = client.options(delay_s=delay_s).submit_many(guarantee, [(str(self._effects),)] * tasks)
                    keys += given.keys

    def judge(self) -> None:
        self.await_ready()
        with Client(self.api, timeout_s=WITHIN_S) as client:
            client.wait([key for keys in self._keys.values() for key in keys], WITHIN_S)
        runs = {name: [self._runs(key) for key in keys] for name, keys in self._keys.items()}
        assert min(runs["at_least_once"]) >= 1, "lost"
        assert set(runs["exactly_once"]) == {1}
        assert max(runs["at_most_once"]) == 1

    def _runs(self, key: int) -> int:
        effect = self._effects / str(key)
        return len(effect.read_text().split()) if effect.exists() else 0


@pytest.fixture
def year(tmp_path: Path, kafka: str, topic_prefix: str) -> Iterator[Year]:
    begun = Year(tmp_path, kafka, topic_prefix)
    yield begun
    for node in begun.nodes:
        node.kill()


def test_a_cluster_lives_through_a_year(year: Year) -> None:
    # January: one node of release 0.1
    first = year.add("0.1")
    year.await_ready()
    year.leave_work()

    # February: it is updated
    first.stop()
    first.start()
    year.judge()
    year.leave_work()

    # March: the cluster grows to three members, and to twelve nodes, of which five vote
    for _ in range(2):
        quorate("member", "add", year.add(founder=first.listen).listen, "--api", year.api)
    others = [year.add(founder=first.listen) for _ in range(9)]
    year.await_ready()
    quorate("member", "promote", others[0].listen, others[1].listen, "--api", year.api)
    year.judge()
    year.leave_work()

    # May: a member loses its disk
    member = year.nodes[1]
    member.kill()
    shutil.rmtree(member.data_dir)
    member.start()
    year.judge()
    year.leave_work()

    # July: three of five members are lost for good, and a survivor goes on with new companions
    lost, (survivor, *others) = year.nodes[:3], year.nodes[3:]
    for node in lost:
        node.kill()
        shutil.rmtree(node.data_dir)
        year.nodes.remove(node)
    for node in others:
        node.kill()
        shutil.rmtree(node.data_dir)
    survivor.kill()
    run("ledger", "restore", "--data-dir", survivor.data_dir, "--listen", survivor.listen, *year.kafka, "--yes")
    survivor.start()
    year.nodes = [survivor]
    for _ in range(2):
        quorate("member", "add", year.add(founder=survivor.listen).listen, "--api", year.api)
    year.judge()
    year.leave_work()

    # September: the members move to other addresses, and two nodes work without a vote
    helping = [year.add(founder=survivor.listen) for _ in range(2)]
    for node in [node for node in year.nodes if node not in helping]:
        quorate("member", "add", year.add(founder=node.listen).listen, "--api", year.api)
        quorate("member", "remove", node.listen, "--api", year.api)
        year.retire(node)
    year.judge()
    year.leave_work()

    # November: certificates are renewed, and nobody restarts
    with Client(year.api) as client:
        ends = {view.peer: view.certificate_ends for view in client.nodes()}
    for listen in ends:
        quorate("certs", "node", listen, "--dir", year.tls, "--overwrite")
    year.until(lambda view: view.certificate_ends != ends[view.peer], set(ends))
    year.judge()
    year.leave_work()

    # December: three nodes are enough
    year.retire(*helping)
    year.judge()
    members = quorate("member", "list", "--api", year.api)
    assert sorted(one["node"] for one in members) == sorted(node.listen for node in year.nodes)
    assert len(members) == 3
