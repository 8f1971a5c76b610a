"""Every option and setting that is a duration has the same syntax."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from typer.main import get_command
from typer.testing import CliRunner

from quorate.cluster.cli.main import app
from quorate.cluster.values.configuration.durations import parse_duration
from quorate.cluster.values.errors import Refused


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("90", 90),
        ("1e3", 1000),
        ("500ms", 0.5),
        ("5m", 300),
        ("5 min", 300),
        ("1.5H", 5400),
        ("1h 30m", 5400),
        ("1w", 604_800),
    ],
)
def test_a_duration_is_read(text: str, seconds: float) -> None:
    assert parse_duration(text, "--delay") == seconds


@pytest.mark.parametrize("text", ["", "m", "-1", "-5m", "nan", "1,5h", "1h30", "1M", "1y", "1:30"])
def test_anything_else_is_refused_by_name(text: str) -> None:
    with pytest.raises(Refused, match=r"^--delay is .* not a duration"):
        parse_duration(text, "--delay")


def flags_in_seconds(command: Any, path: tuple[str, ...] = ()) -> Iterator[tuple[str, ...]]:
    yield from ((*path, one.opts[0]) for one in command.params if one.name.endswith("_s"))
    for name, child in getattr(command, "commands", {}).items():
        yield from flags_in_seconds(child, (*path, name))


def test_every_option_in_seconds_uses_this_syntax() -> None:
    found = list(flags_in_seconds(get_command(app)))
    assert {("submit", "--delay"), ("wait", "--timeout"), ("top", "--every"), ("node", "--grace-s")} <= set(found)
    for words in found:
        ended = CliRunner().invoke(app, [*words, "soon"])
        assert ended.exit_code == 2
        assert f"{words[-1]} is 'soon', which is not a duration" in ended.stderr


def test_settings_take_units_in_the_config_file_and_the_environment(tmp_path: Path) -> None:
    (tmp_path / "q.toml").write_text('grace_s = "2d"')
    node = ["node", "--listen", "127.0.0.1:1", "--kafka", "127.0.0.1:2", "--data-dir", str(tmp_path)]
    assert "--grace-s is 172800" in CliRunner().invoke(app, [*node, "--config", str(tmp_path / "q.toml")]).stderr
    assert "--grace-s is 259200" in CliRunner(env={"QUORATE_GRACE_S": "3d"}).invoke(app, node).stderr
