"""Settings, token and property files are read however an editor or a shell saved them."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
from typer.testing import CliRunner

from quorate.cluster.cli.main import app
from quorate.cluster.server.guard import Guard
from quorate.cluster.values.configuration.kafka_properties import kafka_access
from quorate.cluster.values.errors import SettingsError
from quorate.cluster.values.settings import NodeSettings, read_settings
from quorate.executor.rpc import read_token

TOKEN = "0123456789abcdef"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_each_kind_of_file_is_read(tmp_path: Path, encoding: str) -> None:
    def saved(name: str, line: str) -> Path:
        (tmp_path / name).write_bytes(f"{line}\r\n".encode(encoding))
        return tmp_path / name

    assert read_settings(saved("q.toml", 'name = "Zürich"'), {"name"}) == {"name": "Zürich"}
    assert read_token(saved("token", TOKEN)) == TOKEN
    tokens = saved("tokens", f"read zoë {TOKEN}")
    [caller] = Guard.of(NodeSettings(listen="", api="127.0.0.1:1", data_dir=tmp_path, api_tokens=tokens)).callers
    assert (caller.name, caller.token) == ("zoë", TOKEN)
    password = {"sasl.password.file": str(saved("password", "sésame"))}
    access = kafka_access("127.0.0.1:2", saved("kafka.properties", "sasl.username=zoë"), password)
    assert dict(access.properties) == {"sasl.username": "zoë", "sasl.password": "sésame"}


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be", "utf-32", "latin-1"])
def test_a_file_in_another_encoding_is_refused_with_the_remedy(tmp_path: Path, encoding: str) -> None:
    (file := tmp_path / "file").write_bytes('name = "Zürich"\r\n'.encode(encoding))
    remedy = r"file is not UTF-8 text \(.*\): save it as UTF-8"
    with pytest.raises(SettingsError, match=remedy):
        read_settings(file, {"name"})
    with pytest.raises(SettingsError, match=remedy):
        kafka_access("127.0.0.1:2", file, {})


@pytest.mark.parametrize(
    ("content", "error"),
    [
        (f"read Łukasz {TOKEN}".encode("cp1250"), r"is not UTF-8 text \(line 1\)"),
        (f"read ann {TOKEN}".encode("utf-16-le"), "as UTF-16 does"),
        (f"read ann {TOKEN}\n\noperate bob {TOKEN}".encode(), "line 3: bob has the token of line 1"),
    ],
)
def test_an_ambiguous_token_file_is_refused(tmp_path: Path, content: bytes, error: str) -> None:
    (tokens := tmp_path / "tokens").write_bytes(content)
    with pytest.raises(SettingsError, match=error) as refused:
        Guard.of(NodeSettings(listen="", api="127.0.0.1:1", data_dir=tmp_path, api_tokens=tokens))
    assert TOKEN not in str(refused.value)


def test_the_case_of_a_choice_does_not_matter(tmp_path: Path) -> None:
    settings = NodeSettings(listen="localhost:1", kafka="localhost:2", data_dir=tmp_path, acks="ALL", log="Json")
    assert (settings.checked().acks, settings.checked().log) == ("all", "json")


def test_the_locale_does_not_matter(tmp_path: Path) -> None:
    (tmp_path / "q.toml").write_bytes('name = "Zürich"'.encode())
    program = "import pathlib, sys; from quorate.cluster.values.settings import read_settings as read\n"
    program += "print(ascii(read(pathlib.Path(sys.argv[1]), {'name'})))"
    ascii_only = os.environ | {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"}
    printed = subprocess.check_output([sys.executable, "-c", program, tmp_path / "q.toml"], env=ascii_only, timeout=60)
    assert printed.decode().strip() == ascii({"name": "Zürich"})


def test_an_empty_configuration_file_is_named(tmp_path: Path) -> None:
    (path := tmp_path / "node.toml").touch()
    assert f"--config {path} contains no settings" in CliRunner().invoke(app, ["node", "--config", str(path)]).stderr
