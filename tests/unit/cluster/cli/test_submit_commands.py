"""`quorate submit` and the clients' `submit`, over a real gRPC server in front of a node in memory: what reaches the node, what is told."""

from __future__ import annotations

import asyncio
import hashlib
import json
from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import datetime
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest
from typer.testing import CliRunner

from quorate import testing
from quorate.cluster.cli.main import app
from quorate.cluster.client.async_client import AsyncClient
from quorate.cluster.client.client import Client
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.server.api_server import ApiServer
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.task import UNIQUE_FOR_S, NewTask, Submitted, TaskState, TaskStatus
from quorate.cluster.values.views import NodeView
from quorate.executor import Guarantee, decode_arguments
from quorate.executor.internal_api import unpack_keys


class MemoryNode:
    """The part of a node's API that is asked here. "picky" takes no guarantee; `statuses`: what it says of keys."""

    def __init__(self) -> None:
        self.stored: list[NewTask] = []
        self.bound: dict[str, int] = {}
        self.statuses: dict[int, TaskStatus] = {}
        self._next = 1

    def submit(self, tasks: Sequence[NewTask], *, timeout_s: float) -> list[Submitted]:
        return [self._store(task) for task in tasks]

    def view(self) -> NodeView:
        return replace(testing.MemoryClient().nodes()[0], cluster_id="c1")

    def _store(self, task: NewTask) -> Submitted:
        if task.handler == "picky" and task.guarantee:
            return Submitted(key=task.key, error="handler 'picky' is what it is", code="invalid")
        self.stored.append(task)
        first = self.bound.setdefault(task.unique, task.key) if task.unique else task.key
        return Submitted(key=first, was_bound=first != task.key)

    def reserve(self, count: int, *, timeout_s: float) -> range:
        self._next += count
        return range(self._next - count, self._next)

    def describe(self, statuses: Sequence[TaskStatus], *, timeout_s: float) -> list[TaskStatus]:
        return list(statuses)

    def status(self, keys: Sequence[int], *, with_result: bool, timeout_s: float) -> list[TaskStatus]:
        return [self.statuses[key] for key in keys]


@pytest.fixture
def node() -> MemoryNode:
    return MemoryNode()


@pytest.fixture
def address(node: MemoryNode) -> Iterator[str]:
    [chosen] = free_addresses(1)
    server = ApiServer(node, chosen)  # type: ignore[arg-type]
    server.start()
    yield chosen
    server.stop(0.1)


def quorate(address: str, *words: str) -> tuple[int, str, str]:
    ended = CliRunner().invoke(app, [*words, "--api", address])
    return ended.exit_code, ended.stdout, ended.stderr


def test_a_guarantee_reaches_the_node_from_every_client(node: MemoryNode, address: str) -> None:
    async def asynchronously() -> None:
        async with AsyncClient(address) as client:
            await client.submit("pay", 1, guarantee=Guarantee.AT_MOST_ONCE)
            await client.submit_many("pay", [(1,)], guarantee="exactly-once")

    with Client(address) as client:
        client.submit("pay", 1, guarantee="exactly-once")
        client.submit("pay", 1)
        client.submit_many("pay", [(1,)], guarantee=Guarantee.AT_MOST_ONCE)
    asyncio.run(asynchronously())
    assert quorate(address, "submit", "pay", "--guarantee", "exactly-once")[0] == 0
    assert [task.guarantee for task in node.stored] == [
        "exactly-once",
        "",
        "at-most-once",
        "at-most-once",
        "exactly-once",
        "exactly-once",
    ]


def test_a_guarantee_that_is_none_is_refused_before_a_key_is_drawn(node: MemoryNode, address: str) -> None:
    with Client(address) as client, pytest.raises(Refused, match="'twice': use one of"):
        client.submit("pay", guarantee="twice")
    assert node.reserve(1, timeout_s=1).start == 1


def test_a_guarantee_that_the_node_refuses_ends_with_its_sentence(address: str) -> None:
    code, _, said = quorate(address, "submit", "picky", "--guarantee", "at-most-once")
    assert (code, said) == (2, "quorate: handler 'picky' is what it is\n")


