"""A task file is read in every supported layout and encoding, and a damaged file gives a documented error."""

from __future__ import annotations

import json
from contextlib import suppress
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from quorate.cluster.cli.submitting.json_input import read_records
from quorate.cluster.cli.submitting.task_file import TaskFile
from quorate.cluster.values.errors import Refused, SettingsError
from quorate.executor.values.text.text_files import read_text_file
from tests.property.parsers.damage import spliced, wrong_fields

ENCODINGS = st.sampled_from(["utf-8", "utf-8-sig"])
RECORD = {"handler": "mail", "args": {"to": "é"}, "delay_s": "5m", "unique": "u"}
LINES = f'{json.dumps(RECORD, ensure_ascii=False)}\r\n{{"args": [1]}}\n'


@pytest.fixture(scope="module")
def file(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("tasks") / "tasks.jsonl"


@given(
    texts=st.lists(st.text(max_size=9), max_size=3), separator=st.sampled_from(["\n", "\r\n", None]), encoding=ENCODINGS
)
def test_every_task_of_a_valid_file_is_read(file: Path, texts: list[str], separator: str | None, encoding: str) -> None:
    records = [{"args": [text]} for text in texts]
    lines = [json.dumps(record, ensure_ascii=False) for record in records]
    file.write_bytes((json.dumps(records) if separator is None else separator.join(lines)).encode(encoding))
    assert read_records(read_text_file(file), "file")[1] == list(enumerate(records, start=1))
    assert TaskFile(file, default_handler="mail").count == len(records)


@given(content=spliced(LINES.encode()) | spliced(LINES.encode("utf-16")) | spliced(LINES).map(str.encode))
def test_a_damaged_file_is_read_or_refused(file: Path, content: bytes) -> None:
    file.write_bytes(content)
    with suppress(Refused, SettingsError):
        TaskFile(file, default_handler="mail")


def test_a_task_with_a_wrong_field_is_read_or_refused(file: Path) -> None:
    for wrong in wrong_fields(RECORD):
        file.write_text(json.dumps(wrong, default=repr))
        with suppress(Refused):
            TaskFile(file)
