"""Purges apply by handler or lane up to a submit time, regardless of pauses."""

from __future__ import annotations

from quorate.cluster.node.limits.operator_rules import NO_RULES, OperatorRules


def test_without_rules_everything_runs() -> None:
    assert NO_RULES.is_plain("pdf")
    assert not NO_RULES.is_purged("pdf", "cpu-short", 0)


def test_a_pause_purges_nothing() -> None:
    rules = OperatorRules(paused=frozenset({"pdf"}), paused_lanes=frozenset({"cpu-short"}))
    assert rules.is_plain("pdf")
    assert not rules.is_purged("pdf", "cpu-short", 5)


def test_what_was_purged_is_dropped_even_while_its_handler_is_paused() -> None:
    rules = OperatorRules(paused=frozenset({"pdf"}), purged_handlers={"pdf": 10})
    assert rules.is_purged("pdf", "cpu-short", 10)
    assert not rules.is_purged("pdf", "cpu-short", 11)


def test_a_purged_lane_drops_the_records_of_every_handler_that_stand_in_it() -> None:
    rules = OperatorRules(purged_lanes={"cpu-long": 10})
    assert not rules.is_plain("mail")
    assert rules.is_purged("mail", "cpu-long", 10)
    assert not rules.is_purged("mail", "cpu-long", 11)
    assert not rules.is_purged("mail", "cpu-short", 10)