def test_lines_of_a_file_carry_their_unique_value_and_guarantee(node: MemoryNode, address: str, tmp_path: Path) -> None:
    # Given
    lines = [
        {"unique": "order:1", "unique_for_s": 60},
        {"unique": "order:2", "guarantee": "at-most-once"},
        {"kind": "big"},
        {"unique": "order:1"},
    ]
    path = tmp_path / "tasks.jsonl"
    path.write_text("".join(json.dumps(one) + "\n" for one in lines))
    node.bound["order:2"] = 1000
    # When
    code, said, _ = quorate(address, "submit", "pay", "--file", str(path), "--json")
    # Then
    assert code == 0
    assert [(task.unique, task.unique_for_s, task.guarantee, task.kind) for task in node.stored] == [
        ("order:1", 60, "", ""),
        ("order:2", UNIQUE_FOR_S, "at-most-once", ""),
        ("", UNIQUE_FOR_S, "", "big"),
        ("order:1", UNIQUE_FOR_S, "", ""),
    ]
    told = json.loads(said)
    assert (told["tasks"], told["submitted"], told["resumed"]) == (4, 2, 0)
    assert told["bound"] == [{"line": 2, "key": 1000}, {"line": 4, "key": node.stored[0].key}]


def test_the_keys_that_lines_were_bound_to_stand_beside_the_file(
    node: MemoryNode, address: str, tmp_path: Path
) -> None:
    path = tmp_path / "tasks.jsonl"
    path.write_text('{"handler": "pay", "unique": "order:1"}\n' * 2)
    _, said, _ = quorate(address, "submit", "--file", str(path))
    assert "1 submitted, 0 submitted earlier" in said
    assert "1 duplicate skipped because the unique value was taken; the first is line 2" in said
    journal = [json.loads(line) for line in (tmp_path / "tasks.jsonl.quorate").read_text().splitlines()]
    assert journal[-1] == {"acknowledged": 0, "bound": [[2, node.stored[0].key]]}
    # and when it is submitted again, nothing is
    _, again, _ = quorate(address, "submit", "--file", str(path))
    assert "0 submitted, 2 submitted earlier" in again


def test_a_time_reaches_the_node_from_every_client(node: MemoryNode, address: str, tmp_path: Path) -> None:
    # Given
    at, at_ms = datetime(2027, 1, 31, 9, tzinfo=ZoneInfo("Europe/Berlin")), 1_801_382_400_000
    path = tmp_path / "tasks.jsonl"
    path.write_text('{"delay_s": 5, "when_due": "requeue"}\n{"at": "2027-01-31T09:00+01:00"}\n')

    async def asynchronously() -> None:
        async with AsyncClient(address) as client:
            await client.submit("pay", delay_s=1.5)
            await client.submit_many("pay", [(1,)], at=at, when_due="requeue")

    # When
    with Client(address) as client:
        client.submit("pay", at=at)
        client.submit_many("pay", [(1,)], delay_s=1.5, when_due="requeue")
    asyncio.run(asynchronously())
    assert quorate(address, "submit", "pay", "--delay", "1.5", "--when-due", "requeue")[0] == 0
    assert quorate(address, "submit", "pay", "--at", "2027-01-31T08:00Z")[0] == 0
    assert quorate(address, "submit", "pay", "--file", str(path))[0] == 0
    # Then
    assert [(task.delay_s, task.at_ms, task.when_due) for task in node.stored] == [
        (0, at_ms, "run"),
        (1.5, 0, "requeue"),
        (1.5, 0, "run"),
        (0, at_ms, "requeue"),
        (1.5, 0, "requeue"),
        (0, at_ms, "run"),
        (5, 0, "requeue"),
        (0, at_ms, "run"),
    ]


def test_a_time_without_a_zone_is_refused_before_anything_is_sent(node: MemoryNode, address: str) -> None:
    with Client(address) as client, pytest.raises(Refused, match="has no time zone"):
        client.submit("pay", at=datetime(2027, 1, 31, 9))  # that is the point
    code, _, said = quorate(address, "submit", "pay", "--at", "2027-01-31T09:00")
    assert (code, node.stored) == (2, [])
    assert "has no time zone" in said


