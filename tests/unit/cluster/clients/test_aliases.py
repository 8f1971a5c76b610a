"""The table of aliases: what it keeps, and for how long."""

from __future__ import annotations

from types import SimpleNamespace

import msgpack
import pytest

from quorate.cluster.node.members.cluster_version import LINK_PROTOCOL_0_6
from quorate.cluster.node.submitting import aliases
from quorate.cluster.node.submitting.aliases import DEAD_KEPT_MS, KEPT_MS, OPCODE, AliasRow, AliasTable, alias_commands
from quorate.cluster.values.formats.envelope import ALIAS_CHARACTERS_MAX
from quorate.cluster.values.task_ids import Alias, key_or_alias
from quorate.consensus import CommandRefused, Outcome
from quorate.consensus.ledger.packed import packed_map
from quorate.consensus.transport.handshake import PROTOCOL_MAX

OUTCOMES = {1: None, 2: Outcome.DONE, 3: Outcome.DEAD, 4: Outcome.ABANDONED, 5: Outcome.CANCELLED}


def assign(table, rows, now_ms=0):
    for command in alias_commands(rows):
        table.apply(command, SimpleNamespace(time_ms=now_ms, executed=SimpleNamespace(outcome=OUTCOMES.get)))


@pytest.mark.parametrize(
    ("now_ms", "kept"), [(KEPT_MS - 1, [1, 2, 3, 4, 5]), (KEPT_MS, [1, 3, 4]), (DEAD_KEPT_MS, [1])]
)
def test_an_alias_outlasts_its_time_while_its_task_is_unfinished_or_dead(now_ms, kept, monkeypatch):
    for module in (aliases, packed_map):
        monkeypatch.setattr(module, "SHARDS", 8)
    table = AliasTable()
    assign(table, [AliasRow(f"task-{key}", key, 0) for key in OUTCOMES])
    assign(table, [AliasRow("later", 9, now_ms)] * 8, now_ms)
    assert [key for key in OUTCOMES if table.key_of(f"task-{key}")] == kept


def test_a_used_table_survives_a_snapshot_and_shuts_out_older_nodes():
    table, copy = AliasTable(), AliasTable()
    assert (table.is_unused, table.protocol_min) == (True, 0)
    assign(table, [AliasRow("a", 1, 0), AliasRow("a", 2, 0)])
    copy.load(list(table.freeze()), table.version)
    assert (copy.key_of("a"), len(copy), copy.is_unused) == (2, 1, False)
    assert copy.protocol_min == LINK_PROTOCOL_0_6 <= PROTOCOL_MAX
    copy.load([], 0)
    assert (copy.key_of("a"), copy.is_unused) == (0, True)


def test_the_longest_aliases_fit_into_a_command():
    rows = [AliasRow("\U0001f4e6" * ALIAS_CHARACTERS_MAX, 2**63 - 1, 2**62)] * 100
    assert max(len(msgpack.packb(command)) for command in alias_commands(rows)) <= 50_000


@pytest.mark.parametrize("rest", [[], [None], [[["a", 0, 0]]], [[["a", 1, 0], ["b", "1", 0]]], [[["a", 2**63, 0]]]])
def test_a_malformed_command_changes_nothing(rest):
    table = AliasTable()
    with pytest.raises(CommandRefused):
        table.apply([OPCODE, *rest], SimpleNamespace(time_ms=0))
    assert table.is_unused


def test_an_alias_that_looks_like_a_key_needs_a_prefix():
    named = [key_or_alias(text) for text in ("123", "alias:123", "invoice-7")]
    assert [(type(one), one) for one in named] == [(int, 123), (Alias, "123"), (Alias, "invoice-7")]
