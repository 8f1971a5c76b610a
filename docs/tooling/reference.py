"""Regenerate the pages in docs/reference. `make reference` runs this module."""

from __future__ import annotations

from docs.tooling.api_pages import api_pages
from docs.tooling.cli_page import cli_page
from docs.tooling.code_pages import http_errors_page, wait_reasons_page
from docs.tooling.metrics_page import metrics_page
from docs.tooling.public_api import ROOT
from docs.tooling.settings_page import settings_page

FOLDER = ROOT / "docs" / "reference"


def pages() -> dict[str, str]:
    """Return the text of each reference page by its file name."""
    return {
        **api_pages(),
        "cli.md": cli_page(),
        "http-errors.md": http_errors_page(),
        "metrics.md": metrics_page(),
        "settings.md": settings_page(),
        "wait-reasons.md": wait_reasons_page(),
    }


def main() -> None:
    """Write the pages, and delete those that are no longer generated."""
    generated = pages()
    for file in FOLDER.glob("*.md"):
        if file.name not in generated:
            file.unlink()
    for name, text in generated.items():
        (FOLDER / name).write_text(text, encoding="utf-8")


if __name__ == "__main__":
    main()
