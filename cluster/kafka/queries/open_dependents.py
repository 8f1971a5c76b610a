"""Picks the dependents out of the unfinished records in Kafka, without decoding the other records."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress

from confluent_kafka import Message

from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats import delayed_record
from quorate.cluster.values.formats.envelope import DEPENDENCIES, Envelope, decode_envelope, decode_key
from quorate.cluster.values.formats.log_record import decode_logged

_OPTION_NAME = DEPENDENCIES.encode()


def dependents_in(topic: str, messages: Iterable[Message]) -> Iterator[tuple[int, Envelope]]:
    """Yield the key and the envelope of each valid record with dependencies, from the task topic or a delay topic."""
    for message in messages:
        if _OPTION_NAME in (value := message.value() or b""):
            with suppress(RecordError):
                is_delayed = value.startswith(delayed_record.MAGIC)
                body = delayed_record.decode_delayed(value).value if is_delayed else decode_logged(topic, value)[1]
                if DEPENDENCIES in (envelope := decode_envelope(body)).options:
                    yield decode_key(message.key()), envelope
