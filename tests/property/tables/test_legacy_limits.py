"""Old limit commands and snapshots have the same answers and meaning as in the source of release 0.2."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from quorate.cluster.node.limits import legacy_limits
from quorate.cluster.node.limits.limit_commands import Change, Kind, Subject, Verb, parse_change
from quorate.cluster.node.limits.limits_table import SUBJECTS_MAX, LimitsState, changed
from quorate.cluster.node.monitoring.views import limits_view
from tests.chaos.upgrades.versioned_node import unpack_release
from tests.property.tables import released_limits
from tests.property.tables.released_limits import replay

Replay = Callable[[str | None, list[Any]], dict[str, Any]]

SUFFIXES = ["", " (all nodes)", " (a minute, all nodes)", " (each tenant)", " (each tenant) (all nodes)"]
HANDLERS = [f"handler:{name}{suffix}" for name in ("a", "") for suffix in SUFFIXES]
WORK = [*HANDLERS, "lane:io-long", "handler:a => b"]
SOURCES = [f"source:{name}" for name in ("s", "a => b", "a => c", "a => b => c", " => ", "n:1 (drained node)")]
NUMBERS = ["workers", "io-threads", "loop-tasks", "max-backlog-s"]
PURGES = [f"purge:{subject}" for subject in (*WORK, "workers", "handler", "lane:gpu", "source:s", "purge:handler:a")]
LONG = [f"{kind}:{'x' * length}" for kind in ("handler", "source") for length in (200, 201)]
INVALID = ["", "handler", "lane:gpu", "source:", "workers:", "total:a", "rate:a", "node:n:1"]
VALUES = st.sampled_from([0, 1, 2, 256, 257, 1024, 1025, 10_000, 10_001, 366 * 86_400, 366 * 86_400 + 1])


def commands(verbs: list[str], subjects: list[str], values: Any, who: tuple[str, ...] = ("ann", "bob")) -> Any:
    parts = st.just(65), st.sampled_from(verbs), st.sampled_from(subjects), values, st.sampled_from(who)
    return st.tuples(*parts).map(list)


COMMANDS = st.one_of(
    commands(["set"], WORK + NUMBERS, VALUES),
    commands(["clear"], WORK + NUMBERS + PURGES, st.none()),
    commands(["pause", "resume", "purge"], WORK, st.none()),
    commands(["pause", "resume"], SOURCES, st.none()),
    commands(list(map(str, Verb)), SOURCES + NUMBERS + PURGES + LONG + INVALID, st.none() | VALUES, ("a", "w" * 201)),
    st.sampled_from([[65], [65, "set", "workers", "1", "a"], [65, "set", "handler:a", 60_000, "a", 2]]),
)
ENTRIES = st.lists(st.tuples(COMMANDS, st.integers(0, 50)), min_size=10, max_size=40)


@pytest.fixture(scope="module")
def released(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Replay]:
    source = unpack_release("0.2", tmp_path_factory.mktemp("released"))
    with subprocess.Popen(
        [sys.executable, released_limits.__file__],
        env={**os.environ, "PYTHONPATH": str(source)},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as process:
        requests, replies = process.stdin, process.stdout
        assert requests is not None
        assert replies is not None
        assert replies.readline().startswith(str(source))

        def ask(snapshot: str | None, entries: list[Any]) -> dict[str, Any]:
            print(json.dumps([snapshot, entries]), file=requests, flush=True)
            return dict(json.loads(replies.readline()))

        yield ask


@settings(deadline=None)
@given(ENTRIES, ENTRIES)
def test_old_commands_give_the_same_answers_and_snapshots(released: Replay, first: list[Any], then: list[Any]) -> None:
    old = released(None, first)
    assert replay(None, first) == old
    assert replay(old["snapshot"], then) == released(old["snapshot"], then)


def test_pauses_renames_and_drains_share_one_bound(released: Replay) -> None:
    forms = ("handler:{}", "source:{} => b", "source:{} (drained node)")
    pauses = [[65, "pause", forms[n % 3].format(n), None, "a"] for n in range(SUBJECTS_MAX + 3)]
    limits = [[65, "set", f"handler:{n}{SUFFIXES[n % 4]}", 1, "a"] for n in range(SUBJECTS_MAX + 1)]
    again = [[65, "resume", "handler:0", None, "a"], pauses[-1], pauses[1], [65, "set", "handler:0", 2, "a"]]
    entries = [(command, 1) for command in (*pauses, *limits, *again)]
    new = replay(None, entries)
    assert new == released(None, entries)
    assert sum(isinstance(answer, str) for answer in new["answers"]) == 4


def rename(old: str, new: str, verb: Verb = Verb.RENAME) -> Change:
    return Change(verb=verb, subject=Subject(Kind.HANDLER, old), new_name=new, who="ann")


@pytest.mark.parametrize(
    ("verb", "subject", "value", "stored"),
    [
        ("set", "workers", 2, "workers"),
        ("set", "total:a", 2, "handler:a (all nodes)"),
        ("set", "rate:a", 10_000, "handler:a (a minute, all nodes)"),
        ("set", "tenant:a", 2, "handler:a (each tenant)"),
        ("pause", "node:n1:7000", None, "source:n1:7000 (drained node)"),
        ("clear", "purge:lane:io-long", None, "purge:lane:io-long"),
    ],
)
def test_a_change_that_0_2_stored_keeps_its_meaning(verb: str, subject: str, value: int | None, stored: str) -> None:
    change = parse_change(verb, subject, value, "ann")
    assert legacy_limits.read_command([65, verb, stored, value, "ann"]) == change
    assert change.words() == (verb, subject)


def test_a_rename_that_0_2_stored_as_a_pause_keeps_its_meaning() -> None:
    assert legacy_limits.read_command([65, "pause", "source:a => b", None, "ann"]) == rename("a", "b")
    assert legacy_limits.read_command([65, "resume", "source:a => b", None, "ann"]) == rename("a", "b", Verb.UNRENAME)


def test_the_view_lists_drains_among_the_pauses_and_renames_only_in_the_history() -> None:
    state = LimitsState()
    drain, pause = (parse_change("pause", subject, None, "ann") for subject in ("node:n:1", "handler:a"))
    for change in (drain, rename("a", "b"), pause, rename("a", "b", Verb.UNRENAME)):
        state = changed(state, change)
    view = limits_view(state)
    assert [one.subject for one in view.paused] == ["node:n:1", "handler:a"]
    assert [(one.verb, one.subject) for one in view.history[1::2]] == [
        ("rename", "handler:a => b"),
        ("unrename", "handler:a => b"),
    ]
