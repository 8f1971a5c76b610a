"""Tests a node's API with TLS, and with authentication by role-based tokens or client certificates."""

from __future__ import annotations

import asyncio
import json
import os
import ssl
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

import httpx
import pytest

from quorate import AsyncClient, Client, Refused, TaskState, Unavailable
from quorate.cluster.client import last_will
from quorate.cluster.local.free_ports import free_ports
from quorate.consensus import make_authority, make_node_certificate
from quorate.consensus.transport.authority import make_worker_certificate
from tests import commands
from tests.integration.celery_apps.consumer.bakery_cluster import APP, ROOT
from tests.waiting import until

pytestmark = [pytest.mark.timeout(90), pytest.mark.slow]

WITHIN_S = 40.0
HANDLERS = "tests.integration.failed_tasks.settled_handlers,tests.integration.runners.parent_handlers"
SHOP, BOSS, VIEWER = "shop-0123456789abcdef", "boss-0123456789abcdef", "view-0123456789abcdef"
TOKENS = f"\ufeff# who may what\r\nsubmit shop {SHOP}\r\n\r\nOperate boss {BOSS}\r\nread viewer {VIEWER}\r\n"
OVEN = "oven-0123456789abcdef"
TOKENS += f"worker oven {OVEN}\r\n"


class Guarded(NamedTuple):
    api: str
    page: str
    folder: Path

    def browser(self, token: str = "", certificate: Path | None = None) -> httpx.Client:
        """Return an HTTP client such as a browser or a metrics scraper would use."""
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        trusted = ssl.create_default_context(cafile=self.ca)
        if certificate is not None:
            trusted.load_cert_chain(certificate, certificate.with_suffix(".key"))
        return httpx.Client(base_url=f"https://{self.page}", verify=trusted, headers=headers, timeout=10)

    @property
    def ca(self) -> Path:
        return self.folder / "ca.crt"

    def client(self, token: str = "", timeout_s: float = 10.0) -> Client:
        return Client(self.api, token=token, ca=self.ca, timeout_s=timeout_s)


@pytest.fixture
def node(kafka: str, topic_prefix: str, tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Guarded]:
    """Start a node that uses tokens, or client certificates if the test parametrizes this fixture."""
    listen, api, page = (f"127.0.0.1:{port}" for port in free_ports(3))
    make_authority(tmp_path)
    make_node_certificate(tmp_path, listen)
    words = ["--listen", listen, "--api", api, "--data-dir", str(tmp_path / "data"), "--kafka", kafka]
    words += ["--prefix", topic_prefix, "--handlers", HANDLERS, "--tls-dir", str(tmp_path)]
    words += ["--probes", page]
    if not getattr(request, "param", None):
        (tmp_path / "tokens").write_text(TOKENS)
        words += ["--api-tokens", str(tmp_path / "tokens")]
    log = tmp_path / "log"
    with closing(commands.Command("node", *words, log=log)) as started:
        until(lambda: " serves " in log.read_text() or started.poll() is not None, "the node has started")
        assert started.poll() is None, log.read_text()
        guarded = Guarded(api, page, tmp_path)
        with httpx.Client(base_url=f"http://{page}") as probe:  # a node serves before it is elected
            until(lambda: probe.get("/readyz").status_code == 200, "the node is ready")
        yield guarded
        started.terminate()
        started.wait(30)
        assert SHOP not in (tmp_path / "log").read_text()


def test_token_roles_authorize_api_calls(node: Guarded) -> None:
    effects = node.folder / "effects"
    effects.mkdir()
    with node.client(SHOP) as shop:
        key = shop.submit("works", str(effects)).result(WITHIN_S)
        assert (effects / str(key)).exists()
        assert [shop.submit(name, 21).result(WITHIN_S) for name in ("parent", "async_parent")] == [42, 42]
        assert "handlers has the role submit" in shop.submit("pausing_parent").result(WITHIN_S)
        with pytest.raises(Refused, match="shop has the role submit, but ChangeLimit requires operate"):
            shop.pause("handler:works")
    with node.client(BOSS) as boss:
        boss.pause("handler:works")
        boss.resume("handler:works")
    with node.client(VIEWER) as viewer:
        assert viewer.status(key).state is TaskState.DONE
        with pytest.raises(Refused, match="viewer has the role read, but"):
            viewer.submit("works", str(effects))
    with node.client() as nobody, pytest.raises(Refused, match="requires a token: set QUORATE_TOKEN"):
        nobody.status(key)
    with node.client() as nobody, pytest.raises(Refused, match="requires a token"):
        nobody.session_ended("127.0.0.1:1", 99)
    files = [str(node.folder / "tokens"), str(node.ca), ""]
    assert last_will.main(["127.0.0.1:1", "99", node.api, *files]) == 0
    with node.client("wrong-0123456789abcdef") as liar, pytest.raises(Refused, match="does not know the token"):
        liar.status(key)
    with Client(node.api, token=SHOP, timeout_s=2) as plain, pytest.raises(Unavailable):
        plain.status(key)

    async def ask() -> TaskState:
        async with AsyncClient(node.api, token=VIEWER, ca=node.ca) as client:
            return (await client.status(key)).state

    assert asyncio.run(ask()) is TaskState.DONE
    # The command line reads the same settings from the environment
    shown = {**os.environ, "QUORATE_API": node.api, "QUORATE_TOKEN": VIEWER, "QUORATE_CA": str(node.ca)}
    command = [sys.executable, "-m", "quorate.cluster.cli.main", "status", str(key)]
    assert subprocess.run(command, env=shown, capture_output=True, text=True, check=True).stdout == f"{key} done\n"


