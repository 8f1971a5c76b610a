"""Tests a cluster that was stopped for longer than Kafka retains the offsets of an empty consumer group."""

from contextlib import closing

import pytest
from confluent_kafka.admin import AdminClient

from quorate.cluster.kafka.queries.lag import LagReader
from quorate.cluster.values.log.topics import all_groups, tasks_topic
from tests.waiting import WITHIN_S, until, until_finished

pytestmark = pytest.mark.slow

DONE = 2_000  # enough for every partition


def test_after_offsets_expire_new_tasks_start_and_none_reruns(clusters, kafka, tmp_path):
    # Given finished tasks, and deleted consumer groups, which is what their expiry leaves
    (effects := tmp_path / "effects").mkdir()
    cluster = clusters.start(1, ["tests.integration.failed_tasks.settled_handlers"])
    until_finished(cluster.client, cluster.client.submit_many("works", [(str(effects),)] * DONE).keys)
    cluster.down()
    topic, admin = tasks_topic(cluster.prefix), AdminClient({"bootstrap.servers": kafka})
    deleted = admin.delete_consumer_groups(list(all_groups(cluster.prefix)), request_timeout=WITHIN_S)
    for answer in deleted.values():
        answer.exception()  # a group that has never committed does not exist
    with closing(LagReader(kafka, topic, [topic])) as lag:
        until(lambda: sum(lag.read().values()) >= DONE, "Kafka has no offsets")
    for file in effects.iterdir():
        file.unlink()
    # When
    cluster.up()
    key = cluster.client.submit("works", str(effects)).result(WITHIN_S)
    # Then
    assert [file.name for file in effects.iterdir()] == [str(key)]
