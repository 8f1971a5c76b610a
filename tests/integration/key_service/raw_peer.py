"""Helpers for the tests of peer links: a loop that drives the links, and a raw peer that can violate the protocol."""

from __future__ import annotations

import socket
import ssl
import threading
import time
from collections.abc import Callable
from typing import Any

from quorate.cluster.local.free_ports import free_addresses
from quorate.consensus.transport.frames import FrameReader, FrameWriter
from quorate.consensus.transport.handshake import (
    Confirm,
    HandshakeMessage,
    Hello,
    Identity,
    Refusal,
    decode_handshake,
    encode_handshake,
)
from quorate.consensus.transport.links import LinkEvent, Received, SocketLinks

WITHIN_S = 10.0
TURN_S = 0.002  # a test with a frozen clock passes 0 instead, because its wait would never end
CLUSTER = "test"
CLOCK_STEP_MAX_S = 0.2  # longer than any wait inside `SocketLinks.receive`


def ordered_addresses(count: int = 2) -> list[str]:
    """Return free addresses in ascending order. The last has the highest ID, so it redials without waiting."""
    return sorted(free_addresses(count))


class Clock:
    """A monotonic clock that a test can advance. It skips pauses of this process, so they cause no link timeouts."""

    def __init__(self) -> None:
        self.ahead_s = 0.0
        self._now = self._read_at = time.monotonic()
        self._lock = threading.Lock()  # the DNS thread also reads the clock

    def __call__(self) -> float:
        with self._lock:
            previous, self._read_at = self._read_at, time.monotonic()
            self._now += min(self._read_at - previous, CLOCK_STEP_MAX_S)
            return self._now + self.ahead_s


class Loop:
    """Polls the links of several nodes in turn. `events[node]` holds everything that a node has received."""

    def __init__(self) -> None:
        self.nodes: dict[str, SocketLinks] = {}
        self.events: dict[str, list[LinkEvent]] = {}

    def add(self, node: str, links: SocketLinks) -> SocketLinks:
        self.nodes[node] = links
        self.events.setdefault(node, [])
        return links

    def turn(self, wait_s: float = TURN_S) -> None:
        for node, links in list(self.nodes.items()):
            self.events[node] += links.receive(wait_s)

    def until(self, condition: Callable[[], Any], within_s: float = WITHIN_S, wait_s: float = TURN_S) -> None:
        end = time.monotonic() + within_s
        while not condition():
            assert time.monotonic() < end, f"not within {within_s} s; heard: {self.events}"
            self.turn(wait_s)

    def messages(self, node: str) -> list[dict[str, Any]]:
        return [event.message for event in self.events[node] if isinstance(event, Received)]

    def close(self) -> None:
        for links in self.nodes.values():
            links.close()


class RawPeer:
    """A connection to `address` whose bytes the test controls. It keeps driving the loop while it waits to read."""

    def __init__(self, loop: Loop, address: str, tls: ssl.SSLContext | None = None) -> None:
        host, _, port = address.rpartition(":")
        self.loop, self.address = loop, address
        self.sock: socket.socket = socket.create_connection((host, int(port)), WITHIN_S)
        self.sock.settimeout(0.0)
        self._writer, self._reader = FrameWriter(), FrameReader(1 << 20)
        self.ended: str = ""
        if tls is not None:
            self.sock = tls.wrap_socket(self.sock, do_handshake_on_connect=False, server_hostname=host)
            self._shake_hands()

    def say(self, word: HandshakeMessage) -> None:
        self.send(self._writer.encode(encode_handshake(word)))

    def send_message(self, message: dict[str, Any]) -> None:
        self.send(self._writer.encode(message))

    def send(self, data: bytes) -> None:
        self.sock.settimeout(WITHIN_S)
        self.sock.sendall(data)
        self.sock.settimeout(0.0)

    def hear(self) -> dict[str, Any] | None:
        """Return the next message, or None if the connection has closed. `ended` then holds the reason."""
        found: list[dict[str, Any]] = []

        def came() -> bool:
            found.extend(self._reader.take(1))
            if found:
                return True
            try:
                data = self.sock.recv(65536)
            except (BlockingIOError, ssl.SSLWantReadError):
                return False
            except OSError as error:
                self.ended = str(error)
                return True
            if not data:
                self.ended = "closed"
                return True
            self._reader.add(data)
            return False

        self.loop.until(came)
        return found[0] if found else None

    def refusal(self) -> Refusal:
        message = self.hear()
        assert message is not None, f"the connection ended without a word: {self.ended}"
        word = decode_handshake(message)
        assert isinstance(word, Refusal), word
        return word

    def join(self, node: str, cluster: str = CLUSTER) -> None:
        """Complete the handshake as `node`."""
        self.say(Hello(own=Identity(cluster=cluster, node=node), to=self.address))
        message = self.hear()
        assert message is not None
        assert message["type"] == "welcome", message
        self.say(Confirm())

    def is_closed(self) -> bool:
        """Return whether the connection is closed, discarding any pending data."""
        try:
            while self.sock.recv(4096):
                pass
            return True
        except BlockingIOError:
            return False
        except OSError:
            return True

    def close(self) -> None:
        self.sock.close()

    def _shake_hands(self) -> None:
        assert isinstance(self.sock, ssl.SSLSocket)
        tls = self.sock

        def done() -> bool:
            try:
                tls.do_handshake()
            except (ssl.SSLWantReadError, ssl.SSLWantWriteError):
                return False
            except OSError as error:
                self.ended = str(error)
            return True

        self.loop.until(done)
