"""A network of machines for a test: a DNS server, a broker, and nodes with TLS that each have a network namespace.

It must be created inside private network, mount and PID namespaces, whose end removes everything that it has set up.
"""

import contextlib
import ipaddress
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

ISOLATED = ["unshare", "--net", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child"]
GATEWAY = "10.99.0.1"  # the test's own address, with DNS and Kafka
TOKEN = "test-token-0123456789abcdef"
VOTERS = ("n1.test", "n2.test", "n3.test")
NO_ERROR, NO_SUCH_NAME = 0x8580, 0x8583
ADDRESS_BYTES = {1: 4, 28: 16}  # by the type of the query: A and AAAA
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
    """Answer queries from the dictionary `addresses`, which may change. A name's addresses are separated by spaces."""
    while True:
        query, asker = server.recvfrom(512)
        end, labels = query.index(0, 12), []
        rest = query[12:end]
        while rest:
            labels.append(rest[1 : 1 + rest[0]].decode().lower())
            rest = rest[1 + rest[0] :]
        found, question = addresses.get(".".join(labels), "").split(), query[12 : end + 5]
        [kind] = struct.unpack(">H", question[-4:-2])
        answers = [
            struct.pack(">HHHIH", 0xC00C, kind, 1, 0, len(packed)) + packed
            for packed in (ipaddress.ip_address(address).packed for address in found)
            if len(packed) == ADDRESS_BYTES.get(kind)
        ]
        header = struct.pack(">5H", NO_ERROR if found else NO_SUCH_NAME, 1, len(answers), 0, 0)
        with contextlib.suppress(OSError):  # the asker's machine is gone
            server.sendto(query[:2] + header + question + b"".join(answers), asker)


def create_network(folder, dns, search=""):
    """Create the bridge `switch`, and a DNS server for the dictionary `dns`, which this process then uses too."""
    (folder / "resolv.conf").write_text(f"nameserver {GATEWAY}\n{search}")
    (folder / "nsswitch.conf").write_text("passwd: files\ngroup: files\nhosts: files dns\n")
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
    threading.Thread(target=serve_dns, args=(server, dns), daemon=True).start()


def connect_machine(machine, address):
    """Create the network namespace `machine`, and connect it to the bridge through a link of the same name."""
    run(
        f"ip netns add {machine}",
        f"ip link add name {machine} type veth peer name eth0 netns {machine}",
        f"ip link set {machine} master switch up",
        f"ip -n {machine} addr add {address}/24 dev eth0",
        f"ip -n {machine} link set eth0 up",
        f"ip -n {machine} link set lo up",
    )


class Machines:
    """`dns` has the published address of each name."""

    def __init__(self, folder: Path):
        self._folder, self.dns, self._running, self._last_number = folder, {}, {}, 10
        (folder / "shop.py").write_text(HANDLERS)
        (folder / "tokens").write_text(f"operate test {TOKEN}\n")
        make_authority(folder / "certs")
        create_network(folder, self.dns)
        os.environ.update(QUORATE_CA=str(folder / "certs/ca.crt"), QUORATE_TOKEN=TOKEN)
        DevBroker(folder / "broker", port=9090, properties=BROKER).start(START_S)

    def start(self, name):
        """Start a node on a machine with a new address, and publish that address."""
        self._last_number += 1
        machine, address = f"m{self._last_number}", f"10.99.0.{self._last_number}"
        connect_machine(machine, address)
        if not (self._folder / name).exists():
            make_node_certificate(self._folder / "certs", f"{name}:7000")
        options = (
            f"--listen {name}:7000 --api {name}:7001 --peers {','.join(f'{voter}:7000' for voter in VOTERS)} "
            f"--bind 0.0.0.0 --name {name} --data-dir {name} --kafka {GATEWAY}:9092 --handlers shop --workers 1 "
            "--tls-dir certs --api-tokens tokens"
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