def test_refused_lines_are_counted_and_the_first_is_named(address: str, tmp_path: Path) -> None:
    path = tmp_path / "tasks.jsonl"
    path.write_text('{"handler": "pay"}\n' + '{"handler": "picky", "guarantee": "at-most-once"}\n' * 1200)
    code, _, said = quorate(address, "submit", "--file", str(path))
    assert code == 2
    assert "1200 tasks refused, the first at line 2: handler 'picky' is what it is" in said
    # Also when it is run again: they were not submitted by then
    code, told, said = quorate(address, "submit", "--file", str(path))
    assert (code, told.split(";")[0]) == (2, "0 submitted, 1 submitted earlier")
    assert "1200 tasks refused, the first at line 2: handler 'picky' is what it is" in said


@pytest.mark.parametrize(
    ("status", "said"),
    [
        (
            TaskStatus(key=7, state=TaskState.RUNNING, node="n1", attempt=2, session=5),
            "7 running on n1: attempt 2, claimed by session 5",
        ),
        (TaskStatus(key=7, state=TaskState.RETRYING, attempt=3), "7 retrying: attempt 3 failed"),
        (
            TaskStatus(key=7, state=TaskState.IN_DOUBT, node="n1", attempt=1, session=5, error="bank away"),
            "7 in doubt: bank away (attempt 1, session 5 on n1)",
        ),
        (
            TaskStatus(key=7, state=TaskState.WAITING, node="n1", attempt=1, session=5),
            "7 waiting: attempt 1 of session 5 on n1 has ended; no node has taken the task over yet",
        ),
        (TaskStatus(key=7, state=TaskState.WAITING), "7 waiting"),
        (TaskStatus(key=7, state=TaskState.DONE), "7 done"),
    ],
)
def test_a_status_says_what_the_ledger_knows_of_the_claim(
    status: TaskStatus, said: str, node: MemoryNode, address: str
) -> None:
    node.statuses[7] = status
    assert quorate(address, "status", "7")[1] == said + "\n"
    told = json.loads(quorate(address, "status", "7", "--json")[1])
    assert (told["state"], told["attempt"], told["session"]) == (status.state.value, status.attempt, status.session)


def test_a_duplicate_is_reported_on_stderr_and_stdout_is_still_the_bare_key(address: str) -> None:
    code, key, said = quorate(address, "submit", "pay", "--unique", "order:1")
    assert (code, said) == (0, "")
    code, again, said = quorate(address, "submit", "pay", "--unique", "order:1")
    assert (code, again) == (0, key)
    assert said.startswith(f"duplicate: task {int(key)} already has the unique value 'order:1'")


def test_options_and_task_files_take_durations(node: MemoryNode, address: str, tmp_path: Path) -> None:
    words = ("--delay", "5m", "--expires", "10m", "--unique", "v", "--unique-for", "1h")
    assert quorate(address, "submit", "pay", *words)[0] == 0
    (tmp_path / "t.jsonl").write_text('{"delay_s": "5m", "expires_s": "10m", "unique": "w", "unique_for_s": "1h"}')
    assert quorate(address, "submit", "pay", "--file", str(tmp_path / "t.jsonl"))[0] == 0
    assert [(task.delay_s, task.expires_s, task.unique_for_s) for task in node.stored] == [(300, 600, 3600)] * 2


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("layout", ["{0}\r\n\r\n{0}\r\n", "[\n  {0},\n  {0}\n]\n", "{0}\r{0}"])
def test_a_task_file_is_read_however_it_was_saved(
    node: MemoryNode, address: str, tmp_path: Path, encoding: str, layout: str
) -> None:
    (tmp_path / "tasks").write_bytes(layout.format('{"handler": "pay", "args": ["Zoë"]}').encode(encoding))
    assert quorate(address, "submit", "--file", str(tmp_path / "tasks"))[0] == 0
    assert [decode_arguments(task.arguments) for task in node.stored] == [(["Zoë"], {})] * 2


