"""Tests resolving dead tasks and tasks in doubt, and deduplication by unique values, on a real node."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from pathlib import Path

import pytest

from quorate.cluster.client.async_client import AsyncClient
from quorate.cluster.client.operator_conversation import SETTLED_TASKS_PER_CALL
from quorate.cluster.client.submitting.new_tasks import new_task
from quorate.cluster.kafka.queries.record_keys import read_record_keys
from quorate.cluster.kafka.writing.producer import TaskProducer
from quorate.cluster.node.dependencies.links import link_value
from quorate.cluster.values.errors import Refused, ResultGone
from quorate.cluster.values.formats.dead_record import encode_dead
from quorate.cluster.values.formats.envelope import Envelope, encode_envelope, encode_key
from quorate.cluster.values.log.topics import dead_topic, results_topic, tasks_topic
from quorate.cluster.values.task import UNIQUE_VALUE, TaskState
from quorate.cluster.values.views import DeadFilter, DeadView, SettledView
from quorate.executor import encode_arguments, encode_value
from tests.clusters import Clusters
from tests.integration.dispatch.logged_tasks import task_record
from tests.integration.failed_tasks.ledger_member import ledger_member
from tests.waiting import each_in_time, restart_timeout, until, until_finished

pytestmark = pytest.mark.timeout(120)

HANDLERS = ("tests.integration.failed_tasks.settled_handlers",)
WITHIN_S = 30.0
FAR_MS = 10**14


class ClusterHarness:
    """One node, its broker, a client, and the folder of effects."""

    def __init__(self, clusters: Clusters) -> None:
        self.kafka, self.folder = clusters.kafka, clusters.folder
        self.cluster = clusters.start(1, HANDLERS)
        self.prefix = self.cluster.prefix
        self.api = self.cluster.addresses
        self.client = self.cluster.client
        self.effects = clusters.folder / "effects"
        self.effects.mkdir()

    def runs(self, key: int) -> int:
        file = self.effects / str(key)
        return len(file.read_bytes().splitlines()) if file.exists() else 0

    def kill_tasks(self, repaired: Path, count: int) -> list[int]:
        """Submit `count` failing tasks, wait until they are dead, and return their keys."""
        calls = [(str(self.effects), str(repaired))] * count
        keys = list(self.client.submit_many("fails", calls).keys)
        until_finished(self.client, keys, WITHIN_S)
        return keys

    def dead(self, chosen: DeadFilter | None = None) -> list[DeadView]:
        return [one for page in each_in_time(self.client.dead(chosen or DeadFilter())) for one in page.tasks]

    def settle(self, verb: str, chosen: DeadFilter) -> list[SettledView]:
        return [
            one
            for page in self.client.settle_dead(verb, chosen, who="tester", on_page=lambda _: restart_timeout())
            for one in page.tasks
        ]

    def stored(self, keys: Sequence[int]) -> list[int]:
        """Return how many records each key has in the task topic."""
        found = read_record_keys(self.kafka, [tasks_topic(self.prefix)], timeout_s=WITHIN_S)
        return [found.count(key) for key in keys]

    def store(self, topic: str, key: bytes, value: bytes) -> None:
        producer = TaskProducer(self.kafka, acks="all", name="test")
        assert producer.produce_many([(topic, key, value)], timeout_s=20) == [None]
        producer.stop()

    def counted(self, counter: str) -> int:
        return self.client.nodes()[0].counters[counter]


@pytest.fixture(scope="module")
def harness(module_clusters: Clusters) -> ClusterHarness:
    return ClusterHarness(module_clusters)


@pytest.fixture(autouse=True)
def nothing_dead_before(harness: ClusterHarness) -> None:
    harness.settle("discard", DeadFilter())


def test_dead_tasks_can_be_filtered_by_handler_error_time_and_key(harness: ClusterHarness, tmp_path: Path) -> None:
    # Given
    keys = harness.kill_tasks(tmp_path / "pump", 3)
    other = harness.client.submit("fails_otherwise", str(harness.effects))
    other.wait(WITHIN_S)
    # Then
    assert {one.key for one in harness.dead()} == {*keys, other.key}
    assert {one.key for one in harness.dead(DeadFilter(handler="fails"))} == set(keys)
    assert {one.key for one in harness.dead(DeadFilter(error="NEVER well"))} == {other.key}
    assert harness.dead(DeadFilter(since_ms=FAR_MS)) == []
    [one] = harness.dead(DeadFilter(keys=(other.key,)))
    assert (one.handler, one.settled, one.arguments) == ("fails_otherwise", "", None)
    assert "ValueError" in one.error
    assert harness.counted("dead_open") == 4


def test_a_repeated_retry_request_retries_a_dead_task_once(harness: ClusterHarness, tmp_path: Path) -> None:
    # Given
    repaired = tmp_path / "pump"
    [key] = harness.kill_tasks(repaired, 1)
    repaired.touch()
    # When
    [first] = harness.settle("retry", DeadFilter(keys=(key,)))
    [again] = harness.settle("retry", DeadFilter(keys=(key,)))
    harness.client.wait([first.new_key], WITHIN_S)
    # Then
    assert first.error == ""
    assert first.new_key > key
    assert "already resolved: retried" in again.error
    assert harness.runs(first.new_key) == 1
    assert harness.dead() == []
    [shown] = harness.dead(DeadFilter(keys=(key,)))
    assert shown.settled == f"retried as {first.new_key} by tester"
    assert harness.client.status(key).state is TaskState.DEAD


def test_retrying_an_exactly_once_task_checks_for_the_effect_of_the_dead_one(harness: ClusterHarness) -> None:
    handle = harness.client.submit("pays", str(harness.effects))
    handle.wait(WITHIN_S)
    [retried] = harness.settle("retry", DeadFilter(keys=(handle.key,)))
    harness.client.wait([retried.new_key], WITHIN_S)
    assert harness.client.status(retried.new_key).state is TaskState.DONE
    assert (harness.runs(handle.key), harness.runs(retried.new_key)) == (1, 0)


def test_the_retry_of_a_dead_payment_does_not_pay_again_after_its_node_dies_during_the_check(
    harness: ClusterHarness, tmp_path: Path
) -> None:
    gate = tmp_path / "gate"
    handle = harness.client.submit("pays_with_a_slow_check", str(harness.effects), str(gate))
    handle.wait(WITHIN_S)
    [retried] = harness.settle("retry", DeadFilter(keys=(handle.key,)))
    until((tmp_path / "gate-asked").exists, "the retry is claimed and its check is called")
    harness.cluster.kill("node1")
    gate.touch()
    harness.cluster.up()
    harness.client.wait([retried.new_key], WITHIN_S)
    assert (harness.runs(handle.key), harness.runs(retried.new_key)) == (1, 0)
    assert harness.client.status(retried.new_key).state is TaskState.DONE


def test_a_bulk_retry_skips_tasks_that_die_again_meanwhile(harness: ClusterHarness, tmp_path: Path) -> None:
    # Given more dead tasks than one call handles
    keys = harness.kill_tasks(tmp_path / "pump", 450)
    # When each that is retried dies before the next call
    retried: list[SettledView] = []

    def await_deaths(page):
        retried.extend(page.tasks)
        until_finished(harness.client, [one.new_key for one in page.tasks], WITHIN_S)

    harness.client.settle_dead("retry", DeadFilter(handler="fails"), who="tester", on_page=await_deaths)
    # Then
    assert sorted(one.key for one in retried) == sorted(keys)
    assert len(harness.dead()) == 450


def test_an_interrupted_retry_resumes_with_the_same_key(harness: ClusterHarness, tmp_path: Path) -> None:
    """The node died after binding the new key, either before or after it stored the task (`confirmed`)."""
    repaired = tmp_path / "pump"
    unstored, stored = harness.kill_tasks(repaired, 2)
    repaired.touch()
    # Given
    with ledger_member(harness.client, tmp_path) as member:
        first, second = member.reserve(2)
        member.bind(link_value(unstored), first, FAR_MS)
        member.bind(link_value(stored), second, FAR_MS)
        member.confirm(link_value(stored), second)
        # When
        done = harness.settle("retry", DeadFilter(keys=(unstored, stored)))
    # Then
    assert {one.key: one.new_key for one in done} == {unstored: first, stored: second}
    harness.client.wait([first], WITHIN_S)
    assert harness.runs(first) == 1
    assert harness.stored([first, second]) == [1, 0]
    assert harness.dead() == []


def test_a_correction_is_refused_once_another_retry_has_its_key(harness: ClusterHarness, tmp_path: Path) -> None:
    [key] = harness.kill_tasks(tmp_path / "pump", 1)
    with ledger_member(harness.client, tmp_path) as member:
        [earlier] = member.reserve(1)
        member.bind(link_value(key), earlier, FAR_MS)
    with pytest.raises(Refused, match=f"has reserved the key {earlier}"):
        harness.client.retry_dead(key, [str(harness.effects), str(tmp_path)])
    assert harness.stored([earlier]) == [0]
    assert [one.key for one in harness.settle("discard", DeadFilter())] == [key]


def test_a_dead_retry_names_its_original_task(harness: ClusterHarness, tmp_path: Path) -> None:
    [key] = harness.kill_tasks(tmp_path / "pump", 1)
    [done] = harness.settle("retry", DeadFilter(handler="fails"))
    harness.client.wait([done.new_key], WITHIN_S)
    [one] = harness.dead()
    assert (one.key, one.retry_of) == (done.new_key, key)


def test_a_bulk_discard_is_paged_and_survives_a_restart(harness: ClusterHarness, tmp_path: Path) -> None:
    # Given
    keys = harness.kill_tasks(tmp_path / "pump", 2 * SETTLED_TASKS_PER_CALL + 100)
    [page] = harness.client.dead(DeadFilter(handler="fails"), newest=5)
    assert (len(page.tasks), page.omitted) == (5, len(keys) - 5)
    assert sorted(one.died_ms for one in page.tasks) == sorted(one.died_ms for one in harness.dead())[-5:]
    # When
    pages = list(
        harness.client.settle_dead("discard", DeadFilter(handler="fails"), on_page=lambda _: restart_timeout())
    )
    # Then
    assert len(pages) >= 3
    assert {one.key for page in pages for one in page.tasks} == set(keys)
    assert [page.looked for page in pages] == sorted(page.looked for page in pages)
    assert harness.dead() == []
    # When
    harness.cluster.down()
    harness.cluster.up()
    # Then
    assert harness.dead() == []
    assert harness.counted("dead_open") == 0


def test_an_invalid_record_is_listed_by_offset_and_can_only_be_discarded(harness: ClusterHarness) -> None:
    # Given
    harness.store(tasks_topic(harness.prefix), b"stranger", b"no envelope")
    until(lambda: bool(harness.dead()), "it is listed")
    [one] = harness.dead()
    assert one.key == 0
    # When
    [retried] = harness.settle("retry", DeadFilter(places=(one.place,)))
    assert "is not a valid task" in retried.error
    assert [view.place for view in harness.dead()] == [one.place]
    [discarded] = harness.settle("discard", DeadFilter(places=(one.place,)))
    # Then
    assert discarded.error == ""
    assert harness.dead() == []


def test_a_dead_record_of_a_task_that_later_succeeded_is_not_listed(harness: ClusterHarness) -> None:
    """Its first run's node died between the dead record and the mark; the second run succeeded."""
    handle = harness.client.submit("works", str(harness.effects))
    handle.wait(WITHIN_S)
    envelope = encode_envelope(Envelope(handler="works", arguments=encode_arguments((), {})))
    harness.store(dead_topic(harness.prefix), encode_key(handle.key), encode_dead("died", envelope))
    assert harness.dead() == []
    assert harness.counted("dead_open") == 0


