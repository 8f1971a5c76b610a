"""Tasks with the same order key or debounce key run one at a time, on three real voters and a non-voting node."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import uuid
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import groupby
from pathlib import Path

import pytest
from confluent_kafka.admin import AdminClient, NewPartitions

from quorate import Client, Exhausted, Refused, TaskState, new_task
from quorate.cluster.node.ordering.task_order import TASKS_PER_ORDER_MAX
from quorate.cluster.values.log.topics import PARTITIONS, tasks_topic
from quorate.cluster.values.views import DeadFilter
from tests.clusters import Cluster, Clusters
from tests.integration.dispatch import ordered_handlers
from tests.waiting import until, until_finished

pytestmark = pytest.mark.timeout(240)

WITHIN_S = 90.0
EXAMPLES = Path(__file__).parents[3] / "examples"
SPREAD = 256  # keys this far apart go to different partitions, and so to different owners


class Ordered:
    """The shared cluster, with a new order key, log and gate for each test."""

    def __init__(self, local: Cluster, client: Client, folder: Path) -> None:
        self.local, self.client, self.order_key = local, client, uuid.uuid4().hex
        self.log, self.gate = folder / "runs", folder / "gate"
        self.log.touch()

    def submit(self, handler: str, *args: object, **options: object) -> int:
        key = self.client.reserve(SPREAD)[0]
        submitter = self.client.options(**{"order_key": self.order_key, "key": key, **options})
        return submitter.submit(handler, str(self.log), *args).key

    def edit(self, number: int, delay_s: float = 0.0, **options: float) -> int:
        """Submit a debounced task, which waits for the gate and returns `number`."""
        submitter = self.client.options(debounce_key=self.order_key, delay_s=delay_s, **options)
        return submitter.submit("reindex", str(self.log), number, gate=str(self.gate)).key

    def events(self) -> list[tuple[str, int, str]]:
        lines = map(str.split, self.log.read_text().split("\n")[:-1])
        return [(event, int(key), node) for event, key, node in lines]

    def await_start(self, key: int) -> str:
        """Return the node on which the task starts first."""
        until(lambda: any(one[1] == key for one in self.events()), f"task {key} has started", WITHIN_S)
        return next(node for _, one, node in self.events() if one == key)

    def await_blocker(self, key: int, blocker: int) -> None:
        def is_named() -> bool:
            return any(
                why.code == "order" and f"task {blocker}," in why.sentence for why in self.client.explain(key).whys
            )

        until(is_named, f"task {key} waits for {blocker}", WITHIN_S)

    def finish_in_order(self, keys: Sequence[int]) -> None:
        """Check that all events of each of these tasks come before all events of the next."""
        until_finished(self.client, keys, WITHIN_S)
        assert [key for key, _ in groupby(key for _, key, _ in self.events() if key in keys)] == list(keys)


@pytest.fixture(scope="module")
def shared(module_clusters: Clusters) -> tuple[Cluster, Client]:
    path = os.pathsep.join([str(EXAMPLES), str(EXAMPLES.parent)])
    local = module_clusters.start(
        4,
        (ordered_handlers.__name__, "ordering"),
        voters=3,
        environment=lambda name: {"TEST_NODE": name, "PYTHONPATH": path, "QUORATE_MAX_BACKLOG_S": "1000000"},
    )
    client = local.client
    return local, client


@pytest.fixture
def cluster(shared: tuple[Cluster, Client], tmp_path: Path) -> Iterator[Ordered]:
    made = Ordered(*shared, tmp_path)
    yield made
    made.gate.touch()


def test_the_order_holds_across_handlers_partitions_loans_and_priorities(cluster: Ordered) -> None:
    first = cluster.submit("fails_until", str(cluster.gate), priority="low")
    keys = [cluster.submit(name, priority="high") for name in ("step", "other_step") * 5]
    until(lambda: any("lent_step" in one.handlers for one in cluster.client.nodes()), "node4 has its handler", WITHIN_S)
    with Client(cluster.local.plan()["nodes"][3]["api"], timeout_s=WITHIN_S) as borrower:
        keys += borrower.options(order_key=cluster.order_key).submit_many("lent_step", [[str(cluster.log)]] * 3).keys
    keys.append(cluster.submit("step"))
    cluster.await_blocker(keys[-1], first)
    cluster.client.wait([cluster.submit("step", order_key="another"), cluster.submit("step", order_key="")], WITHIN_S)
    cluster.gate.touch()
    cluster.finish_in_order([first, *keys])


def test_dead_cancelled_and_expired_tasks_release_successors_but_not_early(cluster: Ordered) -> None:
    first = cluster.submit("fails_until", str(cluster.gate))
    cancelled, expired = cluster.submit("step"), cluster.submit("step", expires_s=0.001)
    dead, last = cluster.submit("dies"), cluster.submit("step")
    assert cluster.client.cancel([cancelled])[0]
    cluster.client.wait([expired], WITHIN_S)
    cluster.await_blocker(dead, first)
    cluster.gate.touch()
    cluster.finish_in_order([first, dead, last])
    states = [status.state for status in cluster.client.statuses([cancelled, expired, dead])]
    assert states == [TaskState.CANCELLED, TaskState.EXPIRED, TaskState.DEAD]


def test_a_retried_dead_task_joins_the_end_of_its_order(cluster: Ordered) -> None:
    dead, waiting = cluster.submit("dies"), cluster.submit("fails_until", str(cluster.gate))
    cluster.await_start(waiting)
    [retried] = [
        one.new_key for page in cluster.client.settle_dead("retry", DeadFilter(keys=(dead,))) for one in page.tasks
    ]
    last = cluster.submit("step")
    cluster.await_blocker(retried, waiting)
    cluster.gate.touch()
    cluster.finish_in_order([dead, waiting, retried, last])


def test_a_bulk_retry_keeps_the_order_in_which_the_tasks_died(cluster: Ordered) -> None:
    calls = [(str(cluster.log), str(cluster.gate))] * 40
    dead = cluster.client.options(order_key=cluster.order_key).submit_many("dies_until", calls)
    until_finished(cluster.client, dead.keys, WITHIN_S)
    cluster.gate.touch()
    chosen = DeadFilter(handler="dies_until")
    retry_of = {one.key: one.new_key for page in cluster.client.settle_dead("retry", chosen) for one in page.tasks}
    cluster.finish_in_order([retry_of[key] for key in dead.keys])
    assert [one for page in cluster.client.dead(chosen) for one in page.tasks] == []


def test_a_purge_frees_an_order_whose_head_waits_for_its_retry(cluster: Ordered) -> None:
    purged, successor = cluster.submit("postponed"), cluster.submit("step")
    until(lambda: cluster.client.status(purged).state is TaskState.RETRYING, "the head is retrying", WITHIN_S)
    cluster.client.purge("handler:postponed")
    later, last = cluster.submit("postponed"), cluster.submit("step")
    cluster.client.wait([successor], WITHIN_S)
    assert cluster.client.status(purged).state is TaskState.CANCELLED
    until(lambda: cluster.client.status(later).state is TaskState.RETRYING, "the new head is retrying", WITHIN_S)
    cluster.await_blocker(last, later)


def test_a_repeated_or_duplicate_submit_keeps_its_position(cluster: Ordered) -> None:
    first, unique = cluster.submit("fails_until", str(cluster.gate)), cluster.submit("step", unique=cluster.order_key)
    repeated, last = cluster.submit("step"), cluster.submit("step")
    assert cluster.submit("step", unique=cluster.order_key) == unique
    assert cluster.submit("step", key=repeated) == repeated
    cluster.gate.touch()
    cluster.finish_in_order([first, unique, repeated, last])
    assert [event for event, key, _ in cluster.events() if key in (unique, repeated)] == ["start", "end"] * 2


def test_no_task_overtakes_a_refused_one_and_a_delay_is_refused(cluster: Ordered) -> None:
    good = new_task("step", [str(cluster.log)], order_key=cluster.order_key)
    answers = cluster.client.submit_tasks([good, replace(good, handler="missing"), good, replace(good, order_key="b")])
    assert [answer.code for answer in answers] == ["", "unknown-handler", "unknown-handler", ""]
    assert "an earlier task with its order key" in str(answers[2].error)
    with pytest.raises(Refused, match="order_key cannot be combined with a delay"):
        cluster.submit("step", delay_s=5)


@pytest.mark.alone
def test_a_full_order_refuses_submits_delays_no_other_and_can_be_purged(cluster: Ordered) -> None:
    client, first = cluster.client, cluster.submit("fails_until", str(cluster.gate))
    with pytest.raises(Exhausted, match="10,000 unfinished tasks") as refused:
        client.options(order_key=cluster.order_key).submit_many("other_step", [[str(cluster.log)]] * 11_500)
    stored = [answer.key for answer in refused.value.answers if answer.error is None]
    assert stored == [answer.key for answer in refused.value.answers[: TASKS_PER_ORDER_MAX - 1]]
    client.wait([cluster.submit("other_step", order_key="another")], WITHIN_S)
    client.purge("handler:other_step")
    until_finished(client, stored, WITHIN_S)
    assert client.group(stored).wait(WITHIN_S).cancelled == len(stored)
    last = cluster.submit("step")
    cluster.gate.touch()
    cluster.finish_in_order([first, last])


def test_the_example_books_each_account_in_order(cluster: Ordered) -> None:
    environment = {**os.environ, "QUORATE_API": cluster.local.plan()["nodes"][0]["api"]}
    command = [sys.executable, str(EXAMPLES / "ordering.py")]
    ended = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=WITHIN_S, check=True)
    assert ended.stdout == "ann [900, -300, 20]\nbob [900, -300, 20]\n"


def test_a_burst_runs_once_and_edits_during_the_run_give_one_more(cluster: Ordered) -> None:
    [first] = {cluster.edit(number, delay_s=3600) for number in range(1, 5)}
    until(lambda: cluster.client.status(first).state is TaskState.DELAYED, "the task is delayed", WITHIN_S)
    assert cluster.edit(5, delay_s=0.2) == first
    cluster.await_start(first)
    second = cluster.edit(6)
    cluster.await_blocker(second, first)
    assert cluster.edit(7) == second
    cluster.gate.touch()
    cluster.finish_in_order([first, second])
    assert [cluster.client.result(key, WITHIN_S) for key in (first, second)] == [5, 7]
    assert len(cluster.events()) == 4


def test_a_debounced_task_starts_after_its_maximum_delay(cluster: Ordered) -> None:
    def edit_again() -> bool:
        cluster.edit(1, delay_s=1, max_delay_s=1.5)
        return bool(cluster.events())

    until(edit_again, "a task has started despite continuous submits", WITHIN_S)


def test_a_debounced_submit_joins_no_purged_or_cancelled_task(cluster: Ordered) -> None:
    purged = cluster.edit(1, delay_s=3600)
    cluster.client.purge("handler:reindex")
    cancelled = cluster.edit(2, delay_s=3600)
    assert cluster.client.cancel([cancelled])[0]
    last = cluster.edit(3, delay_s=3600)
    until(lambda: not cluster.client.run_now([last])[0].error, "the task is due", WITHIN_S)
    cluster.gate.touch()
    assert cluster.client.result(last, WITHIN_S) == 3
    cluster.client.wait([purged, cancelled], WITHIN_S)
    assert {one.state for one in cluster.client.statuses([purged, cancelled])} == {TaskState.CANCELLED}


def test_debouncing_survives_the_death_of_the_node_that_runs_the_task(cluster: Ordered) -> None:
    first = cluster.edit(1)
    name, second = cluster.await_start(first), cluster.edit(2)
    cluster.local.kill(name)
    assert cluster.edit(3) == second
    cluster.local.restart_node(name, timeout_s=WITHIN_S)
    cluster.gate.touch()
    cluster.finish_in_order([first, second])
    assert [cluster.client.result(key, WITHIN_S) for key in (first, second)] == [1, 3]


@pytest.mark.slow
def test_the_order_survives_a_suspended_node(cluster: Ordered) -> None:
    first = cluster.submit("step", str(cluster.gate))
    keys = [cluster.submit("step") for _ in range(6)]
    name = cluster.await_start(first)
    nodes = {node["name"]: node for node in cluster.local.describe()["nodes"]}
    os.kill(nodes[name]["pid"], signal.SIGSTOP)
    try:
        until(lambda: len(cluster.events()) > 1, "another node has taken the task over", WITHIN_S)
    finally:
        os.kill(nodes[name]["pid"], signal.SIGCONT)
    keys += [cluster.submit("step") for _ in range(6)]
    cluster.gate.touch()
    cluster.finish_in_order([first, *keys])
    assert [event for event, key, _ in cluster.events() if key == first].count("end") == 1


def test_the_order_survives_a_restart_and_added_partitions(
    kafka: str, topic_prefix: str, tmp_path: Path, clusters: Clusters
) -> None:
    local = clusters.plan(1, (ordered_handlers.__name__,), prefix=topic_prefix)
    admin, topic = AdminClient({"bootstrap.servers": kafka, "log_level": 0}), tasks_topic(topic_prefix)
    with Client(local.up(WITHIN_S)["nodes"][0]["api"], timeout_s=WITHIN_S) as client:
        cluster = Ordered(local, client, tmp_path)
        client.pause("handler:step")
        keys = [cluster.submit("step") for _ in range(8)]
        local.down()
        admin.create_partitions([NewPartitions(topic, 2 * PARTITIONS)])[topic].result(WITHIN_S)
        until(lambda: len(admin.list_topics(topic, WITHIN_S).topics[topic].partitions) > PARTITIONS, "they exist")
        local.up(WITHIN_S)
        keys += [cluster.submit("step") for _ in range(8)]
        for key in reversed(keys):  # some of these records go to another partition than the first ones
            cluster.submit("step", key=key)
        client.resume("handler:step")
        cluster.finish_in_order(keys)
        assert len(cluster.events()) == 2 * len(keys)
