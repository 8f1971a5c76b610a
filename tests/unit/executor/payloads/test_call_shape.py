"""`call_shape` recognizes the arguments that a worker can decode, whether it reads them whole or skips their values."""

from __future__ import annotations

import msgpack
import pytest

from quorate.executor import PayloadError, decode_arguments, encode_arguments
from quorate.executor.values.encoding.payload import READ_WHOLE_BYTES, CallShape, call_shape


@pytest.fixture(params=["x", "x" * READ_WHOLE_BYTES], ids=["short", "long"])
def text(request: pytest.FixtureRequest) -> str:
    return str(request.param)


def test_encoded_arguments_have_a_shape(text: str) -> None:
    assert call_shape(encode_arguments([text, {1: 2}], {"to": text})) == CallShape(2, ("to",))


def test_malformed_arguments_have_none(text: str) -> None:
    valid = encode_arguments([text], {"to": 1})
    values = [[text], [text, {}], [{text: 1}, {}], [[text], []], [[text], {}, 1], {"args": [text], "kwargs": {}}]
    values += [[[text], {name: 1}] for name in (1, b"to", ("to",))]
    for malformed in (b"", f'[["{text}"], {{}}]'.encode(), valid[:-1], valid + b"\0", *map(msgpack.packb, values)):
        assert call_shape(malformed) is None, malformed
        with pytest.raises(PayloadError):
            decode_arguments(malformed)


def test_an_error_does_not_repeat_a_long_key() -> None:
    with pytest.raises(PayloadError) as refused:
        encode_arguments([{"k" * 100_000: [2**64]}], {})
    assert len(str(refused.value)) < 1000