def test_keys_in_doubt_are_shown_and_an_operator_decides(harness: ClusterHarness, tmp_path: Path) -> None:
    harness.client.pause("handler:works")  # so that the stored task never runs
    with ledger_member(harness.client, tmp_path) as member:
        # Given
        done, undone, fine = member.reserve(3)
        member.claim([(done, 0), (undone, 0), (fine, 0)])
        member.doubt([done], "the mail server does not answer")
        member.doubt([undone], "the bank does not answer")
        envelope = Envelope(handler="works", arguments=encode_arguments(("x",), {}), submitted_ms=17)
        harness.store(tasks_topic(harness.prefix), encode_key(done), task_record(envelope))
        # Then
        [page] = harness.client.doubts()
        assert [(one.key, one.why, one.attempt) for one in page.doubts] == [
            (done, "the mail server does not answer", 1),
            (undone, "the bank does not answer", 1),
        ]
        assert {one.session for one in page.doubts} == {member.session}
        assert page.doubts[0].session_open
        [page] = harness.client.doubts([done, fine], with_tasks=True)
        [shown] = page.doubts
        assert (shown.key, shown.handler, shown.submitted_ms) == (done, "works", 17)
        assert shown.arguments == envelope.arguments
        assert harness.counted("in_doubt") == 2
        # And one whose run had stored its result
        [stored] = member.reserve(1)
        member.claim([(stored, 0)])
        member.doubt([stored], "the bank does not answer")
        harness.store(results_topic(harness.prefix), encode_key(stored), encode_value("receipt"))
        until(lambda: harness.counted("in_doubt") == 3, within_s=WITHIN_S)
        # When
        first = harness.client.resolve_doubts([done, fine, stored], "executed", who="tester")
        second = harness.client.resolve_doubts([undone], "retry", who="tester")
        # Then
        assert [one.error for one in (first[0], *second)] == ["", ""]
        assert f"key {fine} is not in doubt" in first[1].error
        assert harness.client.status(done).state is TaskState.DONE
        with pytest.raises(ResultGone, match="no run has stored a return value"):
            harness.client.result(done, WITHIN_S)
        assert harness.client.result(stored, WITHIN_S) == "receipt"
        [page] = harness.client.doubts()
        assert (page.doubts, page.total) == ((), 0)
        # And repeating a decision, as after a lost reply, is not an error
        assert harness.client.resolve_doubts([done], "executed")[0].error == ""
        assert harness.client.resolve_doubts([undone], "retry")[0].error == ""
        assert "the task has finished as done" in harness.client.resolve_doubts([done], "retry")[0].error
        counters = [harness.counted(f"doubt_resolved_{word}") for word in ("executed", "retry")]
        assert counters == [2, 1]
    harness.client.resume("handler:works")


