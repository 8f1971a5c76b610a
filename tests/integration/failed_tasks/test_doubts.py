"""Tests cases that need an operator, on a real node: tasks in doubt, abandoned tasks and possible duplicate effects."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.values.formats.envelope import CLAIMED, Envelope, encode_key
from quorate.cluster.values.log.topics import tasks_topic
from quorate.cluster.values.task import TaskState
from quorate.cluster.values.views import DeadFilter
from quorate.executor import encode_arguments
from tests.clusters import Clusters
from tests.integration.dispatch.logged_tasks import task_record
from tests.integration.failed_tasks.ledger_member import ledger_member, reborn
from tests.waiting import until

pytestmark = pytest.mark.timeout(180)

HANDLERS = ("tests.integration.failed_tasks.doubted_handlers",)
WITHIN_S = 60.0


class ClusterHarness:
    """A one-node cluster, a client, and the folder in which runs are recorded."""

    def __init__(self, clusters: Clusters) -> None:
        self.cluster = clusters.start(1, HANDLERS)
        self.prefix = self.cluster.prefix
        self.client = self.cluster.client
        self.folder = clusters.folder / "lines"
        self.folder.mkdir()
        self.producer = TaskProducer(clusters.kafka, acks="all", name="test")
        clusters.callback(self.producer.stop)

    def store(self, key: int, handler: str, *, after: int = 0, **options: object) -> None:
        arguments = encode_arguments((str(self.folder),), {})
        value = task_record(Envelope(handler=handler, arguments=arguments, after=after, options=options))
        assert self.producer.produce_many([(tasks_topic(self.prefix), encode_key(key), value)], timeout_s=20) == [None]

    def lines(self, key: int) -> list[str]:
        path = self.folder / str(key)
        return path.read_text().split() if path.exists() else []

    def counted(self, counter: str) -> int:
        return self.client.nodes()[0].counters[counter]

    def ended(self, key: int) -> TaskState:
        self.client.wait([key], WITHIN_S)
        return self.client.status(key).state


@pytest.fixture(scope="module")
def harness(module_clusters: Clusters) -> ClusterHarness:
    return ClusterHarness(module_clusters)


@pytest.mark.parametrize("after", [0, 2])
def test_a_task_in_doubt_is_parked_and_reruns_without_a_check_when_the_operator_retries_it(
    harness: ClusterHarness, tmp_path: Path, after: int
) -> None:
    with ledger_member(harness.client, tmp_path) as member:
        # Given: two tasks in doubt
        keys = list(member.reserve(2))
        member.claim([(key, after) for key in keys])
        member.doubt(keys, "the bank does not answer")
        for key in keys:
            harness.store(key, "once", after=after, **{CLAIMED: True})
        until(lambda: harness.counted("parked_waiting") == 2, "both wait")
        assert harness.client.status(keys[0]).state is TaskState.IN_DOUBT
        [page] = harness.client.doubts(keys)
        assert all(abs(one.since_ms / 1000 - time.time()) < WITHIN_S for one in page.doubts)
        # When
        retried, done = keys
        harness.client.resolve_doubts([retried], "retry")
        harness.client.resolve_doubts([done], "executed")
        # Then
        assert harness.ended(retried) is TaskState.DONE
        assert harness.lines(retried) == [f"run-{after + 2}"]
        assert harness.ended(done) is TaskState.DONE
        assert harness.lines(done) == []
        until(lambda: harness.counted("parked_waiting") == 0, "nothing waits")


def test_an_abandoned_task_is_dead_lettered_and_retried_as_a_new_task(harness: ClusterHarness, tmp_path: Path) -> None:
    with ledger_member(harness.client, tmp_path) as member:
        # Given a claim whose session has ended
        [key] = member.reserve(1)
        member.claim([(key, 0)])
        with reborn(member, harness.client, tmp_path):
            harness.store(key, "at_most_once")
            # Then
            assert harness.ended(key) is TaskState.DEAD
            until(lambda: harness.counted("dead_open") == 1, "it is counted among the dead")
            chosen = DeadFilter(outcome="abandoned")
            [one] = [one for page in harness.client.dead(chosen) for one in page.tasks]
            assert (one.key, one.handler, one.outcome) == (key, "at_most_once", "abandoned")
            assert "may have run" in one.error
            assert [one for page in harness.client.dead(DeadFilter(outcome="dead")) for one in page.tasks] == []
            # When
            [retry] = [one for page in harness.client.settle_dead("retry", chosen) for one in page.tasks]
            # Then
            assert harness.ended(retry.new_key) is TaskState.DONE
            assert harness.lines(retry.new_key) == ["run-1"]
            assert harness.lines(key) == []
            assert harness.counted("abandoned") == 1


def test_a_late_mark_of_a_key_that_was_taken_over_is_a_possible_double_effect(
    harness: ClusterHarness, tmp_path: Path
) -> None:
    with ledger_member(harness.client, tmp_path) as member:
        # Given
        [key] = member.reserve(1)
        member.claim([(key, 0)])
        late = member.session
        with reborn(member, harness.client, tmp_path) as again:
            harness.store(key, "at_least_once", **{CLAIMED: True})
            assert harness.ended(key) is TaskState.DONE
            # When the run from the old session is marked only now
            again.execute([(key, 1)])
            # Then
            page = harness.client.overtaken()
            assert page.total == 1
            until(lambda: harness.counted("double_effects") == 1, "it is counted")
            [one] = page.overtaken
            assert (one.key, one.attempt, one.by_attempt, one.outcome) == (key, 1, 2, "done")
            assert one.session > (late or 0)  # the mark came from the node's current session
            assert one.by_node == harness.client.nodes()[0].peer
            assert abs(one.at_ms / 1000 - time.time()) < WITHIN_S
