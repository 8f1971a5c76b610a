"""Write Markdown that is wrapped at 120 columns and that GitHub and MyST render alike."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Iterable

WIDTH = 120
NOTICE = "<!-- Generated from the source by `make reference`. Do not edit. -->"

_CODE = re.compile(r"(`+[^`]+`+)")
_PAGE = re.compile(r"`?\bdocs/([\w/-]+\.md(?:#[\w-]+)?)`?")
# Flags, environment variables and <placeholders>, which help texts write without backticks
_LITERAL = re.compile(r"(?<![\w-])--[a-z][\w-]*(?:=[\w-]+)?|\$?\bQUORATE_[A-Z_*]*(?:<\w+>)?")
# At the start of a line, these words would begin a list, heading or quotation.
_BEFORE_MARKER = re.compile(r" (?=(?:[-+*>]|#+|\d+[.)])(?: |$))")


def page(title: str, blocks: Iterable[str]) -> str:
    """Return a page with a title and the blocks that are not empty."""
    return "\n\n".join(filter(None, (f"# {title}", NOTICE, *blocks))) + "\n"


def anchor(heading: str) -> str:
    """Return the fragment by which a link refers to a heading."""
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")


def inline(text: str) -> str:
    """Convert a help text or docstring to Markdown: quote flags, link manual pages, and escape markup characters."""
    parts = _CODE.split(_PAGE.sub(r"[\g<1>](../\g<1>)", " ".join(text.split())))
    parts[::2] = [_LITERAL.sub(r"`\g<0>`", part) for part in parts[::2]]
    parts = _CODE.split("".join(parts))
    parts[::2] = [re.sub(r"[<*]", r"\\\g<0>", part) for part in parts[::2]]
    return "".join(parts)


def paragraph(text: str, first: str = "") -> str:
    """Wrap Markdown text. `first` is the prefix of the first line, and the other lines are indented to match it."""
    unbreakable = _CODE.sub(lambda span: span[0].replace(" ", "\0"), _BEFORE_MARKER.sub("\0", text))
    return textwrap.fill(
        unbreakable,
        WIDTH,
        initial_indent=first,
        subsequent_indent=" " * len(first),
        break_long_words=False,
        break_on_hyphens=False,
    ).replace("\0", " ")


def bullets(items: Iterable[str]) -> str:
    """Return a list with one bullet for each item."""
    return "\n".join(paragraph(item, "- ") for item in items)


def list_in(docstring: str) -> str:
    """Return the list with which a docstring ends."""
    return bullets(map(inline, docstring.split("\n- ")[1:]))


def code(text: str, language: str) -> str:
    """Return a fenced code block."""
    return f"```{language}\n{text}\n```"
