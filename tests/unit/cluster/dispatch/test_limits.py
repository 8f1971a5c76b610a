"""Limits: what operators changed, with who and when; what of it reaches the executor; what survives a snapshot."""

from __future__ import annotations

from typing import Any

import pytest

from quorate.cluster.node.limits import legacy_limits
from quorate.cluster.node.limits.drains import drained_nodes
from quorate.cluster.node.limits.limit_commands import (
    NAME_CHARACTERS_MAX,
    OPCODE,
    Change,
    Kind,
    Subject,
    Verb,
    command,
    parse_change,
)
from quorate.cluster.node.limits.limits_in_force import LimitsInForce
from quorate.cluster.node.limits.limits_table import HISTORY_MAX, SUBJECTS_MAX, LimitsTable
from quorate.cluster.node.limits.operator_rules import OperatorRules
from quorate.cluster.node.limits.renames import renames_of
from quorate.cluster.node.limits.totals import tenants_of, totals_of
from quorate.cluster.values.refusals import tenant_digest
from quorate.consensus import CommandRefused, Context
from quorate.executor import Executor, Lane


def context(time_ms: int) -> Context:
    nothing: Any = None  # limits look at no table of keys
    return Context(proposer=1, time_ms=time_ms, sessions=nothing, blocks=nothing, executed=nothing)


class Ledger:
    """A table and the clock of whoever proposes."""

    def __init__(self) -> None:
        self.heard = 0
        self.table = LimitsTable(on_change=self.hear)
        self.now_ms = 1000

    def hear(self) -> None:
        self.heard += 1

    def do(self, verb: str, subject: str, value: int | None = None, who: str = "ann@desk") -> list[int]:
        answer: list[int] = self.table.apply(command(parse_change(verb, subject, value, who)), context(self.now_ms))
        return answer


@pytest.fixture
def ledger() -> Ledger:
    return Ledger()


def test_named_limits_and_tenant_controls_survive_a_snapshot(ledger: Ledger) -> None:
    ledger.do("set", "tenant:acme", 2)
    for verb, subject, value in (
        ("pause", "tenant:acme", None),
        ("purge", "tenant:b", None),
        ("set", "limit:x/a/b", 7),
    ):
        ledger.do(verb, subject, value)
    copy = LimitsTable()
    copy.load(list(ledger.table.freeze()), copy.version)
    rules = OperatorRules.of(copy.state)
    assert copy.state == ledger.table.state
    assert (rules.tenants, rules.paused_tenants) == ({"acme": 2}, {tenant_digest("acme")})
    assert rules.limit_sizes == {("limit:x", tenant_digest("a/b")): 7}
    assert [rules.is_purged("pdf", "io-long", 1000, tenant_digest(name)) for name in ("b", "acme")] == [True, False]


def test_what_is_set_is_in_force_with_who_and_when_until_it_is_cleared(ledger: Ledger) -> None:
    ledger.do("set", "handler:pdf", 3)
    ledger.now_ms = 2000
    ledger.do("set", "lane:io-long", 7, who="bob@desk")
    limits = ledger.table.state.for_executor()
    assert (limits.handlers, limits.lanes) == ({"pdf": 3}, {Lane.IO_LONG: 7})
    by_whom = {str(change.subject): (change.who, change.at_ms) for change in ledger.table.state.limits.values()}
    assert by_whom == {"handler:pdf": ("ann@desk", 1000), "lane:io-long": ("bob@desk", 2000)}
    ledger.do("clear", "handler:pdf")
    assert ledger.table.state.for_executor().handlers == {}


def test_the_sizes_of_pools_reach_the_executor(ledger: Ledger) -> None:
    for subject, value in (("workers", 3), ("io-threads", 40), ("loop-tasks", 500), ("max-backlog-s", 60)):
        ledger.do("set", subject, value)
    limits = ledger.table.state.for_executor()
    assert (limits.workers, limits.io_threads_max, limits.loop_tasks_max) == (3, 40, 500)
    assert ledger.table.state.value(Kind.MAX_BACKLOG_S) == 60


def test_what_is_paused_is_so_until_it_is_resumed(ledger: Ledger) -> None:
    ledger.do("pause", "handler:pdf")
    ledger.do("pause", "lane:cpu-long")
    limits = ledger.table.state.for_executor()
    assert limits.paused_handlers == {"pdf"}
    assert limits.paused_lanes == {Lane.CPU_LONG}
    ledger.do("resume", "handler:pdf")
    ledger.do("resume", "lane:cpu-long")
    limits = ledger.table.state.for_executor()
    assert not limits.paused_handlers | limits.paused_lanes


