"""A broker returns no records to a fetch with a short wait, like one that reads them from tiered storage."""

from __future__ import annotations

import socket
import socketserver
import struct
import threading
from collections.abc import Iterator
from contextlib import suppress

import pytest
from confluent_kafka import TopicPartition

from quorate.cluster.chaos.injection.network import PROXY_HOST
from quorate.cluster.kafka.consuming import opening
from quorate.cluster.kafka.topics.topic_admin import ensure_topics
from quorate.cluster.local.dev_broker import DevBroker
from quorate.cluster.values.formats.checkpoint import Pointer
from quorate.cluster.values.log.topics import tasks_topic
from tests.integration.dispatch.scanned_log import ScannedLog, commit, store
from tests.waiting import until

pytestmark = [pytest.mark.timeout(180), pytest.mark.slow]

FETCH, REMOTE_READ_MS = 1, 50


def without_records_if_impatient(request: bytearray) -> bytearray:
    """Give a fetch with a short wait an unknown session, to which the broker replies with no partitions."""
    api, version, _, client_id_bytes = struct.unpack_from(">hhih", request)
    if api == FETCH:
        assert version >= 15, "older versions have another layout"
        body = 10 + client_id_bytes + 1
        if struct.unpack_from(">i", request, body)[0] < REMOTE_READ_MS:
            struct.pack_into(">ii", request, body + 13, 12345, 1)
    return request


class Relay(socketserver.StreamRequestHandler):
    """Forwards one connection to the broker, which listens on the same port of another loopback address."""

    def handle(self) -> None:
        with suppress(OSError), socket.create_connection(("127.0.0.1", self.request.getsockname()[1])) as broker:
            threading.Thread(target=self.answer, args=(broker,), daemon=True).start()
            while size := self.rfile.read(4):
                broker.sendall(size + without_records_if_impatient(bytearray(self.rfile.read(int.from_bytes(size)))))

    def answer(self, broker: socket.socket) -> None:
        with suppress(OSError):
            while data := broker.recv(65_536):
                self.request.sendall(data)


@pytest.fixture(scope="module")
def tiered(kafka_parts: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    folder = tmp_path_factory.mktemp("tiered")
    broker = DevBroker(folder, listeners={"TIERED": "PLAINTEXT"}, listeners_dialled_at=PROXY_HOST)
    address = broker.address_of("TIERED")
    with socketserver.ThreadingTCPServer((PROXY_HOST, int(address.rpartition(":")[2])), Relay) as relay:
        relay.daemon_threads = True
        threading.Thread(target=relay.serve_forever, daemon=True).start()
        try:
            broker.start()
            yield address
        finally:
            broker.stop()
            relay.shutdown()


def test_records_are_read_again_with_a_longer_wait(tiered: str, topic_prefix: str) -> None:
    topic = tasks_topic(topic_prefix)
    ensure_topics(tiered, [topic])
    store(tiered, topic, range(1, 11))
    with ScannedLog(tiered, topic_prefix) as log:
        assert log.reread(topic, 0, 10, within_s=3.0).stop == 0
        until(lambda: log.reread(topic, 0, 10, within_s=3.0).stop == 10, "the records are read")


def test_a_partition_is_scanned_from_its_start_if_its_checkpoint_cannot_be_read(
    tiered: str, topic_prefix: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(opening, "CHECKPOINT_S", 1.0)
    topic = tasks_topic(topic_prefix)
    ensure_topics(tiered, [topic])
    store(tiered, topic, range(1, 11))
    commit(tiered, topic, TopicPartition(topic, 0, 2, Pointer(id=1, position=9, first=9, stop=10).metadata, 0))
    with ScannedLog(tiered, topic_prefix) as log:
        log.open()
        assert log.await_keys(10) == list(range(1, 11))