def test_the_web_ui_uses_the_token_of_its_visitor(node: Guarded) -> None:
    pause = {"act": "pause", "subject": "handler:works"}
    with node.browser() as nobody:
        assert nobody.get("/livez").status_code == 200
        assert {nobody.get(path).status_code for path in ("/metrics", "/list/limits", "/live?parts=cluster")} == {401}
        assert nobody.post("/act", json=pause).status_code == 401
    with node.browser(VIEWER) as viewer:
        assert "quorate_ledger_has_leader 1.0" in viewer.get("/metrics").text
        assert viewer.post("/act", json=pause).status_code == 403
        with viewer.stream("GET", "/live?parts=cluster") as live:
            told = next(line for line in live.iter_lines() if line.startswith("data: "))
        [member] = json.loads(told.removeprefix("data: "))["members"]
        assert (member["why"], member["is_leader"]) == ("", True)
    with node.browser(BOSS) as boss:
        assert boss.post("/act", json=pause, headers={"Origin": "https://evil.example"}).status_code == 403
        assert boss.post("/act", json=pause).json() == {"told": "handler:works is paused"}
        [change] = boss.get("/list/limits").json()["paused"]
        assert (change["subject"], change["who"]) == ("handler:works", "boss")
    assert "page_act act=pause who=boss" in (node.folder / "log").read_text()


@pytest.mark.parametrize("node", ["certificates"], indirect=True)
def test_without_tokens_a_client_certificate_authenticates(node: Guarded) -> None:
    made = make_worker_certificate(node.folder, "shop")
    with Client(node.api, ca=node.ca, certificate=made.certificate, timeout_s=10) as client:
        assert [one.name for one in client.nodes()]
        assert [client.submit(name, 21).result(WITHIN_S) for name in ("parent", "async_parent")] == [42, 42]
    with node.client(timeout_s=2) as nobody, pytest.raises(Unavailable):
        nobody.status(1)
    with node.browser(certificate=made.certificate) as known:
        assert known.get("/list/limits").json()["paused"] == []
    with node.browser() as nobody, pytest.raises((httpx.TransportError, ssl.SSLError)):
        nobody.get("/list/limits")
    for path in ("/list/limits", "/metrics", "/api/v1/tasks/1"):
        assert httpx.get(f"http://{node.page}{path}").status_code == 403


@pytest.mark.parametrize("node", ["", "certificates"], ids=["token", "certificate"], indirect=True)
def test_celerys_worker_and_commands_connect_with_tls(node: Guarded) -> None:
    (notes := node.folder / "notes").touch()
    env = os.environ | {"CELERY_BROKER_URL": f"quorate://{node.api}", "QUORATE_CA": str(node.ca)}
    env |= {"BAKERY_NOTES": str(notes), "BAKERY_WORKER": "secured", "BAKERY_PUBLISHES": "celery"}
    if (node.folder / "tokens").exists():
        env["QUORATE_TOKEN"] = OVEN
    else:
        env["QUORATE_CERTIFICATE"] = str(make_worker_certificate(node.folder, "oven").certificate)
    celery = [sys.executable, "-m", "celery", "-A", APP]
    with subprocess.Popen([*celery, "worker", "-P", "solo"], env=env, cwd=ROOT) as worker:
        try:
            until(lambda: "from the main process" in notes.read_text(), "it runs the task that it has published")
            subprocess.run([*celery, "control", "shutdown"], env=env, cwd=ROOT, check=False)  # it has no reply
            assert worker.wait(WITHIN_S) == 0
        finally:
            worker.kill()


@pytest.mark.parametrize("node", ["certificates"], indirect=True)
def test_a_running_node_and_clients_pick_up_a_new_certificate_authority(node: Guarded) -> None:
    made = make_worker_certificate(node.folder, "shop")
    with Client(node.api, ca=node.ca, certificate=made.certificate, timeout_s=20) as client:
        [before] = client.nodes()
        make_authority(node.folder, overwrite=True)
        make_node_certificate(node.folder, before.peer, days=90, overwrite=True)
        with (
            Client(node.api, ca=node.ca, certificate=made.certificate, timeout_s=2) as late,
            pytest.raises(Unavailable),
        ):
            late.status(1)
        make_worker_certificate(node.folder, "shop", overwrite=True)
        with Client(node.api, ca=node.ca, certificate=made.certificate, timeout_s=20) as renewed:
            renewed.status(1)
        client.status(1)
        until(
            lambda: client.nodes()[0].certificate_ends != before.certificate_ends,
            "the members' links still show the old certificate",
            WITHIN_S,
        )
