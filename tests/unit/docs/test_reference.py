"""The reference pages are current and complete, and everything that they list has a description."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import fields
from importlib import import_module
from pkgutil import resolve_name

import pytest
from griffe import Class, Object

from docs.tooling import markdown
from docs.tooling.cli_page import commands, parameters
from docs.tooling.public_api import MODULES, ROOT, is_callable_or_property, members, public_api
from docs.tooling.reference import FOLDER, pages
from quorate import NodeSettings
from quorate.cluster.values.task import TASK_OPTIONS


@pytest.fixture(scope="module")
def generated() -> dict[str, str]:
    return pages()


def documented() -> Iterator[tuple[str, Object]]:
    """Yield the public classes, functions, methods and properties."""
    for one, path in public_api().items():
        if not one.is_attribute:
            yield path, one
        if isinstance(one, Class):
            yield from ((f"{path}.{each.name}", each) for each in members(one) if is_callable_or_property(each))


def test_the_reference_pages_are_current(generated: dict[str, str]) -> None:
    committed = {file.name: file.read_text(encoding="utf-8") for file in FOLDER.glob("*.md")}
    outdated = sorted(name for name in {*generated, *committed} if generated.get(name) != committed.get(name))
    assert outdated == [], "docs/reference is out of date: run `make reference` and commit the result"


def test_every_public_class_function_and_method_has_a_docstring() -> None:
    missing = [path for path, one in documented() if not (one.docstring and one.docstring.value)]
    assert missing == [], f"Add docstrings to: {', '.join(missing)}"


def test_every_command_argument_and_option_has_a_help_text() -> None:
    missing = [path for path, command in commands() if not command.help]
    missing += [f"{path} {one.opts[0]}" for path, command in commands() for one in parameters(command) if not one.help]
    assert missing == [], f"Add help texts to: {', '.join(missing)}"


def test_every_setting_and_task_option_has_a_help_text() -> None:
    without_flag = {"cluster", "kafka_properties"}  # Only Python programs can set these.
    missing = {one.name for one in (*fields(NodeSettings), *TASK_OPTIONS) if not one.metadata.get("help")}
    assert missing == without_flag


def test_every_exported_name_is_in_the_reference() -> None:
    package = import_module("quorate")
    modules = {"quorate.checks": package.checks} | {
        path: import_module(path) for path in MODULES if path != "quorate.checks"
    }
    exported = {f"{path}.{name}" for path, module in modules.items() for name in module.__all__}
    assert exported - set(public_api().values()) == {"quorate.checks", "quorate.testing"}


@pytest.mark.parametrize("text", ["internal use", "Client.move", "add_made", "to_fields", ".conclude"])
def test_internal_members_are_left_out(generated: dict[str, str], text: str) -> None:
    assert [name for name, page in generated.items() if text in page] == []


def test_no_import_path_depends_on_the_folders_of_the_cluster_package() -> None:
    internal = [path for path in public_api().values() if path.startswith("quorate.cluster.")]
    assert internal == [], "export these from quorate/views.py or quorate/client.py"


def test_every_short_import_path_names_the_documented_object() -> None:
    for one, path in public_api().items():
        if path.startswith(("quorate.client.", "quorate.views.", "quorate.outbox.")):
            assert resolve_name(path) is resolve_name(one.path)


def test_no_word_of_a_docstring_is_lost(generated: dict[str, str]) -> None:
    """The parser skips lines that are not in Google style, such as a parameter without a colon."""
    rendered = " ".join(re.findall(r"\w+", re.sub(r"\]\([^)]*\)", "", " ".join(generated.values()))))
    lost = [
        f"{path}: {line.strip()}"
        for path, one in documented()
        for line in (one.docstring.lines if one.docstring else ())
        if not re.fullmatch(r"\s*([A-Z][\w ]*:|```\w*)", line)
        and " ".join(re.findall(r"\w+", re.sub(r"\bdocs/", "", line))) not in rendered
    ]
    assert lost == []


def test_every_environment_variable_in_the_source_is_listed(generated: dict[str, str]) -> None:
    files = [file for package in ("cluster", "consensus", "executor") for file in (ROOT / package).rglob("*.py")]
    source = "".join(file.read_text(encoding="utf-8") for file in files if "chaos" not in file.relative_to(ROOT).parts)
    listed = set(re.findall(r"QUORATE_[A-Z_]+", generated["settings.md"]))
    assert set(re.findall(r'"(QUORATE_[A-Z_]+)"', source)) - listed == {"QUORATE_CELERY_ALIAS"}  # only refused


def test_every_code_that_explain_returns_is_listed(generated: dict[str, str]) -> None:
    source = (ROOT / "cluster/node/task_status/reason_sentences.py").read_text(encoding="utf-8")
    codes = set(re.findall(r'(?:yield|return|\[)\s*\(?\s*"([a-z-]+)",', source))
    assert {"between", "done", "ran-twice"} <= codes <= set(re.findall(r"`([a-z-]+)`", generated["wait-reasons.md"]))


def test_the_pages_contain_nothing_from_this_machine(generated: dict[str, str]) -> None:
    assert [name for name, text in generated.items() if str(ROOT) in text or re.search(r" at 0x\w+>", text)] == []


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("Use --api or $QUORATE_API.", "Use `--api` or `$QUORATE_API`."),
        ("Set QUORATE_KAFKA_<PROPERTY>.", "Set `QUORATE_KAFKA_<PROPERTY>`."),
        ("Run `quorate up --dir <d>`.", "Run `quorate up --dir <d>`."),
        ("Reads <prefix>.dead at */5 * * * *", r"Reads \<prefix>.dead at \*/5 \* \* \* \*"),
        ("See docs/use/checks.md.", "See [use/checks.md](../use/checks.md)."),
    ],
)
def test_help_texts_are_not_mistaken_for_markup(text: str, expected: str) -> None:
    assert markdown.inline(text) == expected


def test_wrapping_does_not_start_a_list() -> None:
    assert markdown.paragraph(f"{'x' * 115} is - 1. y") == f"{'x' * 115}\nis - 1. y"
