"""The table of aliases: what it keeps, and for how long."""

from __future__ import annotations

from itertools import permutations
from types import SimpleNamespace

import msgpack
import pytest

from quorate.cluster.node.submitting import aliases
from quorate.cluster.node.submitting.aliases import (
    CHANGES_OPCODE,
    CLOCK_SKEW_MS,
    DEAD_KEPT_MS,
    DEAD_PER_SHARD_MAX,
    KEPT_MS,
    OPCODE,
    AliasRow,
    AliasTable,
    Change,
    alias_commands,
    change_commands,
    to_assign,
    to_offer,
)
from quorate.cluster.values.formats.envelope import ALIAS_CHARACTERS_MAX
from quorate.cluster.values.task_ids import Alias, key_or_alias
from quorate.consensus import CommandRefused, Outcome
from quorate.consensus.ledger.packed import packed_map

OUTCOMES = {1: None, 2: Outcome.DONE, 3: Outcome.DEAD, 4: Outcome.ABANDONED, 5: Outcome.CANCELLED}


def context(now_ms):
    executed = SimpleNamespace(outcome=lambda key: Outcome.DEAD if key >= 100 else OUTCOMES.get(key))
    return SimpleNamespace(time_ms=now_ms, executed=executed)


def assign(table, rows, now_ms=0):
    for command in alias_commands(rows):
        table.apply(command, context(now_ms))


def change(table, how, rows, now_ms=0):
    for command in change_commands(how, rows):
        table.changes.apply(command, context(now_ms))


@pytest.fixture
def one_shard(monkeypatch):
    for module in (aliases, packed_map):
        monkeypatch.setattr(module, "SHARDS", 1)


def test_the_latest_offer_wins_in_any_order():
    for rows in permutations(AliasRow("a", key, 10 * key) for key in (1, 2, 3)):
        change(table := AliasTable(), Change.OFFER, rows)
        assert table.key_of("a") == 3


def test_an_offer_replaces_a_known_row_whatever_the_clocks_say():
    assign(table := AliasTable(), [AliasRow("a", 1, 86_400_000)])
    change(table, Change.OFFER, [to_offer(AliasRow("a", 2, 10), table.row_of("a"))])
    assert table.key_of("a") == 2


@pytest.mark.parametrize("known_ms", [0, 86_400_000])
def test_a_late_offer_from_a_fast_clock_does_not_replace_the_retry(known_ms):
    table, known = AliasTable(), AliasRow("a", 9, known_ms)
    assign(table, [to_assign(AliasRow("a", 2, 10), known, now_ms=10)])
    change(table, Change.OFFER, [to_offer(AliasRow("a", 1, CLOCK_SKEW_MS), known)])
    assert table.key_of("a") == 2


def test_a_released_alias_lasts_only_its_hour(one_shard):
    assign(table := AliasTable(), [AliasRow(name, 3, 0) for name in ("early", "late", "reused")])
    change(table, Change.RELEASE, [AliasRow("early", 3, 0), AliasRow("reused", 4, 0), AliasRow("unknown", 3, 0)])
    assert (table.key_of("early"), len(table)) == (3, 3)
    change(table, Change.RELEASE, [AliasRow("late", 3, 0)], KEPT_MS)
    assert (table.key_of("reused"), len(table)) == (3, 1)


def test_a_shard_keeps_only_its_newest_dead_tasks_from_the_first_change_on(one_shard):
    dead = [AliasRow(f"dead-{key}", key, key) for key in range(100, 110 + DEAD_PER_SHARD_MAX)]
    assign(table := AliasTable(), [AliasRow("unfinished", 1, 0), *dead])
    assign(table, [AliasRow("later", 9, 2 * KEPT_MS)], 2 * KEPT_MS)
    assert len(table) == len(dead) + 2
    change(table, Change.OFFER, [AliasRow("later", 10, 2 * KEPT_MS + 1)], 2 * KEPT_MS)
    assert [row for row in dead if table.key_of(row.alias)] == dead[10:]
    assert table.key_of("unfinished")


def test_the_first_change_survives_a_snapshot():
    changes, copy = AliasTable().changes, AliasTable().changes
    for rest in ([], ["offer"], ["other", []], [[], []], ["release", [["a", 0, 0]]]):
        with pytest.raises(CommandRefused):
            changes.apply([CHANGES_OPCODE, *rest], context(0))
    assert changes.is_unused
    changes.apply(changes.first_command(), context(0))
    copy.load(list(changes.freeze()), changes.version)
    assert not copy.is_unused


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


def test_a_used_table_survives_a_snapshot():
    table, copy = AliasTable(), AliasTable()
    assert table.is_unused
    assign(table, [AliasRow("a", 1, 0), AliasRow("a", 2, 0)])
    copy.load(pieces := list(table.freeze()), table.version)
    assert pieces == []  # so that memory does not hold the aliases twice
    assert (copy.key_of("a"), len(copy), copy.is_unused) == (2, 1, False)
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
