"""Blocks of the history: what is written is read, and whatever is read is a value or a `RecordError`."""

from __future__ import annotations

import contextlib
import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.cluster.values.errors import RecordError
from quorate.cluster.values.formats.history_block import (
    BLOCK_BYTES_MAX,
    HEAD,
    EndedRun,
    decode_block,
    encode_block,
    encode_blocks,
)

NUMBERS = st.integers(0, 2**39)
WORDS = st.text(max_size=9)
RUNS = st.lists(
    st.builds(
        EndedRun,
        key=st.integers(1, 2**63 - 1),
        handler=WORDS,
        kind=WORDS,
        state=st.sampled_from(["done", "failed", "a word of tomorrow"]),
        attempt=st.integers(0, 2**31),
        submitted_ms=NUMBERS,
        ended_ms=NUMBERS,
        run_ms=NUMBERS,
        error=WORDS,
        again_ms=NUMBERS,
        tenant=WORDS,
        arguments_text=WORDS,
        alias=WORDS,
        tags=st.lists(WORDS, max_size=2).map(tuple),
        parent=NUMBERS,
        retry_of=NUMBERS,
    ),
    min_size=1,
    max_size=30,
)
T = 1_800_000_000_000
# As version 1 was first written: nodes read it as long as it may stand in Kafka
STORED = bytes.fromhex(
    "5148019299a26e310203cf000001a3185c5000cf000001a3185c5064070891a46d61696c92a4646f6e65a66661696c6564c43d78019b3d899d9161d28285d993"
    "1818418891699246eea4f30c0c8c8b256202185226f1303432aef60f762d2aca2fb252c8cb6f643c2bac0200ca4910b7"
)


@given(RUNS)
def test_a_block_mentions_each_text_and_parent_of_its_runs(runs: list[EndedRun]) -> None:
    block = decode_block(encode_block("n1", runs))
    for run in runs:
        texts = (run.handler, run.tenant, run.error, run.arguments_text, run.alias, *run.tags)
        assert block.mentions(texts, run.parent)
        assert all(block.mentions([text.lower()]) for text in texts)
    assert not block.mentions(["a text that no run has"])


def test_what_the_first_version_wrote_is_read() -> None:
    assert decode_block(STORED).runs() == [
        EndedRun(7, "mail", "", "done", 1, T - 40, T, 12),
        EndedRun(8, "mail", "k", "failed", 2, T - 9, T + 100, 0, "OSError: no", T + 5000),
    ]


@given(RUNS, st.integers(0, 2**40))
def test_what_is_written_is_read(runs: list[EndedRun], left_out: int) -> None:
    block = decode_block(encode_block("n1", runs, left_out))
    assert block.runs() == runs
    assert (block.node, block.count, block.left_out) == ("n1", len(runs), left_out)
    assert (block.key_min, block.key_max) == (min(run.key for run in runs), max(run.key for run in runs))
    assert (block.first_ms, block.last_ms) == (min(run.ended_ms for run in runs), max(run.ended_ms for run in runs))
    assert set(block.handlers) == {run.handler for run in runs}


def test_tenants_are_stored() -> None:
    runs = [EndedRun(key, "mail", "", "done", 1, T, T, tenant=name) for key, name in enumerate(("a", "", "b"), 1)]
    block = encode_block("n1", runs)
    assert decode_block(block).runs() == runs


def test_what_is_too_much_for_a_message_is_told_in_several() -> None:
    errors = [random.Random(key).randbytes(250).hex() for key in range(5000)]
    runs = [EndedRun(1 + key, "h", "", "dead", 1, T, T + key, 0, error) for key, error in enumerate(errors)]
    blocks = list(encode_blocks("n1", runs, 7))
    assert max(map(len, blocks)) <= BLOCK_BYTES_MAX
    assert [run for block in blocks for run in decode_block(block).runs()] == runs
    assert sum(decode_block(block).left_out for block in blocks) == 7
    assert list(encode_blocks("n1", [])) == []


def test_a_time_that_cannot_be_is_taken_for_the_end() -> None:
    (run,) = decode_block(encode_block("n1", [EndedRun(1, "h", "", "done", 1, 2**64 - 1, T)])).runs()
    assert run.submitted_ms == T


@given(RUNS, st.data())
def test_a_truncated_block_is_an_error(runs: list[EndedRun], data: st.DataObject) -> None:
    value = encode_block("n1", runs)
    with pytest.raises(RecordError):
        decode_block(value[: data.draw(st.integers(0, len(value) - 1))])


@given(RUNS, st.data())
def test_columns_that_do_not_match_their_checksum_are_an_error(runs: list[EndedRun], data: st.DataObject) -> None:
    value = bytearray(encode_block("n1", runs))
    value[-data.draw(st.integers(1, 4))] ^= data.draw(st.integers(1, 255))  # the block ends with zlib's checksum
    with pytest.raises(RecordError, match="damaged"):
        decode_block(bytes(value)).runs()


@given(RUNS, st.data())
def test_arbitrary_damage_raises_no_other_exception(runs: list[EndedRun], data: st.DataObject) -> None:
    """The index has no checksum of its own, so damage there may go unnoticed. Kafka checksums the whole record."""
    value = bytearray(encode_block("n1", runs))
    for _ in range(data.draw(st.integers(1, 3))):
        value[data.draw(st.integers(0, len(value) - 1))] = data.draw(st.integers(0, 255))
    for damaged in (bytes(value), HEAD + bytes(value[:20])):
        with contextlib.suppress(RecordError):
            decode_block(damaged).runs()
