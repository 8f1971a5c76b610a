"""A cluster of one node with a web port, and a real nginx in front of such a port."""

from __future__ import annotations

import re
import shutil
import socket
import ssl
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import httpx
import pytest

from quorate.cluster.client.client import Client
from quorate.cluster.local.free_ports import free_ports
from quorate.consensus import TlsFiles
from quorate.consensus.transport.authority import make_authority, make_node_certificate
from tests.clusters import Clusters
from tests.waiting import until

DOCS = Path(__file__).parents[3] / "docs"
TOKENS = {"read": "r" * 16, "submit": "s" * 16, "operate": "o" * 16}
NGINX_CONF = """
daemon off;
master_process off;
pid nginx.pid;
error_log stderr;
events {{}}
http {{
    access_log off;
    client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi;
    scgi_temp_path scgi; uwsgi_temp_path uwsgi;
    server {{
        listen 127.0.0.1:{port} ssl;
        ssl_certificate {files.certificate};
        ssl_certificate_key {files.key};
        {locations}
    }}
}}
"""


@dataclass(frozen=True)
class WebNode:
    """`url` is the web port's, without a final slash. `client` has full access."""

    url: str
    api: str
    client: Client


def web_node(clusters: Clusters, handlers: str, *, with_tokens: bool) -> WebNode:
    folder = clusters.folder
    (folder / "tokens").write_text("".join(f"{role} {role}-user {token}\n" for role, token in TOKENS.items()))
    variables = {"QUORATE_API_TOKENS": str(folder / "tokens")} if with_tokens else {}
    token = TOKENS["operate"] if with_tokens else ""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("QUORATE_TOKEN", token)
        cluster = clusters.start(1, [handlers], web=True, env=variables)
    return WebNode(cluster.nodes[0]["web"], cluster.addresses, cluster.connect(token=token))


def program(name: str) -> str:
    """Return the path of a program, or skip the test if it is not installed."""
    path = shutil.which(name) or shutil.which(name, path="/usr/sbin")
    if path is None:
        pytest.skip(f"{name} is not on PATH: apt-get install {name}")
    return path


def code_blocks(page: str, language: str) -> list[str]:
    """Return the code blocks of a page of the manual that are in this language."""
    return re.findall(rf"^```{language}\n(.*?)^```", (DOCS / page).read_text(), re.DOTALL | re.MULTILINE)


def documented_location(url: str) -> str:
    """Return the manual's nginx configuration, for the node at `url`, which may be an HTTP or an HTTPS URL."""
    location, for_https = code_blocks("operate/web-ui.md", "nginx")
    assert "http://127.0.0.1:7010" in location
    if url.startswith("https:"):
        location = location.replace("}", for_https + "}")
    return location.replace("http://127.0.0.1:7010", url)


@contextmanager
def nginx(folder: Path, locations: str) -> Iterator[str]:
    """Run nginx with TLS on loopback, and yield its URL. Its certificate's authority is `ca.crt` in `folder`."""
    (port,) = free_ports(1)
    make_authority(folder)
    make_node_certificate(folder, f"127.0.0.1:{port}")
    files = TlsFiles.of_node(folder, f"127.0.0.1:{port}")
    (folder / "nginx.conf").write_text(NGINX_CONF.format(port=port, files=files, locations=locations))
    process = subprocess.Popen([program("nginx"), "-p", str(folder), "-c", "nginx.conf"])

    def is_listening() -> bool:
        assert process.poll() is None, "nginx has exited"
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    try:
        until(is_listening, "nginx listens")
        yield f"https://127.0.0.1:{port}"
    finally:
        process.kill()
        process.wait()


def trusting(folder: Path) -> httpx.Client:
    """Return an HTTP client that trusts the nginx that runs in `folder`."""
    return httpx.Client(verify=ssl.create_default_context(cafile=folder / "ca.crt"), timeout=30, trust_env=False)
