"""Tests the fault-injection proxy: cuts, resets, delay, loss and bandwidth limits, each applied per direction."""

from __future__ import annotations

import contextlib
import queue
import socket
import threading
import time
from collections.abc import Iterator

import pytest

from quorate.cluster.chaos.injection.network import PROXY_HOST, Direction, Network
from quorate.cluster.chaos.injection.proxy import RETRANSMIT_S, Proxy, Rule, source_in_hello
from quorate.cluster.local.free_ports import free_addresses
from quorate.consensus.transport.frames import FrameWriter
from quorate.consensus.transport.handshake import Hello, Identity, encode_handshake
from tests.timing import assert_fast_once, timed

LONG_S = 10.0
A_MOMENT_S = 0.15  # used only to check that nothing arrives


def hello(node: str, to: str) -> bytes:
    word = Hello(own=Identity(cluster="c", node=node), to=to)
    return FrameWriter().encode(encode_handshake(word))


class Receiver:
    """Listens in place of a node, and collects the accepted connections."""

    def __init__(self, address: str) -> None:
        host, port = address.split(":")
        self.accepted: queue.Queue[socket.socket] = queue.Queue()
        self._door = socket.create_server((host, int(port)))
        self._thread = threading.Thread(target=self._accept, daemon=True)
        self._thread.start()

    def _accept(self) -> None:
        while True:
            try:
                self.accepted.put(self._door.accept()[0])
            except OSError:
                return

    def next(self) -> socket.socket:
        connection = self.accepted.get(timeout=LONG_S)
        connection.settimeout(LONG_S)
        return connection

    def close(self) -> None:
        if self._door.fileno() < 0:
            return
        self._door.shutdown(socket.SHUT_RDWR)
        self._door.close()
        self._thread.join(LONG_S)
        while not self.accepted.empty():
            self.accepted.get().close()


class World:
    def __init__(self) -> None:
        self.a, self.b, bind_a, bind_b = free_addresses(4)
        self.receivers = {self.a: Receiver(bind_a), self.b: Receiver(bind_b)}
        self.proxy = Proxy({self.a: bind_a, self.b: bind_b})
        self.proxy.start()
        self._sockets: list[socket.socket] = []

    def dial(self, sender: str, receiver: str) -> socket.socket:
        host, port = receiver.split(":")
        connection = socket.create_connection((host, int(port)), LONG_S)
        self._sockets.append(connection)
        connection.sendall(hello(sender, receiver))
        return connection

    def connect(self, sender: str, receiver: str) -> tuple[socket.socket, socket.socket]:
        """Return both ends of a new connection, once its hello has arrived."""
        near = self.dial(sender, receiver)
        far = self.receivers[receiver].next()
        self._sockets.append(far)
        expect(far, hello(sender, receiver))
        return near, far

    def close(self) -> None:
        self.proxy.stop()
        for each in self._sockets:
            each.close()
        for receiver in self.receivers.values():
            receiver.close()


def expect(connection: socket.socket, data: bytes) -> None:
    got = b""
    while len(got) < len(data):
        more = connection.recv(len(data) - len(got))
        assert more, f"hung up after {got!r}"
        got += more
    assert got == data


def expect_silence(connection: socket.socket) -> None:
    connection.settimeout(A_MOMENT_S)
    with pytest.raises(TimeoutError):
        connection.recv(1)
    connection.settimeout(LONG_S)


def send_until_full(connection: socket.socket, most: int = 1 << 30) -> int:
    """Send until the buffers are full, and return the number of bytes sent."""
    connection.settimeout(1.0)
    sent = 0
    while sent < most:
        try:
            sent += connection.send(bytes(1 << 16))
        except TimeoutError:
            return sent
    pytest.fail(f"{most} bytes did not fill the buffers")


@pytest.fixture
def world() -> Iterator[World]:
    world = World()
    try:
        yield world
    finally:
        world.close()


