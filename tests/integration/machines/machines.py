"""A network of machines for a test: a DNS server, a broker, and nodes with TLS that each have a network namespace.

It must be created inside private network, mount and PID namespaces, whose end removes everything that it has set up.
"""

import os
import socket
import struct
import subprocess
import threading
from pathlib import Path

import psutil

from quorate import Client
from quorate.cluster.local.dev_broker import START_S, DevBroker
from quorate.cluster.local.node_command import QUORATE
from quorate.consensus import make_authority, make_node_certificate
from tests.waiting import until

GATEWAY = "10.99.0.1"  # the test's own address, with DNS and Kafka
TOKEN = "test-token-0123456789abcdef"
VOTERS = ("n1.test", "n2.test", "n3.test")
TYPE_A, NO_ERROR, NO_SUCH_NAME = 1, 0x8580, 0x8583
BROKER = {
    "listeners": f"PLAINTEXT://127.0.0.1:9090,CONTROLLER://127.0.0.1:9091,NODES://{GATEWAY}:9092",
    "advertised.listeners": f"PLAINTEXT://127.0.0.1:9090,NODES://{GATEWAY}:9092",
    "controller.quorum.bootstrap.servers": "127.0.0.1:9091",
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,NODES:PLAINTEXT",
}
HANDLERS = """
from quorate import Client, handler

@handler
def echo(value):
    return value

@handler
def submit_another():
    with Client(timeout_s=20) as client:
        return client.submit("echo", 1).key
"""


def run(*commands):
    for command in commands:
        subprocess.run(command.split(), check=True)


def serve_dns(server, addresses):
    """Answer queries for IPv4 addresses from the dictionary `addresses`, which may change."""
    while True:
        query, asker = server.recvfrom(512)
        end, labels = query.index(0, 12), []
        rest = query[12:end]
        while rest:
            labels.append(rest[1 : 1 + rest[0]].decode().lower())
            rest = rest[1 + rest[0] :]
        address, question = addresses.get(".".join(labels)), query[12 : end + 5]
        answer = b""
        if address and struct.unpack(">H", question[-4:-2]) == (TYPE_A,):
            answer = struct.pack(">HHHIH", 0xC00C, TYPE_A, 1, 0, 4) + socket.inet_aton(address)
        header = struct.pack(">5H", NO_ERROR if address else NO_SUCH_NAME, 1, bool(answer), 0, 0)
        server.sendto(query[:2] + header + question + answer, asker)


class Machines:
    """`dns` has the published address of each name."""

    def __init__(self, folder: Path):
        self._folder, self.dns, self._running, self._last_number = folder, {}, {}, 10
        (folder / "shop.py").write_text(HANDLERS)
        (folder / "tokens").write_text(f"operate test {TOKEN}\n")
        (folder / "resolv.conf").write_text(f"nameserver {GATEWAY}\n")
        (folder / "nsswitch.conf").write_text("passwd: files\ngroup: files\nhosts: files dns\n")
        make_authority(folder / "certs")
        run(
            "mount -t tmpfs none /run",
            *(f"mount --bind {folder / name} /etc/{name}" for name in ("resolv.conf", "nsswitch.conf")),
            "ip link set lo up",
            "ip link add name switch address 02:00:00:00:00:01 type bridge",
            f"ip addr add {GATEWAY}/24 dev switch",
            "ip link set switch up",
        )
        server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        server.bind((GATEWAY, 53))
        threading.Thread(target=serve_dns, args=(server, self.dns), daemon=True).start()
        os.environ.update(QUORATE_CA=str(folder / "certs/ca.crt"), QUORATE_TOKEN=TOKEN)
        DevBroker(folder / "broker", port=9090, properties=BROKER).start(START_S)

    def start(self, name):
        """Start a node on a machine with a new address, and publish that address."""
        self._last_number += 1
        machine, address = f"m{self._last_number}", f"10.99.0.{self._last_number}"
        run(
            f"ip netns add {machine}",
            f"ip link add name {machine} type veth peer name eth0 netns {machine}",
            f"ip link set {machine} master switch up",
            f"ip -n {machine} addr add {address}/24 dev eth0",
            f"ip -n {machine} link set eth0 up",
            f"ip -n {machine} link set lo up",
        )
        if not (self._folder / name).exists():
            make_node_certificate(self._folder / "certs", f"{name}:7000")
        options = (
            f"--listen {name}:7000 --api {name}:7001 --peers {','.join(f'{voter}:7000' for voter in VOTERS)} "
            f"--bind 0.0.0.0 --name {name} --data-dir {name} --kafka {GATEWAY}:9092 --handlers shop --workers 1 "
            "--tls-dir certs --api-tls --api-tokens tokens"
        )
        environment = {key: value for key, value in os.environ.items() if not key.startswith("QUORATE_")}
        with (self._folder / f"{name}.log").open("a") as log:
            command = ["ip", "netns", "exec", machine, *QUORATE, "node", *options.split()]
            process = psutil.Popen(command, cwd=self._folder, env=environment, stdout=log, stderr=log)
        self._running[name], self.dns[name] = (machine, process), address

    def await_ready(self, *names):
        with Client(api(*names)) as client:
            until(lambda: sum(view.ready for view in client.nodes()) == len(names), f"{names} are ready", 120)

    def stop(self, name):
        """Shut a node down, and remove its machine and its name."""
        machine, process = self._running.pop(name)
        process.terminate()
        assert process.wait(60) == 0
        del self.dns[name]
        run(f"ip link del {machine}")

    def cut_power(self, name):
        """End a machine without a packet that says so. Its name stays in DNS."""
        machine, process = self._running.pop(name)
        run(f"ip link set {machine} nomaster")
        process.kill()
        process.wait()

    def log(self, name):
        return (self._folder / f"{name}.log").read_text()


def api(*names):
    return ",".join(f"{name}:7001" for name in names)
