"""Tests starting `quorate node`: short error messages and exit codes, waiting for Kafka, and finding modules."""

import select
import socket
import socketserver
import subprocess
import sys
import threading
import urllib.request
from pathlib import Path

import pytest

from quorate import Client
from quorate.cluster.local.free_ports import free_addresses
from tests import commands
from tests.commands import QUORATE
from tests.serving import serving

pytestmark = pytest.mark.slow

# As installed: `python -m` would put the working directory on the path by itself.

# Simulates the Kafka client, which sometimes replaces a signal handler's exception with its own error.
DEAF = """
import os, signal
from confluent_kafka import admin

class Deaf(admin.AdminClient):
    def __init__(self, *args):
        try:
            os.kill(os.getpid(), signal.SIGTERM)
        except BaseException:
            raise TypeError("expected configuration property name") from None

admin.AdminClient = Deaf
from quorate.cluster.cli.entry import main
main()
"""


def words(folder: Path, **changes: str) -> list[str]:
    options = {
        "listen": free_addresses(1)[0],
        "api": free_addresses(1)[0],
        "kafka": "127.0.0.1:1",
        "handlers": "quorate.cluster.local.demo_handlers",
        "data-dir": str(folder / "data"),
    } | changes
    return [word for name, value in options.items() for word in (f"--{name}", value)]


def node(folder: Path, **changes: str) -> subprocess.CompletedProcess[str]:
    return commands.run("node", *words(folder, **changes), cwd=folder)


def test_a_node_waits_for_the_broker_until_it_is_stopped(tmp_path: Path) -> None:
    with subprocess.Popen(
        [QUORATE, "node", *words(tmp_path)], cwd=tmp_path, stderr=subprocess.PIPE, text=True
    ) as started:
        assert started.stderr is not None
        assert any("no Kafka broker answers at 127.0.0.1:1" in line for line in started.stderr)
        started.terminate()
        assert started.wait(10) == 0
        assert "Traceback" not in started.stderr.read()


class OneAnswerFirst(socketserver.ThreadingTCPServer):
    """A proxy in front of a broker. It accepts the first connection, and then none until `healed` is set."""

    def __init__(self, broker: str) -> None:
        host, port = broker.rsplit(":", 1)
        self.broker = (host, int(port))
        self.healed = threading.Event()
        self.is_first = True
        super().__init__(("127.0.0.1", 0), PassedOn)
        self.address = "{}:{}".format(*self.server_address)

    def verify_request(self, request: object, client_address: object) -> bool:
        passes, self.is_first = self.is_first or self.healed.is_set(), False
        return passes


class PassedOn(socketserver.BaseRequestHandler):
    def handle(self) -> None:
        with socket.create_connection(self.server.broker) as called:
            others = {self.request: called, called: self.request}
            while True:
                ready, _, _ = select.select(others, [], [])
                for one in ready:
                    if not (data := one.recv(65_536)):
                        return
                    others[one].sendall(data)


def test_a_broker_that_answers_and_goes_away_again_is_waited_for(tmp_path: Path, kafka: str, topic_prefix: str) -> None:
    with OneAnswerFirst(kafka) as broker, serving(broker):
        command = [QUORATE, "node", *words(tmp_path, kafka=broker.address, prefix=topic_prefix)]
        with subprocess.Popen(
            command, cwd=tmp_path, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
        ) as started:
            try:
                said = next((line for line in started.stderr if "went_away_again" in line), "it ended")
                broker.healed.set()
                assert "no Kafka broker answers" in said
                assert " serves " in started.stdout.readline()
                started.terminate()
                assert started.wait(30) == 0
            finally:
                started.kill()


def test_a_signal_stops_startup_even_if_a_library_masks_its_exception(tmp_path: Path) -> None:
    ended = subprocess.run(
        [sys.executable, "-c", DEAF, "node", *words(tmp_path)], capture_output=True, text=True, timeout=60, check=False
    )
    assert (ended.returncode, "did not start" in ended.stderr) == (0, False), ended.stderr


