"""Resolves host names on separate threads, so that an unresponsive DNS server never blocks Raft.

Lookups run concurrently, because the name of a dead machine can take many seconds to fail. Numeric addresses need no
thread. Results are cached for only 5 s, so that a peer whose address changes is soon found.
"""

from __future__ import annotations

import queue
import socket
import threading
from collections.abc import Callable
from dataclasses import dataclass

CACHED_S = 5.0
ADDRESSES_MAX = 8  # per name
THREADS_MAX = 8  # further lookups wait; a thread starts only if all others are busy
NAMES_MAX = 256  # a safety bound, far above the number of peers

SocketAddress = tuple[socket.AddressFamily, tuple[str, int] | tuple[str, int, int, int]]


@dataclass(frozen=True, slots=True)
class ResolvedName:
    addresses: tuple[SocketAddress, ...]
    error: str  # the error message if there are no addresses


class Resolver:
    """A non-blocking resolver. One thread calls `look_up`, and a DNS thread calls `found` after each lookup."""

    def __init__(self, clock: Callable[[], float], found: Callable[[], None]) -> None:
        self._clock = clock
        self._found = found
        self._cache: dict[str, tuple[float, ResolvedName]] = {}
        self._pending: set[str] = set()
        self._requests: queue.SimpleQueue[str | None] = queue.SimpleQueue()
        self._threads = 0

    def look_up(self, peer: str) -> ResolvedName | None:
        """Return the peer's addresses, or `None` if the lookup is pending. In that case, call again after `found`."""
        try:
            host, port = split_address(peer)
        except ValueError as error:
            return ResolvedName((), str(error))
        numeric = _resolve(host, port, socket.AI_NUMERICHOST)
        if numeric.addresses:
            return numeric
        cached = self._cache.get(peer)
        if cached is not None:
            resolved_at, resolved = cached
            if self._clock() - resolved_at < CACHED_S:
                return resolved
        if peer not in self._pending and len(self._pending) < NAMES_MAX:
            self._pending.add(peer)
            if self._threads < min(len(self._pending), THREADS_MAX):
                self._start_thread()
            self._requests.put(peer)
        return None

    def stop(self) -> None:
        """Ask the threads to stop, without joining them: they hold no resources and may be stuck in a slow lookup."""
        for _ in range(self._threads):
            self._requests.put(None)

    def _start_thread(self) -> None:
        try:
            threading.Thread(target=self._run, name="quorate-dns", daemon=True).start()
        except RuntimeError:
            # Otherwise the existing threads take the lookup, although the process is at its limit.
            if not self._threads:
                raise
        else:
            self._threads += 1

    def _run(self) -> None:
        while (peer := self._requests.get()) is not None:
            answer = _resolve(*split_address(peer), 0)
            if len(self._cache) >= NAMES_MAX:
                self._cache.clear()
            self._cache[peer] = (self._clock(), answer)
            self._pending.discard(peer)
            self._found()


def split_address(address: str) -> tuple[str, int]:
    """Split `host:port` or `[IPv6 address]:port` into host and port, or raise `ValueError`."""
    host, _, port = address.rpartition(":")
    if not host or not port.isdecimal() or not 0 < int(port) < 65_536:
        raise ValueError(f"{address!r} is not a valid address: expected host:port")
    return host.removeprefix("[").removesuffix("]"), int(port)


def _resolve(host: str, port: int, flags: int) -> ResolvedName:
    try:
        answers = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=flags)
    except (OSError, ValueError) as error:
        return ResolvedName((), f"the name {host} cannot be resolved: {error}")
    addresses = dict.fromkeys((family, address) for family, _, _, _, address in answers)
    return ResolvedName(tuple(addresses)[:ADDRESSES_MAX], "")  # type: ignore[arg-type]  # AF_INET and AF_INET6 only
