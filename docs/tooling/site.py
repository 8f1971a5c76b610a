"""A Sphinx extension that builds plain Markdown pages, which contain no directives, as a site.

The source directory is the repository's root, so links to the changelog or to an example resolve as they do in a
checkout. MyST checks links to pages and headings, and copies any other linked file into the site.
"""

from __future__ import annotations

from pathlib import Path

from docutils import nodes
from sphinx import addnodes
from sphinx.application import Sphinx
from sphinx.util.typing import ExtensionMetadata


def add_navigation(app: Sphinx, page: str, source: list[str]) -> None:
    """Append the page's sections in the `navigation` setting to its source, as hidden tables of contents."""
    for caption, children in app.config.navigation.get(page, {}).items():
        options = [":hidden:", ":glob:", *([f":caption: {caption}"] if caption else [])]
        source[0] += "\n".join(["", "", "```{toctree}", *options, "", *children, "```", ""])


def unlink_directories(app: Sphinx, document: nodes.document) -> None:
    """Replace links to existing directories with their text, because the site has no directory listings."""
    folder = Path(app.env.doc2path(app.env.docname)).parent
    for link in list(document.findall(addnodes.pending_xref)):
        target = link["reftarget"]
        if target and not link.get("refdomain") and (folder / target).is_dir():
            link.replace_self(link.children)


def write_entry_page(app: Sphinx, error: Exception | None) -> None:
    """Write an `index.html` at the top of the site that redirects to the landing page."""
    if error is None:
        address = f"{app.config.root_doc}.html"
        (app.outdir / "index.html").write_text(
            f'<!doctype html><html lang="en"><title>{app.config.html_title}</title>'
            f'<meta http-equiv="refresh" content="0; url={address}"><a href="{address}">Open the manual</a></html>\n',
            encoding="utf-8",
        )


def setup(app: Sphinx) -> ExtensionMetadata:
    """Register the extension. Sphinx calls this function."""
    app.add_config_value("navigation", {}, "env")
    app.connect("source-read", add_navigation)
    app.connect("doctree-read", unlink_directories)
    app.connect("build-finished", write_entry_page)
    return {"parallel_read_safe": True}
