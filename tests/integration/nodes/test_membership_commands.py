"""Tests adding, promoting and removing members with `quorate member`, on real nodes with TLS."""

from __future__ import annotations

import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.cluster.client.client import Client
from quorate.cluster.kafka.topics.topic_owner import TopicOwner
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.node.monitoring.health import health
from quorate.consensus import ConsensusError, KeyService, TlsFiles
from tests import commands
from tests.waiting import until

pytestmark = [pytest.mark.timeout(300), pytest.mark.slow]
WITHIN_S = 60.0


class Nodes:
    """Real node processes; each has its log in the folder."""

    def __init__(self, folder: Path, kafka: str, prefix: str) -> None:
        self.folder, self.kafka, self.prefix = folder, kafka, prefix
        self.running: dict[str, commands.Command] = {}
        self.apis: dict[str, str] = {}

    def start(self, listen: str, *options: str) -> None:
        name = listen.replace(":", "-")
        self.apis.setdefault(listen, free_addresses(1)[0])
        words = ["--listen", listen, "--api", self.apis[listen], "--kafka", self.kafka, "--prefix", self.prefix]
        words += [
            "--handlers",
            "quorate.cluster.local.demo_handlers",
            "--data-dir",
            str(self.folder / name),
            "--workers",
            "1",
        ]
        words += ["--tls-dir", str(self.folder / "tls"), "--insecure", *options]  # TLS only between the nodes
        self.running[listen] = commands.Command("node", *words, log=self.folder / f"{name}.log")

    def await_ready(self, *listens: str) -> None:
        deadline = time.monotonic() + WITHIN_S
        with Client(",".join(self.apis[listen] for listen in listens)) as client:
            while {view.peer for view in client.nodes() if view.ready} != set(listens):
                assert time.monotonic() < deadline, self.logs()
                assert all(self.running[listen].poll() is None for listen in listens), self.logs()
                time.sleep(0.1)

    def stop(self, listen: str) -> None:
        process = self.running.pop(listen)
        process.send_signal(signal.SIGTERM)
        try:
            process.wait(20)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()

    def logs(self) -> str:
        return "\n".join(f"{path.name}: {path.read_text()[-2000:]}" for path in self.folder.glob("*.log"))


@pytest.fixture
def nodes(tmp_path: Path, kafka: str, topic_prefix: str) -> Iterator[Nodes]:
    started = Nodes(tmp_path, kafka, topic_prefix)
    yield started
    for process in started.running.values():
        process.close()


def test_member_add_and_member_remove_change_the_group(nodes: Nodes) -> None:
    # Given
    first, second, third = (free_addresses(1)[0] for _ in range(3))
    tls = str(nodes.folder / "tls")
    commands.json_of("certs", "ca", "--dir", tls)
    for listen in (first, second, third):
        commands.json_of("certs", "node", listen, "--dir", tls)
    founders = f"{first},{second}"
    nodes.start(first, "--peers", founders)
    nodes.start(second, "--peers", founders)
    nodes.await_ready(first, second)
    api = f"{nodes.apis[first]},{nodes.apis[second]}"
    (follower,) = (one["node"] for one in commands.json_of("member", "list", "--api", api) if not one["is_leader"])
    # When a new node knows only one member, which is a follower
    nodes.start(third, "--join", "--peers", follower)
    assert commands.json_of("member", "add", third, "--api", api)["group"] == sorted([first, second, third])
    # Then
    nodes.await_ready(first, second, third)
    members = commands.json_of("member", "list", "--api", nodes.apis[third])
    assert [member["node"] for member in members] == sorted([first, second, third])
    assert [member["is_leader"] for member in members].count(True) == 1
    # When
    left = sorted([second, third])
    assert commands.json_of("member", "remove", first, "--api", nodes.apis[third])["group"] == left
    nodes.stop(first)
    # Then: the two are a group of their own, also after a restart
    with Client(nodes.apis[third]) as client:
        client.submit("count_syntax", __file__, str(nodes.folder / "effects.db")).wait(WITHIN_S)
    topic = TopicOwner(nodes.kafka, nodes.prefix)
    until(lambda: (owner := topic.read()) and list(owner.nodes) == left, "the owner record has old addresses")
    nodes.stop(second)
    nodes.stop(third)
    nodes.start(second, "--peers", founders)
    nodes.start(third, "--peers", founders)
    nodes.await_ready(second, third)
    assert [member["node"] for member in commands.json_of("member", "list", "--api", nodes.apis[second])] == left


def test_non_voting_nodes_are_promoted_and_can_replace_a_lost_voter(nodes: Nodes) -> None:
    # Given: one member, and three nodes that work without a vote
    first, second, third, fourth = (free_addresses(1)[0] for _ in range(4))
    tls = str(nodes.folder / "tls")
    commands.json_of("certs", "ca", "--dir", tls)
    for listen in (first, second, third, fourth):
        commands.json_of("certs", "node", listen, "--dir", tls)
    nodes.start(first, "--peers", first)
    for listen in (second, fourth):
        nodes.start(listen, "--join", "--peers", first)
    nodes.start(third, "--peers", first)  # the operator forgets --join
    nodes.await_ready(first, second, third, fourth)
    assert f"joined_as_non_voter node={third}" in (nodes.folder / f"{third.replace(':', '-')}.log").read_text()
    api = ",".join(nodes.apis.values())
    # When
    assert commands.json_of("member", "promote", second, third, "--api", api)["group"] == sorted([first, second, third])
    lost = nodes.running.pop(first)
    lost.kill()
    lost.wait()
    left = sorted([second, third, fourth])
    assert commands.json_of("member", "promote", fourth, "--instead-of", first, "--api", api)["group"] == left
    # Then
    members = commands.json_of("member", "list", "--api", nodes.apis[fourth])
    assert [one["node"] for one in members if not one["without_vote"]] == left
    with Client(nodes.apis[fourth]) as client:
        client.submit("count_syntax", __file__, str(nodes.folder / "effects.db")).wait(WITHIN_S)


def test_status_reports_a_connected_node_of_another_cluster(nodes: Nodes) -> None:
    # Given a node, and a key service that has founded its own group under the same name
    first, foreign = free_addresses(2)
    tls = nodes.folder / "tls"
    commands.json_of("certs", "ca", "--dir", str(tls))
    for listen in (first, foreign):
        commands.json_of("certs", "node", listen, "--dir", str(tls))
    nodes.start(first, "--peers", first)
    nodes.await_ready(first)
    with (
        KeyService(foreign, [], nodes.folder / "foreign", tls=TlsFiles.of_node(tls, foreign)) as keys,
        Client(nodes.apis[first]) as client,
    ):

        def report_after_adding() -> str:
            with pytest.raises(ConsensusError):
                keys.add_member(first, timeout_s=0.5)
            found = health(client.nodes())
            return "" if found.is_well else "\n".join(found.sentences)

        until(lambda: f"cluster: {foreign} belongs to cluster" in report_after_adding())
