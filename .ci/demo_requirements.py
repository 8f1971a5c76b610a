"""Prints the part of `requirements.lock` that `make demo` needs: Quorate, its `broker` extra and its build tools.

It runs before any package is installed, so it uses only the standard library.
"""

import re
import tomllib
from pathlib import Path

ROOT = Path(__file__).parents[1]
BUILD_TOOLS = ("hatchling", "editables")


def name_of(requirement: str) -> str:
    return re.split(r"[^\w.-]", requirement)[0].lower().replace("_", "-")


def required_by(entry: str) -> set[str]:
    """Return the packages that the comment of a locked package lists as depending on it."""
    return set(entry.partition("# via")[2].split())


def main() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    entries = re.split(r"\n(?=\S)", (ROOT / "requirements.lock").read_text(encoding="utf-8"))
    needed = set(map(name_of, [*project["dependencies"], *project["optional-dependencies"]["broker"], *BUILD_TOOLS]))
    while more := {name_of(entry) for entry in entries if required_by(entry) & needed} - needed:
        needed |= more
    print(*(entry for entry in entries if name_of(entry) in needed), sep="\n")


if __name__ == "__main__":
    main()
