"""A TCP proxy that can cut, slow down and reset each link between real processes, in each direction.

A node's ID is the address that its peers dial. The proxy listens on that address, and forwards to the address that the
node actually binds. The first frame of a connection identifies the dialing node. After that, each direction follows the
rule of its (sender, receiver) pair.

A cut is silent, like an unplugged cable: nothing is delivered and connections stay open. A bounded number of chunks is
held, after which the sender's buffer fills. They are delivered after healing, as TCP retransmission would do, which
tests Raft with late frames from earlier terms. All I/O runs in one asyncio loop on one thread.
"""

from __future__ import annotations

import asyncio
import random
import socket
import struct
import threading
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any

from quorate.consensus.transport.frames import FrameReader
from quorate.consensus.transport.handshake import Hello, decode_handshake

CHUNK_BYTES = 64 * 1024
CHUNKS_HELD_MAX = 256  # per direction of a connection; beyond this, the sender's socket fills
RETRANSMIT_S = 0.2  # Linux's minimum retransmission timeout
FIRST_FRAME_S = 5.0  # timeout for the first frame, which identifies the sender
CONTROL_TIMEOUT_S = 10.0  # timeout for calls into the event loop


@dataclass(frozen=True, slots=True, kw_only=True)
class Rule:
    """How traffic from one node to another is treated. Order is always preserved.

    Each chunk is delayed by `delay_s` plus up to `jitter_s`. `loss` is the fraction of chunks that also wait for a
    simulated retransmission, which holds up the chunks behind them.
    """

    cut: bool = False
    delay_s: float = 0.0
    jitter_s: float = 0.0
    loss: float = 0.0
    bandwidth_bytes_s: float | None = None


PASS = Rule()
Pair = tuple[str, str]  # (sender, receiver)


def source_in_hello(data: bytes) -> str | None:
    """Return the ID of the dialing node from the first bytes of a connection, or None if more bytes are needed.

    A node's first frame is a `Hello` with its ID. The connection must not use TLS. Raises `ValueError` for other data.
    """
    reader = FrameReader()
    reader.add(data)
    for message in reader.take(1):
        handshake = decode_handshake(message)
        if not isinstance(handshake, Hello):
            raise ValueError(f"expected a hello as the first message of the connection, got {message['type']!r}")
        return handshake.own.node
    return None