def test_a_repeat_changes_nothing_and_keeps_who_did_it_first(ledger: Ledger) -> None:
    first = ledger.do("pause", "handler:pdf")
    assert ledger.do("pause", "handler:pdf", who="bob@desk") == first
    assert ledger.table.state.paused[Subject(Kind.HANDLER, "pdf")].who == "ann@desk"
    assert ledger.do("resume", "handler:other") == first
    assert ledger.do("clear", "workers") == first
    assert ledger.heard == 1


def test_a_purge_is_up_to_the_moment_of_the_latest_one_whatever_clocks_say(ledger: Ledger) -> None:
    ledger.do("purge", "handler:pdf")
    ledger.now_ms = 500
    assert ledger.do("purge", "handler:pdf") == [2, 1000]
    ledger.now_ms = 3000
    ledger.do("purge", "lane:cpu-long")
    assert ledger.table.state.purge_times(Kind.HANDLER) == {"pdf": 1000}
    assert ledger.table.state.purge_times(Kind.LANE) == {"cpu-long": 3000}


def test_a_source_of_handlers_is_paused_as_a_whole(ledger: Ledger) -> None:
    ledger.do("pause", "source:plugins/thumbs")
    assert ledger.table.state.paused_names(Kind.SOURCE) == {"plugins/thumbs"}
    ledger.do("resume", "source:plugins/thumbs")
    assert not ledger.table.state.paused_names(Kind.SOURCE)


def test_a_purge_can_be_forgotten(ledger: Ledger) -> None:
    ledger.do("purge", "handler:pdf")
    ledger.do("clear", "purge:handler:pdf")
    assert not ledger.table.state.purged


@pytest.mark.parametrize(
    ("verb", "subject", "value", "said"),
    [
        ("set", "handler:pdf", None, "whole number"),
        ("set", "handler:pdf", 0, "1 to"),
        ("set", "workers", 257, "1 to 256"),
        ("set", "nonsense", 1, "handler:NAME"),
        ("set", "lane:gpu", 1, "cpu-short"),
        ("set", "handler:" + "x" * (NAME_CHARACTERS_MAX + 1), 1, "characters"),
        ("pause", "workers", None, "handler:NAME, lane:NAME, source:NAME, node:NAME, tenant:NAME or limit:NAME"),
        ("purge", "source:modules", None, "handler:NAME, lane:NAME or tenant:NAME"),
        ("pause", "handler:", None, "characters"),
        ("pause", "handler:pdf", 3, "no number"),
        ("purge", "", None, "handler:NAME"),
        ("set", "rate:a", 0, "^rate:a is 0: use 1 to"),
        ("set", "rate:a", 60_000_001, "^rate:a is 60000001: use 1 to 60000000 starts per minute"),
        ("set", "total:a", 10_001, "^total:a is 10001: use 1 to 10000 concurrent tasks"),
        ("set", "workers:a", 1, "nothing is named"),
        ("pause", "total:a", None, "nothing is named"),
        ("rename", "handler:a", None, "unknown limit action"),
        ("set", "limit:a b", 1, "letters, digits"),
        ("set", "limit:a/", 1, "tenant's ID"),
        ("set", "limit:a", 0, "use 1 to"),
        ("pause", "tenant:", None, "tenant's ID"),
        ("pause", "limit:a", None, "nothing is named"),
        ("clear", "nonsense", None, "handler:NAME"),
    ],
)
def test_what_makes_no_sense_is_refused_in_a_sentence_and_changes_nothing(
    ledger: Ledger, verb: str, subject: str, value: int | None, said: str
) -> None:
    with pytest.raises(CommandRefused, match=said):
        ledger.do(verb, subject, value)
    assert ledger.table.state.last_change_number == 0


@pytest.mark.parametrize(
    "raw",
    [
        [OPCODE],
        [OPCODE, "burn", "workers", "", 1, "", "x"],
        [OPCODE, "set", "gpus", "", 1, "", "x"],
        [OPCODE, "set", "workers", "", "1", "", "x"],
        [OPCODE, "set", "workers", "named", 1, "", "x"],
        [OPCODE, "pause", "handler", "a", None, "b", "x"],
        [OPCODE, "rename", "handler", "a", None, "", "x"],
        [OPCODE, "rename", "lane", "io-long", None, "io-short", "x"],
    ],
)
def test_a_malformed_command_is_refused(ledger: Ledger, raw: list[Any]) -> None:
    with pytest.raises(CommandRefused):
        ledger.table.apply(raw, context(1))


def test_the_number_of_subjects_is_bounded_and_the_refusal_says_what_to_do(ledger: Ledger) -> None:
    for number in range(SUBJECTS_MAX):
        ledger.do("purge", f"handler:h{number}")
    with pytest.raises(CommandRefused, match="limit clear purge:"):
        ledger.do("purge", "handler:one-more")
    ledger.do("purge", "handler:h0")  # one that is there may be changed
    ledger.do("clear", "purge:handler:h1")
    ledger.do("purge", "handler:one-more")


