"""Damaged records and messages give their parser's documented error or fallback value, and no other exception."""

from __future__ import annotations

import json
import zlib
from collections.abc import Callable
from contextlib import suppress
from typing import Any, NamedTuple

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st
from pyroaring import BitMap64

from quorate.cluster.node.dispatch.loans.loan_messages import decode_message
from quorate.cluster.node.members.node_news import NodeNews, decode_news
from quorate.cluster.node.task_logs.group_index import GroupIndex
from quorate.cluster.node.task_logs.log_pages import PageBuilder
from quorate.cluster.rpc import quorate_pb2 as pb
from quorate.cluster.rpc.key_runs import COUNT_KEYS_MAX, KEY_MAX, decode_runs
from quorate.cluster.rpc.submit_frames import OK, Frame, FrameReader
from quorate.cluster.rpc.submit_links import _parse_response
from quorate.cluster.values.errors import QuorateError, RecordError, Refused
from quorate.cluster.values.formats import checkpoint, envelope, log_record, task_log_group
from quorate.cluster.values.formats.dead_record import DeadRecord, decode_dead
from quorate.cluster.values.formats.delayed_record import decode_delayed
from quorate.cluster.values.formats.deletion_record import decode_deletions, summary
from quorate.cluster.values.formats.log_record import from_legacy_topic
from quorate.cluster.values.formats.owner_record import owner_of
from quorate.cluster.values.views.task_logs import entry_fields
from quorate.executor.retries import MISFIT
from tests.property.parsers.damage import PER_SAMPLE, spliced, wrong_fields

ARGUMENTS = msgpack.packb([[1], {"to": "a"}])
TASK = ["mail", "kind", ARGUMENTS, 0, 1_700_000_000_000]
ENVELOPE = envelope.HEAD + msgpack.packb(TASK)
OPTIONS = {"expires_ms": 5, "tenant": "t", "order": 7, "failures": {MISFIT: 1}, "trace": "", "zones": b""}
QUEUE = ["mail", "kind", "normal", "cpu-short", "tenant", False, [1, ["to"]], True]
OFFSETS = BitMap64([3, 4, 70_000, 2**33]).serialize()
POINTER = checkpoint.Pointer(id=7, position=2**34, first=2**34, stop=2**34 + 1)
OWNER = {"cluster": "c", "node": "n", "at_ms": 1, "after": -1, "nodes": ["a:1"], "host": "h", "loss": [1, 9, [2, 4]]}
NEWS = {
    **{"name": "n", "api": "a:1", "waiters": True, "delayed": 3, "in_hand": [1], "progress": [[1, 0.5, 1.0, "half"]]},
    **{"lanes": {"io-short": [2, 0.5]}, "handlers": ["h"], "absent": ["g"], "run_s": {"h": 0.1}},
    **{"parameters": {"h": "a"}, "modules": {"h": "m"}, "index": [[["h", "", "io-short", 1, 2, 3, 4, 5]], [0], 6, 7]},
}


class Format(NamedTuple):
    """`parse` may raise only `errors`. It accepts `encode(fields)`."""

    fields: Any
    encode: Callable[[Any], bytes]
    parse: Callable[[bytes], Any]
    errors: tuple[type[Exception], ...] = ()


def after(head: bytes) -> Callable[[Any], bytes]:
    return lambda fields: head + msgpack.packb(fields)


def logged(queue: Any) -> bytes:
    header = msgpack.packb(queue)
    return log_record.MAGIC + len(header).to_bytes(2, "big") + header + ENVELOPE


def as_json(fields: Any) -> bytes:
    return json.dumps(fields, default=repr).encode()


def read_task(value: bytes) -> object:
    task = envelope.decode_envelope(value)
    return task.expires_ms, task.order, task.trace, task.metadata, log_record.queue_of(task, "normal", "cpu-short")


def read_in_bulk(value: bytes) -> object:
    """The fast path must agree with the decoder for single records, or decline."""
    columns = envelope.decode_columns([ENVELOPE, value, ENVELOPE])
    if columns is not None:
        task = envelope.decode_envelope(value)
        assert [column[1] for column in columns] == [task.handler, task.kind, task.arguments, task.submitted_ms]
    return columns


def read_log(value: bytes) -> object:
    groups = log_record.group_records([5, 6], [b"a", b"b"], [value, logged(QUEUE)])
    expected = [6] if log_record.is_checkpoint(value) else [5, 6]
    assert sorted(offset for group in groups for offset in group.offsets) == expected, "no record may be lost"
    return groups[0].queue.handler


def read_checkpoint(content: bytes) -> object:
    """Compress the damaged content, because zlib's checksum would otherwise reject it first."""
    return read_piece(checkpoint.HEAD + msgpack.packb([POINTER.id, 0, 1, zlib.compress(content)]))


def read_piece(value: bytes) -> object:
    return checkpoint.find_checkpoint(POINTER, [value], start=4)


def read_dead(value: bytes) -> object:
    record = decode_dead(value)
    if isinstance(record, DeadRecord):
        assert record.value in value, "the task's bytes must come from the record"
        return record.topic
    return record.sentence()


def read_owner(value: bytes) -> object:
    owner = owner_of([(0, value)])
    return owner and owner.loss and owner.loss.had_ended(1)


def read_deletions(value: bytes) -> object:
    deletions = decode_deletions(value)
    return deletions and summary(deletions)


def read_news(status: bytes) -> object:
    return decode_news(status) != NodeNews()


