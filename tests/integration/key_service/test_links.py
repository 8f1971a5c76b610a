"""Tests peer links over real sockets: connecting, rejecting invalid peers, detecting dead links, and bounded queues."""

from __future__ import annotations

import itertools
import logging
import os
import queue
import random
import socket
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from quorate.consensus.errors import ConsensusError, PortInUse
from quorate.consensus.transport.dialer import DIAL_DELAY_S
from quorate.consensus.transport.handshake import Confirm, Hello, Identity, Reason
from quorate.consensus.transport.link_setup import HANDSHAKE_S, UNIDENTIFIED_MAX
from quorate.consensus.transport.links import IDLE_S, Connected, Disconnected, Received, SocketLinks
from quorate.consensus.transport.stream import OUT_BYTES_MAX
from tests.integration.key_service.raw_peer import CLUSTER, WITHIN_S, Clock, Loop, RawPeer, ordered_addresses

pytestmark = pytest.mark.slow


def linked_pair(loop: Loop, clock: Callable[[], float] = time.monotonic) -> tuple[str, str]:
    """Link two nodes and return their addresses. The one with the higher ID dials, and uses `clock`."""
    lesser, greater = ordered_addresses()
    loop.add(lesser, SocketLinks(lesser, cluster=CLUSTER))
    loop.add(greater, SocketLinks(greater, cluster=CLUSTER, clock=clock)).dial(lesser)
    loop.until(lambda: loop.events[lesser] and loop.events[greater])
    assert (loop.events[lesser], loop.events[greater]) == ([Connected(greater)], [Connected(lesser)])
    return lesser, greater


def assert_works(loop: Loop, one: str, other: str) -> None:
    """Check that a message gets through in each direction."""
    for source, target in ((one, other), (other, one)):
        mark = {"type": "ping", "mark": random.random()}
        assert loop.nodes[source].send(target, mark)
        loop.until(lambda target=target, mark=mark: mark in loop.messages(target))


def test_messages_arrive_whole_and_in_order_both_ways(loop: Loop) -> None:
    # Given
    lesser, greater = linked_pair(loop)
    rng = random.Random(4)
    sent = [
        {"type": "append_entries", "n": n, "data": rng.randbytes(rng.choice([0, 9, 300, 70_000, 1_000_000]))}
        for n in range(60)
    ]
    # When
    for message in sent:
        for source, target in ((lesser, greater), (greater, lesser)):
            while not loop.nodes[source].send(target, message):
                loop.turn(0.0)
    # Then
    loop.until(lambda: len(loop.messages(lesser)) == len(loop.messages(greater)) == 60)
    assert loop.messages(lesser) == loop.messages(greater) == sent


def test_simultaneous_dials_result_in_one_link(loop: Loop) -> None:
    for seed in range(100):
        # Given frozen clocks, so that neither node redials
        rng = random.Random(seed)
        nodes = lesser, greater = ordered_addresses()
        for node in nodes:
            loop.add(node, SocketLinks(node, cluster=CLUSTER, clock=lambda: 0.0))
        loop.nodes[lesser].dial(greater)
        greater_calls_at = rng.choice([0, 0, 0, 1, 2, 3, 4, 6])
        # When: in any interleaving
        end = time.monotonic() + WITHIN_S
        turns_after = 0
        for turn in itertools.count():
            if turn == greater_calls_at:
                loop.nodes[greater].dial(lesser)
            node = rng.choice(nodes)
            loop.events[node] += loop.nodes[node].receive(0.0)
            turns_after += bool(loop.events[lesser] and loop.events[greater])
            assert time.monotonic() < end, f"seed {seed}: {loop.events}"
            if turns_after == 30:
                break
        # Then
        assert loop.events.pop(lesser) == [Connected(greater)], seed
        assert loop.events.pop(greater) == [Connected(lesser)], seed
        loop.close()
        loop.nodes.clear()