@pytest.mark.parametrize(
    ("content", "said"),
    [
        (b"handler,args\npay,1\n", "looks like CSV, which is not supported: use JSON Lines"),
        ('{"handler": "pay"}\n'.encode("utf-16"), "as UTF-16 does): save it as UTF-8"),
        (b'"handler";"args"\n', "looks like CSV"),
        (b'{"handler": "pay"}\n{"handler": "Zo\xeb"}\n', "is not UTF-8 text (line 2)"),
        (b'[{"handler": "pay"}, 7]', "item 2: expected an object"),
        pytest.param(
            b'{"handler": "pay", "args": %s}' % (b"[" * 10_000 + b"]" * 10_000), "deeper than 100", id="nesting"
        ),
    ],
)
def test_a_task_file_in_another_format_is_refused_by_name(
    node: MemoryNode, address: str, tmp_path: Path, content: bytes, said: str
) -> None:
    (tmp_path / "tasks").write_bytes(content)
    code, _, why = quorate(address, "submit", "--file", str(tmp_path / "tasks"))
    assert (code, node.stored) == (2, [])
    assert said in why


@pytest.mark.parametrize("depth", [101, 400, 800, 10_000])
def test_deeply_nested_arguments_are_refused(address: str, depth: int) -> None:
    code, _, why = quorate(address, "submit", "pay", "--args", "[" * depth + "]" * depth)
    assert code == 2
    assert "nested deeper than 100" in why


@pytest.mark.parametrize("option", [("--unique-for", "1h"), ("--when-due", "requeue")])
def test_no_task_option_is_ignored_beside_a_file(address: str, option: tuple[str, str]) -> None:
    code, _, why = quorate(address, "submit", "--file", "tasks.jsonl", *option)
    assert code == 2
    assert f"{option[0]} and --file" in why


@pytest.mark.parametrize(
    ("content", "said"),
    [
        ("[\nT,\nT\nT\n]\n", "line 4 is not valid JSON: expecting ',' delimiter at column 1"),
        ("[\nT,\nT,\n]\n", "line 3 is not valid JSON: illegal trailing comma at column 19"),
        ("\n[\nT,\nT\n", "line 2 is not valid JSON: the array is never closed"),
        ('[\nT,\n{"handler": pay}\n]', "line 3 is not valid JSON: expecting value at column 13"),
        ('T\n{"handler": "pay"\nT\n', "line 2 is not valid JSON: the object is never closed"),
        ('T\n{\n "handler": "pay",\n}\n', "line 3 is not valid JSON: illegal trailing comma at column 18"),
        ('T\n{"handler": "pay', "line 2 is not valid JSON: unterminated string at column 13"),
    ],
)
def test_a_syntax_error_names_the_one_line_to_correct(address: str, tmp_path: Path, content: str, said: str) -> None:
    (path := tmp_path / "tasks").write_text(content.replace("T", '{"handler": "pay"}'))
    assert quorate(address, "submit", "--file", str(path)) == (2, "", f"quorate: {path} {said}\n")


@pytest.mark.parametrize(
    ("options", "said"),
    [
        ({"priority": "High"}, "priority 'High': use one of high, normal, low"),
        ({"delay_s": 5, "when_due": "later"}, "when_due 'later': use one of run, requeue"),
        ({"delay_s": 5, "at": "2027-01-31T08:00Z"}, "a delay and a time were both given: use one"),
        ({"delay_s": 5, "order_key": "a"}, "order_key cannot be combined with a delay"),
        ({"unique": "u" * 1001}, "the unique value has 1001 characters"),
        ({"args": {"a": 1}, "kwargs": {"b": 2}}, "with kwargs, args must be a list and kwargs an object"),
        ({"unique": True}, "unique must be a string"),
    ],
)
def test_an_invalid_option_refuses_the_file_before_any_key_is_reserved(
    node: MemoryNode, address: str, tmp_path: Path, options: dict[str, object], said: str
) -> None:
    (path := tmp_path / "tasks").write_text("{}\n" + json.dumps(options))
    code, _, why = quorate(address, "submit", "pay", "--file", str(path))
    assert (code, node.reserve(1, timeout_s=1).start, [*tmp_path.iterdir()]) == (2, 1, [path])
    assert why.startswith(f"quorate: {path} line 2: {said}")


