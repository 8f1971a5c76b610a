"""Follows each procedure of docs/operate/backups.md while an application keeps running."""

import re
import shlex
import shutil
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import pytest
from confluent_kafka import TopicPartition

from quorate import Client, TaskState, Unavailable
from quorate.cluster.kafka.queries.group_offsets import offsets_client
from quorate.cluster.kafka.topics.topic_owner import TopicOwner
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.node.recovery.key_ceiling import CEILING_STEP
from quorate.cluster.values.log.topics import owner_topic
from tests import commands
from tests.chaos.upgrades.versioned_node import ROOT, VersionedNode
from tests.integration.nodes.running_application import RunningApplication
from tests.waiting import WITHIN_S, until

pytestmark = [pytest.mark.timeout(180), pytest.mark.slow]


class Site:
    """A founder, which is running, and two nodes that can join it."""

    def __init__(self, kafka: str, prefix: str, folder: Path, stack: ExitStack) -> None:
        peers, apis = (addresses := free_addresses(6))[:3], addresses[3:]
        options = ["--kafka", kafka, "--prefix", prefix, "--handlers", "tests.integration.nodes.recovery_handlers"]
        joining = ["--join", "--peers", ",".join(peers)]
        self.nodes = [
            VersionedNode(folder / f"n{n}", ROOT, peers[n], apis[n], options + joining * (n > 0)) for n in range(3)
        ]
        self.first, self.api, self.owner = self.nodes[0], ",".join(apis), TopicOwner(kafka, prefix)
        stack.callback(self.kill_all)
        self.first.start()
        self.client = stack.enter_context(Client(self.api, timeout_s=WITHIN_S))
        self.first_key = self.new_key()
        self.client.reserve(1)  # a client waits for stopped nodes only once it has reached one
        self.application = stack.enter_context(closing(RunningApplication(self.api, folder)))

    def new_key(self, api: str = "") -> int:
        def reserve() -> list[int] | None:
            with suppress(Unavailable), Client(api or self.api) as client:
                return client.reserve(1)

        return until(reserve, "a node issues keys")[0]

    def kill_all(self) -> None:
        for node in self.nodes:
            node.kill()

    def put_back(self, copy: Path) -> None:
        shutil.rmtree(self.first.data_dir)
        shutil.copytree(copy, self.first.data_dir)

    def restore(self, *source: Path) -> None:
        run("ledger", "restore", *source, "--data-dir", self.first.data_dir, "--listen", self.first.listen, "--yes")
        self.first.start()

    def grow(self) -> None:
        for node in self.nodes[1:]:
            node.start()
        for node in self.nodes[1:]:
            self.new_key(node.api)
            run("member", "add", node.listen, "--api", self.first.api)
        until(lambda: len(self.owner.read().voters) == 3, "the voters are recorded")


@pytest.fixture
def site(kafka, topic_prefix, tmp_path):
    with ExitStack() as stack:
        yield Site(kafka, topic_prefix, tmp_path, stack)


def run(*words: object) -> None:
    ended = commands.run(*words)
    assert ended.returncode == 0, ended.stderr


def test_keys_stay_unique_through_two_restores_of_one_backup_and_a_lost_ledger(site, tmp_path):
    run("ledger", "save", backup := tmp_path / "backup", "--api", site.api)
    for has_backup in (True, True, False):
        site.application.check()
        saved = site.new_key()
        site.first.stop()
        shutil.rmtree(site.first.data_dir)
        if has_backup:
            site.restore(backup)
        else:
            site.first.start(options=["--take-over-topics", site.first.refusal().split()[-1]])

        late = site.client.options(key=saved, delay_s=3600).submit("echo", "late")
        assert site.new_key() > saved
        assert site.client.status(saved).state is TaskState.DELAYED
        site.client.run_now([saved])
        assert late.result(WITHIN_S) == "late"
    site.application.check()


def test_an_old_copy_of_the_data_directory_is_refused_until_it_is_restored(site, tmp_path):
    site.application.check()
    site.first.stop()
    shutil.copytree(site.first.data_dir, copy := tmp_path / "copy")
    site.first.start()
    assert site.new_key() >= site.first_key + CEILING_STEP // 4  # the ledger might have lacked its last second
    site.application.check()
    site.first.stop()

    site.put_back(copy)
    refusal = site.first.refusal()
    assert "the ledger is older than the topics" in refusal
    assert site.first.refusal().endswith(refusal[refusal.index("the ledger") :])  # with the same entry number

    run(*shlex.split(re.findall("`quorate (.*?)`", refusal)[-1]), "--yes")
    site.first.start()
    site.application.check()


def test_a_snapshot_of_a_running_node_is_refused_even_after_the_heartbeats_have_expired(
    site, kafka, topic_prefix, tmp_path
):
    with site.first.frozen():
        shutil.copytree(site.first.data_dir, copy := tmp_path / "copy")
    site.client.options(key=site.new_key()).submit("echo", "after").result(WITHIN_S)
    site.first.stop()
    site.put_back(copy)
    assert "the ledger is older than the topics" in site.first.refusal()

    with closing(offsets_client(kafka, topic := owner_topic(topic_prefix))) as client:
        client.commit(offsets=[TopicPartition(topic, 0, 0)], asynchronous=False)
    site.put_back(copy)
    assert "the ledger is older than the topics" in site.first.refusal()


def test_a_grown_cluster_survives_the_loss_of_one_disk_of_two_and_of_all(site):
    first, *others = site.nodes
    site.grow()
    assert site.new_key() < site.first_key + CEILING_STEP // 4  # a node that joins a running cluster skips no keys
    site.client.pause("handler:held")
    paused = site.client.submit("held", "paused")

    # The founder starts first after an outage, with a new disk and its old options
    site.kill_all()
    shutil.rmtree(first.data_dir)
    first.start()
    until(lambda: "waits_for_voters" in first.log(), "the founder waits")
    for node in others:
        node.start()
    site.new_key(first.api)
    site.application.check()
    assert site.client.status(paused.key).state is TaskState.WAITING
    assert site.owner.read().loss is None

    # It is the only survivor
    site.kill_all()
    for node in others:
        shutil.rmtree(node.data_dir)
    site.restore()
    site.grow()
    site.application.check()

    # No ledger is left, which only the operator can know
    site.kill_all()
    shutil.rmtree(first.data_dir)
    first.start()
    [token] = until(lambda: re.findall(r"--take-over-topics (\S+)\n", first.log())[1:], "the token is logged")
    first.kill()
    first.start(options=["--take-over-topics", token])
    site.application.check()
    assert paused.result(WITHIN_S) == "paused"
