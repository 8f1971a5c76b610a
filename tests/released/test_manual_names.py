"""The names in the previous release's manual still exist, unless the changelog has their upgrade step."""

from __future__ import annotations

import re
from pathlib import Path

from tests.released.manual_names import WORD, Names, other_names, python_names

RECORDED = Path(__file__).with_name("manual_names.txt")
CHANGELOG = Path(__file__).parents[2] / "CHANGELOG.md"


def without_upgrade_step(released: Names, today: Names, changelog: str) -> list[str]:
    """Return the names that are gone, and are not set as code in the newest section "Upgrade steps".

    The step for an owner covers the names that it contained.
    """
    steps = re.search(r"^### Upgrade steps$(.*?)^#{2,3} ", changelog, re.MULTILINE | re.DOTALL)[1]
    excused = set(WORD.findall(" ".join(re.findall(r"`([^`]+)`", steps))))
    gone = [owner for owner in released if not today.get(owner)]
    return [
        f"{owner}: {name}"
        for owner, names in released.items()
        for name in sorted(names - today.get(owner, set()))
        if not excused.issuperset(WORD.findall(name))
        and not any(
            WORD.findall(each)[-1] in excused for each in gone if f"{owner}.".startswith((f"{each}.", f"{each} "))
        )
    ]


def test_every_documented_name_exists_or_has_an_upgrade_step() -> None:
    lines = (line.split(": ") for line in RECORDED.read_text().splitlines())
    released = {owner: set(names.split()) for owner, names in lines}
    today = other_names() | {owner: python_names(owner) for owner in released if owner.startswith("quorate")}
    assert without_upgrade_step(released, today, CHANGELOG.read_text()) == []


def test_only_an_upgrade_step_of_the_newest_release_excuses_a_name() -> None:
    changelog = (
        "## 2\n\n### Upgrade steps\n\n- Remove `--old` and `C`.\n\n### Added\n\n- `--other`\n\n"
        "## 1\n\n### Upgrade steps\n\n- `D`\n\n## 0\n"
    )
    released = {"CLI node": {"--old", "--other", "--kept"}, "quorate.C": {"f"}, "quorate.D": {"g"}}
    found = without_upgrade_step(released, {"CLI node": {"--kept"}}, changelog)
    assert found == ["CLI node: --other", "quorate.D: g"]
