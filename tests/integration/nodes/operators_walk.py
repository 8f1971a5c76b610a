"""An end-to-end operations scenario: a rolling restart of three secured nodes while another host submits tasks.

`test_operators_walk.py` runs this file in a network namespace, because these nodes listen on all interfaces.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import psutil
import pytest

from quorate import Client
from quorate.cluster.local.free_ports import free_ports
from quorate.consensus import make_authority, make_node_certificate
from tests.waiting import until, until_finished

pytestmark = pytest.mark.timeout(250)

LONG_S = 30.0
WITHIN_S = 90.0
TOKEN = "shop-0123456789abcdef"
APPLICATION = """
import json, sys, time
from pathlib import Path
from quorate import Client
effects, stop = sys.argv[1], Path(sys.argv[2])
keys, failures = [], []
with Client(timeout_s=20) as client:
    while not stop.exists():
        try:
            keys.append(client.submit("brief", effects).key)
        except Exception as error:
            failures.append(repr(error))
        time.sleep(0.05)
print(json.dumps([keys, failures]))
"""


@pytest.fixture
def other_host() -> tuple[str, str]:
    """Return the application's network namespace, and this host's address as seen from there."""
    return os.environ["WALK_APPLICATION"], os.environ["WALK_HOST"]


@dataclass
class Served:
    words: list[str]
    api: str
    probes: str
    log: Path
    process: subprocess.Popen[bytes] = field(init=False)

    def start(self) -> None:
        with self.log.open("ab") as log:
            command = [sys.executable, "-m", "quorate.cluster.cli.main", "node", *self.words]
            self.process = subprocess.Popen(command, stdout=log, stderr=log)

    def readiness(self) -> str:
        """Return the body of /readyz ("ok" or a reason), or "" if the node does not respond."""
        try:
            with urllib.request.urlopen(f"http://{self.probes}/readyz", timeout=5) as answer:
                return str(answer.read().decode().strip())
        except urllib.error.HTTPError as error:
            return error.read().decode().strip()
        except OSError:
            return ""


@pytest.fixture
def nodes(kafka: str, topic_prefix: str, tmp_path: Path, other_host: tuple[str, str]) -> Iterator[list[Served]]:
    _, host = other_host
    ports = free_ports(9)
    members = [f"{host}:{port}" for port in ports[:3]]
    make_authority(tmp_path)
    (tmp_path / "tokens").write_text(f"submit shop {TOKEN}\n")
    started = []
    for number, listen in enumerate(members):
        make_node_certificate(tmp_path, listen)
        api, probes = f"{host}:{ports[3 + number]}", f"127.0.0.1:{ports[6 + number]}"
        words = [
            "--listen",
            listen,
            "--peers",
            ",".join(members),
            "--bind",
            "0.0.0.0",
            "--api",
            api,
            "--probes",
            probes,
        ]
        words += ["--tls-dir", str(tmp_path), "--api-tokens", str(tmp_path / "tokens"), "--grace-s", "60"]
        words += ["--data-dir", str(tmp_path / f"n{number}"), "--kafka", kafka, "--prefix", topic_prefix]
        words += ["--handlers", "tests.integration.nodes.stopped_handlers", "--workers", "1"]
        started.append(Served(words, api, probes, tmp_path / f"n{number}.log"))
    for node in started:
        node.start()
    yield started
    for node in started:
        node.process.kill()
        node.process.wait()


def test_a_rolling_restart_loses_no_submit_and_repeats_no_task(
    nodes: list[Served], other_host: tuple[str, str], tmp_path: Path
) -> None:
    # Given an application on another host, and a long task
    for node in nodes:
        until(lambda node=node: node.readiness() == "ok", "it is ready", WITHIN_S)
    effects, stop, began, ended = (tmp_path / name for name in ("effects", "stop", "began", "ended"))
    effects.mkdir()
    apis, ca = ",".join(node.api for node in nodes), tmp_path / "ca.crt"
    shown = {**os.environ, "QUORATE_API": apis, "QUORATE_TOKEN": TOKEN, "QUORATE_CA": str(ca)}
    command = ["ip", "netns", "exec", other_host[0], sys.executable, "-c", APPLICATION, str(effects), str(stop)]
    application = subprocess.Popen(command, env=shown, stdout=subprocess.PIPE, text=True)
    with Client(apis, token=TOKEN, ca=ca, timeout_s=20) as client:
        key = client.submit("long", str(began), str(ended), LONG_S).key
        until(lambda: began.exists() and began.read_text(), "the long task has written its process ID")
        runner = int(began.read_text())
        nodes.sort(key=lambda node: runner not in {one.pid for one in psutil.Process(node.process.pid).children(True)})
        # When each node is restarted, the one with the long task first
        for node in nodes:
            node.process.send_signal(signal.SIGTERM)
            until(lambda node=node: node.readiness() in ("it is stopping", ""), "it says that it stops", LONG_S / 3)
            assert node.process.wait(LONG_S + 30) == 0
            node.start()
            until(lambda node=node: node.readiness() == "ok", "it is back", WITHIN_S)
        stop.touch()
        keys, failures = json.loads(application.communicate(timeout=60)[0])
        # Then
        assert failures == []
        assert len(keys) > 100
        until_finished(client, [key, *keys], WITHIN_S)
    assert ended.read_text() == "1"
    assert {int(file.name): len(file.read_text().splitlines()) for file in effects.iterdir()} == dict.fromkeys(keys, 1)
