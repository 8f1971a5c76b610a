"""Generate the pages of the Python API and of the exceptions from signatures and Google-style docstrings."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Iterator
from functools import cache
from typing import Any

from griffe import Class, Docstring, DocstringSection, DocstringSectionKind, Object

from docs.tooling import markdown
from docs.tooling.public_api import (
    MODULES,
    constructor,
    exports,
    is_callable_or_property,
    is_exception,
    members,
    public_api,
)
from docs.tooling.signatures import signature

EXCEPTIONS = "exceptions.md"
# File -> title, and the import paths or defining modules that it covers. An object goes to the first page that matches.
PAGES = {
    "api-client.md": ("Client API", ("quorate.cluster.client", "quorate.cluster.values.task")),
    "api-handlers.md": ("Handler API", ("quorate.executor.handlers", "quorate.executor.retries")),
    "api-checks.md": ("Checks API", ("quorate.checks", "quorate.executor.checks")),
    "api-testing.md": ("Testing API", ("quorate.testing", "quorate.cluster.testing")),
    "api-outbox.md": ("Outbox API", ("quorate.outbox", "quorate.cluster.outbox")),
    "api-node.md": ("Node API", ("quorate.Node", "quorate.NodeSettings")),
    "api-executor.md": ("Executor API", ("quorate.executor",)),
    "api-key-service.md": ("Key service API", ("quorate.consensus",)),
    "api-views.md": ("Cluster views and filters", ("quorate",)),
}
# Applications receive these objects and never create them, so their constructors are not shown.
_WITHOUT_CONSTRUCTOR = {"AsyncTaskGroup", "AsyncTaskHandle", "Context", "OutboxSubmitter", "TaskGroup", "TaskHandle"}
_LIST_SECTIONS = {
    DocstringSectionKind.parameters: "Parameters",
    DocstringSectionKind.other_parameters: "Keyword parameters",
    DocstringSectionKind.attributes: "Attributes",
    DocstringSectionKind.raises: "Raises",
    DocstringSectionKind.warns: "Warns",
}
_RESULT_SECTIONS = {DocstringSectionKind.returns: "Returns", DocstringSectionKind.yields: "Yields"}


def api_pages() -> dict[str, str]:
    """Return the text of each page by its file name."""
    pages = {"python-api.md": markdown.page("Python API reference", _index()), EXCEPTIONS: _exceptions()}
    for file, (title, _) in PAGES.items():
        intro = f"Part of the [Python API reference](python-api.md). See also the [exceptions]({EXCEPTIONS})."
        pages[file] = markdown.page(title, [intro, *(block for obj in _on_page(file) for block in _entry(obj))])
    return pages


def _file_of(obj: Object) -> str:
    if is_exception(obj):
        return EXCEPTIONS
    paths = (f"{public_api()[obj]}.", f"{obj.path}.")
    return next(
        file
        for file, (_, prefixes) in PAGES.items()
        if any(path.startswith(f"{prefix}.") for path in paths for prefix in prefixes)
    )


def _on_page(file: str) -> list[Object]:
    """Return the page's objects: those with the shortest import path first, then by name."""
    found = [obj for obj in public_api() if _file_of(obj) == file]
    return sorted(found, key=lambda obj: public_api()[obj].count("."))


def _name(obj: Object) -> str:
    return public_api()[obj].rpartition(".")[2]


def _heading(obj: Object) -> str:
    """Return a heading whose anchor tells the class `Handler` from the function `handler`."""
    return f"`{public_api()[obj]}{'()' if obj.is_function else ''}`" + (" class" if obj.is_class else "")


def _link(obj: Object, text: str) -> str:
    return f"[`{text}`]({_file_of(obj)}#{markdown.anchor(_heading(obj))})"


def _index() -> Iterator[str]:
    yield markdown.paragraph(
        "Import each name from the module in its heading, which is `quorate` for most applications. The types in "
        f"`quorate.client` and `quorate.views` are arguments or results of that API. [Exceptions]({EXCEPTIONS}) and "
        "[task options](settings.md#task-options) have their own pages."
    )
    for file, (title, _) in PAGES.items():
        yield f"## {title}"
        yield markdown.paragraph(", ".join(_link(obj, _name(obj)) for obj in _on_page(file)))


def _exceptions() -> str:
    errors = _on_page(EXCEPTIONS)

    def tree(obj: Object, depth: int) -> Iterator[str]:
        assert isinstance(obj, Class)
        assert obj.docstring is not None
        builtin = f", a subclass of `{obj.bases[0]}`" if depth == 0 else ""
        summary = markdown.inline(re.split(r"(?<=\.)\s", obj.docstring.value)[0])
        yield markdown.paragraph(f"{_link(obj, public_api()[obj])}{builtin}: {summary}", f"{'  ' * depth}- ")
        for child in errors:
            if obj in _bases(child):
                yield from tree(child, depth + 1)

    roots = [obj for obj in errors if not _bases(obj)]
    guide = (
        "A caller catches the subclasses of `QuorateError`, such as `TaskDead` for a failed task. A handler receives the "
        "interrupts, which are subclasses of `BaseException`."
    )
    owner = next(obj for obj in errors if obj.name == "QuorateBaseError")
    blocks = [*_text(guide, owner), "## Hierarchy", "A class with two base classes is listed under both."]
    blocks.append("\n".join(line for root in roots for line in tree(root, 0)))
    return markdown.page("Exceptions", [*blocks, *(block for obj in errors for block in _entry(obj))])


