"""A manifest carries all declarations of a worker, or is refused as a whole."""

from __future__ import annotations

import random
import zlib

import msgpack
import pytest

from quorate.cluster.values.workers import manifest
from quorate.cluster.values.workers.manifest import decode_manifest, encode_manifest, names_in
from quorate.executor import Handler, HandlerError, Retry

HANDLERS = [Handler(name="b", retry=Retry(max_attempts=2)), Handler(name="a", retry=None)]
DATA = encode_manifest(HANDLERS).data


def stored(rows):
    return zlib.compress(msgpack.packb(rows))


def test_ten_thousand_handlers_are_all_kept():
    encoded = encode_manifest(Handler(name=f"shop.tasks.task_{number}", module="shop") for number in range(10_000))
    assert decode_manifest(encoded.data) == encoded
    assert len(names_in(encoded.data)) == 10_000


def test_the_digest_depends_on_the_options_and_not_on_the_order():
    one, changed = encode_manifest(HANDLERS), encode_manifest([Handler(name="a"), Handler(name="b")])
    assert encode_manifest(reversed(HANDLERS)).digest == one.digest != changed.digest
    assert one.names_digest == changed.names_digest != encode_manifest(HANDLERS[:1]).names_digest


@pytest.mark.parametrize(
    "data",
    [b"", b"junk", DATA[:-1], DATA[:9] + b"\xff" + DATA[10:], zlib.compress(b"\xc1")]
    + [stored(rows) for rows in ({"a": 1}, [1], [[]], [None], [[1, {}]], [["a", 1]], [["", {}]])],
    ids=lambda data: data[:12].hex(),
)
def test_a_damaged_manifest_is_refused(data):
    with pytest.raises(HandlerError):
        decode_manifest(data)


def test_a_manifest_that_unpacks_beyond_the_limit_is_refused(monkeypatch):
    monkeypatch.setattr(manifest, "UNPACKED_BYTES_MAX", len(zlib.decompress(DATA)) - 1)
    with pytest.raises(HandlerError, match="too large"):
        decode_manifest(DATA)


def test_a_worker_with_too_many_declarations_is_told_what_to_do(monkeypatch):
    monkeypatch.setattr(manifest, "STORED_BYTES_MAX", 1000)
    chance = random.Random(1)
    with pytest.raises(HandlerError, match=r"200 handlers .* divide"):
        encode_manifest(Handler(name=f"h{chance.getrandbits(128)}") for _ in range(200))
