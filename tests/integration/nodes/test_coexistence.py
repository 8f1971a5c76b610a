"""In a cluster whose nodes have different handlers, a task runs on a node that has its handler, or waits for one."""

from __future__ import annotations

import contextlib
import json
import os
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.cluster.client.client import Client
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.values.errors import Refused
from tests.waiting import until, until_finished

pytestmark = [pytest.mark.timeout(180), pytest.mark.slow]

TEXT = """
from quorate.executor import handler
def note(path, what):
    with open(path, "a") as file: file.write(what + "\\n")
@handler(guarantee="{guarantee}", retry=None)
def {name}(path, number, context): note(path, "{name} %d %d" % (number, context.attempt))
"""
VERSIONS = {  # two versions of one handler, as during a deployment
    "rare": """
@handler
def greets(path, number): note(path, "greets %d" % number)
""",
    "common": """
@handler
def greets(path, number, *, word): note(path, "greets %d %s" % (number, word))
""",
}
NODES = 2
WITHIN_S = 40.0


class Mixed:
    """Two nodes: one has `rare` and the plugin `once`, and the other has `common`. Each has its own `greets`."""

    def __init__(self, folder: Path, kafka: str, prefix: str, ended: contextlib.ExitStack) -> None:
        self.effects = folder / "effects"
        self.effects.touch()
        self.plugins = folder / "plugins"
        self.plugins.mkdir()
        for name in ("rare", "common"):
            text = TEXT.format(name=name, guarantee="at-least-once")
            (folder / f"{name}_handlers.py").write_text(text + VERSIONS[name])
        (self.plugins / "once.py").write_text(TEXT.format(name="once", guarantee="at-most-once"))
        addresses = free_addresses(2 * NODES)
        peers, self.apis = addresses[:NODES], addresses[NODES:]
        nodes = []
        for number, (peer, api) in enumerate(zip(peers, self.apis, strict=True)):
            words = ["--listen", peer, "--api", api, "--peers", ",".join(peers), "--kafka", kafka, "--prefix", prefix]
            words += ["--data-dir", str(folder / f"node{number}"), "--name", f"n{number}", "--workers", "1", "--json"]
            words += ["--handlers", "common_handlers" if number else "rare_handlers"]
            words += [] if number else ["--plugins", str(self.plugins)]
            log = ended.enter_context((folder / f"node{number}.log").open("w"))
            node = subprocess.Popen(
                [sys.executable, "-m", "quorate.cluster.cli.main", "node", *words],
                env={**os.environ, "PYTHONPATH": os.pathsep.join([str(folder), str(Path(__file__).parents[3])])},
                stdout=subprocess.PIPE,
                stderr=log,
                text=True,
            )
            assert node.stdout is not None
            ended.enter_context(node.stdout)
            ended.callback(node.wait, 40.0)
            ended.callback(node.terminate)
            nodes.append((node.pid, node.stdout))
        for pid, said in nodes:
            assert json.loads(said.readline())["pid"] == pid
        # Until both are ready, a partition can still move, which releases claims and so uses up attempt numbers.
        with Client(",".join(self.apis)) as client:
            until(lambda: sum(node.ready for node in client.nodes()) == NODES, "the nodes are ready", WITHIN_S)

    def told(self) -> Counter[str]:
        return Counter(self.effects.read_text().splitlines())


@pytest.fixture
def mixed(tmp_path: Path, kafka: str, topic_prefix: str) -> Iterator[Mixed]:
    with contextlib.ExitStack() as ended:
        yield Mixed(tmp_path, kafka, topic_prefix, ended)


def test_a_task_finds_the_node_that_has_its_handler_and_waits_when_there_is_none(mixed: Mixed) -> None:
    with Client(mixed.apis[1]) as client, Client(",".join(mixed.apis)) as operator:
        probes: list[int] = []

        def accepts(name: str) -> bool:
            with contextlib.suppress(Refused):
                probes.append(client.submit(name, str(mixed.effects), 0).key)
                return True
            return False

        def state_of(source: str) -> str:
            return {one.name: one.state for view in operator.handlers() for one in view.sources}[source]

        # Given nodes that have exchanged their handler lists
        for name in ("rare", "once", "common"):
            until(lambda name=name: accepts(name), f"{name} is known everywhere", WITHIN_S)  # type: ignore[misc]
        with pytest.raises(Refused, match=r"no node has a handler 'none'; there are: common, greets, once, rare"):
            client.submit("none")

        # When tasks for all handlers are submitted through a node that has only one of them
        keys = [
            client.submit(name, str(mixed.effects), number).key
            for number in range(1, 31)
            for name in ("rare", "once", "common")
        ]
        # Then each runs once, at its first attempt
        until_finished(client, [*probes, *keys], WITHIN_S)
        expected = {f"{name} {number} 1": 1 for number in range(31) for name in ("rare", "once", "common")}
        assert mixed.told() == expected

        # When a source is disabled while its tasks come, and enabled again
        key = client.submit("once", str(mixed.effects), 31).key
        operator.pause("source:plugins/once")
        late = []
        with contextlib.suppress(Refused):  # until this node learns that the source is disabled
            for number in range(32, 500):
                late.append(client.submit("once", str(mixed.effects), number).key)
        until(lambda: state_of("plugins/once") == "disabled", "it is told to be disabled", WITHIN_S)
        operator.resume("source:plugins/once")
        # Then nothing is lost or doubled
        until_finished(client, [key, *late], WITHIN_S)
        expected |= {f"once {number} 1": 1 for number in range(31, 32 + len(late))}
        assert {what.rpartition(" ")[0] for what in mixed.told()} == {what.rpartition(" ")[0] for what in expected}
        assert set(mixed.told().values()) == {1}

        # And a reload is reported by the node that has the source
        (view,) = operator.reload_handlers("plugins/once")
        assert view.node == "n0"


def test_during_a_deploy_a_task_runs_on_the_node_whose_handler_signature_fits(mixed: Mixed) -> None:
    with Client(mixed.apis[0]) as client:

        def accepts(**words: str) -> bool:
            with contextlib.suppress(Refused):
                return bool(client.options().submit("greets", str(mixed.effects), 0, **words).key)
            return False

        # Given
        until(lambda: accepts(word="hello"), "the other version is known here", WITHIN_S)
        with pytest.raises(Refused, match=r"greets\(path, number.*\) cannot be called with these arguments"):
            client.submit("greets", str(mixed.effects), 0, wrod="hello")
        # When
        keys = [client.submit("greets", str(mixed.effects), number).key for number in range(1, 21)]
        keys += [client.submit("greets", str(mixed.effects), number, word="hello").key for number in range(1, 21)]
        # Then
        until_finished(client, keys, WITHIN_S)
        expected = {f"greets {number}{word}": 1 for number in range(1, 21) for word in ("", " hello")}
        assert {what: count for what, count in mixed.told().items() if what.split()[1] != "0"} == expected