def test_up_fails_if_its_broker_is_unreachable(tmp_path: Path) -> None:
    command = [QUORATE, "up", "--dir", str(tmp_path / "here"), "--kafka", "127.0.0.1:1"]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert ended.returncode != 0
    assert ended.stderr.startswith("quorate: no Kafka broker answers at 127.0.0.1:1")


def test_a_module_that_cannot_be_imported_is_named(tmp_path: Path, kafka: str) -> None:
    ended = node(tmp_path, kafka=kafka, handlers="no_such_module")
    assert ended.returncode != 0
    assert "no_such_module" in ended.stderr.splitlines()[-1]


def test_a_default_guarantee_that_a_handler_cannot_keep_is_refused(tmp_path: Path, kafka: str) -> None:
    (tmp_path / "careless.py").write_text("from quorate.executor import handler\n@handler\ndef pay(): pass\n")
    ended = node(tmp_path, kafka=kafka, handlers="careless", guarantee="exactly-once")
    assert ended.returncode == 2, ended.stderr
    assert "the cluster's guarantee is 'exactly-once'" in ended.stderr.splitlines()[-1]
    assert "handler 'pay'" in ended.stderr.splitlines()[-1]


def test_a_peer_port_in_use_is_named(tmp_path: Path, kafka: str) -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        ended = node(tmp_path, kafka=kafka, listen=address)
    assert ended.returncode != 0
    assert address in ended.stderr.splitlines()[-1]
    assert "Traceback" not in ended.stderr


def test_a_wrong_setting_is_refused_by_name(tmp_path: Path) -> None:
    ended = node(tmp_path, listen="nowhere")
    assert ended.returncode == 2
    assert "--listen" in ended.stderr


def test_certificates_that_are_missing_are_named(tmp_path: Path) -> None:
    ended = node(tmp_path, **{"tls-dir": str(tmp_path / "none")})
    assert ended.returncode == 2, ended.stderr
    assert "ca.crt" in ended.stderr.splitlines()[-1]
    assert "quorate certs" in ended.stderr.splitlines()[-1]


def test_a_non_loopback_address_requires_certificates(tmp_path: Path) -> None:
    ended = node(tmp_path, listen="192.0.2.1:7000")
    assert ended.returncode == 2, ended.stderr
    assert "quorate certs" in ended.stderr.splitlines()[-1]


def test_a_worker_imports_modules_from_its_working_directory(tmp_path: Path) -> None:
    (tmp_path / "billing.py").write_text("from quorate.executor import handler\n@handler\ndef bill(): pass\n")
    words = ["worker", "--node", "127.0.0.1:1", "--handlers", "billing"]
    with subprocess.Popen([QUORATE, *words], cwd=tmp_path, stdout=subprocess.PIPE, text=True) as worker:
        assert worker.stdout is not None
        said = worker.stdout.readline()
        worker.terminate()
    assert said == "worker for 127.0.0.1:1 has started\n"


def test_a_node_serves_on_ipv6_addresses(tmp_path: Path, kafka: str, topic_prefix: str) -> None:
    own, api, web = (f"[::1]:{address.rpartition(':')[2]}" for address in free_addresses(3))
    (tmp_path / "sums.py").write_text("from quorate import handler\n@handler\ndef add(a, b): return a + b\n")
    changes = {"kafka": kafka, "listen": own, "api": api, "probes": web, "prefix": topic_prefix, "handlers": "sums"}
    command = [QUORATE, "node", *words(tmp_path, **changes)]
    with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE, text=True) as started:
        try:
            assert started.stdout is not None
            assert f" serves {api}, " in started.stdout.readline()
            with Client(api, timeout_s=30) as client:
                assert client.submit("add", 2, 3).result(timeout_s=30) == 5
                assert [node.peer for node in client.nodes()] == [own]
            with urllib.request.urlopen(f"http://{web}/readyz", timeout=5) as answer:
                assert answer.status == 200
        finally:
            started.terminate()