def test_no_dial_starts_while_a_handshake_is_unconfirmed(loop: Loop) -> None:
    """Else both connections could become the link, each replacing the other."""
    # Given
    lesser, greater = ordered_addresses()
    loop.add(greater, SocketLinks(greater, cluster=CLUSTER, clock=Clock()))
    caller = RawPeer(loop, greater)
    caller.say(Hello(own=Identity(cluster=CLUSTER, node=lesser), to=greater))
    assert (caller.hear() or {})["type"] == "welcome"
    with socket.create_server(("127.0.0.1", int(lesser.rpartition(":")[2]))) as called:
        called.setblocking(False)
        # When
        loop.nodes[greater].dial(lesser)
        for _ in range(30):
            loop.turn()
        # Then
        with pytest.raises(BlockingIOError):
            called.accept()
        caller.close()
        loop.until(lambda: _accepts(called))


def _accepts(listener: socket.socket) -> bool:
    try:
        listener.accept()[0].close()
    except BlockingIOError:
        return False
    return True


def test_the_lesser_id_dials_a_new_peer_immediately_and_a_lost_one_after_a_wait(loop: Loop) -> None:
    # Given a peer that does not know this node
    lesser, greater = ordered_addresses()
    now = 0.0
    loop.add(greater, SocketLinks(greater, cluster=CLUSTER))
    loop.add(lesser, SocketLinks(lesser, cluster=CLUSTER, clock=lambda: now)).dial(greater)
    loop.until(lambda: loop.events[greater] == [Connected(lesser)], wait_s=0.0)
    # When
    loop.nodes[greater].forget(lesser)
    loop.until(lambda: Disconnected(greater) in loop.events[lesser], wait_s=0.0)
    now = DIAL_DELAY_S / 2
    for _ in range(30):
        loop.turn(0.0)
    # Then
    assert loop.events[greater] == [Connected(lesser), Disconnected(lesser)]
    now = DIAL_DELAY_S + 0.1
    loop.until(lambda: loop.events[greater][-1] == Connected(lesser), wait_s=0.0)


def test_a_second_link_of_the_same_peer_replaces_the_older_one(loop: Loop) -> None:
    # Given
    own, peer = ordered_addresses()
    loop.add(own, SocketLinks(own, cluster=CLUSTER, clock=Clock()))
    first = RawPeer(loop, own)
    first.join(peer)
    loop.until(lambda: loop.events[own] == [Connected(peer)])
    # When
    second = RawPeer(loop, own)
    second.say(Hello(own=Identity(cluster=CLUSTER, node=peer), to=own))
    assert second.hear() is not None
    # Then: until it confirms, the first one serves
    first.send_message({"type": "still"})
    loop.until(lambda: loop.messages(own) == [{"type": "still"}])
    second.say(Confirm())
    second.send_message({"type": "new"})
    loop.until(lambda: {"type": "new"} in loop.messages(own))
    assert loop.events[own][-3:] == [Disconnected(peer), Connected(peer), Received(peer, {"type": "new"})]
    loop.until(first.is_closed)
    second.close()
    first.close()


OTHER = Identity(cluster=CLUSTER, node="127.0.0.1:9")


