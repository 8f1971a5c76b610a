"""The messages with which nodes lend tasks to each other. Any of them may be lost.

The owner of a Kafka partition sends `Offers`. A node with free workers (the borrower) sends an `Ask`, receives a `Loan`
of tasks, and reports on it with `Holding` and `Settle`.

Each is a msgpack array of a tag and the message's fields. A receiver ignores unknown tags and further fields, so that
later versions can add both.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, NamedTuple

import msgpack

from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.log_record import decode_queue
from quorate.cluster.values.log.queues import QueueId

COUNT_MAX = 2**63 - 1  # as for Kafka's offsets
_LOAN_TAG = bytes(msgpack.packb("Loan"))
STATUS_EVERY_S = 0.5  # how often `Offers` and `Holding` are repeated
SILENCE_S = 2.0  # an offer or loan that has not been confirmed for this long is over


class Offers(NamedTuple):
    """An owner's list of queues with waiting tasks, and their counts. It replaces the owner's previous offers.

    `failed_calls` has each handler and kind whose next task comes from a failed batch, and must not wait for another.
    """

    queues: Sequence[tuple[QueueId, int]]
    failed_calls: Sequence[tuple[str, str]] = ()


class Ask(NamedTuple):
    """A borrower's request for up to `tasks` tasks. `number` identifies the loan."""

    number: int
    queue: QueueId
    tasks: int


class Loan(NamedTuple):
    """An owner's answer to an `Ask`, possibly without any task.

    `remaining` is the number of tasks in the queue that can still be asked for. `offsets`, `keys` and `values` describe
    the Kafka records of the lent tasks. If `values` is empty, the borrower reads the records from Kafka.

    Tasks below the offset `suspect_below` may have been running when a previous owner died. `waited_ms` is how long ago
    the first task was stored. An empty loan `is_pending` if the owner is still reading the queue's tasks from Kafka.
    """

    number: int
    remaining: int
    topic: str = ""
    partition: int = 0
    offsets: Sequence[int] = ()
    keys: Sequence[bytes] = ()
    values: Sequence[bytes] = ()
    suspect_below: int = 0
    waited_ms: int = 0
    is_pending: bool = False


class Settle(NamedTuple):
    """A borrower's report of the offsets in a loan that it has finished or is giving back."""

    number: int
    finished: Sequence[int]
    returned: Sequence[int]


class Holding(NamedTuple):
    """A borrower's list of the loans that are still in progress."""

    numbers: Sequence[int]


class Awaited(NamedTuple):
    """Any node's notice of the tasks and the handlers that are waited for (`flow/gathering.py`)."""

    keys: Sequence[int]
    handlers: Sequence[str] = ()


Message = Offers | Ask | Loan | Settle | Holding | Awaited


def encode_message(message: Message) -> bytes:
    return bytes(msgpack.packb([type(message).__name__, *message]))


def loan_number(data: bytes) -> int | None:
    """Return the number of an encoded `Loan` without decoding its records, or None for any other message."""
    if not data.startswith(_LOAN_TAG, 1):  # after the array's header
        return None
    fields = msgpack.Unpacker()
    fields.feed(data[(start := 1 + len(_LOAN_TAG)) : start + 9])
    try:
        return number if isinstance(number := fields.unpack(), int) else None
    except (ValueError, msgpack.UnpackException):
        return None


def decode_message(data: bytes) -> Message | None:
    """Return the message, or None if it is damaged or unknown."""
    try:
        return _message(msgpack.unpackb(data))
    except (RecordError, ValueError, TypeError, msgpack.UnpackException):
        return None


def _message(fields: Any) -> Message | None:
    match fields:
        case ["Offers", list(rows), *more]:
            offers = [(decode_queue(queue), tasks) for queue, tasks in rows]
            failed_calls = tuple((str(handler), str(kind)) for handler, kind in (more[0] if more else ()))
            return Offers(offers, failed_calls) if _are_counts([tasks for _, tasks in offers]) else None
        case ["Ask", int(number), queue, int(tasks), *_] if tasks > 0:
            return Ask(number, decode_queue(queue), tasks)
        case [
            "Loan",
            number,
            remaining,
            str(topic),
            partition,
            offsets,
            list(keys),
            list(values),
            below,
            waited,
            *more,
        ]:
            has_valid_numbers = _are_counts(offsets) and _are_counts([number, remaining, partition, below, waited])
            is_complete = has_valid_numbers and len(keys) == len(offsets) and len(values) in (0, len(keys))
            if is_complete and offsets == sorted(set(offsets)) and {*map(type, keys + values)} <= {bytes}:
                return Loan(
                    number, remaining, topic, partition, offsets, keys, values, below, waited, more[:1] == [True]
                )
        case ["Settle", int(number), finished, returned, *_] if _are_counts(finished) and _are_counts(returned):
            return Settle(number, finished, returned)
        case ["Holding", numbers, *_] if _are_counts(numbers):
            return Holding(numbers)
        case ["Awaited", keys, list(handlers), *_] if _are_counts(keys) and {*map(type, handlers)} <= {str}:
            return Awaited(keys, handlers)
        case ["Awaited", keys, *_] if _are_counts(keys):
            return Awaited(keys)
    return None


def _are_counts(numbers: Any) -> bool:
    """Return whether `numbers` is a list of integers from 0 to `COUNT_MAX`."""
    are_integers = isinstance(numbers, list) and {*map(type, numbers)} <= {int}
    return are_integers and min(numbers, default=0) >= 0 and max(numbers, default=0) <= COUNT_MAX
