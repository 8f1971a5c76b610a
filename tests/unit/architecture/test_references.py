"""The files and headings that docs and source comments refer to exist."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).parents[3]
FOLDERS = ("cluster", "consensus", "executor", "quorate", "bench", "docs", "examples", "tests")
NAMED = re.compile(r"(?<![\w/.<{*-])((?:[\w-]+/)*[\w-]+\.(?:py|md|proto|toml))\b(?!\()")
LINKED = re.compile(r"\]\(([^)#:\s]*)(?:#([^)\s]+))?\)")
EXTERNAL_FILES = {
    "t/integration/test_canvas.py",
    "shop.py",
    "checkout.py",
    "test_shop.py",
    "thumbs.py",
    "syncobj.py",
    "transport.py",
    "pyproject.toml",
}  # files in examples of user code, and in pysyncobj


def texts(*endings: str) -> Iterator[tuple[str, str]]:
    files = [path for folder in FOLDERS for path in (ROOT / folder).rglob("*") if path.suffix in endings]
    files += [path for path in ROOT.glob("*.md") if ".md" in endings]
    for path in files:
        if "released" not in path.parts and "_pb2" not in path.stem:
            yield str(path.relative_to(ROOT)), path.read_text(encoding="utf-8")


def test_files_that_texts_name_exist() -> None:
    there = {path for path, _ in texts(".py", ".md", ".proto", ".toml")}
    ends = {path[start:] for path in there for start in (0, *(m.end() for m in re.finditer("/", path)))}
    missing = [
        f"{path}: {name}"
        for path, text in texts(".py", ".md")
        for name in set(NAMED.findall(text))
        if name not in ends and name not in EXTERNAL_FILES and (name.endswith(".md") or not path.startswith("tests/"))
    ]
    assert sorted(missing) == []


def headings(page: Path) -> set[str]:
    """Return the page's heading anchors, as GitHub generates them."""
    titles = re.findall(r"^#+ (.+)$", page.read_text(encoding="utf-8"), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-") for title in titles}


def test_links_of_the_documents_lead_somewhere() -> None:
    missing = []
    for path, text in texts(".md"):
        for link, heading in set(LINKED.findall(text)):
            page = (ROOT / path).parent / link if link else ROOT / path
            if not page.exists() or (heading and heading not in headings(page)):
                missing.append(f"{path}: {link}#{heading}")
    assert sorted(missing) == []