def test_submits_with_one_unique_value_create_one_task(harness: ClusterHarness, tmp_path: Path) -> None:
    # When
    first = harness.client.submit("works", str(harness.effects), unique="order:42")
    second = harness.client.submit("works", str(harness.effects), unique="order:42")
    other = harness.client.submit("works", str(harness.effects), unique="order:43")

    async def third() -> int:
        async with AsyncClient(harness.api) as client:
            return (await client.submit("works", str(harness.effects), unique="order:42")).key

    # Then
    assert first.key == second.key == asyncio.run(third()) != other.key
    assert first.result(WITHIN_S) == first.key
    assert harness.client.submit("works", str(harness.effects), unique="order:42").key == first.key
    assert harness.runs(first.key) == 1
    assert harness.stored([first.key]) == [1]
    # And the value is free once its task has finished and the binding has expired
    [answer] = harness.client.submit_tasks(
        [new_task("works", [str(harness.effects)], unique="short", unique_for_s=0.2)]
    )
    harness.client.wait([answer.key], WITHIN_S)
    time.sleep(0.25)  # let the binding expire
    assert harness.client.submit("works", str(harness.effects), unique="short").key != answer.key


def test_the_next_submit_stores_a_unique_task_whose_first_submitter_died(
    harness: ClusterHarness, tmp_path: Path
) -> None:
    with ledger_member(harness.client, tmp_path) as member:
        # Given
        [first] = member.reserve(1)
        member.bind(f"{UNIQUE_VALUE}order:7", first, FAR_MS)
        before = harness.counted("unique_stored_again")
        # When
        handle = harness.client.submit("works", str(harness.effects), unique="order:7")
        # Then
        assert handle.key == first
        handle.wait(WITHIN_S)
        assert member.bind(f"{UNIQUE_VALUE}order:7", first, FAR_MS).confirmed
    assert harness.runs(first) == 1
    assert harness.counted("unique_stored_again") == before + 1


def test_a_unique_value_that_is_too_long_is_refused(harness: ClusterHarness) -> None:
    [answer] = harness.client.submit_tasks([new_task("works", ["x"], unique="v" * 1001)])
    assert answer.code == "invalid"
    assert "1000" in (answer.error or "")