def test_history_keeps_the_newest_and_counts_all(ledger: Ledger) -> None:
    for value in range(HISTORY_MAX + 5):
        ledger.do("set", "loop-tasks", 1 + value)
    state = ledger.table.state
    assert len(state.history) == HISTORY_MAX
    assert state.history[-1].number == state.last_change_number == HISTORY_MAX + 5


def test_a_snapshot_holds_everything_as_it_was_when_it_was_frozen(ledger: Ledger) -> None:
    # Given
    ledger.do("set", "workers", 2)
    ledger.do("pause", "handler:pdf")
    ledger.do("purge", "lane:io-long")
    frozen = ledger.table.freeze()
    before = ledger.table.state
    # When: later changes, before the pieces are asked for
    ledger.do("resume", "handler:pdf")
    other = Ledger()
    other.table.load(list(frozen), 1)
    # Then
    assert other.table.state == before
    assert other.heard == 1


def test_a_snapshot_from_before_limits_existed_is_read_as_no_limits(ledger: Ledger) -> None:
    ledger.do("set", "workers", 2)
    ledger.table.load([], 0)
    assert ledger.table.state.last_change_number == 0


def test_a_rate_of_a_thousand_per_second_is_accepted_and_survives_a_snapshot(ledger: Ledger) -> None:
    ledger.do("set", "rate:later", 60_000)
    copy = LimitsTable()
    copy.load(list(ledger.table.freeze()), 1)
    assert totals_of(copy.state) == {"rate:later": 60_000}


def test_names_that_look_like_the_old_encodings_mean_only_themselves(ledger: Ledger) -> None:
    handlers = {"a (all nodes)": 2, "a (a minute, all nodes)": 3, "a (each tenant)": 4}
    for name, value in handlers.items():
        ledger.do("set", f"handler:{name}", value)
    ledger.do("set", "total:a", 5)
    ledger.do("pause", "source:a => b")
    ledger.do("pause", "source:n1:7000 (drained node)")
    rename = Change(verb=Verb.RENAME, subject=Subject(Kind.HANDLER, "x => y"), new_name="z" * 200, who="ann")
    ledger.table.apply(command(rename), context(1))
    copy = LimitsTable()
    copy.load(list(ledger.table.freeze()), ledger.table.version)
    state = copy.state
    assert state == ledger.table.state
    assert state.for_executor().handlers == handlers
    assert (totals_of(state), tenants_of(state), drained_nodes(state)) == ({"total:a": 5}, {}, set())
    assert state.paused_names(Kind.SOURCE) == {"a => b", "n1:7000 (drained node)"}
    assert {old: one.new for old, one in renames_of(state).items()} == {"x => y": "z" * 200}


@pytest.mark.parametrize(
    ("subject", "stored"),
    [
        ("total:a", "a (all nodes)"),
        ("rate:a", "a (a minute, all nodes)"),
        ("tenant:a", "a (each tenant)"),
        ("total:", " (all nodes)"),
    ],
)
def test_a_typed_command_clears_what_an_old_command_set(ledger: Ledger, subject: str, stored: str) -> None:
    ledger.table.apply([legacy_limits.OPCODE, "set", f"handler:{stored}", 1, "ann"], context(1))
    assert list(map(str, ledger.table.state.limits)) == [subject]
    ledger.do("clear", subject)
    assert not ledger.table.state.limits


def test_the_listener_sees_the_new_rules() -> None:
    limits, seen = LimitsInForce(60), []
    limits.on_change = lambda: seen.append(set(limits.rules().paused))
    limits.table.apply(command(parse_change("pause", "handler:pdf", None, "ann")), context(1))
    assert seen == [{"pdf"}]


def test_a_share_that_changes_while_limits_are_applied_does_not_restore_the_old_limits() -> None:
    limits = LimitsInForce(60)

    class Interleaved(Executor):
        """Runs the other thread's call in the middle of `apply`."""

        def return_queued(self, *args: Any, **kwargs: Any) -> None:
            super().return_queued(*args, **kwargs)
            limits.own.share(self, {})

    executor = Interleaved()
    try:
        limits.table.apply(command(parse_change("pause", "handler:pdf", None, "ann")), context(1))
        limits.apply(executor)
        limits.table.apply(command(parse_change("resume", "handler:pdf", None, "ann")), context(2))
        limits.table.apply(command(parse_change("pause", "handler:mail", None, "ann")), context(3))
        limits.apply(executor)
        assert executor.limits.paused_handlers == {"mail"}
    finally:
        executor.stop()
