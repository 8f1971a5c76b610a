"""A year of operations in a few minutes: a cluster grows, is upgraded, loses disks, moves and shrinks.

Tasks are submitted before each step. Afterwards, their effect files must show that each guarantee held.
"""

from __future__ import annotations

import shutil
import time
from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from quorate import Client
from quorate.cluster.local.free_ports import free_addresses
from tests import commands
from tests.chaos.upgrades.versioned_node import VersionedNode, shared_release
from tests.waiting import until_finished

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200)]

GUARANTEES = ("at_least_once", "exactly_once", "at_most_once")
TASKS = 20  # per guarantee and step
DELAY_S = 3.0  # for a third of the tasks
WITHIN_S = 120.0


class Year:
    def __init__(self, folder: Path, kafka: str, prefix: str) -> None:
        self._folder, self.kafka = folder, ["--kafka", kafka, "--prefix", prefix]
        self._released = shared_release("0.7")
        self.tls, self._effects = folder / "tls", folder / "effects"
        self._effects.mkdir()
        commands.json_of("certs", "ca", "--dir", self.tls)
        self._names = (f"n{number}" for number in count(1))
        self.nodes: list[VersionedNode] = []
        self._keys: dict[str, list[int]] = {guarantee: [] for guarantee in GUARANTEES}

    @property
    def api(self) -> str:
        return ",".join(node.api for node in self.nodes if node.is_running)

    def add(self, version: str = "today", *, founder: str = "") -> VersionedNode:
        """Start a node. It joins through the peer address `founder`, or founds the cluster if that is empty."""
        listen, api = free_addresses(2)
        commands.json_of("certs", "node", listen, "--dir", self.tls)
        options = [*self.kafka, "--tls-dir", str(self.tls), "--peers", founder or listen]
        options += ["--join"] if founder else []
        node = VersionedNode(self._folder / next(self._names), self._released, listen, api, options)
        node.todays_options = ["--insecure"]  # keeps the API open, as it is in the release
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

    def until(self, condition: Callable[[Any], bool], listens: set[str]) -> None:
        """Wait until these nodes meet the condition. Each node that starts to serve counts as progress."""
        most_starts, deadline = -1, 0.0
        with Client(self.api, timeout_s=WITHIN_S) as client:
            while not listens <= {view.peer for view in client.nodes() if condition(view)}:
                if (starts := sum(node.log().count(" serves ") for node in self.nodes)) > most_starts:
                    most_starts, deadline = starts, time.monotonic() + WITHIN_S
                assert time.monotonic() < deadline, "\n".join(node.last_words() for node in self.nodes)
                time.sleep(0.2)

    def submit_tasks(self) -> None:
        """Submit tasks, some of them delayed so that they are due during the next step."""
        with Client(self.api, timeout_s=WITHIN_S) as client:
            for guarantee, keys in self._keys.items():
                for delay_s, tasks in ((0.0, TASKS - TASKS // 3), (DELAY_S, TASKS // 3)):
                    group = client.options(delay_s=delay_s).submit_many(guarantee, [(str(self._effects),)] * tasks)
                    keys += group.keys

    def check_effects(self) -> None:
        self.await_ready()
        with Client(self.api, timeout_s=WITHIN_S) as client:
            until_finished(client, [key for keys in self._keys.values() for key in keys], WITHIN_S)
        runs = {name: [self._runs(key) for key in keys] for name, keys in self._keys.items()}
        assert min(runs["at_least_once"]) >= 1, "lost"
        assert set(runs["exactly_once"]) == {1}
        assert max(runs["at_most_once"]) == 1

    def _runs(self, key: int) -> int:
        effect = self._effects / str(key)
        return len(effect.read_text().split()) if effect.exists() else 0


@pytest.fixture
def year(tmp_path: Path, kafka: str, topic_prefix: str) -> Iterator[Year]:
    cluster = Year(tmp_path, kafka, topic_prefix)
    yield cluster
    for node in cluster.nodes:
        node.kill()


def test_a_cluster_lives_through_a_year(year: Year) -> None:
    # January: one node of the previous release
    first = year.add("0.7")
    year.await_ready()
    year.submit_tasks()

    # February: it is upgraded
    first.stop()
    first.start()
    year.check_effects()
    year.submit_tasks()

    # March: the cluster grows to three members, and to seven nodes, of which five vote
    for _ in range(2):
        commands.json_of("member", "add", year.add(founder=first.listen).listen, "--api", year.api)
    others = [year.add(founder=first.listen) for _ in range(4)]
    year.await_ready()
    commands.json_of("member", "promote", others[0].listen, others[1].listen, "--api", year.api)
    year.check_effects()
    year.submit_tasks()

    # May: a member loses its disk
    member = year.nodes[1]
    member.kill()
    shutil.rmtree(member.data_dir)
    member.start()
    year.check_effects()
    year.submit_tasks()

    # July: three of five voters are lost permanently, and the cluster is restored from a survivor
    lost, (survivor, *others) = year.nodes[:3], year.nodes[3:]
    for node in lost:
        node.kill()
        shutil.rmtree(node.data_dir)
        year.nodes.remove(node)
    for node in others:
        node.kill()
        shutil.rmtree(node.data_dir)
    survivor.kill()
    commands.output_of(
        "ledger", "restore", "--data-dir", survivor.data_dir, "--listen", survivor.listen, *year.kafka, "--yes"
    )
    survivor.start()
    year.nodes = [survivor]
    year.await_ready()
    for _ in range(2):
        commands.json_of("member", "add", year.add(founder=survivor.listen).listen, "--api", year.api)
    year.check_effects()
    year.submit_tasks()

    # September: the voters move to other addresses, and two non-voting nodes join
    helping = [year.add(founder=survivor.listen) for _ in range(2)]
    year.await_ready()  # they know only the survivor, so it must not leave before they have joined
    for node in [node for node in year.nodes if node not in helping]:
        commands.json_of("member", "add", year.add(founder=node.listen).listen, "--api", year.api)
        commands.json_of("member", "remove", node.listen, "--api", year.api)
        year.retire(node)
    year.check_effects()
    year.submit_tasks()

    # November: certificates are renewed without a restart
    with Client(year.api) as client:
        ends = {view.peer: view.certificate_ends for view in client.nodes()}
    for listen in ends:
        commands.json_of("certs", "node", listen, "--dir", year.tls, "--overwrite")
    year.until(lambda view: view.certificate_ends != ends[view.peer], set(ends))
    year.check_effects()
    year.submit_tasks()

    # December: three nodes are enough
    year.retire(*helping)
    year.check_effects()
    members = commands.json_of("member", "list", "--api", year.api)
    assert sorted(one["node"] for one in members) == sorted(node.listen for node in year.nodes)
    assert len(members) == 3
