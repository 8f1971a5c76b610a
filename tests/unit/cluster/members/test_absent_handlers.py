"""A node remembers the handlers of its remote workers across restarts, for a limited time."""

from __future__ import annotations

import json
import time
from pathlib import Path

import pytest

from quorate.cluster.node.handlers.absent_handlers import DAY_S, FILE_NAME, REMEMBERED_DAYS, AbsentHandlers
from quorate.executor import Handler, Source
from quorate.executor.handlers.source import Kind

REMOTE = Handler(name="resize", source=Source(name="workers", kind=Kind.REMOTE))


def test_only_remote_handlers_are_remembered(tmp_path: Path) -> None:
    assert not AbsentHandlers(tmp_path, {"resize": REMOTE, "mail": Handler(name="mail")}).day_by_handler
    for _restart in range(2):
        assert set(AbsentHandlers(tmp_path, {}).day_by_handler) == {"resize"}


def test_a_handler_that_is_loaded_and_then_disabled_is_forgotten(tmp_path: Path) -> None:
    loaded = {"resize": REMOTE}
    absent = AbsentHandlers(tmp_path, loaded)
    loaded.clear()
    absent.update()
    assert not absent.day_by_handler
    assert not AbsentHandlers(tmp_path, {}).day_by_handler


def test_a_handler_is_forgotten_after_a_month_without_workers(tmp_path: Path) -> None:
    today = int(time.time()) // DAY_S
    (tmp_path / FILE_NAME).write_text(json.dumps({"old": today - REMEMBERED_DAYS - 1, "recent": today - 2}))
    assert set(AbsentHandlers(tmp_path, {}).day_by_handler) == {"recent"}


@pytest.mark.parametrize("content", [b"", b"[]", b'{"a": null}', b'{"a": Infinity}', b"\xff"])
def test_a_damaged_file_is_reported_and_ignored(
    tmp_path: Path, content: bytes, caplog: pytest.LogCaptureFixture
) -> None:
    (tmp_path / FILE_NAME).write_bytes(content)
    assert not AbsentHandlers(tmp_path, {}).day_by_handler
    assert "remote_handlers_not_read" in caplog.text
