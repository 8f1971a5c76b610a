"""The bindings table skips work that release 0.3 does, and must still produce the same snapshots."""

from __future__ import annotations

from types import SimpleNamespace
from unittest.mock import patch

import msgpack
from hypothesis import given
from hypothesis import strategies as st

from quorate.consensus.ledger import bindings
from quorate.consensus.ledger.commands import Opcode
from quorate.consensus.ledger.packed import packed_map

EXECUTED = {1}
STEP = st.tuples(st.booleans(), st.text("aé", max_size=6), st.integers(1, 2), st.integers(0, 9), st.integers(0, 9))


@given(st.lists(STEP, min_size=20, max_size=80))
def test_the_packed_shard_equals_a_plain_dict_that_is_swept_at_every_bind(steps):
    table, plain = bindings.Bindings(SimpleNamespace(next_key=9), EXECUTED), {}
    crowd = [(True, f"c{number}", 2, 9, 0) for number in range(12)]  # from 16 entries on, a map has a longer header
    with patch.object(packed_map, "SHARDS", 1), patch.object(bindings, "SHARDS", 1):
        for is_bind, value, key, until_ms, now_ms in crowd + steps:
            if is_bind:
                plain = {name: row for name, row in plain.items() if row[1] > now_ms or row[0] not in EXECUTED}
                expected = plain.setdefault(value, [key, until_ms, False])[::2]
            elif expected := value in plain and plain[value][0] == key:
                plain[value][2] = True
            command = [Opcode.BIND, value, key, until_ms] if is_bind else [Opcode.CONFIRM, value, key]
            assert table.apply(command, SimpleNamespace(time_ms=now_ms)) == expected
            pieces = list(table.freeze())
            assert msgpack.unpackb(pieces[1]) == [[0, msgpack.packb(plain)]]
        table.load(pieces, table.version)
    assert len(table) == len(plain)