def _bases(obj: Object) -> list[Object]:
    """Return the direct base classes that the reference documents."""
    bases = obj.resolved_bases if isinstance(obj, Class) else []
    return [base for base in bases if base in public_api()]


def _entry(obj: Object) -> Iterator[str]:
    sections = _sections(obj.docstring)
    if isinstance(obj, Class) and (initializer := constructor(obj)) is not None:
        sections += _sections(initializer.docstring)
    has_parameters = any(section.kind is DocstringSectionKind.parameters for section in sections)
    with_constructor = has_parameters or (
        obj in exports(MODULES) and not is_exception(obj) and obj.name not in _WITHOUT_CONSTRUCTOR
    )
    yield f"## {_heading(obj)}"
    yield markdown.code(signature(obj, _name(obj), with_constructor=with_constructor), "python")
    if bases := _bases(obj):
        yield markdown.paragraph(f"Inherits from {', '.join(_link(base, public_api()[base]) for base in bases)}.")
    yield from _docstring(sections, obj)
    for member in members(obj) if isinstance(obj, Class) else ():
        if is_callable_or_property(member) or member.docstring:
            yield f"### `{_name(obj)}.{member.name}`"
            yield markdown.code(signature(member, member.name), "python")
            yield from _docstring(_sections(member.docstring), obj)


def _sections(docstring: Docstring | None) -> list[DocstringSection]:
    if docstring is None:
        return []
    return docstring.parse("google", warnings=False, returns_multiple_items=False)


def _docstring(sections: list[DocstringSection], owner: Object) -> Iterator[str]:
    for section in sections:
        value: Any = section.value
        if section.kind is DocstringSectionKind.text:
            yield from _text(value, owner)
        elif section.kind in _LIST_SECTIONS:
            yield f"**{_LIST_SECTIONS[section.kind]}**"
            yield markdown.bullets(
                _inline(f"`{getattr(item, 'name', None) or item.annotation}`: {item.description}", owner)
                for item in value
            )
        elif section.kind in _RESULT_SECTIONS:
            text = ": ".join(filter(None, (value[0].name, value[0].description)))
            yield markdown.paragraph(f"**{_RESULT_SECTIONS[section.kind]}:** {_inline(text, owner)}")
        elif section.kind is DocstringSectionKind.examples:
            yield "**Examples**"
            yield from (_example(text) for _, text in value)
        elif section.kind is DocstringSectionKind.admonition:
            yield f"**{section.title}**"
            is_example = value.kind == "example"
            yield from [_example(value.contents)] if is_example else _text(value.contents, owner)
        else:
            raise ValueError(
                f"{owner.path}: the reference does not support the docstring section {section.kind.value!r}"
            )


def _example(text: str) -> str:
    return text if "```" in text else markdown.code(textwrap.dedent(text), "python")


def _text(text: str, owner: Object) -> Iterator[str]:
    """Yield the paragraphs, lists and code blocks of free text."""
    for block in re.findall(
        r"```.*?```|^ {4}[^\n]*(?:\n+ {4}[^\n]*)*|\S.*?(?=\n\n|\Z)", text, re.DOTALL | re.MULTILINE
    ):
        if block.startswith(("```", "    ")):
            yield _example(block)
        elif block.startswith("- "):
            yield markdown.bullets(_inline(item, owner) for item in block[2:].split("\n- "))
        else:
            yield markdown.paragraph(_inline(block, owner))


def _inline(text: str, owner: Object) -> str:
    """Convert text to Markdown, and link the names of documented classes and methods."""

    def linked(match: re.Match[str]) -> str:
        name, _, method = match[1].rpartition(".")
        for obj in _classes().get(name, []):
            if any(each.name == method and is_callable_or_property(each) for each in members(obj)):
                return f"[{match[0]}]({_file_of(obj)}#{markdown.anchor(obj.name + method)})"
        candidates = _classes().get(match[1], [])
        if len(candidates) > 1:  # Both `quorate.executor` and `quorate.consensus` define a `Context`.
            package = owner.path.split(".")[1]
            candidates = [obj for obj in candidates if obj.path.split(".")[1] == package] or candidates
        return _link(candidates[0], match[1]) if candidates and owner not in candidates else match[0]

    return re.sub(r"(?<!\[)`([\w.]+)`", linked, markdown.inline(text))


@cache
def _classes() -> dict[str, list[Class]]:
    """Map names and import paths to classes, with the shortest import path first."""
    found: dict[str, list[Class]] = {}
    for obj, path in sorted(public_api().items(), key=lambda item: item[1].count(".")):
        if isinstance(obj, Class) and obj.name == _name(obj):
            for name in (obj.name, path):
                found.setdefault(name, []).append(obj)
    return found
