"""The messages and cursors of task lists round-trip. A damaged message is dropped, and a damaged cursor is refused."""

from __future__ import annotations

from contextlib import suppress

import msgpack
from hypothesis import example, given
from hypothesis import strategies as st

from quorate.cluster.node.queues.queue_messages import MAGIC, PartitionOffsets, Reply, decode_message, encode_message
from quorate.cluster.node.queues.unfinished_pages import STATES, PartitionRows, Query, merged_page, parse_offsets
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.task import TaskDescription
from quorate.cluster.values.views import UnfinishedView
from tests.property.parsers.damage import spliced, wrong_fields, wrong_text

NUMBERS = st.integers(0, 10**18 - 1)
TEXT = st.text(max_size=9)
QUERY = Query.of("waiting", "mail", "ann", True, "0:5", 10)
REPLY = Reply(
    [0], [PartitionOffsets("0", [5], True)], [7], [UnfinishedView(key=7, state="running", handler="h")], (1, 8)
)
MESSAGES = [encode_message(1, QUERY), encode_message(1, REPLY)]


@given(NUMBERS, st.sampled_from(STATES), TEXT, st.none() | st.binary(max_size=9), st.lists(NUMBERS, max_size=3))
def test_a_query_and_its_reply_round_trip(
    number: int, state: str, text: str, arguments: bytes | None, keys: list[int]
) -> None:
    query = Query.of(state, text, f"tenant {number}", arguments is not None, f"1:{number}", number)
    description = TaskDescription(handler=text, tenant=text, cost=number) if text else None
    tasks = [
        UnfinishedView(key=key, state=state, handler=text, arguments=arguments, description=description) for key in keys
    ]
    reply = Reply(
        [0, 2], [PartitionOffsets(text, keys[1:], bool(text))], keys, tasks, (number, keys[0]) if keys else None
    )
    for message in (query, reply):
        assert decode_message(encode_message(number, message)) == (number, message)


def check_message(data: bytes) -> None:
    if (decoded := decode_message(data)) is not None:
        number, message = decoded
        assert isinstance(number, int)
        assert isinstance(message, Query | Reply)


@given(st.one_of(*map(spliced, MESSAGES)))
def test_a_damaged_message_is_decoded_or_dropped(data: bytes) -> None:
    check_message(data)


def test_a_message_with_a_wrong_field_is_decoded_or_dropped() -> None:
    for message in MESSAGES:
        for wrong in wrong_fields(msgpack.unpackb(message.removeprefix(MAGIC))):
            check_message(MAGIC + msgpack.packb(wrong))


@given(st.lists(NUMBERS, max_size=3))
def test_the_cursor_of_a_page_has_the_next_offset_of_each_partition(stops: list[int]) -> None:
    offsets = dict(zip(["0", "3", "999"], stops, strict=False))
    partitions = {name: PartitionRows(stop=offset) for name, offset in offsets.items()}
    assert parse_offsets(merged_page(Query("waiting"), partitions, is_complete=True).cursor) == offsets


def check_cursor(cursor: str) -> None:
    for state in ("waiting", "running"):
        with suppress(Refused):
            assert Query.of(state, "", "", False, cursor, 1).cursor == cursor


@given(spliced("0:5,io-short.high.3:70") | spliced("17:5"))
@example("0:5," * 20_000 + "1:1")
def test_a_damaged_cursor_is_accepted_or_refused(cursor: str) -> None:
    check_cursor(cursor)


def test_a_mistyped_cursor_is_accepted_or_refused() -> None:
    for cursor in wrong_text("0:5"):
        check_cursor(cursor)
