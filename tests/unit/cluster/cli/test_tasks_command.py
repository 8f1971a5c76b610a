"""`quorate tasks`, on a cluster in memory."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest
from typer.testing import CliRunner

from quorate import Retry, handler
from quorate.cluster.cli.main import app
from quorate.testing import in_memory


@handler
def listed_fine() -> None:
    """Does nothing."""


@handler(retry=Retry(max_attempts=2))
def listed_broken() -> None:
    raise ValueError("no [/path] \x1b[2J there")


@pytest.fixture(scope="module")
def keys() -> Iterator[dict[str, int]]:
    """By handler; a cluster that has run one task of each."""
    with in_memory(at_once=True) as client, pytest.MonkeyPatch.context() as patch:
        patch.setenv("QUORATE_API", "memory:1")
        yield {name: client.submit(name).key for name in ("listed_fine", "listed_broken")}


def run(*words: str) -> str:
    ended = CliRunner().invoke(app, ["tasks", *words])
    assert ended.exit_code == 0, ended.output
    return ended.stdout


def test_runs_are_listed_with_what_their_handlers_wrote_as_text(keys: dict[str, int]) -> None:
    shown = run()
    assert [line.split()[1] for line in shown.splitlines() if "listed_" in line] == [
        str(keys["listed_broken"]),
        str(keys["listed_broken"]),
        str(keys["listed_fine"]),
    ]
    assert "no [/path] \\x1b[2J there" in shown
    assert "3 runs, searched back to" in shown


def test_a_list_goes_on_where_one_before_has_ended(keys: dict[str, int]) -> None:
    first = json.loads(run("--limit", "2", "--json"))
    assert [one["state"] for one in first["runs"]] == ["dead", "failed"]
    assert f"--after {first['cursor']}" in run("--limit", "2")
    second = json.loads(run("--limit", "2", "--json", "--after", first["cursor"]))
    assert [(one["key"], one["state"]) for one in second["runs"]] == [(keys["listed_fine"], "done")]
    assert second["cursor"] == ""


def test_what_is_looked_for_is_said_by_options(keys: dict[str, int]) -> None:
    def found(*words: str) -> list[str]:
        return [one["state"] for one in json.loads(run("--json", *words))["runs"]]

    assert found(str(keys["listed_fine"])) == ["done"]
    assert found("--handler", "listed_broken", "--state", "failed") == ["failed"]
    assert found("--error", "NO [/PATH]", "--since", "1h") == ["dead", "failed"]
    assert found("--until", "1h") == []
    refused = CliRunner().invoke(app, ["tasks", "--since", "soon"])
    assert (refused.exit_code, "--since is 'soon': give 90s, 15m" in refused.stderr) == (2, True)


def test_a_task_is_explained_with_what_happened_to_it(keys: dict[str, int]) -> None:
    ended = CliRunner().invoke(app, ["explain", str(keys["listed_broken"])])
    explained, _, traceback = ended.stdout.partition("last error\n")
    first, why, advice, title, *story = explained.splitlines()
    assert "in listed_broken" in traceback
    assert "\x1b" not in traceback
    assert first == f"{keys['listed_broken']} listed_broken dead"
    assert "the task failed permanently" in why
    assert "no [/path] \\x1b[2J there" in why
    assert f"`quorate dead retry {keys['listed_broken']}`" in advice
    assert (title, len(story)) == ("history", 3)
    assert "attempt 1 failed on memory: ValueError" in story[1]
    (done,) = json.loads(CliRunner().invoke(app, ["explain", str(keys["listed_fine"]), "--json"]).stdout)["whys"]
    assert done["code"] == "done"


@pytest.mark.parametrize(
    ("words", "completed"),
    [
        ("quorate st", ["status"]),
        ("quorate dead sh", ["show"]),
        ("quorate tasks --sta", ["--state"]),
        ("quorate tasks --handler listed_", ["listed_broken", "listed_fine"]),
        ("quorate submit listed_f", ["listed_fine"]),
    ],
)
def test_a_shell_completes_commands_options_and_handlers(
    keys: dict[str, int], words: str, completed: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in (("_QUORATE_COMPLETE", "complete_bash"), ("COMP_WORDS", words)):
        monkeypatch.setenv(name, value)
    monkeypatch.setenv("COMP_CWORD", str(len(words.split()) - 1))
    assert CliRunner().invoke(app, prog_name="quorate").stdout.split() == completed


def test_a_wrong_word_is_answered_with_the_nearest_right_one(keys: dict[str, int]) -> None:
    def said(*words: str) -> str:
        return CliRunner().invoke(app, [*words]).stderr

    assert "Did you mean 'status'?" in said("statsu")
    assert "--state" in said("tasks", "--stat", "done")
    assert "did you mean 'listed_fine'?" in said("submit", "listed_fin")
    assert "did you mean 'listed_fine'?" in said("tasks", "--handler", "listed_fin")
