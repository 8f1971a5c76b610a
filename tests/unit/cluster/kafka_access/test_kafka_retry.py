"""Questions to Kafka whose answerer is moving: each of the broker's words for it is waited out, anything else is said at once."""

from __future__ import annotations

import pytest
from confluent_kafka import KafkaError, KafkaException

from quorate.cluster.kafka.access.kafka_retry import retry_on_stale_metadata
from quorate.cluster.kafka.consuming.reader_errors import ReaderErrors


class Broker:
    """Refuses with these codes, one a question, then answers."""

    def __init__(self, *codes: int) -> None:
        self.codes = list(codes)

    def ask(self, left_s: float) -> str:
        if self.codes:
            raise KafkaException(KafkaError(self.codes.pop(0)))
        return "answer"


# The numbers of Kafka's protocol: https://kafka.apache.org/protocol#protocol_error_codes
@pytest.mark.parametrize(
    "code",
    [
        pytest.param(3, id="a broker has not heard of a new topic"),
        pytest.param(5, id="no leader yet"),
        pytest.param(6, id="not the leader"),
        pytest.param(14, id="the coordinator is loading"),
        pytest.param(15, id="no coordinator yet"),
        pytest.param(16, id="not the coordinator"),
        pytest.param(74, id="the one who asks is behind"),
        pytest.param(75, id="the broker is behind"),
        pytest.param(78, id="a new leader does not know the end yet"),
        pytest.param(KafkaError._DESTROY_BROKER, id="the client has dropped the broker"),
    ],
)
def test_who_is_moving_is_asked_again(code: int) -> None:
    assert retry_on_stale_metadata(Broker(code, code).ask, 10.0) == "answer"


def test_what_is_no_move_is_said_at_once() -> None:
    broker = Broker(KafkaError.TOPIC_AUTHORIZATION_FAILED, KafkaError.NOT_COORDINATOR)
    with pytest.raises(KafkaException):
        retry_on_stale_metadata(broker.ask, 10.0)
    assert broker.codes == [KafkaError.NOT_COORDINATOR]


def test_a_move_that_does_not_end_is_said_when_the_time_is_over() -> None:
    with pytest.raises(KafkaException):
        retry_on_stale_metadata(Broker(*[KafkaError.NOT_LEADER_FOR_PARTITION] * 1000).ask, 0.25)


@pytest.mark.parametrize(
    ("code", "is_trouble"), [(KafkaError._DESTROY_BROKER, False), (KafkaError.TOPIC_AUTHORIZATION_FAILED, True)]
)
def test_a_dropped_broker_does_not_make_a_reader_unready(code: int, is_trouble: bool) -> None:
    errors = ReaderErrors("q.tasks")
    errors.add(KafkaError(code))
    assert bool(errors.trouble) == is_trouble
