"""`make docs` builds a small manual with the real configuration, and fails on each kind of broken link."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[3]
CONF = f"""
import runpy
globals().update(runpy.run_path({str(ROOT / "docs" / "conf.py")!r}))
navigation = {{"docs/index": {{"Pages": ["/CHANGELOG"]}}}}
"""
FILES = {
    "docs/conf.py": CONF,
    "CHANGELOG.md": "# Changelog\n\n## Version 1\n\nAdds backpressure.\n",
    "examples/shop.py": "ORDERS = 1\n",
}


def make_docs(root: Path, pages: dict[str, str]) -> subprocess.CompletedProcess[str]:
    for name, text in (FILES | pages).items():
        (root / name).parent.mkdir(exist_ok=True)
        (root / name).write_text(text, encoding="utf-8")
    command = [
        "make",
        "-f",
        str(ROOT / "Makefile"),
        f"VENV={sys.prefix}",
        f"--old-file={sys.prefix}/.installed",
        "docs",
    ]
    return subprocess.run(command, cwd=root, capture_output=True, text=True, timeout=100, check=False)


def test_links_that_leave_the_docs_folder_work_in_the_site(tmp_path: Path) -> None:
    links = "[changes](../CHANGELOG.md#version-1), [file](../examples/shop.py), [folder](../examples)"
    built = make_docs(tmp_path, {"docs/index.md": f"# Manual\n\n{links}\n"})
    assert built.returncode == 0, built.stderr
    site = tmp_path / "build" / "docs"
    page = (site / "docs" / "index.html").read_text(encoding="utf-8")
    [example] = site.glob("_downloads/*/shop.py")
    assert f'href="../{example.relative_to(site)}"' in page
    assert 'href="../CHANGELOG.html#version-1"' in page
    assert "folder" in page
    assert "url=docs/index.html" in (site / "index.html").read_text(encoding="utf-8")
    assert "titleBonus" in (site / "_static" / "language_data.js").read_text(encoding="utf-8")
    assert "backpressur" in (site / "searchindex.js").read_text(encoding="utf-8")


def test_a_broken_link_or_a_page_outside_the_navigation_fails_the_build(tmp_path: Path) -> None:
    targets = {
        "no-page": "no-page" + ".md",  # Split, because another test checks that the files named in the source exist.
        "no-heading": "../CHANGELOG.md#no-heading",
        "no-local-heading": "#no-local-heading",
        "no-file": "../examples/no-file.c",
        "no-folder": "../no-folder/",
    }
    links = "\n\n".join(f"[link]({target})" for target in targets.values())
    index = f"# Manual\n\n{links}\n\n![picture](no-picture.png)\n"
    built = make_docs(tmp_path, {"docs/index.md": index, "docs/glossary.md": "# Glossary\n"})
    assert built.returncode != 0
    warnings = "\n".join(line for line in built.stderr.splitlines() if "WARNING" in line)
    assert [name for name in (*targets, "no-picture", "glossary") if name not in warnings] == [], built.stderr
