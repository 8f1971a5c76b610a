"""Who may see a node's page, and who may act on it."""

from __future__ import annotations

from http.cookies import SimpleCookie

import pytest

from quorate.cluster.values.configuration.api_roles import Caller, Role
from quorate.cluster.web.page_access import PageAccess, Refusal, Visitor, is_https

READER, ADMIN = "r" * 16, 'a;"b' * 8
GUARDED = PageAccess([Caller("wall", Role.READ, READER), Caller("ann", Role.OPERATE, ADMIN)], is_local=True)
HERE = "127.0.0.1"


def status(judged: Visitor | Refusal) -> int:
    return judged.status if isinstance(judged, Refusal) else 200


def test_with_tokens_nobody_sees_anything_without_one() -> None:
    assert status(GUARDED.admit({"host": "n1:7010"}, HERE)) == 401
    assert status(GUARDED.admit({"authorization": "Bearer wrong"}, HERE)) == 401
    assert status(GUARDED.admit({"cookie": f"quorate_token={READER}x"}, HERE)) == 401


def test_a_token_counts_from_a_cookie_or_as_bearer() -> None:
    wall = Visitor(name="wall", role=Role.READ, token=READER)
    assert GUARDED.admit({"authorization": f"Bearer {READER}"}, HERE) == wall
    assert GUARDED.admit({"cookie": f"other=1; quorate_token={READER}"}, HERE) == wall


def test_the_cookie_counts_unless_the_bearer_token_is_known() -> None:
    wall = Visitor(name="wall", role=Role.READ, token=READER)
    cookie = {"cookie": f"quorate_token={READER}"}
    assert GUARDED.admit({"authorization": "Bearer of.a.proxy", **cookie}, HERE) == wall
    assert status(GUARDED.admit({"authorization": f"Bearer {ADMIN}", **cookie}, HERE, Role.OPERATE)) == 200


def test_who_may_read_may_not_act() -> None:
    refused = GUARDED.admit({"authorization": f"Bearer {READER}"}, HERE, Role.OPERATE)
    assert isinstance(refused, Refusal)
    assert "wall has the role read, but this request requires operate" in refused.why
    assert status(GUARDED.admit({"authorization": f"Bearer {ADMIN}"}, HERE, Role.OPERATE)) == 200


@pytest.mark.parametrize(
    ("origin", "expected"),
    [("http://n1:7010", 200), ("http://n1:7011", 403), ("https://evil.example", 403), ("null", 403)],
)
def test_a_strangers_page_cannot_act(origin: str, expected: int) -> None:
    headers = {"host": "n1:7010", "origin": origin, "authorization": f"Bearer {ADMIN}"}
    assert status(GUARDED.admit(headers, HERE, Role.OPERATE)) == expected


def test_without_tokens_everybody_on_this_machine_may_act_and_others_may_read() -> None:
    local, open_to_all = PageAccess((), is_local=True), PageAccess((), is_local=False)
    assert status(local.admit({"host": "localhost:7010", "origin": "http://localhost:7010"}, HERE, Role.OPERATE)) == 200
    assert status(open_to_all.admit({"host": "n1:7010"}, "10.0.0.9")) == 200
    refused = open_to_all.admit({"host": "n1:7010"}, "10.0.0.9", Role.OPERATE)
    assert isinstance(refused, Refusal)
    assert "--api-tokens" in refused.why


def test_a_name_that_was_pointed_at_this_machine_opens_nothing() -> None:
    local = PageAccess((), is_local=True)
    assert status(local.admit({"host": "evil.example:7010"}, HERE)) == 403
    assert status(local.admit({"host": "[::1]:7010"}, HERE)) == 200
    assert status(local.admit({"host": "["}, HERE)) == 403


@pytest.mark.parametrize(
    "cookies", ['g_state={"i_l":0}; %s', "%s; a b=[1, 2]; nameless", "%s; quorate_token=shorter-path"]
)
def test_other_cookies_do_not_hide_the_token(cookies: str) -> None:
    assert status(GUARDED.admit({"cookie": cookies % f"quorate_token={READER}"}, HERE)) == 200


def test_a_token_with_special_characters_survives_the_cookie() -> None:
    cookie = SimpleCookie({"quorate_token": ADMIN})["quorate_token"].OutputString()
    assert status(GUARDED.admit({"cookie": cookie}, HERE, Role.OPERATE)) == 200


@pytest.mark.parametrize(
    ("added", "http_version"), [({}, "1.0"), ({"x-forwarded-for": "10.0.0.9"}, "1.1"), ({"via": "1.1 Caddy"}, "1.1")]
)
def test_without_tokens_a_request_through_a_local_proxy_may_only_read(added: dict[str, str], http_version: str) -> None:
    local, headers = PageAccess((), is_local=True), {"host": "127.0.0.1:7010", **added}
    assert status(local.admit(headers, HERE, Role.READ, http_version)) == 200
    assert status(local.admit(headers, HERE, Role.SUBMIT, http_version)) == 403
    assert status(local.admit(headers | {"host": "evil.example"}, HERE, Role.READ, http_version)) == 403


def test_naming_the_proxy_admits_its_host_and_makes_every_request_read_only() -> None:
    proxied = PageAccess((), is_local=True, proxy_host="Ops.example")
    for host in ("ops.example", "ops.example:8443", "localhost:7010"):
        assert status(proxied.admit({"host": host}, HERE)) == 200
        assert status(proxied.admit({"host": host}, HERE, Role.SUBMIT)) == 403
    assert status(proxied.admit({"host": "evil.example"}, HERE)) == 403


def test_https_is_recognized_when_it_ends_at_a_proxy() -> None:
    assert is_https("https", {})
    assert is_https("http", {"origin": "https://ops.example"})
    assert is_https("http", {"x-forwarded-proto": "https"})
    assert not is_https("http", {"origin": "http://localhost:7010"})