@pytest.mark.parametrize(
    ("first_bytes", "reason"),
    [
        (b"GET / HTTP/1.1\r\nHost: somewhere\r\n\r\n", Reason.TOO_LONG),
        (struct.pack(">II", 2**32 - 1, 0), Reason.TOO_LONG),
        (struct.pack(">II", 4097, 0), Reason.TOO_LONG),
        (struct.pack(">II", 3, 7) + b"abc", Reason.RUBBISH),
        (b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03", Reason.TLS_UNEXPECTED),
        (replace(OTHER, cluster="elsewhere"), Reason.ANOTHER_CLUSTER),
        (replace(OTHER, protocol_min=8, protocol_max=9), Reason.PROTOCOL),
        (replace(OTHER, format=99), Reason.FORMAT),
        ("own id", Reason.OWN_ID),
        ("another node", Reason.ANOTHER_NODE),
        ("a confirmation first", Reason.RUBBISH),
        ("a message first", Reason.RUBBISH),
        ("nothing", Reason.SILENT),
        ("half a frame", Reason.SILENT),
    ],
)
def test_an_invalid_handshake_is_refused_with_a_reason_and_does_not_affect_other_links(
    loop: Loop, caplog: pytest.LogCaptureFixture, first_bytes: Any, reason: Reason
) -> None:
    # Given
    clock = Clock()
    own, peer = ordered_addresses()
    loop.add(own, SocketLinks(own, cluster=CLUSTER, clock=clock))
    loop.add(peer, SocketLinks(peer, cluster=CLUSTER)).dial(own)
    loop.until(lambda: loop.events[own] and loop.events[peer])
    caplog.set_level(logging.WARNING)
    for _ in range(3):
        # When
        stranger = RawPeer(loop, own)
        match first_bytes:
            case bytes():
                stranger.send(first_bytes)
            case Identity():
                stranger.say(Hello(own=first_bytes, to=own))
            case "own id":
                stranger.say(Hello(own=replace(OTHER, node=own), to=own))
            case "another node":
                stranger.say(Hello(own=OTHER, to="127.0.0.1:1"))
            case "a confirmation first":
                stranger.say(Confirm())
            case "a message first":
                stranger.send_message({"type": "append_entries", "term": 99})
            case "half a frame":
                stranger.send(b"\x00\x00\x00")
        if reason is Reason.SILENT:
            loop.turn(0.02)
            clock.ahead_s += HANDSHAKE_S + 0.1
        # Then
        refusal = stranger.refusal()
        assert refusal.reason is reason
        assert len(refusal.detail) > 20
        assert stranger.hear() is None
        stranger.close()
        assert_works(loop, own, peer)
    assert [event for event in loop.events[own] if not isinstance(event, Received)] == [Connected(peer)]
    assert [record.args[1] for record in caplog.records if record.args] == [reason.value]  # once, not three times


def test_a_node_of_another_cluster_logs_why_it_was_refused(loop: Loop, caplog: pytest.LogCaptureFixture) -> None:
    lesser, greater = ordered_addresses()
    loop.add(lesser, SocketLinks(lesser, cluster="one"))
    loop.add(greater, SocketLinks(greater, cluster="two")).dial(lesser)
    loop.until(lambda: "refuses this node" in caplog.text)
    assert f"{lesser} refuses this node: node {lesser} belongs to cluster 'one'" in caplog.text
    assert loop.events == {lesser: [], greater: []}


def test_an_address_that_leads_to_another_node_is_named(loop: Loop, caplog: pytest.LogCaptureFixture) -> None:
    """Simulates a wrong port mapping: with `bind`, the node's ID differs from its real address."""
    lesser, middle, greater = ordered_addresses(3)
    loop.add("wrong", SocketLinks(middle, cluster=CLUSTER, bind=lesser))
    loop.add(greater, SocketLinks(greater, cluster=CLUSTER)).dial(lesser)
    loop.until(lambda: "refuses this node" in caplog.text)
    assert f"this is node {middle}, not {lesser}" in caplog.text


def test_a_corrupt_frame_closes_the_link_and_the_peer_can_reconnect(
    loop: Loop, caplog: pytest.LogCaptureFixture
) -> None:
    own, peer = ordered_addresses()
    loop.add(own, SocketLinks(own, cluster=CLUSTER))
    for _ in range(2):
        raw = RawPeer(loop, own)
        raw.join(peer)
        raw.send_message({"type": "good"})
        raw.send(struct.pack(">II", 5, 1) + b"wrong")
        assert raw.hear() is None
        raw.close()
    lost = [event for event in loop.events[own] if not isinstance(event, Received)]
    assert lost == [Connected(peer), Disconnected(peer)] * 2
    assert "does not match its checksum" in caplog.text


def test_a_restarted_peer_is_redialed(loop: Loop) -> None:
    lesser, greater = linked_pair(loop)
    for _ in range(3):
        loop.nodes.pop(lesser).close()
        loop.until(lambda: loop.events[greater][-1] == Disconnected(lesser))
        loop.add(lesser, SocketLinks(lesser, cluster=CLUSTER))
        loop.until(lambda: loop.events[greater][-1] == Connected(lesser))
        assert_works(loop, lesser, greater)


def test_an_idle_link_times_out_unless_data_is_pending(loop: Loop) -> None:
    # Given
    clock = Clock()
    own, peer = ordered_addresses()
    loop.add(own, SocketLinks(own, cluster=CLUSTER, clock=clock))
    raw = RawPeer(loop, own)
    raw.join(peer)
    loop.until(lambda: loop.events[own] == [Connected(peer)])
    # When data arrived but time jumped before it was read, as in a suspended process
    raw.send_message({"type": "ping"})
    clock.ahead_s += 3 * IDLE_S
    loop.turn()
    # Then
    loop.until(lambda: loop.messages(own) == [{"type": "ping"}])
    assert Disconnected(peer) not in loop.events[own]
    # When no data arrives
    clock.ahead_s += IDLE_S + 0.1
    # Then
    loop.until(lambda: loop.events[own][-1] == Disconnected(peer))
    assert raw.hear() is None
    raw.close()


def test_a_slow_reader_fills_a_bounded_queue_without_losing_messages(loop: Loop) -> None:
    # Given
    own, peer = ordered_addresses()
    links = loop.add(own, SocketLinks(own, cluster=CLUSTER, clock=Clock()))
    raw = RawPeer(loop, own)
    raw.join(peer)
    loop.until(lambda: loop.events[own] == [Connected(peer)])
    # When
    sent = 0
    while links.send(peer, {"type": "x", "n": sent, "data": bytes(50_000)}):
        sent += 1
        links.receive(0.0)
    # Then
    assert links._links[peer].stream.unsent_bytes <= OUT_BYTES_MAX
    assert not links.send(peer, {"type": "x"} | {"data": bytes(1_000_000)})
    started = time.monotonic()
    links.receive(0.05)  # waits: a full queue must not make the loop spin
    assert time.monotonic() - started > 0.04
    # And when it reads again
    for n in range(sent):
        message = raw.hear()
        assert message is not None
        assert message["n"] == n
    assert links.send(peer, {"type": "again"})
    assert raw.hear() == {"type": "again"}
    raw.close()


def test_a_flood_of_silent_connections_is_bounded_and_does_not_affect_links(loop: Loop) -> None:
    # Given: slow clocks, so that no deadline helps. With only one, its node's pings would be too rare for the other.
    lesser, greater = ordered_addresses()
    for node in (lesser, greater):
        loop.add(node, SocketLinks(node, cluster=CLUSTER, clock=lambda: time.monotonic() / 20))
    loop.nodes[greater].dial(lesser)
    loop.until(lambda: loop.events[lesser] and loop.events[greater])
    host, _, port = lesser.rpartition(":")
    strangers: list[socket.socket] = []
    # When
    for _ in range(5 * UNIDENTIFIED_MAX):
        stranger = socket.create_connection((host, int(port)), 5)
        stranger.setblocking(False)
        stranger.send(bytes(3))  # less than a frame's header
        strangers.append(stranger)
        loop.turn(0.0)
    # Then
    assert_works(loop, lesser, greater)

    def still_open() -> int:
        count = 0
        for stranger in strangers:
            try:
                count += stranger.recv(1) != b""
            except BlockingIOError:
                count += 1
            except OSError:
                continue
        return count

    loop.until(lambda: still_open() <= UNIDENTIFIED_MAX)
    assert [e for events in loop.events.values() for e in events if isinstance(e, Disconnected)] == []
    # And a valid peer can still connect
    newcomer = RawPeer(loop, lesser)
    newcomer.join("127.0.0.1:1")
    loop.until(lambda: Connected("127.0.0.1:1") in loop.events[lesser])
    for sock in [*strangers, newcomer]:
        sock.close()


def test_wake_interrupts_a_current_or_later_receive(loop: Loop) -> None:
    (own,) = ordered_addresses(1)
    links = loop.add(own, SocketLinks(own, cluster=CLUSTER))
    links.wake()
    links.wake()
    assert links.receive(3600.0) == []  # a lost wake times the test out
    waker = threading.Timer(0.05, links.wake)
    waker.start()
    assert links.receive(3600.0) == []
    waker.join()
    assert links.receive(0.0) == []


def test_no_wake_is_lost_under_concurrent_calls(loop: Loop) -> None:
    """Each thread waits until the loop has seen its item. After a lost wake, that wait times out."""
    # Given
    (own,) = ordered_addresses(1)
    links = loop.add(own, SocketLinks(own, cluster=CLUSTER))
    left_there: queue.SimpleQueue[threading.Event] = queue.SimpleQueue()
    too_late = threading.Event()
    finished = threading.Semaphore(0)

    def leave_and_wake() -> None:
        for _ in range(1500):
            seen = threading.Event()
            left_there.put(seen)
            links.wake()
            if not seen.wait(5.0):
                too_late.set()
                break
        finished.release()
        links.wake()

    threads = [threading.Thread(target=leave_and_wake) for _ in range(3)]
    interval_s = sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    try:
        # When
        for thread in threads:
            thread.start()
        ended = 0
        while ended < len(threads):
            links.receive(20.0)
            while not left_there.empty():
                left_there.get().set()
            while finished.acquire(blocking=False):  # the last wakes of several threads may merge into one
                ended += 1
    finally:
        sys.setswitchinterval(interval_s)
        for thread in threads:
            thread.join()
    # Then
    assert not too_late.is_set()


def test_a_hanging_dns_lookup_does_not_block_receive(loop: Loop, monkeypatch: pytest.MonkeyPatch) -> None:
    # Given
    clock = Clock()
    lesser, greater = linked_pair(loop, clock)
    port = ordered_addresses(1)[0].rpartition(":")[2]
    named = f"a.name.of.a.node:{port}"
    loop.add(named, SocketLinks(named, cluster=CLUSTER, bind=f"127.0.0.1:{port}"))
    answer, answered, real = threading.Event(), threading.Event(), socket.getaddrinfo

    def hanging(host: str, *arguments: Any, flags: int = 0, **options: Any) -> Any:
        if flags & socket.AI_NUMERICHOST:
            return real(host, *arguments, flags=flags, **options)
        answer.wait(45)
        answered.set()
        return real("127.0.0.1", *arguments, flags=flags, **options)

    monkeypatch.setattr(socket, "getaddrinfo", hanging)
    # When
    loop.nodes[greater].dial(named)
    clock.ahead_s = DIAL_DELAY_S + 0.1
    for _ in range(5):
        assert_works(loop, lesser, greater)
    assert not answered.is_set()
    assert loop.events[named] == []
    # Then
    answer.set()
    loop.until(lambda: Connected(named) in loop.events[greater])


def test_all_addresses_of_a_name_are_tried_in_one_dial(loop: Loop, monkeypatch: pytest.MonkeyPatch) -> None:
    # Given a name with three addresses; the node listens on the last
    port = int(ordered_addresses(1)[0].rpartition(":")[2])
    called, caller = f"a.name:{port}", f"b.name:{ordered_addresses(1)[0].rpartition(':')[2]}"
    loop.add(called, SocketLinks(called, cluster=CLUSTER, bind=f"127.0.0.1:{port}"))
    bound = caller.replace("b.name", "127.0.0.1")
    loop.add(caller, SocketLinks(caller, cluster=CLUSTER, bind=bound, clock=lambda: time.monotonic() / 20))
    real = socket.getaddrinfo

    def three(host: str, port: int, *arguments: Any, flags: int = 0, **options: Any) -> Any:
        if flags & socket.AI_NUMERICHOST:
            return real(host, port, *arguments, flags=flags, **options)
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (f"127.0.0.{n}", port)) for n in (3, 2, 1)]

    monkeypatch.setattr(socket, "getaddrinfo", three)
    # When
    loop.nodes[caller].dial(called)
    # Then the first dial succeeds; the clock is too slow for a redial
    loop.until(lambda: loop.events[caller] == [Connected(called)])


