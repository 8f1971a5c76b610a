"""Tests the web service examples: FastAPI in memory, Flask in forked workers, and distributed locks."""

from __future__ import annotations

import asyncio
import importlib
import json
import os
import re
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import httpx
import pytest

from quorate import Handler
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.testing.memory_cluster import MemoryCluster
from quorate.testing import AsyncMemoryClient
from tests.integration.clients.memory_server import served

pytestmark = pytest.mark.slow

WITHIN_S = 30.0
ROOT = Path(__file__).parents[3]


def test_the_fastapi_example_runs_on_the_in_memory_cluster(quorate_async_client: AsyncMemoryClient) -> None:
    app = importlib.import_module("examples.web.fastapi_orders").app

    async def test() -> None:
        transport = httpx.ASGITransport(app)
        async with app.router.lifespan_context(app), httpx.AsyncClient(transport=transport, base_url="http://x") as web:
            placed = await web.post("/orders/7", params={"to": "ann"})
            assert placed.status_code == 202
            assert (await web.post("/orders/7", params={"to": "ann"})).json() == placed.json()
            assert [str(task) for task in quorate_async_client.submitted] == ["send_receipt(7, to='ann')"]
            address = f"/tasks/{placed.json()['task']}"
            assert (await web.get(address)).json() == {"state": "waiting", "result": None}
            await quorate_async_client.run_all()
            assert (await web.get(address)).json() == {"state": "done", "result": "receipt 7 went to ann"}

    asyncio.run(test())


def test_the_streaming_example_sends_each_word_once_and_resumes(quorate_async_client: AsyncMemoryClient) -> None:
    app = importlib.import_module("examples.web.fastapi_stream").app

    def words(events: str) -> list[str]:
        return [json.loads(data)["text"] for data in re.findall(r"^data: (\{.*)", events, re.MULTILINE)]

    async def test() -> None:
        transport = httpx.ASGITransport(app)
        async with app.router.lifespan_context(app), httpx.AsyncClient(transport=transport, base_url="http://x") as web:
            key = (await web.post("/stories", params={"topic": "a fox"})).json()["task"]
            await quorate_async_client.run_all()
            events = (await web.get(f"/stories/{key}")).text
            assert "".join(words(events)).strip() == await quorate_async_client.result(int(key))
            assert events.endswith("event: finished\ndata: done\n\n")
            third = re.findall(r"^id: (.*)", events, re.MULTILINE)[2]
            assert words((await web.get(f"/stories/{key}", headers={"Last-Event-ID": third})).text) == words(events)[3:]

    asyncio.run(test())


def is_listening(path: Path) -> bool:
    with socket.socket(socket.AF_UNIX) as probe:
        return probe.connect_ex(str(path)) == 0


@contextmanager
def gunicorn(folder: Path, api: str) -> Iterator[httpx.Client]:
    """Serve the Flask example on a Unix socket in `folder`, logging the process ID of each request."""
    path, log = folder / "web", folder / "log"
    words = ["--preload", "--workers=4", f"--bind=unix:{path}", f"--access-logfile={log}", "--access-logformat=%(p)s"]
    words.append("--max-requests=30")  # otherwise the first worker may serve all requests before the others start
    service = subprocess.Popen(
        [sys.executable, "-m", "gunicorn", *words, "examples.web.flask_orders:app"],
        cwd=ROOT,
        env={**os.environ, "QUORATE_API": api},
    )
    try:
        deadline = time.monotonic() + WITHIN_S
        while not is_listening(path):
            assert service.poll() is None, "gunicorn has ended"
            assert time.monotonic() < deadline
            time.sleep(0.01)
        with httpx.Client(transport=httpx.HTTPTransport(uds=str(path)), timeout=WITHIN_S) as web:
            yield web
    finally:
        service.terminate()
        service.wait(WITHIN_S)


def test_forked_processes_of_the_flask_service_submit_different_tasks(tmp_path: Path) -> None:
    cluster = MemoryCluster({name: Handler(name=name) for name in ("fill_cache", "send_receipt")}, now_ms=lambda: 0)
    with served(cluster) as api, gunicorn(tmp_path, api) as web, ThreadPoolExecutor(8) as customers:
        answers = list(customers.map(lambda order: web.post(f"http://shop/orders/{order}/ann"), range(40)))
    assert {answer.status_code for answer in answers} == {202}
    assert len({answer.json()["task"] for answer in answers}) == 40
    assert len(cluster.submitted) == 41, "and the one from before the fork"
    assert len(set((tmp_path / "log").read_text().split())) > 1, "one process served all"


def test_worker_processes_of_a_service_agree_on_locks_and_outlive_one_of_them(tmp_path: Path) -> None:
    *members, address = free_addresses(4)
    port = address.rpartition(":")[2]
    service = subprocess.Popen(
        [sys.executable, "-m", "uvicorn", "--workers=3", f"--port={port}", "examples.web.fastapi_locks:app"],
        cwd=ROOT,
        env={**os.environ, "LOCKS": str(tmp_path), "LOCKS_MEMBERS": ",".join(members)},
    )
    try:
        first = locked(address)
        with httpx.Client(base_url=f"http://{address}", timeout=WITHIN_S) as web:
            assert {web.post("/locks/till").status_code for _ in range(10)} == {409}
            # When
            os.kill(first["worker"], signal.SIGKILL)
            # Then
            second = locked(address)
            assert (second["key"], second["number"]) == (first["key"], first["number"] + 1)
    finally:
        service.terminate()
        service.wait(WITHIN_S)


def locked(address: str) -> dict[str, int]:
    """Retry until the lock `till` is acquired, and return the response."""
    deadline = time.monotonic() + WITHIN_S
    while True:
        try:
            answer = httpx.post(f"http://{address}/locks/till", timeout=WITHIN_S)
            if answer.status_code == 200:
                return dict(answer.json())
        except httpx.TransportError:  # it is starting, or the worker that had this connection has died
            pass
        assert time.monotonic() < deadline, "no lock"
        time.sleep(0.1)
