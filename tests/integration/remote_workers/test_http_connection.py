"""Tests the HTTP/1.1 client: response framing, size limits and connection reuse."""

from __future__ import annotations

import asyncio
import contextlib
from typing import Any

import pytest
import uvloop

from quorate.executor.handlers.http_connection import Connections, HttpResponse, NoHttpResponse

pytestmark = pytest.mark.timeout(20)

REQUEST = b"POST / HTTP/1.1\r\nHost: there\r\nContent-Length: 0\r\n\r\n"
BODY_BYTES_MAX = 1000


def ask(
    says: bytes, *, times: int = 1, hangs_up: bool = False, library: Any = asyncio
) -> tuple[list[HttpResponse], int]:
    """Query a server that always responds with `says`. Return the responses and the number of connections used."""
    connections = 0

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal connections
        connections += 1
        with contextlib.closing(writer):
            while await reader.read(len(REQUEST)):
                writer.write(says)
                if hangs_up:
                    break

    async def run() -> list[HttpResponse]:
        async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
            port = server.sockets[0].getsockname()[1]
            there = Connections("127.0.0.1", port, None, body_bytes_max=BODY_BYTES_MAX)
            with contextlib.closing(there):
                return [await there.send(REQUEST) for _ in range(times)]

    return library.run(run()), connections


@pytest.mark.parametrize(
    ("says", "body"),
    [
        (b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nwell", b"well"),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nwe\r\n2\r\nll\r\n0\r\n\r\n", b"well"),
        (b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nwell", b"well"),
        (b"HTTP/1.1 204 No Content\r\n\r\n", b""),
    ],
)
def test_a_connection_is_reused_after_a_delimited_response(says: bytes, body: bytes) -> None:
    answers, connections = ask(says, times=3)
    assert [answer.body for answer in answers] == [body] * 3
    assert connections == 1


def test_requests_work_if_a_handler_module_has_installed_uvloop() -> None:
    answers, _ = ask(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nwell", library=uvloop)
    assert answers[0].body == b"well"


def test_a_connection_is_not_reused_after_connection_close() -> None:
    answers, connections = ask(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 4\r\n\r\nwell", times=2)
    assert [answer.body for answer in answers] == [b"well"] * 2
    assert connections == 2


def test_a_connection_is_not_reused_after_an_extra_response() -> None:
    well, ill = (b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\n" + body for body in (b"well", b"ill."))
    answers, connections = ask(well + ill, times=3)
    assert [answer.body for answer in answers] == [b"well"] * 3
    assert connections == 3


def test_a_response_can_be_delimited_by_closing_the_connection() -> None:
    answers, connections = ask(b"HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\n\r\nwell", times=2, hangs_up=True)
    assert [answer.body for answer in answers] == [b"well"] * 2
    assert answers[0].headers == {"content-type": "text/plain"}
    assert connections == 2


@pytest.mark.parametrize(
    "says",
    [
        b"",
        b"HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\nwe",
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nwe\r\n",
        b"HTTP/1.1 200 OK\r\nContent-",
        b"HTTP/1.1 100 Continue\r\n\r\n",
        b"SSH-2.0-OpenSSH_9.2\r\n",
    ],
)
def test_an_incomplete_response_is_an_error(says: bytes) -> None:
    with pytest.raises(NoHttpResponse):
        ask(says, hangs_up=True)


@pytest.mark.parametrize("abruptly", [False, True])
def test_a_request_is_resent_when_an_idle_connection_was_closed(abruptly: bool) -> None:
    heard = 0

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        nonlocal heard
        with contextlib.closing(writer):
            heard += len(await reader.read(len(REQUEST)))
            writer.write(b"HTTP/1.1 204 No Content\r\n\r\n")
            await reader.read(1)  # close as soon as the next request arrives
            if abruptly:
                writer.transport.abort()

    async def run() -> list[int]:
        async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
            port = server.sockets[0].getsockname()[1]
            there = Connections("127.0.0.1", port, None, body_bytes_max=BODY_BYTES_MAX)
            with contextlib.closing(there):
                return [(await there.send(REQUEST)).status for _ in range(3)]

    assert asyncio.run(run()) == [204] * 3
    assert heard == 3 * len(REQUEST)


def test_a_previous_response_is_not_returned_for_an_unanswered_request() -> None:
    answers = [b"HTTP/1.1 204 No Content\r\n\r\n"]

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer):
            while await reader.read(len(REQUEST)) and answers:
                writer.write(answers.pop())

    async def run() -> None:
        async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
            port = server.sockets[0].getsockname()[1]
            there = Connections("127.0.0.1", port, None, body_bytes_max=BODY_BYTES_MAX)
            assert (await there.send(REQUEST)).status == 204
            await there.send(REQUEST)

    with pytest.raises(NoHttpResponse):
        asyncio.run(run())


def test_an_oversized_body_is_cut_off() -> None:
    endless = b"HTTP/1.1 200 OK\r\n\r\n" + bytes(10 * BODY_BYTES_MAX)
    [answer], _ = ask(endless)
    assert len(answer.body) > BODY_BYTES_MAX


def test_oversized_headers_are_an_error() -> None:
    headers = b"".join(b"X-%d: %s\r\n" % (number, b"a" * 4000) for number in range(500))
    with pytest.raises(NoHttpResponse, match="headers"):
        ask(b"HTTP/1.1 200 OK\r\n" + headers + b"Content-Length: 0\r\n\r\n")
