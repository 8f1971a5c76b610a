"""The web UI behind a real nginx that has the manual's configuration: under a path prefix, with TLS ending there."""

from __future__ import annotations

import tomllib
from pathlib import Path

import pytest
from playwright.sync_api import expect
from starlette.responses import PlainTextResponse

from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.values.task import TaskState
from quorate.cluster.web.web_server import WebServer
from quorate.consensus import TlsFiles
from quorate.consensus.transport.authority import make_authority, make_node_certificate
from tests.clusters import Clusters
from tests.integration.web.page_browser import HANDLERS, SIGHT_MS, chromium, confirm, guarded_page
from tests.integration.web.web_node import DOCS, TOKENS, WebNode, documented_location, nginx, trusting, web_node

pytestmark = pytest.mark.timeout(180)


@pytest.fixture(scope="module")
def node(module_clusters: Clusters) -> WebNode:
    return web_node(module_clusters, HANDLERS[0], with_tokens=True)


def test_an_operator_logs_in_watches_acts_and_logs_out(node: WebNode, tmp_path: Path) -> None:
    key = node.client.submit("resize", "a.jpg", delay_s=3600).key
    expect.set_options(timeout=SIGHT_MS)
    with nginx(tmp_path, documented_location(node.url)) as proxy, chromium() as browser:
        context = browser.new_context(ignore_https_errors=True)
        context.add_cookies([{"name": "g_state", "value": '{"i_l":0}', "url": f"{proxy}/quorate/"}])
        page, requested = context.new_page(), []
        page.on("request", lambda request: requested.append(request.url))
        page.goto(f"{proxy}/quorate")
        page.get_by_label("Token").fill(TOKENS["operate"])
        page.keyboard.press("Enter")
        expect(page.get_by_role("banner")).to_contain_text("node1")  # from the live stream
        (cookie,) = [one for one in context.cookies() if one["name"] == "quorate_token"]
        assert (cookie["secure"], cookie["httpOnly"], cookie["path"]) == (True, True, "/quorate")

        page.get_by_role("link", name="Delayed", exact=True).click()
        page.get_by_label(f"Select {key}", exact=True).check()
        page.get_by_role("button", name="Cancel selected").click()
        confirm(page, "Cancel tasks")
        expect(page.get_by_label(f"Select {key}", exact=True)).to_have_count(0)
        assert node.client.status(key).state is TaskState.CANCELLED

        page.get_by_role("button", name="Sign out").click()
        expect(page.get_by_label("Token")).to_be_visible()
        assert [one["name"] for one in context.cookies()] == ["g_state"]
        assert [url for url in requested if not url.startswith(f"{proxy}/quorate")] == []


def test_live_updates_are_not_held_back_by_the_proxy(node: WebNode, tmp_path: Path) -> None:
    """A buffering nginx would need hours of updates to fill these buffers, so no duration has to be asserted."""
    location = "ssl_buffer_size 4m; proxy_buffers 4 4m; " + documented_location(node.url)
    with nginx(tmp_path, location) as proxy, trusting(tmp_path) as http:
        headers = {"Authorization": f"Bearer {TOKENS['read']}"}
        with http.stream("GET", f"{proxy}/quorate/live?parts=summary", headers=headers) as stream:
            assert next(stream.iter_lines()) == "event: summary"


def test_the_proxy_reaches_a_node_that_has_the_shipped_settings(tmp_path: Path) -> None:
    shipped = tomllib.loads((DOCS.parent / "examples/deploy/node.toml").read_text())
    certificates, (address,) = tmp_path / "certs", free_addresses(1)
    make_authority(certificates)
    make_node_certificate(certificates, shipped["listen"])
    files = TlsFiles.of_node(certificates, shipped["listen"])
    location = documented_location(f"https://{address}").replace(shipped["tls_dir"], str(certificates))
    server = WebServer(address, PlainTextResponse("the page"), files, lambda: None)
    server.start()
    try:
        with nginx(tmp_path, location) as proxy, trusting(tmp_path) as http:
            assert http.get(f"{proxy}/quorate/").text == "the page"
    finally:
        server.stop()


def test_without_tokens_a_visitor_through_the_proxy_is_not_a_local_user(tmp_path: Path) -> None:
    with guarded_page("") as direct, guarded_page("", proxy_host="ops.example") as named:
        locations = (
            f"location /bare/ {{ proxy_pass {direct}; }}"
            + documented_location(direct.rstrip("/"))
            + documented_location(named.rstrip("/")).replace("/quorate/", "/named/")
        )
        with nginx(tmp_path, locations) as proxy, trusting(tmp_path) as http:
            public = {"Host": "ops.example"}
            assert http.get(f"{direct}session").json()["may_act"]
            for prefix, headers in (("bare", public), ("quorate", {}), ("named", public)):
                assert not http.get(f"{proxy}/{prefix}/session", headers=headers).json()["may_act"]
                refused = http.post(f"{proxy}/{prefix}/act", json={"act": "cancel", "keys": ["1"]}, headers=headers)
                assert (refused.status_code, "--api-tokens" in refused.text) == (403, True)
            unknown = http.get(f"{proxy}/quorate/session", headers=public)
            assert (unknown.status_code, "--web-proxy-host" in unknown.text) == (403, True)
