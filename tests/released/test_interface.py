"""The names, arguments, commands and messages of each release still work, unless the changelog has an upgrade step."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from tests.released.interface import breaks, describe

RELEASES = sorted(Path(__file__).parent.glob("*.json"))
CHANGELOG = Path(__file__).parents[2] / "CHANGELOG.md"


def without_upgrade_step(found: list[str], changelog: str) -> list[str]:
    """Return the breaks whose last name is not set as code in any section "Upgrade steps"."""
    steps = "".join(re.findall(r"^### Upgrade steps$(.*?)(?=^#{2,3} )", changelog, re.MULTILINE | re.DOTALL))
    names = set(re.findall(r"[\w-]+", " ".join(re.findall(r"`([^`]+)`", steps))))
    return [
        each for each in found if re.search(r"([\w-]+)(?:\(\))? (?:is gone|was |must be|has its)", each)[1] not in names
    ]


@pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.stem)
def test_nothing_that_a_release_offered_is_gone_or_another(release: Path) -> None:
    released = json.loads(release.read_text())
    found = breaks(released, json.loads(json.dumps(describe(released.get("documented", ())))))
    assert without_upgrade_step(found, CHANGELOG.read_text()) == []


def test_only_an_upgrade_step_excuses_a_break() -> None:
    changelog = "## 2\n\n### Upgrade steps\n\n- Remove `--old` and `C.f()`.\n\n### Added\n\n- `--other`\n\n## 1\n"
    found = ["/node/--old is gone", "/node/--other is gone", "/C/f() is gone", "/C/g()/a was 1, is 2"]
    assert without_upgrade_step(found, changelog) == [found[1], found[3]]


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
