"""A rolling upgrade from the previous release, and a stopped one from 0.2: no submit fails, and each task runs once."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest

from quorate import Client, Refused
from quorate.cluster.kafka.queries.record_keys import has_had_records, read_record_keys
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.values.log.topics import tasks_topic
from tests.chaos.upgrades.versioned_node import VersionedNode, shared_release, start_command
from tests.waiting import until

pytestmark = [pytest.mark.timeout(240), pytest.mark.slow]

WITHIN_S = 60.0
SUBMIT_EVERY_S = 0.1
HANDLERS = ("at_least_once", "exactly_once", "at_most_once")


@pytest.fixture
def members(release: str, kafka: str, topic_prefix: str, tmp_path: Path) -> Iterator[list[VersionedNode]]:
    released = shared_release(release)
    addresses = free_addresses(6)
    options = ["--peers", ",".join(addresses[:3]), "--kafka", kafka, "--prefix", topic_prefix]
    created = [
        VersionedNode(tmp_path / f"n{number}", released, addresses[number], addresses[3 + number], options)
        for number in range(3)
    ]
    yield created
    for member in created:
        member.stop()


def eventually(is_true: Callable[[], object], nodes: Sequence[VersionedNode]) -> None:
    try:
        until(is_true, within_s=WITHIN_S)
    except AssertionError as failure:
        failure.add_note("\n".join(node.last_words() for node in nodes))
        raise


def await_ready(client: Client, nodes: Sequence[VersionedNode]) -> None:
    eventually(lambda: {view.name for view in client.nodes() if view.ready} == {node.name for node in nodes}, nodes)


def knows_the_handlers(api, effects):
    with Client(api, timeout_s=WITHIN_S) as client, suppress(Refused):
        return client.submit("at_least_once", str(effects))
    return None


@contextmanager
def steady_submits(client: Client, effects: Path) -> Iterator[list[int]]:
    """Submit tasks of all guarantees during the block, some of them delayed, and yield the growing list of keys."""
    keys: list[int] = []
    failures: list[str] = []
    is_over = threading.Event()

    def submit() -> None:
        while not is_over.wait(SUBMIT_EVERY_S):
            delay_s = 3.0 if len(keys) % 10 == 0 else 0.0
            try:
                keys.append(client.options(delay_s=delay_s).submit(HANDLERS[len(keys) % 3], str(effects)).key)
            except Exception as error:
                failures.append(repr(error))

    load = threading.Thread(target=submit)
    load.start()
    try:
        yield keys
    finally:
        is_over.set()
        load.join()
    assert failures == []


def assert_each_runs_once(client: Client, keys: list[int], effects: Path) -> None:
    client.wait(keys, WITHIN_S)
    runs = {key: (effects / str(key)).read_text().split() for key in keys if (effects / str(key)).exists()}
    assert runs.keys() == set(keys)
    assert {key: lines for key, lines in runs.items() if len(lines) > 1} == {}


@pytest.mark.parametrize("release", ["0.7"])
def test_limits_debouncing_and_dependents_work_throughout_an_upgrade_and_a_rollback(
    release: str, members: list[VersionedNode], tmp_path: Path
) -> None:
    effects = tmp_path / "effects"
    effects.mkdir()
    call = (str(effects),)
    first, second, last = members
    for member in members:
        member.start(release)
    with Client(",".join(member.api for member in members), timeout_s=WITHIN_S) as client:
        await_ready(client, members)
        client.set_limit("tenant:exactly_once", 1)
        client.pause("tenant:frozen")
        frozen = client.options(tenant="frozen", unique_scope="report")
        paused = frozen.submit_many("at_least_once", [call] * 3).keys
        burst = client.options(debounce_key="open", delay_s=3600).submit("at_least_once", *call).key
        dependents = [client.options(after=paused).submit("at_least_once", *call).key]
        added = [once := client.options(unique="once").submit("at_least_once", *call).key]
        with steady_submits(client, effects) as keys:
            for member, version in [(first, "today"), (second, "today"), (last, "today"), (second, release)]:
                member.stop()
                member.start(version)
                await_ready(client, members)
                with Client(member.api, timeout_s=WITHIN_S) as restarted:
                    added += restarted.options(tenant="acme").submit_many("exactly_once", [call] * 6).keys
                    added.append(restarted.options(debounce_key="doc").submit("at_least_once", *call).key)
                    if member is not last:  # without an old node, a unique value would rule out the rollback
                        assert restarted.options(unique="once").submit("at_least_once", *call).key == once
                    added.append(restarted.options(after=added[-2:-1]).submit("at_least_once", *call).key)
                    assert "at_least_once" in {queue.handler for queue in restarted.queues().queues}
                client.wait([*added, *keys[-3:]], WITHIN_S)
        assert frozen.submit_many("at_least_once", [call] * 3).keys == paused
        assert not any((effects / str(key)).exists() for key in [*paused, *dependents, burst])
        assert client.options(debounce_key="open").submit("at_least_once", *call).key == burst
        client.resume("tenant:frozen")
        assert_each_runs_once(client, [*keys, *added, *paused, *dependents, burst], effects)


def test_old_workers_serve_throughout_an_upgrade_and_are_then_replaced(kafka, topic_prefix, tmp_path):
    effects = tmp_path / "effects"
    effects.mkdir()
    released, addresses = shared_release("0.7"), free_addresses(9)
    peers, apis, ports = addresses[:3], addresses[3:6], addresses[6:]
    options = ["--peers", ",".join(peers), "--kafka", kafka, "--prefix", topic_prefix, "--workers-listen"]
    members = [VersionedNode(tmp_path / f"n{n}", released, peers[n], apis[n], [*options, ports[n]]) for n in range(3)]
    with ExitStack() as running, Client(",".join(apis), timeout_s=WITHIN_S) as client:

        def start_worker(version, name, *connection):
            words = ["worker", "--name", name, "--handlers", "rolling", "--slots", "2", *connection]
            worker = start_command(version, released, words, tmp_path / f"{name}.log")
            running.callback(worker.wait, WITHIN_S)
            running.callback(worker.terminate)
            return worker

        def await_more_tasks():
            count = len(keys)
            until(lambda: len(keys) >= count + 10, "ten more tasks are submitted")
            client.wait(list(keys), WITHIN_S)

        for member in members:
            member.start("0.7")
            running.callback(member.stop)
        connections = [("--api", ",".join(apis)), ("--node", ",".join(ports))]
        old_workers = [start_worker("0.7", f"old{n}", *connection) for n, connection in enumerate(connections)]
        await_ready(client, members)
        eventually(lambda: all(knows_the_handlers(api, tmp_path) for api in apis), members)
        with steady_submits(client, effects) as keys:
            for member in members:
                member.stop()
                member.start()
                await_ready(client, members)
                await_more_tasks()
            for number, old in enumerate(old_workers):
                start_worker("today", f"new{number}", "--api", ",".join(apis))
                eventually(
                    lambda name=f"new{number}": any(w.ready and w.name == name for w in client.workers()), members
                )
                await_more_tasks()
                old.terminate()
                assert old.wait(WITHIN_S) == 0
            await_more_tasks()
        assert_each_runs_once(client, keys, effects)


def stop_with_backlog(client, members, kafka, prefix, effects):
    """Run 0.2 until it has finished tasks, and paused ones in the legacy topics. Return the keys of both."""
    effects.mkdir()
    calls = [(str(effects),)] * 50
    for member in members:
        member.start("0.2")
    await_ready(client, members)
    finished = client.submit_many("at_least_once", calls).keys
    client.wait(finished, WITHIN_S)
    client.pause("handler:at_least_once")
    backlog = client.submit_many("at_least_once", calls).keys
    eventually(lambda: has_had_records(kafka, [f"{prefix}.parked"], timeout_s=WITHIN_S), members)
    for member in members:
        member.stop()
    return [*finished, *backlog]


@pytest.mark.parametrize("release", ["0.2"])
def test_a_stopped_cluster_is_upgraded_with_its_backlog_and_refuses_a_node_that_was_left_out(
    release, members, kafka, topic_prefix, tmp_path
):
    effects = tmp_path / "effects"
    first, second, last = members
    with Client(",".join(member.api for member in members), timeout_s=WITHIN_S) as client:
        keys = stop_with_backlog(client, members, kafka, topic_prefix, effects)
        first.start()
        second.start()
        await_ready(client, [first, second])
        client.resume("handler:at_least_once")
        assert_each_runs_once(client, [*keys, client.submit("exactly_once", str(effects)).key], effects)

    last.start(release)
    try:
        eventually(lambda: f"upgrade {last.listen}. To skip a release, stop the whole cluster" in first.log(), members)
    finally:
        last.kill()


@pytest.mark.parametrize("release", ["0.2"])
def test_the_legacy_topics_are_migrated_once_the_last_node_of_0_7_has_left(
    release, members, kafka, topic_prefix, tmp_path
):
    effects = tmp_path / "effects"
    with Client(",".join(member.api for member in members), timeout_s=WITHIN_S) as client:
        keys = stop_with_backlog(client, members, kafka, topic_prefix, effects)
        *upgraded, last = members
        for member in members:
            member.released = shared_release("0.7")
            member.start("0.7")
        await_ready(client, members)
        for member in upgraded:
            member.stop()
            member.start()
            await_ready(client, members)
        eventually(lambda: all(f"run version 0.8: {last.listen}" in each.log() for each in upgraded), members)
        assert not read_record_keys(kafka, [tasks_topic(topic_prefix)], timeout_s=WITHIN_S)

        client.resume("handler:at_least_once")  # the old node runs the tasks of its own partitions
        last.stop()
        last.start()

        assert_each_runs_once(client, keys, effects)
