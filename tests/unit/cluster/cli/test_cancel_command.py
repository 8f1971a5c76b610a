"""`quorate cancel` and the clients' `cancel`, over a real gRPC server in front of a node in memory: what is asked, what is told."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path

import pytest
from typer.testing import CliRunner

from quorate import testing
from quorate.cluster.cli.main import app
from quorate.cluster.client.async_client import AsyncClient
from quorate.cluster.client.client import Client
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.server.api_server import ApiServer
from quorate.cluster.values.task import Cancellation, CancelState
from quorate.cluster.values.views import NodeView


class MemoryNode:
    """`answers`: what it says of a key, one after the other; the last one for ever. Of others: cancelled."""

    def __init__(self) -> None:
        self.asked: list[tuple[list[int], bool]] = []
        self.answers: dict[int, list[Cancellation]] = {}

    def cancel(self, keys: Sequence[int], *, is_forced: bool, timeout_s: float) -> list[Cancellation]:
        self.asked.append((list(keys), is_forced))
        return [self._answer(key) for key in keys]

    def view(self) -> NodeView:
        return replace(testing.MemoryClient().nodes()[0], cluster_id="c1")

    def _answer(self, key: int) -> Cancellation:
        said = self.answers.get(key)
        if said is None:
            return Cancellation(key=key, state=CancelState.CANCELLED)
        return said.pop(0) if len(said) > 1 else said[0]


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
    ended = CliRunner().invoke(app, ["cancel", *words, "--api", address])
    return ended.exit_code, ended.stdout, ended.stderr


def test_every_word_of_an_answer_survives_the_wire(node: MemoryNode, address: str) -> None:
    said = [
        Cancellation(key=1, state=CancelState.CANCELLED, node="n1", attempt=2),
        Cancellation(key=2, state=CancelState.TOO_LATE, why="it is done"),
    ]
    node.answers = {one.key: [one] for one in said}

    async def asynchronously() -> list[Cancellation]:
        async with AsyncClient(address) as client:
            return await client.group([1, 2]).cancel(kill=True)

    with Client(address) as client:
        assert client.cancel([2, 1, 2]) == [said[1], said[0], said[1]]
    assert asyncio.run(asynchronously()) == said
    assert node.asked == [([2, 1], False), ([1, 2], True)]


def test_what_a_node_is_not_sure_of_is_asked_again_and_nothing_else(node: MemoryNode, address: str) -> None:
    unsure = Cancellation(key=1, state=CancelState.UNSURE, why="no word from n2")
    node.answers = {1: [unsure, unsure, Cancellation(key=1, state=CancelState.CANCELLED)]}
    with Client(address) as client:
        assert all(client.cancel([1, 2]))
    assert [keys for keys, _ in node.asked] == [[1, 2], [1], [1]]


def test_when_the_time_is_over_the_last_word_is_told(node: MemoryNode, address: str) -> None:
    node.answers = {1: [Cancellation(key=1, state=CancelState.UNSURE, why="no word from n2")]}
    code, said, _ = quorate(address, "1", "2", "--timeout", "0.3")
    assert (code, said) == (3, "1 unsure: no word from n2\n2 cancelled\n")


@pytest.mark.parametrize(
    ("answer", "said", "code"),
    [
        (Cancellation(key=7, state=CancelState.CANCELLED), "7 cancelled", 0),
        (
            Cancellation(key=7, state=CancelState.CANCELLED, node="n1"),
            "7 cancelled: it was interrupted on n1 and may have had part of its effect",
            0,
        ),
        (
            Cancellation(key=7, state=CancelState.CANCELLED, attempt=2),
            "7 cancelled: it had been attempted up to 2 times",
            0,
        ),
        (
            Cancellation(key=7, state=CancelState.RUNNING, node="n1"),
            "7 running on n1: asked to stop; wait for it with `quorate wait 7`, or force it with --kill",
            1,
        ),
        (Cancellation(key=7, state=CancelState.TOO_LATE, why="it is done"), "7 too late: it is done", 1),
    ],
)
def test_a_cancellation_is_one_sentence(
    answer: Cancellation, said: str, code: int, node: MemoryNode, address: str
) -> None:
    node.answers = {7: [answer]}
    assert quorate(address, "7")[:2] == (code, said + "\n")
    told = json.loads(quorate(address, "7", "--json")[1])
    assert (told[0]["key"], told[0]["state"]) == (7, answer.state.value)


def test_all_tasks_of_a_file_are_cancelled_and_counted(node: MemoryNode, address: str, tmp_path: Path) -> None:
    records = [
        {"format": 1},
        {"cluster": "c1"},
        {"drawn": 500, "keys": [*range(600, 700)]},
        {"drawn": 0, "keys": [*range(1, 501)]},
    ]
    file = tmp_path / "tasks.jsonl"
    file.with_name("tasks.jsonl.quorate").write_text("".join(json.dumps(one) + "\n" for one in records) + "{torn")
    node.answers = {3: [Cancellation(key=3, state=CancelState.TOO_LATE, why="it is done")]}
    code, said, _ = quorate(address, "--file", str(file), "--kill")
    assert (code, said) == (1, "3 too late: it is done\n599 cancelled, 1 too late\n")
    assert node.asked == [([*range(1, 501), *range(600, 700)], True)]


@pytest.mark.parametrize("words", [(), ("7", "--file", "tasks.jsonl")])
def test_either_keys_or_a_file_is_named(words: tuple[str, ...], address: str) -> None:
    code, _, why = quorate(address, *words)
    assert (code, why) == (2, "quorate: nothing to cancel: give either task keys or --file tasks.jsonl\n")


def test_a_file_of_which_nothing_was_submitted_is_said_so(address: str, tmp_path: Path) -> None:
    code, _, why = quorate(address, "--file", str(tmp_path / "tasks.jsonl"))
    assert code == 2
    assert "does not exist, so there is no record of tasks" in why
