"""The search for a job's dependents, on librdkafka's mock broker and a ledger of one node."""

from quorate.cluster.kafka.access.clients import new_producer
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.node.task_status.jobs import Jobs
from quorate.cluster.values.dependencies import Dependencies
from quorate.cluster.values.formats.envelope import DEPENDENCIES, Envelope, encode_envelope, encode_key
from quorate.cluster.values.formats.log_record import header_of
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.topics import delay_topics, tasks_topic
from quorate.cluster.values.settings import NodeSettings
from quorate.consensus import KeyService
from quorate.executor.internal_api import pack_keys
from tests.mock_kafka import MockKafka

WITHIN_S = 30.0


def test_the_search_continues_behind_a_step_that_has_finished_meanwhile(tmp_path):
    [listen] = free_addresses(1)
    with MockKafka() as kafka, KeyService(listen, [listen], tmp_path) as ledger:
        settings = NodeSettings(listen=listen, kafka=kafka.address, data_dir=tmp_path)
        for topic in (tasks_topic(settings.prefix), *delay_topics(settings.prefix)):
            kafka.make_topic(topic)
        head, first, second, third = ledger.reserve(4, timeout_s=WITHIN_S)
        producer = new_producer(settings.kafka_access, {"log_level": 0})
        for key in (first, second, third):
            options = {DEPENDENCIES: Dependencies(pack_keys([key - 1]), "succeeded")}
            task = encode_envelope(Envelope(handler="step", arguments=b"x", options=options))
            producer.produce(tasks_topic(settings.prefix), header_of(QueueId("step")) + task, encode_key(key))
        assert producer.flush(WITHIN_S) == 0
        ledger.execute([head, first], timeout_s=WITHIN_S)

        assert Jobs(settings, ledger, results=None, delays=None).dependents([head], timeout_s=WITHIN_S) == [
            third,
            second,
        ]