class Proxy:
    """A thread-safe proxy. `nodes` maps each public address, which is the node's ID, to its bind address.

    `source` identifies the sender from the first bytes of a connection, and returns None if it needs more.
    """

    def __init__(
        self, nodes: Mapping[str, str], *, seed: int = 0, source: Callable[[bytes], str | None] = source_in_hello
    ) -> None:
        self._nodes = dict(nodes)
        self._source = source
        self._rng = random.Random(seed)
        self._rules: dict[Pair, Rule] = {}
        self._changed: dict[Pair, asyncio.Event] = {}  # wakes the tasks that wait for a pair's rule to change
        # Maps each connection's asyncio task to the connection's pair and the writers of its two sockets.
        self._connections: dict[asyncio.Task[None], tuple[Pair, list[asyncio.StreamWriter]]] = {}
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="proxy", daemon=True)
        self._servers: list[asyncio.Server] = []

    def start(self) -> None:
        """Start the proxy, and return once it listens on all public addresses."""
        self._thread.start()
        self._call_in_loop(self._listen())

    def stop(self) -> None:
        if self._thread.is_alive():
            self._call_in_loop(self._close())
            self._loop.call_soon_threadsafe(self._loop.stop)
            self._thread.join(CONTROL_TIMEOUT_S)
        self._loop.close()

    def __enter__(self) -> Proxy:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def set_rules(self, rules: Mapping[Pair, Rule]) -> None:
        """Replace the rules of these pairs atomically."""
        self._call_in_loop(self._set_rules(dict(rules)))

    def cut(self, one: Iterable[str], other: Iterable[str]) -> None:
        """Cut both directions between every node in `one` and every node in `other`."""
        ones, others = list(one), list(other)
        pairs = {pair for a in ones for b in others for pair in ((a, b), (b, a)) if a != b}
        self.set_rules(dict.fromkeys(pairs, Rule(cut=True)))

    def heal(self) -> None:
        """Let all traffic pass again."""
        self.set_rules(dict.fromkeys(self._rules, PASS))

    def reset(self, one: str, other: str) -> int:
        """Close the connections between two nodes with a TCP reset, and return their number."""
        return int(self._call_in_loop(self._reset(one, other)))

    def _call_in_loop(self, coroutine: Any) -> Any:
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result(CONTROL_TIMEOUT_S)

    async def _listen(self) -> None:
        for public, bind in self._nodes.items():
            serve = partial(self._serve, public, bind)
            self._servers.append(await asyncio.start_server(serve, *_split(public), limit=CHUNK_BYTES))

    async def _close(self) -> None:
        for server in self._servers:
            server.close()
        connections = dict(self._connections)
        for task, (_, writers) in connections.items():
            for writer in writers:
                _abort(writer)
            task.cancel()
        await asyncio.gather(*connections, return_exceptions=True)
        await asyncio.sleep(0)  # the transports close in the next iteration of the loop

    async def _set_rules(self, rules: dict[Pair, Rule]) -> None:
        for pair, rule in rules.items():
            self._rules[pair] = rule
            if (changed := self._changed.pop(pair, None)) is not None:
                changed.set()

    async def _reset(self, one: str, other: str) -> int:
        count = 0
        for task, (pair, writers) in list(self._connections.items()):
            if set(pair) == {one, other}:
                for writer in writers:
                    _abort(writer)
                task.cancel()
                del self._connections[task]
                count += 1
        return count

    async def _serve(
        self, receiver: str, bind: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        """Serve one connection: identify the sender, connect to `bind`, and forward until either direction ends."""
        task = asyncio.current_task()
        assert task is not None
        writers = [writer]
        try:
            # Registered before the sender is known, so that `stop` can close the connection.
            self._connections[task] = (("?", receiver), writers)
            sender, first = await asyncio.wait_for(self._read_source(reader), FIRST_FRAME_S)
            self._connections[task] = ((sender, receiver), writers)
            first += await self._wait_to_connect((sender, receiver), reader)
            target_reader, target_writer = await asyncio.open_connection(*_split(bind), limit=CHUNK_BYTES)
            writers.append(target_writer)
            outbound = asyncio.create_task(self._forward((sender, receiver), first, reader, target_writer))
            inbound = asyncio.create_task(self._forward((receiver, sender), b"", target_reader, writer))
            try:
                await asyncio.wait((outbound, inbound), return_when=asyncio.FIRST_COMPLETED)
            finally:
                outbound.cancel()
                inbound.cancel()
                await asyncio.gather(outbound, inbound, return_exceptions=True)
        except (OSError, ValueError, TimeoutError, asyncio.IncompleteReadError):
            _abort(writer)  # the target is down, or the caller is not a node: behave like a dead process
        except asyncio.CancelledError:
            pass  # a reset or stop, which the server must not report as an error
        finally:
            self._connections.pop(task, None)
            for stream in writers:
                stream.close()

    async def _read_source(self, reader: asyncio.StreamReader) -> tuple[str, bytes]:
        """Read until the sender is identified. Return it, and the bytes that still have to be forwarded."""
        data = b""
        while (sender := self._source(data)) is None:
            more = await reader.read(CHUNK_BYTES)
            if not more:
                raise asyncio.IncompleteReadError(data, None)
            data += more
        return sender, data

    async def _wait_to_connect(self, pair: Pair, reader: asyncio.StreamReader) -> bytes:
        """Wait until neither direction is cut, and return the data that the caller sent meanwhile.

        A real cut drops the TCP handshake, so the target must not see the connection before then, or at all if the
        caller gives up. Raises `OSError` in that case.
        """
        sender, receiver = pair
        more = b""
        # Keep reading while waiting, because that is the only way to notice that the caller has disconnected.
        reading = asyncio.create_task(reader.read(CHUNK_BYTES))
        uncut = asyncio.create_task(self._wait_until_uncut(pair, (receiver, sender)))
        try:
            while not uncut.done():
                await asyncio.wait((reading, uncut), return_when=asyncio.FIRST_COMPLETED)
                if reading.done():
                    data = reading.result()
                    if not data or len(more) > CHUNK_BYTES:
                        raise ConnectionResetError(
                            "the client disconnected or sent too much data while its connection was blocked"
                        )
                    more += data
                    reading = asyncio.create_task(reader.read(CHUNK_BYTES))
            return more + (reading.result() if reading.done() else b"")
        finally:
            uncut.cancel()
            reading.cancel()
            await asyncio.gather(uncut, reading, return_exceptions=True)

    async def _forward(
        self, pair: Pair, first: bytes, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        """Forward one direction of a connection until its end of stream has been delivered."""
        chunks: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(CHUNKS_HELD_MAX)
        reading = asyncio.create_task(self._enqueue_chunks(pair, first, reader, chunks))
        try:
            while True:
                due, data = await chunks.get()
                if (wait_s := due - self._loop.time()) > 0:
                    await asyncio.sleep(wait_s)
                await self._wait_until_uncut(pair)
                if not data:
                    return
                writer.write(data)
                await writer.drain()
                bandwidth = self._rules.get(pair, PASS).bandwidth_bytes_s
                if bandwidth is not None:
                    await asyncio.sleep(len(data) / bandwidth)
        except OSError:
            return
        finally:
            reading.cancel()
            await asyncio.gather(reading, return_exceptions=True)

    async def _enqueue_chunks(
        self, pair: Pair, data: bytes, reader: asyncio.StreamReader, chunks: asyncio.Queue[tuple[float, bytes]]
    ) -> None:
        """Queue the sender's chunks with their earliest delivery times. An empty chunk marks the end of the stream."""
        if data:
            await chunks.put((self._delivery_time(pair), data))
        while True:
            try:
                data = await reader.read(CHUNK_BYTES)
            except OSError:
                data = b""
            await chunks.put((self._delivery_time(pair), data))
            if not data:
                return

    def _delivery_time(self, pair: Pair) -> float:
        """Return the loop time at which a chunk that arrives now may be delivered under the pair's rule."""
        rule = self._rules.get(pair, PASS)
        lost_s = RETRANSMIT_S if rule.loss and self._rng.random() < rule.loss else 0.0
        return self._loop.time() + rule.delay_s + self._rng.random() * rule.jitter_s + lost_s

    async def _wait_until_uncut(self, *pairs: Pair) -> None:
        while cut_pairs := [pair for pair in pairs if self._rules.get(pair, PASS).cut]:
            await self._changed.setdefault(cut_pairs[0], asyncio.Event()).wait()


def _split(address: str) -> tuple[str, int]:
    host, _, port = address.rpartition(":")
    return host, int(port)


def _abort(writer: asyncio.StreamWriter) -> None:
    """Close the connection with a TCP reset (RST)."""
    raw = writer.get_extra_info("socket")
    if raw is not None and raw.fileno() >= 0:
        raw.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    writer.transport.abort()