def test_proxy_forwards_data_both_ways_and_forwards_a_close(world: World) -> None:
    near, far = world.connect(world.a, world.b)
    near.sendall(b"there")
    expect(far, b"there")
    far.sendall(b"back")
    expect(near, b"back")
    near.close()
    assert far.recv(1) == b""


def test_a_one_way_cut_holds_data_until_it_is_healed(world: World) -> None:
    near, far = world.connect(world.a, world.b)

    world.proxy.set_rules({(world.a, world.b): Rule(cut=True)})
    near.sendall(b"lost?")
    far.sendall(b"answer")

    expect(near, b"answer")
    expect_silence(far)
    world.proxy.heal()
    expect(far, b"lost?")


def test_a_rule_applies_by_sender_and_not_by_dialer(world: World) -> None:
    near, far = world.connect(world.b, world.a)  # b dialled: what a sends to b are answers here

    world.proxy.set_rules({(world.a, world.b): Rule(cut=True)})
    far.sendall(b"from a")
    near.sendall(b"from b")

    expect(far, b"from b")
    expect_silence(near)


def test_a_cut_holds_data_and_closes_without_a_reset(world: World) -> None:
    near, far = world.connect(world.a, world.b)
    world.proxy.cut([world.a], [world.b])
    near.sendall(b"last words")
    near.close()
    expect_silence(far)
    world.proxy.heal()
    expect(far, b"last words")
    assert far.recv(1) == b""


def test_a_dial_during_a_cut_arrives_after_healing_unless_it_was_abandoned(world: World) -> None:
    world.proxy.set_rules({(world.b, world.a): Rule(cut=True)})  # the answer to a dial would be lost
    given_up = world.dial(world.a, world.b)
    given_up.shutdown(socket.SHUT_WR)
    with contextlib.suppress(ConnectionResetError):
        assert given_up.recv(1) == b""  # the proxy has noticed, before the cut is healed
    patient = world.dial(world.a, world.b)
    patient.sendall(b"more")
    with pytest.raises(queue.Empty):
        world.receivers[world.b].accepted.get(timeout=A_MOMENT_S)

    world.proxy.heal()

    far = world.receivers[world.b].next()
    expect(far, hello(world.a, world.b) + b"more")
    with pytest.raises(queue.Empty):
        world.receivers[world.b].accepted.get(timeout=A_MOMENT_S)
    far.close()


def test_a_reset_closes_both_ends_of_the_connection(world: World) -> None:
    near, far = world.connect(world.a, world.b)
    assert world.proxy.reset(world.b, world.a) == 1
    for end in (near, far):
        end.settimeout(LONG_S)
        with pytest.raises(ConnectionResetError):
            end.recv(1)
    assert world.proxy.reset(world.b, world.a) == 0


def test_delay_is_a_lower_bound_and_keeps_the_order(world: World) -> None:
    near, far = world.connect(world.a, world.b)
    world.proxy.set_rules({(world.a, world.b): Rule(delay_s=0.1, jitter_s=0.05)})

    def send() -> None:
        for number in range(20):
            near.sendall(bytes([number]))
        expect(far, bytes(range(20)))

    assert timed(send)() >= 0.1
    assert_fast_once(timed(send), below_s=1.0)  # the delays do not add up


def test_packet_loss_delays_data_by_the_retransmission_time(world: World) -> None:
    near, far = world.connect(world.a, world.b)
    world.proxy.set_rules({(world.a, world.b): Rule(loss=1.0)})
    began = time.monotonic()
    near.sendall(b"lost")
    expect(far, b"lost")
    assert time.monotonic() - began >= RETRANSMIT_S


