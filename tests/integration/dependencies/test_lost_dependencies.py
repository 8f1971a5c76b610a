"""Every dependent ends after the ledger was lost, or after Kafka has deleted a dependency."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import pytest

from quorate import Client, TaskDead
from quorate.cluster.kafka.topics.topic_owner import TopicOwner
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.node.node import Node
from quorate.cluster.node.recovery.takeover import token_of
from quorate.cluster.node.topics import deletion_audit
from quorate.cluster.server.api_server import ApiServer
from quorate.cluster.values.log.topics import delay_group, delay_topics
from quorate.cluster.values.settings import NodeSettings
from tests.integration.dependencies import handlers
from tests.integration.dependencies.handlers import after_keys, after_part
from tests.integration.dependencies.test_after import HOUR_S, WITHIN_S, settle
from tests.integration.topics.test_continued_checks import await_commits, delete_all
from tests.waiting import until

pytestmark = [pytest.mark.timeout(240), pytest.mark.slow]

Start = Callable[..., tuple[Node, Client]]


@pytest.fixture
def start(kafka: str, topic_prefix: str, tmp_path: Path) -> Iterator[Start]:
    """Yield a function that starts the same node again. It keeps no history."""
    listen, api = free_addresses(2)
    options = {"handlers": (handlers.__name__,), "data_dir": tmp_path / "node", "history_mb": 0}
    settings = NodeSettings(listen=listen, api=api, kafka=kafka, prefix=topic_prefix, **options)

    def started(**changes) -> tuple[Node, Client]:
        node = Node(replace(settings, **changes))
        stack.callback(node.stop, 0.0)
        node.start()
        until(lambda: node.view().ready, "the node is ready", WITHIN_S)
        [address] = free_addresses(1)
        server = ApiServer(node, address)
        server.start()
        stack.callback(server.stop, 0)
        return node, stack.enter_context(Client(address, timeout_s=WITHIN_S))

    with ExitStack() as stack:
        yield started


def test_a_lost_ledger_gets_its_retries_back_and_fails_the_dependents_of_lost_outcomes(
    start: Start, kafka: str, topic_prefix: str, tmp_path: Path
) -> None:
    node, client = start()
    (broken := tmp_path / "broken").touch()
    without_result, part = client.submit(after_part, None), client.submit(after_part, 1, str(broken))
    client.wait([without_result.key, part.key], WITHIN_S)
    broken.unlink()
    client.wait([retry := settle(client, "retry", part.key)], WITHIN_S)
    delayed, [old_key] = client.options(delay_s=HOUR_S).submit(after_part, 2), client.reserve(1)
    survivor = client.options(after=delayed).submit(after_keys)
    stranded = client.options(after=[without_result, delayed], run_if="finished").submit(after_keys)
    node.stop(WITHIN_S)
    shutil.rmtree(tmp_path / "node")

    _, client = start(take_over_topics=token_of(TopicOwner(kafka, topic_prefix).read()))
    assert client.options(after=part).submit(after_keys).result(WITHIN_S) == [retry]
    client.options(key=old_key, delay_s=HOUR_S).submit(after_part, 3)
    late = client.options(after=old_key).submit(after_keys)
    with pytest.raises(TaskDead, match=f"task {without_result.key} has neither .* lost with the ledger"):
        client.options(after=without_result).submit(after_keys).result(WITHIN_S)
    client.run_now([delayed.key, old_key])
    assert [client.result(one.key, WITHIN_S) for one in (survivor, late)] == [[delayed.key], [old_key]]
    with pytest.raises(TaskDead, match=f"task {without_result.key} has neither"):
        client.result(stranded.key, WITHIN_S)


def test_a_task_whose_dependency_kafka_has_deleted_is_dead_lettered(
    start: Start, kafka: str, topic_prefix: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(deletion_audit, "AUDIT_EVERY_S", 0.5)
    _, client = start()
    await_commits(kafka, delay_group(topic_prefix), list(delay_topics(topic_prefix)))
    delayed = client.options(delay_s=24 * HOUR_S).submit(after_part, 1)
    last = client.options(after=delayed).submit(after_keys)
    delete_all(kafka, list(delay_topics(topic_prefix)))
    with pytest.raises(TaskDead, match=f"task {delayed.key} has neither .* deleted from {topic_prefix}.delay"):
        last.result(WITHIN_S)