def test_a_submit_that_an_earlier_version_started_resumes_despite_an_invalid_option(
    node: MemoryNode, address: str, tmp_path: Path
) -> None:
    (path := tmp_path / "tasks").write_text('{"handler": "pay"}\n{"handler": "pay", "priority": "High"}\n')
    head = {"format": 1, "digest": hashlib.sha256(path.read_bytes()).hexdigest(), "tasks": 2}
    (tmp_path / "tasks.quorate").write_text(json.dumps(head) + '\n{"drawn": 0, "keys": [7, 8]}\n')
    code, _, why = quorate(address, "submit", "--file", str(path))
    assert (code, node.stored, 'append the line {"cluster": "c1"}' in why) == (2, [], True)
    with (tmp_path / "tasks.quorate").open("a") as journal:
        journal.write('{"cluster": "c1"}\n')
    quorate(address, "submit", "--file", str(path))
    assert node.stored[0].key == 7


def test_dependencies_reach_the_node_from_flags_and_task_files(node: MemoryNode, address: str, tmp_path: Path) -> None:
    (path := tmp_path / "tasks").write_text(json.dumps([{"after": ["9", 7, 8], "run_if": "failed"}, {"after": "9"}]))
    assert quorate(address, "submit", "pay", "--after", "9, 7", "--after", "8", "--run-if", "failed")[0] == 0
    assert quorate(address, "submit", "pay", "--file", str(path))[0] == 0
    assert [(unpack_keys(task.after), task.run_if, task.priority) for task in node.stored] == [
        *[((9, 7, 8), "failed", "normal")] * 2,
        ((9,), "succeeded", "normal"),
    ]
    for wrong in ("", "7,x", "-1"):
        code, _, error = quorate(address, "submit", "pay", "--after", wrong)
        assert code != 0
        assert "expected a task's handle or key" in " ".join(error.split())
    assert len(node.stored) == 3


def test_a_task_file_may_have_nulls_integer_identifiers_and_kwargs(
    node: MemoryNode, address: str, tmp_path: Path
) -> None:
    lines = [
        {"handler": None, "args": None, "kwargs": None, "priority": None, "delay_s": None, "at": None},
        {"unique": 1042, "alias": 4711, "tenant": 7, "order_key": 0, "args": [None], "kwargs": {"to": "ann"}},
    ]
    (path := tmp_path / "tasks").write_text(json.dumps(lines))
    assert quorate(address, "submit", "pay", "--file", str(path))[0] == 0
    assert [
        (task.handler, task.priority, task.unique, task.tenant, task.order_key, decode_arguments(task.arguments))
        for task in node.stored
    ] == [("pay", "normal", "", "", "", ([], {})), ("pay", "normal", "1042", "7", "0", ([None], {"to": "ann"}))]
    assert node.stored[1].alias == "4711"


def test_a_file_whose_tasks_were_all_refused_can_be_corrected_and_submitted_again(address: str, tmp_path: Path) -> None:
    (path := tmp_path / "tasks").write_text('{"guarantee": "at-most-once"}\n' * 3)
    code, said, why = quorate(address, "submit", "picky", "--file", str(path))
    assert (code, said, [*tmp_path.iterdir()]) == (2, "0 submitted, 0 submitted earlier\n", [path])
    assert why.endswith("; nothing was submitted, so correct the file, then submit it again\n")
    path.write_text("{}\n" * 3)
    assert quorate(address, "submit", "picky", "--file", str(path))[1].startswith("3 submitted")


def test_tasks_are_read_from_standard_input(
    node: MemoryNode, address: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    ended = CliRunner().invoke(app, ["submit", "pay", "--file", "-", "--api", address], input="{}\n{}\n")
    assert (ended.exit_code, ended.stdout) == (0, "2 submitted, 0 submitted earlier\n")
    assert (len(node.stored), [*tmp_path.iterdir()]) == (2, [])


def test_an_empty_task_file_gives_a_warning_and_leaves_no_journal(address: str, tmp_path: Path) -> None:
    (path := tmp_path / "tasks").write_text("\n")
    code, _, said = quorate(address, "submit", "--file", str(path))
    assert (code, said.splitlines()[-1], [*tmp_path.iterdir()]) == (0, "warning: the file contains no tasks", [path])


def test_a_journal_that_cannot_be_written_is_reported(address: str, tmp_path: Path) -> None:
    (path := tmp_path / "tasks").write_text("{}\n")
    (tmp_path / "tasks.quorate").symlink_to(tmp_path / "missing" / "journal")
    code, _, why = quorate(address, "submit", "pay", "--file", str(path))
    assert code == 2
    assert "tasks.quorate cannot be written (No such file or directory)" in why
