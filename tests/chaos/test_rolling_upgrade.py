"""A rolling upgrade from each release, and a partial rollback, under load: no submit fails, and each task runs once."""

from __future__ import annotations

import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest

from quorate import Client, QuorateError
from quorate.cluster.local.free_ports import free_addresses
from tests.chaos.versioned_node import VersionedNode, unpack_release

pytestmark = [pytest.mark.integration, pytest.mark.timeout(240)]

WITHIN_S = 60.0
SUBMIT_EVERY_S = 0.02
HANDLERS = ("at_least_once", "exactly_once", "at_most_once")


@pytest.fixture(params=["0.1", "0.2"])
def release(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture
def members(release: str, kafka: str, topic_prefix: str, tmp_path: Path) -> Iterator[list[VersionedNode]]:
    released = unpack_release(release, tmp_path / "released")
    addresses = free_addresses(6)
    options = ["--peers", ",".join(addresses[:3]), "--kafka", kafka, "--prefix", topic_prefix]
    made = [
        VersionedNode(tmp_path / f"n{number}", released, addresses[number], addresses[3 + number], options)
        for number in range(3)
    ]
    yield made
    for member in made:
        member.stop()


def await_ready(client: Client, versions: dict[str, str]) -> None:
    deadline = time.monotonic() + WITHIN_S
    while {node.name for node in client.nodes() if node.ready} != versions.keys():
        assert time.monotonic() < deadline, f"not ready: {versions}"
        time.sleep(0.1)


def test_node_by_node_and_back(release: str, members: list[VersionedNode], tmp_path: Path) -> None:
    effects = tmp_path / "effects"
    effects.mkdir()
    versions = dict.fromkeys(("n0", "n1", "n2"), release)
    for member in members:
        member.start(release)
    keys: list[int] = []
    failures: list[str] = []
    is_over = threading.Event()
    with Client(",".join(member.api for member in members), timeout_s=WITHIN_S) as client:
        await_ready(client, versions)

        def submit() -> None:
            while not is_over.wait(SUBMIT_EVERY_S):
                delay_s = 3.0 if len(keys) % 10 == 0 else 0.0
                try:
                    task = client.options(delay_s=delay_s).submit(HANDLERS[len(keys) % 3], str(effects))
                    keys.append(task.key)
                except Exception as error:
                    failures.append(repr(error))

        load = threading.Thread(target=submit)
        load.start()
        try:
            for member, version in [*((each, "today") for each in members), (members[1], release)]:
                member.stop()
                member.start(version)
                versions[member.name] = version
                await_ready(client, versions)
        finally:
            is_over.set()
            load.join()
        client.wait(keys, WITHIN_S)
    assert failures == []
    runs = {key: (effects / str(key)).read_text().split() for key in keys if (effects / str(key)).exists()}
    assert runs.keys() == set(keys)
    assert {key: lines for key, lines in runs.items() if len(lines) > 1} == {}


ZONED_HANDLER = """
from zoneinfo import ZoneInfo
from quorate import handler

@handler
def in_berlin(moment):
    return moment.astimezone(ZoneInfo("Europe/Berlin"))
"""
OLD_CLIENT = (
    "import sys, quorate; assert quorate.__file__.startswith(sys.argv[1]); client = quorate.Client(sys.argv[2])\n"
    "print(*{client.result(int(key), 30).isoformat() for key in sys.argv[3:]})"
)


def test_a_node_of_0_2_is_given_nothing_that_it_cannot_read(kafka: str, topic_prefix: str, tmp_path: Path) -> None:
    released = unpack_release("0.2", tmp_path / "released")
    handlers = tmp_path / "handlers"
    handlers.mkdir()
    (handlers / "zoned.py").write_text(ZONED_HANDLER)
    addresses = free_addresses(4)
    options = ["--peers", ",".join(addresses[:2]), "--kafka", kafka, "--prefix", topic_prefix, "--handlers", "zoned"]
    old, new = (
        VersionedNode(tmp_path / f"n{n}", released, addresses[n], addresses[2 + n], options, handlers) for n in range(2)
    )
    moment = datetime(2026, 7, 1, 9, tzinfo=ZoneInfo("Europe/London"))
    try:
        old.start("0.2")
        new.start()
        with Client(f"{new.api},{old.api}", timeout_s=WITHIN_S) as client, Client(new.api) as of_new:
            await_ready(client, {"n0": "0.2", "n1": "today"})
            with pytest.raises(QuorateError, match=r"0\.3"):
                of_new.set_limit("rate:in_berlin", 60_000)
            group = client.submit_many("in_berlin", [(moment,)] * 200)
            group.wait(WITHIN_S)
            assert all(node.counters["done"] for node in client.nodes()), "both nodes ran tasks"
        words = [sys.executable, "-c", OLD_CLIENT, str(released), old.api, *map(str, group.keys)]
        assert subprocess.check_output(words, cwd=released, text=True) == "2026-07-01T10:00:00+02:00\n"
    finally:
        old.kill()
        new.kill()
