"""Batch handlers on a real node: full batches from a backlog, and each task's own guarantee after a failed call."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from itertools import groupby
from pathlib import Path

import pytest

from quorate import Client, TaskState
from tests.clusters import Clusters
from tests.integration.dispatch import batch_handlers
from tests.integration.dispatch.batch_handlers import SIZE, calls_in
from tests.integration.dispatch.spread_submits import submit_spread
from tests.integration.limits.test_steering import await_limit
from tests.waiting import until, until_finished

pytestmark = pytest.mark.timeout(180)

WITHIN_S = 50.0  # less than the handlers' wait_s, so a batch that does not fill fails its test
OTHERS = ["ok"] * (SIZE - 1)


@pytest.fixture(scope="module")
def client(clusters_of_each_layout: Clusters) -> Client:
    return clusters_of_each_layout.start(1, (batch_handlers.__name__,)).client


@pytest.fixture
def log(tmp_path: Path) -> Path:
    return tmp_path / "calls"


def run(client: Client, handler: str, log: Path, deeds: Sequence[str]) -> tuple[list[int], list[TaskState]]:
    keys = list(client.submit_many(handler, [(str(log), deed) for deed in deeds]).keys)
    until_finished(client, keys, WITHIN_S)
    return keys, [status.state for status in client.statuses(keys)]


def queued(client: Client, handler: str) -> int:
    return sum(len(page.tasks) for page in client.unfinished("waiting", handler=handler))


def runs(log: Path) -> Counter[int]:
    return Counter(key for keys in calls_in(log) for key in keys)


@pytest.mark.parametrize("guarantee", ["at-least-once", "at-most-once"])
def test_a_backlog_in_all_partitions_forms_full_batches(clusters: Clusters, log: Path, guarantee: str) -> None:
    client = clusters.start(1, (batch_handlers.__name__,)).client  # the parts of a lent batch may arrive too far apart
    keys = submit_spread(client, "batched_large", [(str(log), "ok")] * 3000, guarantee=guarantee).keys
    until_finished(client, keys, WITHIN_S)
    assert [len(call) for call in calls_in(log)] == [500] * 6
    assert runs(log) == dict.fromkeys(keys, 1)


def test_a_waiting_batch_blocks_no_other_handler_and_its_tasks_can_be_cancelled(client: Client, log: Path) -> None:
    cancelled, waiting = client.submit_many("batched", [(str(log), "raise"), (str(log), "ok")])
    until(lambda: queued(client, "batched") == 2, "the tasks are queued")
    assert client.submit("unbatched").result(WITHIN_S) == "unbatched"
    assert cancelled.cancel()
    until(lambda: queued(client, "batched") == 1, "the cancelled task cannot take a place in the batch")
    run(client, "batched", log, OTHERS)
    assert waiting.result(WITHIN_S) == [waiting.key, "ok", {}]
    assert cancelled.key not in runs(log)


@pytest.mark.parametrize("deed", ["raise", "crash"])
def test_one_bad_task_goes_to_the_dead_letter_queue_alone(client: Client, log: Path, deed: str) -> None:
    keys, states = run(client, "batched", log, [deed, *OTHERS])
    assert states == [TaskState.DEAD, *[TaskState.DONE] * len(OTHERS)]
    sizes = [len(call) for call in calls_in(log) if keys[0] in call]
    assert sizes[0] == SIZE
    assert sizes.count(1) == batch_handlers.TWICE.max_attempts


def test_the_tasks_of_a_batch_that_is_filling_are_not_claimed(client: Client, log: Path) -> None:
    first = client.submit("batched_at_most_once", str(log), "ok")
    until(lambda: queued(client, "batched_at_most_once"), "the task is queued")
    assert client.submit("unbatched").result(WITHIN_S) == "unbatched"
    assert (first.status().state, first.status().attempt) == (TaskState.WAITING, 0)
    assert run(client, "batched_at_most_once", log, OTHERS)[1] == [TaskState.DONE] * len(OTHERS)


def test_an_outage_does_not_break_up_the_backlog(client: Client, log: Path) -> None:
    keys = client.submit_many("batched_with_database", [(str(log), "ok")] * (100 * SIZE)).keys
    until(lambda: sum(len(call) == 1 for call in calls_in(log)) >= 15, "the handler is called with single tasks")
    assert sum(len(call) > 1 for call in calls_in(log)) <= 10
    Path(f"{log}.up").touch()
    until_finished(client, keys, WITHIN_S)
    assert {one.state for one in client.statuses(keys)} == {TaskState.DONE}


def test_retry_later_postpones_the_whole_batch_without_splitting_it(client: Client, log: Path) -> None:
    assert run(client, "batched", log, ["later"] * SIZE)[1] == [TaskState.DONE] * SIZE
    assert [len(call) for call in calls_in(log)] == [SIZE, SIZE]


@pytest.mark.parametrize("deed", ["raise", "crash"])
def test_at_most_once_tasks_of_a_failed_call_never_run_again(client: Client, log: Path, deed: str) -> None:
    keys, states = run(client, "batched_at_most_once", log, [deed, *OTHERS])
    assert states == [TaskState.DEAD] * SIZE
    assert runs(log) == dict.fromkeys(keys, 1)


@pytest.mark.parametrize("deed", ["raise", "crash"])
def test_exactly_once_tasks_of_a_failed_call_run_again_only_without_an_effect(
    client: Client, log: Path, deed: str
) -> None:
    keys, states = run(client, "batched_exactly_once", log, [deed, *["effect"] * 4, *["ok"] * 4])
    assert states == [TaskState.DEAD, *[TaskState.DONE] * 8]
    assert [runs(log)[key] > 1 for key in keys[1:]] == [False] * 4 + [True] * 4


def test_a_failed_batch_keeps_the_order_of_each_order_key(client: Client, log: Path) -> None:
    orders = [
        client.options(order_key=name).submit_many("batched_soon", [(str(log), deed) for deed in deeds]).keys
        for name, deeds in {"a": ["ok", "raise", "ok"], "b": ["ok"] * 4, "c": ["ok"] * 4}.items()
    ]
    keys = [key for order in orders for key in order]
    until_finished(client, keys, WITHIN_S)
    assert [one.key for one in client.statuses(keys) if one.state is not TaskState.DONE] == [orders[0][1]]
    for order in orders:
        parts = [[key for key in call if key in order] for call in calls_in(log)]
        assert max(map(len, parts)) == 1
        assert [key for key, _ in groupby(part[0] for part in parts if part)] == list(order)


def test_a_tenant_limit_counts_the_tasks_in_a_batch(client: Client, log: Path) -> None:
    client.set_limit("tenant:batched_soon", 2)
    try:
        await_limit([client.nodes()[0].api], "tenant:batched_soon", 2)
        tenants = [client.submit_many("batched_soon", [(str(log), "ok")] * 6, tenant=name).keys for name in "ab"]
        keys = [key for own in tenants for key in own]
        until_finished(client, keys, WITHIN_S)
    finally:
        client.clear_limit("tenant:batched_soon")
    assert runs(log) == dict.fromkeys(keys, 1)
    assert max(len({*call} & {*own}) for call in calls_in(log) for own in tenants) <= 2