@pytest.mark.parametrize("peer", ["nowhere", "a b\0:7", ":", "x:99999", "no.such.name.invalid:7", "ü" * 80 + ":7"])
def test_an_invalid_peer_address_is_logged_and_does_not_affect_other_links(
    loop: Loop, caplog: pytest.LogCaptureFixture, peer: str
) -> None:
    lesser, greater = linked_pair(loop)
    (third,) = ordered_addresses(1)
    loop.add(third, SocketLinks(third, cluster=CLUSTER, clock=Clock())).dial(peer)
    loop.until(lambda: "cannot connect to" in caplog.text)
    assert_works(loop, lesser, greater)


def test_a_port_in_use_and_a_foreign_address_are_named(loop: Loop) -> None:
    (own,) = ordered_addresses(1)
    loop.add(own, SocketLinks(own, cluster=CLUSTER))
    with pytest.raises(PortInUse, match=own):
        SocketLinks(own, cluster=CLUSTER)
    with pytest.raises(ConsensusError, match="address of this machine"):
        SocketLinks("192.0.2.1:7000", cluster=CLUSTER)
    with pytest.raises(ConsensusError, match="expected host:port"):
        SocketLinks("nowhere", cluster=CLUSTER)


def test_a_forgotten_peer_is_disconnected_and_not_redialed(loop: Loop) -> None:
    clock = Clock()
    lesser, greater = linked_pair(loop, clock)
    loop.nodes[greater].forget(lesser)
    loop.until(lambda: loop.events[lesser][-1] == Disconnected(greater))
    assert loop.events[greater][-1] == Disconnected(lesser)
    for _ in range(10):
        clock.ahead_s += 1.0
        loop.turn()
    assert loop.events[lesser][-1] == Disconnected(greater)
    assert not loop.nodes[greater].send(lesser, {"type": "x"})


