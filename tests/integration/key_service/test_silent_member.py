"""A member that answers nothing, a silent address or a name that does not resolve holds up no other member."""

from __future__ import annotations

import socket
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

import pytest

from quorate.consensus.transport.dialer import CONNECT_TIMEOUT_S
from quorate.consensus.transport.links import Connected, SocketLinks
from tests.integration.key_service.raw_peer import CLUSTER, Loop, ordered_addresses


@contextmanager
def silent(host: str, port: int) -> Iterator[socket.socket]:
    """Yield a listener whose queue is full, so that the kernel drops connection attempts as a dead machine does."""
    with ExitStack() as stack:
        listener = stack.enter_context(socket.create_server((host, port), backlog=0))
        stack.enter_context(socket.create_connection((host, port)))
        yield listener


def free_ports(count: int) -> list[int]:
    return [int(address.rpartition(":")[2]) for address in ordered_addresses(count)]


def resolve(monkeypatch: pytest.MonkeyPatch, hosts: dict[str, list[str] | threading.Event]) -> None:
    """Replace the system's resolver. The lookup of a name with an event hangs until the event is set, and fails."""
    real = socket.getaddrinfo

    def look_up(host: str, port: int, *arguments: Any, flags: int = 0, **options: Any) -> Any:
        if flags & socket.AI_NUMERICHOST or host not in hosts:
            return real(host, port, *arguments, flags=flags | socket.AI_NUMERICHOST, **options)
        if isinstance(found := hosts[host], threading.Event):
            found.wait(60)
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (address, port)) for address in found]

    monkeypatch.setattr(socket, "getaddrinfo", look_up)


class Steps:
    """A clock that stands still unless the test sets it."""

    now = 0.0

    def __call__(self) -> float:
        return self.now


def run_until(loop: Loop, clock: Steps, end_s: float) -> None:
    """Advance the clock in small steps, and let the links work at each."""
    while clock.now < end_s:
        for _ in range(10):
            loop.turn(0.0)
        clock.now += 0.05


def test_a_name_whose_lookup_hangs_does_not_delay_the_other_names(loop: Loop, monkeypatch: pytest.MonkeyPatch) -> None:
    (own,), (port,), answer = ordered_addresses(1), free_ports(1), threading.Event()
    resolve(monkeypatch, {"dead.test": answer, "live.test": ["127.0.0.1"]})
    loop.add(f"live.test:{port}", SocketLinks(f"live.test:{port}", cluster=CLUSTER, bind=f"127.0.0.1:{port}"))
    links = loop.add(own, SocketLinks(own, cluster=CLUSTER))
    try:
        links.dial(f"dead.test:{port}")
        links.dial(f"live.test:{port}")
        loop.until(lambda: loop.events[own] == [Connected(f"live.test:{port}")])
    finally:
        answer.set()


def test_the_silent_addresses_of_a_name_cost_less_than_a_second(loop: Loop, monkeypatch: pytest.MonkeyPatch) -> None:
    (own,), (port,), clock = ordered_addresses(1), free_ports(1), Steps()
    peer = f"moved.test:{port}"
    resolve(monkeypatch, {"moved.test": ["127.0.0.2", "127.0.0.3", "127.0.0.1"]})
    loop.add(peer, SocketLinks(peer, cluster=CLUSTER, bind=f"127.0.0.1:{port}", clock=clock))
    links = loop.add(own, SocketLinks(own, cluster=CLUSTER, clock=clock))
    with silent("127.0.0.2", port), silent("127.0.0.3", port):
        links.dial(peer)
        loop.until(lambda: links._setup.dialer.open, wait_s=0.0)
        run_until(loop, clock, 0.9)
        loop.until(lambda: loop.events[own] == [Connected(peer)], wait_s=0.0)


def test_a_slow_address_gets_the_full_timeout_once_the_others_have_failed(
    loop: Loop, monkeypatch: pytest.MonkeyPatch
) -> None:
    (own,), (port,), clock = ordered_addresses(1), free_ports(1), Steps()
    peer = f"far.test:{port}"
    resolve(monkeypatch, {"far.test": ["127.0.0.2", "127.0.0.3"]})
    links = loop.add(own, SocketLinks(own, cluster=CLUSTER, clock=clock))
    attempts = links._setup.dialer.open
    with silent("127.0.0.2", port):
        links.dial(peer)
        loop.until(lambda: attempts, wait_s=0.0)
        run_until(loop, clock, 0.6)
        second = attempts[peer]
        run_until(loop, clock, CONNECT_TIMEOUT_S)
        assert (attempts[peer], second.host) == (second, "127.0.0.2")


def test_a_node_that_dials_the_old_address_of_a_peer_accepts_that_peer_immediately(loop: Loop) -> None:
    # Given frozen clocks, so that no attempt times out or is repeated
    lesser, greater, new_address = ordered_addresses(3)
    with silent("127.0.0.1", int(lesser.rpartition(":")[2])):
        loop.add(greater, SocketLinks(greater, cluster=CLUSTER, clock=Steps())).dial(lesser)
        loop.turn(0.0)
        # When
        loop.add(lesser, SocketLinks(lesser, cluster=CLUSTER, bind=new_address, clock=Steps())).dial(greater)
        # Then
        loop.until(lambda: loop.events[lesser] == [Connected(greater)], wait_s=0.0)
