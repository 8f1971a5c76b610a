from pathlib import Path

import pytest

from quorate import handler, testing
from quorate.cluster.cli.submitting.task_file import TaskFile, submitted_keys
from quorate.cluster.client.submitting.json_tasks import parse_arguments
from quorate.cluster.values.errors import Refused
from quorate.cluster.web.api.requests import submitted_task


@pytest.mark.parametrize("content", ["", '{"format": 1, "dig'])
def test_a_journal_without_a_record_is_not_blamed_on_the_task_file(tmp_path: Path, content: str) -> None:
    path = tmp_path / "tasks.jsonl"
    path.write_text('{"handler": "x"}\n')
    TaskFile(path).journal_path.write_text(content)
    with pytest.raises(Refused, match="has no complete record"):
        TaskFile(path)


def submit(path, client):
    with TaskFile(path) as tasks:
        list(tasks.submit_rest(client))
    return tasks.totals.submitted, tasks.totals.submitted_earlier


@handler(name="journal_note")
def note() -> None: ...


def test_a_journal_is_refused_by_another_cluster(tmp_path: Path) -> None:
    (path := tmp_path / "tasks.jsonl").write_text('{"handler": "journal_note"}\n')
    staging, production = testing.MemoryClient(), testing.MemoryClient()
    assert submit(path, staging) == (1, 0)
    for use in (submit, submitted_keys):
        with pytest.raises(Refused, match="belongs to cluster"):
            use(path, production)
    assert submit(path, staging) == (0, 1)


@pytest.mark.parametrize(
    ("text", "why"),
    [('{"handler": "x", "args": [1], "args": [2]}', "'args' is given more"), ('{"args": [-1e400]}', "-1e400 is too")],
)
def test_json_that_would_be_misread_is_refused(tmp_path: Path, text: str, why: str) -> None:
    (path := tmp_path / "tasks.jsonl").write_text(f"\n{text}\n")
    with pytest.raises(Refused, match=f"line 2: .*{why}"):
        TaskFile(path, default_handler="x")
    for parse in (parse_arguments, lambda body: submitted_task(body.encode())):
        with pytest.raises(Refused, match=why):
            parse(text)
