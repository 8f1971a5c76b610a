"""Voters gather the aliases of Celery tasks, which callers do not notice."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from itertools import permutations

import pytest

from quorate import DeadFilter, Retry, TaskState, Unavailable, handler
from quorate.cluster.celery_apps.messages import task_of
from quorate.cluster.node.all_tables import new_tables
from quorate.consensus import StoredLedger
from tests.waiting import WITHIN_S, until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180)]
HANDLERS = ("tests.integration.clients.test_gathered_aliases",)


@handler(name="gathered.fails@celery", retry=Retry(max_attempts=1))
def fails(args, kwargs, *, celery_message):
    raise ValueError("always")


@handler(name="gathered.succeeds@celery")
def succeeds(args, kwargs, *, celery_message):
    pass


def publish(client, task_id, task="gathered.waits", **options):
    message = {"body": b"", "headers": {"task": task, "id": task_id, **options.pop("headers", {})}, "properties": {}}
    return client.submit_call(replace(task_of("celery", message), **options)).key


def until_gathering(cluster):
    """Publish until the voters gather. A lookup then brings each node's replica up to date."""

    def is_gathering():
        publish(cluster.client, "first")
        return not stored_aliases(cluster).changes.is_unused

    until(is_gathering, "the voters gather")
    for api in cluster.apis:
        cluster.connect(api).find_alias("first")


def responds(client):
    with suppress(Unavailable):
        return bool(client.nodes())


def stored_aliases(cluster):
    StoredLedger(next(cluster.directory.glob("node1/**/ledger")), tables := new_tables())
    return tables[-1]


@pytest.fixture(scope="module")
def cluster(module_clusters):
    started = module_clusters.start(3, HANDLERS)
    until_gathering(started)
    return started


def test_any_node_finds_the_task_that_any_node_has_accepted_last(cluster):
    clients = [cluster.connect(api) for api in cluster.apis]
    later = [{}, {"headers": {"retries": 1}}, {"delay_s": 86_400}]
    for number, (first, second, third) in enumerate(permutations(clients)):
        for options, next_options in permutations([{}, *later], 2):
            task_id = f"{number} {options} {next_options}"
            key = publish(first, task_id, **options)
            assert third.find_alias(task_id) == key
            key = publish(second, task_id, **next_options)
            assert [client.find_alias(task_id) for client in (third, first, second)] == [key] * 3


def test_a_publish_needs_no_quorum_and_its_alias_survives_the_death_of_its_node(cluster):
    first = cluster.connect(cluster.apis[0])
    keys = dict(zip(("fails", "succeeds", "waits"), first.reserve(3), strict=True))
    first.find_alias("first")  # its replica now knows the keys
    for name in ("node2", "node3"):
        cluster.kill(name)
    for task, key in keys.items():
        assert publish(first, task, f"gathered.{task}", key=key) == key
    cluster.kill("node1")
    for name in ("node2", "node3"):
        cluster.start_node(name)
    others = cluster.connect(",".join(cluster.apis[1:]))
    until(lambda: responds(others), "the other nodes respond")
    others.wait([keys["fails"], keys["succeeds"]], 2 * WITHIN_S)
    assert [others.status(key).state for key in keys.values()] == [TaskState.DEAD, TaskState.DONE, TaskState.WAITING]
    until(lambda: {task: others.find_alias(task) for task in keys} == keys, "the aliases are restored")


def test_a_discard_releases_the_alias_and_a_shutdown_stores_the_gathered_ones(clusters):
    cluster = clusters.start(1, HANDLERS)
    until_gathering(cluster)
    dead = publish(cluster.client, "discarded", "gathered.fails")
    cluster.client.wait([dead], WITHIN_S)
    until(lambda: cluster.client.nodes()[0].counters["aliases"] == 2, "both aliases are stored")
    list(cluster.client.settle_dead("discard", DeadFilter(keys=(dead,))))
    last = publish(cluster.client, "last")
    cluster.down()
    stored = stored_aliases(cluster)
    assert (stored.key_of("last"), stored._tasks.get("discarded")[2:]) == (last, [True])
