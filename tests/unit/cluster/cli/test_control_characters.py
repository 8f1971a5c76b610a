"""Text from a task cannot control the operator's terminal, through a command or through the log. JSON stays exact."""

from __future__ import annotations

import json
import logging
from collections.abc import Iterator
from pathlib import Path

import pytest
from typer.testing import CliRunner

from quorate import handler
from quorate.cluster.cli import main
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.server.api_server import ApiServer
from quorate.cluster.values.task import OutputView
from quorate.executor.running.worker_process.reporting.task_lines import TaskLines
from quorate.executor.values.task import LogForm
from quorate.executor.values.text.log_lines import log_formatter
from quorate.testing import in_memory

RAW, ESCAPED = "a\x1b[2J\x9b31m\x07b", r"a\x1b[2J\x9b31m\x07b"


@handler(retry=None)
def clears_the_screen() -> None:
    raise ValueError(RAW)


@pytest.fixture
def key() -> Iterator[int]:
    with in_memory(at_once=True) as client, pytest.MonkeyPatch.context() as patch:
        patch.setenv("QUORATE_API", "memory:1")
        yield client.submit("clears_the_screen", kind="\x1b[31m").key


@pytest.mark.parametrize("command", ["result {}", "status {}", "dead list", "dead show {}", "tasks"])
def test_commands_escape_control_characters(key: int, command: str) -> None:
    shown = CliRunner().invoke(main.app, command.format(key).split(), color=True).output
    assert ESCAPED in shown
    assert not set(shown) & set("\x1b\x9b\x07")


def test_captured_output_is_escaped() -> None:
    class Node:
        def output(self, key: int, **_: object) -> OutputView:
            return OutputView(key=key, node="n1", text=RAW)

    [address] = free_addresses(1)
    server = ApiServer(Node(), address)  # type: ignore[arg-type]
    server.start()
    try:
        assert CliRunner().invoke(main.app, ["output", "1", "--api", address], color=True).output == f"{ESCAPED}\n"
    finally:
        server.stop(0.0)


def test_json_output_is_exact(key: int) -> None:
    shown = CliRunner().invoke(main.app, ["status", str(key), "--json"], color=True).stdout
    assert shown.strip().isprintable()
    assert RAW in json.loads(shown)["error"]


def test_no_command_prints_past_the_escaping() -> None:
    files = Path(main.__file__).parent.rglob("*.py")
    assert [file.name for file in files if "typer.echo(" in file.read_text()] == ["terminal.py"]


def test_log_lines_escape_control_characters_also_in_tracebacks() -> None:
    record = logging.makeLogRecord({"msg": RAW, "exc_info": (ValueError, ValueError(RAW), None)})
    assert log_formatter(LogForm.TEXT).format(record).endswith(f"{ESCAPED}\nValueError: {ESCAPED}")
    line = log_formatter(LogForm.JSON).format(record)
    assert line.isprintable()
    assert json.loads(line)["message"] == RAW


def test_a_printed_line_that_looks_like_json_is_escaped_too(capfd: pytest.CaptureFixture[str]) -> None:
    TaskLines(LogForm.TEXT).printed("{\x1b[2J}", None)
    assert capfd.readouterr().err == "{\\u001b[2J}\n"