def test_bandwidth_limit_slows_a_transfer(world: World) -> None:
    near, far = world.connect(world.a, world.b)
    world.proxy.set_rules({(world.a, world.b): Rule(bandwidth_bytes_s=1_000_000)})
    began = time.monotonic()
    sending = threading.Thread(target=near.sendall, args=(bytes(300_000),))
    sending.start()
    expect(far, bytes(300_000))
    sending.join()
    assert time.monotonic() - began >= 0.2  # the last chunk's delay applies only after it has arrived


def test_dialing_a_dead_node_or_sending_no_hello_causes_a_reset(world: World) -> None:
    world.receivers[world.b].close()
    dead = world.dial(world.a, world.b)
    dead.settimeout(LONG_S)
    with pytest.raises(ConnectionResetError):
        dead.recv(1)
    host, port = world.a.split(":")
    with socket.create_connection((host, int(port)), LONG_S) as stranger:
        stranger.sendall(FrameWriter().encode({"type": "rubbish"}))
        with pytest.raises(ConnectionResetError):
            stranger.recv(1)


def test_the_source_is_parsed_only_from_a_complete_hello() -> None:
    data = hello("a:1", "b:2")
    assert [source_in_hello(data[:size]) for size in (0, 7, 8, len(data) - 1)] == [None] * 4
    assert source_in_hello(data + b"more") == "a:1"


def test_a_stopped_reader_fills_bounded_buffers_and_loses_nothing(world: World) -> None:
    near, far = world.connect(world.a, world.b)
    world.proxy.set_rules({(world.a, world.b): Rule(cut=True)})
    sent = send_until_full(near)
    world.proxy.heal()
    far.settimeout(LONG_S)
    got = 0
    while got < sent:
        got += len(far.recv(1 << 16))
    assert got == sent


DIRECTIONS = (Direction.TO_PEERS, Direction.FROM_PEERS, Direction.TO_KAFKA, Direction.FROM_KAFKA)


@pytest.mark.parametrize("cut", [*DIRECTIONS, Direction.PEERS, Direction.KAFKA, Direction.ALL], ids=str)
def test_a_network_cut_affects_only_the_named_directions(cut: Direction) -> None:
    # Given two nodes with their own Kafka proxies, and connections from the first to its peer and to Kafka
    listening = free_addresses(4)
    dialled = [address.replace("127.0.0.1", PROXY_HOST) for address in listening]
    a, b, kafka_a, kafka_b = dialled
    receivers = {address: Receiver(behind) for address, behind in zip(dialled, listening, strict=True)}
    with Network({"a": a, "b": b}, {"a": [kafka_a], "b": [kafka_b]}) as network:
        peer, kafka = (
            socket.create_connection((PROXY_HOST, int(to.rpartition(":")[2])), LONG_S) for to in (b, kafka_a)
        )
        peer.sendall(hello(a, b))
        kafka.sendall(b"?")
        far_peer, far_kafka = receivers[b].next(), receivers[kafka_a].next()
        expect(far_peer, hello(a, b))
        expect(far_kafka, b"?")
        ends = {
            Direction.TO_PEERS: (peer, far_peer),
            Direction.FROM_PEERS: (far_peer, peer),
            Direction.TO_KAFKA: (kafka, far_kafka),
            Direction.FROM_KAFKA: (far_kafka, kafka),
        }

        # When some directions are cut
        network.disrupt(["a"], cut, Rule(cut=True))
        for sender, _ in ends.values():
            sender.sendall(b"word")

        # Then nothing arrives in those directions until they are healed
        for direction in DIRECTIONS:
            (expect_silence if direction in cut else expect_word)(ends[direction][1])
        network.heal()
        for direction in DIRECTIONS:
            if direction in cut:
                expect_word(ends[direction][1])

        # And a reset ends all connections of the node
        network.reset(["a"])
        for end in (peer, kafka):
            with pytest.raises(ConnectionResetError):
                end.recv(1)
    for each in (peer, kafka, far_peer, far_kafka, *receivers.values()):
        each.close()


def expect_word(connection: socket.socket) -> None:
    expect(connection, b"word")
