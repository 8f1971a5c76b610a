"""The messages with which nodes lend tasks to each other. Any of them may be lost.

The owner of a Kafka partition sends `Offers`. A node with free workers (the borrower) sends an `Ask`, receives a `Loan`
of tasks, and reports on it with `Holding` and `Settle`.

Each is a msgpack array of a tag and the message's fields. A receiver ignores unknown tags and further fields, so that
later versions can add both.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated, Any

from msgspec import Meta, Struct, msgpack

from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.log_record import decode_queue
from quorate.cluster.values.formats.unpacking import DECODE_ERRORS
from quorate.cluster.values.log.queues import QueueId

COUNT_MAX = 2**63 - 1  # as for Kafka's offsets
STATUS_EVERY_S = 0.5  # how often `Offers` and `Holding` are repeated
SILENCE_S = 2.0  # an offer or loan that has not been confirmed for this long is over

Count = Annotated[int, Meta(ge=0, le=COUNT_MAX)]
if TYPE_CHECKING:
    _Queue = QueueId
else:
    _Queue = Any  # `decode_queue` reads it, because msgspec would refuse the fields that a later version adds


class _Message(Struct, array_like=True, frozen=True, tag=True):
    """A message, whose tag is the name of its class."""


class Offers(_Message, frozen=True):
    """An owner's list of queues with waiting tasks, and their counts. It replaces the owner's previous offers.

    `failed_calls` has each handler and kind whose next task comes from a failed batch, and must not wait for another.
    """

    queues: Sequence[tuple[_Queue, Count]]
    failed_calls: Sequence[tuple[str, str]] = ()


class Ask(_Message, frozen=True):
    """A borrower's request for up to `tasks` tasks. `number` identifies the loan."""

    number: int
    queue: _Queue
    tasks: Annotated[int, Meta(gt=0)]


class Loan(_Message, frozen=True):
    """An owner's answer to an `Ask`, possibly without any task.

    `remaining` is the number of tasks in the queue that can still be asked for. `offsets`, `keys` and `values` describe
    the Kafka records of the lent tasks. If `values` is empty, the borrower reads the records from Kafka.

    Tasks below the offset `suspect_below` may have been running when a previous owner died. `waited_ms` is how long ago
    the first task was stored. An empty loan `is_pending` if the owner is still reading the queue's tasks from Kafka.
    """

    number: Count
    remaining: Count
    topic: str = ""
    partition: Count = 0
    offsets: Sequence[Count] = ()
    keys: Sequence[bytes] = ()
    values: Sequence[bytes] = ()
    suspect_below: Count = 0
    waited_ms: Count = 0
    is_pending: bool = False


class Settle(_Message, frozen=True):
    """A borrower's report of the offsets in a loan that it has finished or is giving back."""

    number: int
    finished: Sequence[Count]
    returned: Sequence[Count]


class Holding(_Message, frozen=True):
    """A borrower's list of the loans that are still in progress."""

    numbers: Sequence[Count]


class Awaited(_Message, frozen=True):
    """Any node's notice of the tasks and the handlers that are waited for (`flow/gathering.py`)."""

    keys: Sequence[Count]
    handlers: Sequence[str] = ()


class Writing(_Message, frozen=True):
    """Any node's notice that it writes to partitions of other nodes (`kafka/consuming/own_writes.py`)."""


Message = Offers | Ask | Loan | Settle | Holding | Awaited | Writing


_MESSAGE: msgpack.Decoder[Message] = msgpack.Decoder(Message)


def encode_message(message: Message) -> bytes:
    return msgpack.encode(message)


def decode_message(data: bytes) -> Message | None:
    """Return the message, or None if it is damaged or unknown."""
    try:
        match message := _MESSAGE.decode(data):
            case Offers(queues=queues, failed_calls=failed_calls):
                return Offers([(decode_queue(queue), tasks) for queue, tasks in queues], tuple(failed_calls))
            case Ask(number=number, queue=queue, tasks=tasks):
                return Ask(number, decode_queue(queue), tasks)
            case Loan(offsets=offsets, keys=keys, values=values):
                if len(keys) != len(offsets) or len(values) not in (0, len(keys)) or [*offsets] != sorted({*offsets}):
                    return None
    except (RecordError, *DECODE_ERRORS):
        return None
    return message
