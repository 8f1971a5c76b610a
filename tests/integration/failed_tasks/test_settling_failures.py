"""Unique submits and bulk retries create one task per value, even if their node or the leader is killed."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from quorate.cluster.client.client import Client
from quorate.cluster.client.operator_conversation import SETTLED_TASKS_PER_CALL
from quorate.cluster.values.views import DeadFilter
from tests.clusters import Clusters
from tests.waiting import leader_of, until, until_finished

pytestmark = [pytest.mark.timeout(180), pytest.mark.slow]

HANDLERS = ("tests.integration.failed_tasks.settled_handlers",)
WITHIN_S = 60.0
VALUES = 150
DEAD = 2 * SETTLED_TASKS_PER_CALL + 100


class Group:
    """Three nodes, and the folder of effects: a file for each key that ran."""

    def __init__(self, clusters: Clusters) -> None:
        self.cluster = clusters.start(3, HANDLERS)
        self.nodes = self.cluster.nodes
        self.apis = [node["api"] for node in self.nodes]
        self.effects = clusters.folder / "effects"
        self.effects.mkdir()

    def client(self, first: int = 0) -> Client:
        """Return a client that tries node number `first` first."""
        return Client(",".join(self.apis[first:] + self.apis[:first]), timeout_s=WITHIN_S)

    def kill_leader(self) -> None:
        with self.client() as client:
            leader = leader_of(client)
        self.cluster.kill(leader.name)

    def ran(self) -> set[int]:
        return {int(file.name) for file in self.effects.iterdir()}


@pytest.fixture
def group(clusters: Clusters) -> Group:
    return Group(clusters)


def test_all_submits_of_a_value_get_one_key_while_the_leader_is_killed(group: Group) -> None:
    """Four clients submit the same values through different nodes, and the leader is killed partway."""
    # Given
    done: list[int] = []
    killed = threading.Event()

    def submit_all(number: int) -> list[int]:
        with group.client(number % 3) as client:
            keys = []
            for value in range(VALUES):
                keys.append(client.submit("works", str(group.effects), unique=f"order:{value}").key)
                done.append(value)
                if value == VALUES - 2:  # at least one submit comes after the kill
                    assert killed.wait(WITHIN_S)
            return keys

    # When
    with ThreadPoolExecutor(4) as pool:
        submits = [pool.submit(submit_all, number) for number in range(4)]
        until(lambda: len(done) >= VALUES, "a quarter is submitted")
        group.kill_leader()
        killed.set()
        first, *others = [submit.result(WITHIN_S) for submit in submits]
    # Then
    assert [keys == first for keys in others] == [True] * 3
    assert len(set(first)) == VALUES
    with group.client() as client:
        until_finished(client, first, WITHIN_S)
    assert group.ran() == set(first)


@pytest.mark.alone
def test_repeating_an_interrupted_bulk_retry_retries_each_task_once(group: Group, tmp_path: Path) -> None:
    # Given
    repaired = tmp_path / "pump"
    with group.client() as client:
        keys = [one.key for one in client.submit_many("fails", [(str(group.effects), str(repaired))] * DEAD)]
        until_finished(client, keys, WITHIN_S)
        repaired.touch()
        # When the node dies around the second page, and the third is never requested
        with ThreadPoolExecutor(1) as pool, Client(group.apis[0], timeout_s=15.0) as doomed:
            has_first_page = threading.Event()

            def end_at_second_page(page):
                if has_first_page.is_set():
                    raise InterruptedError
                if page.tasks:
                    has_first_page.set()

            pool.submit(doomed.settle_dead, "retry", DeadFilter(), on_page=end_at_second_page)
            assert has_first_page.wait(WITHIN_S)
            group.cluster.kill(group.nodes[0]["name"])
        left = [one.key for page in client.dead(DeadFilter()) for one in page.tasks]
        # Then
        assert 0 < len(left) < DEAD
        group.cluster.output_of("dead", "retry", "--handler", "fails", "--yes")
        assert [one for page in client.dead(DeadFilter()) for one in page.tasks] == []
        until(lambda: len(group.ran()) >= DEAD, "each retry has run")
        # No task was retried under two keys: the backlog is empty, and each dead task caused one run
        until(lambda: all(lane.tasks == 0 for lane in client.lanes()[0].backlog), "nothing more waits in Kafka")
        assert len(group.ran()) == DEAD