PLAIN, RECORD = after(b""), (RecordError,)
CONTENT = [POINTER.position, 10, [[QUEUE, 1, 2, OFFSETS]]]


def log_group(parts: Any) -> bytes:
    return task_log_group.VERSION + msgpack.packb([[7], zlib.compress(msgpack.packb(parts))])


def read_task_log(value: bytes) -> object:
    GroupIndex().add(0, value)
    page = PageBuilder(7, "")
    page.add(0, task_log_group.decode_group(value))
    return [entry_fields(entry) for entry in page.entries]


LOG_ROWS = [["output", 1, b"text"], ["progress", 1, msgpack.packb([1.0, None, "n"])], ["value", 1, b"\x01"]]
FORMATS = {
    "task logs": Format([["node", [7, 7, 1, 9, 0, LOG_ROWS]]], log_group, read_task_log, RECORD),
    "task log cursor": Format(
        "3.1-9.2", lambda text: str(text).encode(), lambda text: PageBuilder(7, text.decode("latin-1")), (Refused,)
    ),
    "envelope 1": Format(["mail", ARGUMENTS, 0, 1], after(b"QT\x01"), read_task, RECORD),
    "envelope 2": Format(TASK, after(envelope.HEAD), read_task, RECORD),
    "envelope 4": Format([*TASK, OPTIONS], after(envelope.HEAD_WITH_DUTIES), read_task, RECORD),
    "envelopes in bulk": Format(TASK, after(envelope.HEAD), read_in_bulk),
    "header": Format(QUEUE, logged, read_log),
    "parked": Format(
        ["q.io-short.high", ENVELOPE], PLAIN, lambda value: read_log(from_legacy_topic("q.parked", value))
    ),
    "checkpoint": Format(CONTENT, PLAIN, read_checkpoint, RECORD),
    "checkpoint piece": Format([7, 0, 1, zlib.compress(PLAIN(CONTENT))], after(checkpoint.HEAD), read_piece, RECORD),
    "delayed": Format([1_700_000_000_000, "due", ENVELOPE], after(b"QD\x02"), decode_delayed, RECORD),
    "dead": Format(
        ["why", ENVELOPE, {"attempts": [[1, 2, "n", "no"]], "topic": "t", "classes": ["E"]}], PLAIN, read_dead
    ),
    "settlement": Format({"settled": "retry", "place": "0:1", "who": "w", "at_ms": 1, "new_key": 2}, PLAIN, read_dead),
    "owner": Format(OWNER, PLAIN, read_owner),
    "deletions": Format({"deleted": [["q.tasks", 0, 7, 3, 5, 1_700_000_000_000, 9]]}, PLAIN, read_deletions),
    "offers": Format(["Offers", [[QUEUE, 3]]], PLAIN, decode_message),
    "ask": Format(["Ask", 1, QUEUE, 3], PLAIN, decode_message),
    "loan": Format(["Loan", 1, 2, "t", 0, [4], [b"key"], [ENVELOPE], 0, 9], PLAIN, decode_message),
    "settle": Format(["Settle", 1, [2], [3]], PLAIN, decode_message),
    "news": Format(NEWS, as_json, read_news),
}


@pytest.mark.parametrize("name", FORMATS)
def test_a_wrong_field_gives_only_the_documented_error(name: str) -> None:
    fields, encode, parse, errors = FORMATS[name]
    assert parse(encode(fields)), "the sample must be valid"
    for wrong in wrong_fields(fields):
        with suppress(*errors):
            parse(encode(wrong))


@pytest.mark.parametrize("name", FORMATS)
def test_damaged_bytes_give_only_the_documented_error(name: str) -> None:
    fields, encode, parse, errors = FORMATS[name]

    @PER_SAMPLE
    @given(spliced(encode(fields)))
    def check(value: bytes) -> None:
        with suppress(*errors):
            parse(value)

    check()


def test_deeply_nested_news_is_empty() -> None:
    assert decode_news(b"[" * 100_000) == NodeNews()


@PER_SAMPLE
@given(spliced(Frame(0, 5, b"message").encode()), st.integers(1, 20))
def test_a_submit_frame_is_read_exactly_or_refused(stream: bytes, piece: int) -> None:
    reader, read = FrameReader(bytes_max=100), b""
    with suppress(ValueError):
        for start in range(0, len(stream), piece):
            if (frame := reader.feed(stream[start : start + piece])) is not None:
                read += frame.encode()
    assert stream.startswith(read)


@PER_SAMPLE
@given(
    st.just(OK) | st.integers(0, 255),
    st.integers(0, 1000),
    spliced(pb.SubmitResponse(submit_port=pb.SubmitPort(port=1, proof=b"proof")).SerializeToString()),
)
def test_a_damaged_submit_response_is_at_worst_a_client_error(code: int, after_ms: int, message: bytes) -> None:
    with suppress(QuorateError):
        assert isinstance(_parse_response("a:1", pb.SubmitRequest(), Frame(code, after_ms, message)), pb.SubmitResponse)
        assert code == OK


@PER_SAMPLE
@given(st.lists(st.integers(-1, 5) | st.sampled_from([COUNT_KEYS_MAX, KEY_MAX - 1, 2**64 - 1]), max_size=6))
def test_runs_of_keys_are_ascending_and_bounded_or_refused(runs: list[int]) -> None:
    try:
        found = decode_runs(runs)
    except ValueError:
        return
    bounds = [0, *(bound for run in found for bound in (run.start, run.stop)), KEY_MAX + 1]
    assert bounds == sorted(set(bounds))
    assert sum(map(len, found)) <= COUNT_KEYS_MAX