def test_closing_twice_is_harmless_and_nothing_works_afterwards(loop: Loop) -> None:
    lesser, greater = linked_pair(loop)
    for _ in range(2):
        loop.nodes[greater].close()
    assert loop.nodes[greater].receive(1.0) == []
    assert not loop.nodes[greater].send(lesser, {"type": "x"})
    loop.nodes[greater].wake()
    loop.until(lambda: loop.events[lesser][-1] == Disconnected(greater))


NO_DESCRIPTORS = """
import resource, sys, os
from quorate.consensus.transport.links import SocketLinks, Connected, Received
own, peer = sys.argv[1:]
links = SocketLinks(own, cluster="test")
open_now = len(os.listdir("/proc/self/fd"))
resource.setrlimit(resource.RLIMIT_NOFILE, (open_now + 3, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
print("listening", flush=True)
while True:
    for event in links.receive(1.0):
        if isinstance(event, Received):
            links.send(event.peer, {"type": "echo", "cpu_s": sum(os.times()[:2])})
"""


@pytest.mark.skipif(not Path("/proc/self/fd").exists(), reason="no /proc, to count descriptors")
def test_links_survive_running_out_of_file_descriptors(loop: Loop) -> None:
    # Given
    own, peer = ordered_addresses()
    process = subprocess.Popen(
        [sys.executable, "-c", NO_DESCRIPTORS, own, peer],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        env={**os.environ, "PYTHONPATH": str(Path(__file__).parents[3])},
    )
    strangers: list[RawPeer] = []
    try:
        assert process.stdout is not None
        assert process.stdout.readline() == b"listening\n"
        loop.add(peer, SocketLinks(peer, cluster=CLUSTER)).dial(own)
        loop.until(lambda: loop.events[peer] == [Connected(own)])
        # When
        strangers += [RawPeer(loop, own) for _ in range(10)]
        # Then
        started = time.monotonic()
        for n in range(20):
            assert loop.nodes[peer].send(own, {"type": "ping"})
            loop.until(lambda n=n: len(loop.messages(peer)) > n and time.monotonic() > started + n / 20)
        first, last = loop.messages(peer)[0], loop.messages(peer)[-1]
        assert last["cpu_s"] - first["cpu_s"] < 0.2  # it did not spin for that second
        for stranger in strangers:
            stranger.close()
        newcomer = RawPeer(loop, own)
        strangers.append(newcomer)
        newcomer.join("127.0.0.1:1")
    finally:
        process.kill()
        _, errors = process.communicate()
        for stranger in strangers:
            stranger.close()
    assert b"not accepting connections" in errors
    assert b"Traceback" not in errors
