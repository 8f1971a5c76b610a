"""What was written against a release works with every later one, by its names and arguments, its commands, its messages."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.released.interface import breaks, describe

RELEASES = sorted(Path(__file__).parent.glob("*.json"))


@pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.stem)
def test_nothing_that_a_release_offered_is_gone_or_another(release: Path) -> None:
    released = json.loads(release.read_text())
    assert breaks(released, json.loads(json.dumps(describe(released.get("documented", ()))))) == []


def test_a_documented_path_that_cannot_be_imported_is_left_out() -> None:
    paths = ["quorate.cluster.values.task.NewTask", "quorate.cluster.values.task.Gone", "quorate.cluster.gone.NewTask"]
    assert list(describe(paths)["documented"]) == paths[:1]


def test_a_break_is_found() -> None:
    old = {"f()": {"a": "positional or keyword: required", "b": "positional or keyword: 1"}, "C": {"x": "attribute"}}
    new = {"f()": {"b": "positional or keyword: 2", "c": "keyword-only: required"}, "C": {}}
    assert breaks(old, new) == [
        "/f()/a is gone",
        "/f()/c must be given",
        "/f()/b was positional or keyword: 1, is positional or keyword: 2",
        "/C/x is gone",
    ]
    assert breaks({"--a": "given", "--b": "optional"}, {"--a": "optional", "--b": "given"}) == [
        "/--b was optional, is given"
    ]
