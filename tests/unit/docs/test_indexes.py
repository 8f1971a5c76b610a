"""The manual's indexes link every page, so that a reader finds it without the sidebar of the built site."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

DOCS = Path(__file__).resolve().parents[3] / "docs"
LINKED_PAGE = re.compile(r"\]\(([^)#:\s]+\.md)[#)]")


def unlinked_pages(index: Path, folder: Path) -> list[str]:
    """Return the pages below `folder` that `index` does not link."""
    linked = {(index.parent / link).resolve() for link in LINKED_PAGE.findall(index.read_text(encoding="utf-8"))}
    pages = set(folder.rglob("*.md")) - {index}
    assert pages, f"{folder} has no pages"
    return sorted(str(page.relative_to(DOCS)) for page in pages - linked)


@pytest.mark.parametrize("folder", ["use", "operate"])
def test_the_index_links_every_guide(folder: str) -> None:
    assert unlinked_pages(DOCS / "index.md", DOCS / folder) == []


def test_the_contributors_guide_links_all_its_pages() -> None:
    assert unlinked_pages(DOCS / "develop" / "index.md", DOCS / "develop") == []


def test_the_index_of_decisions_links_every_record() -> None:
    assert unlinked_pages(DOCS / "decisions" / "README.md", DOCS / "decisions") == []
