from pathlib import Path

import pytest

from quorate.cluster.cli.submitting.task_file import TaskFile
from quorate.cluster.values.errors import Refused


@pytest.mark.parametrize("content", ["", '{"format": 1, "dig'])
def test_a_journal_without_a_record_is_not_blamed_on_the_task_file(tmp_path: Path, content: str) -> None:
    path = tmp_path / "tasks.jsonl"
    path.write_text('{"handler": "x"}\n')
    TaskFile(path).journal_path.write_text(content)
    with pytest.raises(Refused, match="has no complete record"):
        TaskFile(path)
