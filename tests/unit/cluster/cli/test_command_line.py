"""Bad input on the command line: one sentence on stderr, exit 2 when refused, 3 when nobody answers."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from typer.main import get_command
from typer.testing import CliRunner

from quorate.cluster.cli.main import app
from quorate.cluster.cli.submitting.task_file import TaskFile
from quorate.cluster.local.cluster_file import read_state
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.local.local_cluster import LocalCluster
from quorate.cluster.values.errors import Refused, SettingsError

NODE = ["node", "--listen", "h:1", "--kafka", "h:2", "--handlers", "m", "--data-dir", "d"]


@pytest.mark.parametrize(
    ("arguments", "said"),
    [
        (["submit", "add", "--args", "{", "--api", "h:1"], "--args is not valid JSON"),
        (["submit", "add", "--args", "3", "--api", "h:1"], "list or an object"),
        (["submit", "--api", "h:1"], "NAME"),
        (["submit", "add"], "QUORATE_API"),
        (["submit", "add", "--api", "nowhere"], "host:port"),
        (["submit", "--file", "missing.jsonl", "--api", "h:1"], "missing.jsonl"),
        (["submit", "--file", "t.jsonl", "--guarantee", "at-most-once", "--api", "h:1"], "--guarantee"),
        (["submit", "--file", "t.jsonl", "--unique", "v", "--api", "h:1"], "--unique"),
        (["status", "1", "--api", "h:1", "--dir", "d"], "--dir"),
        (["nodes", "--dir", "empty"], "quorate up"),
        (["down", "--dir", "empty"], "quorate up"),
        ([*NODE, "--acks", "2"], "--acks"),
        ([*NODE, "--strict-takeover"], "remove --strict-takeover, QUORATE_STRICT_TAKEOVER or the setting"),
        ([*NODE, "--api-tls"], "--tls-dir now turns on TLS for every port"),
        ([*NODE, "--api", "h:1"], "--listen"),
        ([*NODE, "--prefix", "a b"], "--prefix"),
        ([*NODE, "--peers", "nonsense"], "--peers"),
        ([*NODE, "--sync", "never"], "--sync"),
        ([*NODE, "--guarantee", "twice"], "at-least-once, exactly-once, at-most-once"),
        ([*NODE, "--result-ttl-s", "0"], "--result-ttl-s"),
        ([*NODE, "--join"], "--peers"),
        ([*NODE, "--join", "--peers", "h:1"], "--peers"),
        ([*NODE, "--probes", "0.0.0.0:7010"], "--tls-dir certs --api-tokens tokens"),
        ([*NODE, "--check", "--tls-dir", "d"], "create these files with `quorate certs`"),
        (["member", "list"], "QUORATE_API"),
    ],
)
def test_a_wrong_request_ends_with_2_and_one_sentence(
    arguments: list[str], said: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("QUORATE_API", raising=False)
    ended = CliRunner().invoke(app, arguments)
    assert ended.exit_code == 2, ended.output
    assert said in ended.stderr
    assert len(ended.stderr.strip().splitlines()) == 1


@pytest.mark.parametrize(
    "arguments",
    [
        ["submit", "add", "--wrong"],
        ["submit", "add", "--guarantee", "twice"],
        ["status", "x"],
        ["status", "0"],
        ["nonsense"],
    ],
)
def test_an_unknown_option_or_a_key_that_is_no_number_ends_with_2(arguments: list[str]) -> None:
    assert CliRunner().invoke(app, arguments).exit_code == 2


def test_no_answering_node_ends_with_3() -> None:
    ended = CliRunner().invoke(app, ["nodes", "--api", free_addresses(1)[0]])
    assert ended.exit_code == 3
    assert "no node is responding" in ended.stderr


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("{", "line 2 is not valid JSON"),
        ("[]", "line 2: expected an object"),
        ('{"args": []}', "line 2 names no handler"),
        ('{"handler": "x", "args": 1}', "line 2: args must be"),
        ('{"handler": "x", "delay": 1}', "line 2 has the unknown field 'delay'"),
        ('{"handler": "x", "unique": 7.5}', "line 2: unique must be a string"),
        ('{"handler": "x", "unique_for_s": [7]}', "line 2: unique_for_s must be a number"),
        ('{"handler": "x", "unique_for_s": "soon"}', "line 2: unique_for_s is 'soon', which is not a duration"),
        ('{"handler": "x", "guarantee": "twice"}', "line 2: guarantee 'twice': use one of"),
    ],
)
def test_a_wrong_line_refuses_the_whole_file_by_its_number(line: str, said: str, tmp_path: Path) -> None:
    path = tmp_path / "tasks.jsonl"
    path.write_text('{"handler": "x"}\n' + line + "\n")
    with pytest.raises(Refused, match=said):
        TaskFile(path)
    assert not (tmp_path / "tasks.jsonl.quorate").exists()


def test_a_journal_of_other_content_is_refused(tmp_path: Path) -> None:
    path = tmp_path / "tasks.jsonl"
    path.write_text('{"handler": "x"}\n')
    with TaskFile(path):
        pass
    path.write_text('{"handler": "y"}\n')
    with pytest.raises(Refused, match="different file contents"):
        TaskFile(path)


def test_a_torn_last_record_of_the_journal_is_dropped(tmp_path: Path) -> None:
    path = tmp_path / "tasks.jsonl"
    path.write_text('{"handler": "x"}\n')
    with TaskFile(path) as tasks:
        state = tasks.journal_path
    whole = state.read_text()
    state.write_text(whole + json.dumps({"drawn": 0, "keys": [1]}) + "\n" + '{"acknow')
    assert TaskFile(path).acknowledged_count == 0
    assert state.read_text().endswith('"keys": [1]}\n')


def test_a_cluster_file_of_before_has_the_defaults_of_what_it_lacks(tmp_path: Path) -> None:
    (tmp_path / "cluster.json").write_text('{"format": 1, "nodes": []}')
    state = read_state(tmp_path)
    assert (state["guarantee"], state["result_ttl_s"]) == ("at-least-once", 86_400.0)


@pytest.mark.parametrize("content", ["{", "[]", '{"format": 9}'])
def test_a_damaged_cluster_file_is_a_clear_error(content: str, tmp_path: Path) -> None:
    (tmp_path / "cluster.json").write_text(content)
    with pytest.raises(SettingsError, match=r"cluster\.json"):
        LocalCluster.attach(tmp_path)


def commands_below(group: Any) -> Iterator[Any]:
    for command in getattr(group, "commands", {}).values():
        yield command
        yield from commands_below(command)


def test_the_help_says_what_quorate_is_and_describes_every_command_and_parameter() -> None:
    root: Any = get_command(app)
    assert root.help.startswith("Quorate is a task queue")
    assert all(command.rich_help_panel for command in root.commands.values())
    for command in commands_below(root):
        assert command.help.endswith("."), command.name
        assert [one.name for one in command.params if not one.help] == [], command.name


@pytest.mark.parametrize("command", [(), ("up",), ("dead",), ("dead", "list")])
def test_the_help_shows_no_value_after_a_flag(command: tuple[str, ...]) -> None:
    shown = CliRunner().invoke(app, [*command, "--help"]).stdout
    assert "--help Show this message" in " ".join(shown.split())
    assert "bool" not in shown.lower()
