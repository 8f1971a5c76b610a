"""The address and credentials that a `Client()` in a handler uses."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import kombu
import pytest

from quorate import NodeSettings
from quorate.cluster.celery_apps.broker import Broker
from quorate.cluster.client.api_access import api_access
from quorate.cluster.server.guard import Guard
from quorate.cluster.server.handler_access import admit_handlers
from quorate.cluster.values.configuration.api_roles import Caller, Role
from quorate.cluster.values.configuration.local_node_access import LocalNodeAccess

TLS = {"tls_dir": Path("certs")}


def settings(**more: Any) -> NodeSettings:
    return NodeSettings(**{"listen": "n1:7000", "api": "n1:7001", "data_dir": Path("data"), **more})


@pytest.mark.parametrize(
    ("more", "address", "name"),
    [
        ({}, "n1:7001", ""),
        ({"bind": "0.0.0.0"}, "127.0.0.1:7001", ""),
        ({"bind": "7001=[::]:17001"}, "127.0.0.1:17001", ""),
        ({"bind": "0.0.0.0", "api": "n1.shop:7001", **TLS}, "127.0.0.1:7001", "n1.shop"),
        ({"api": "0.0.0.0:7001", **TLS}, "127.0.0.1:7001", "n1"),
        ({"api": "127.0.0.1:7001", **TLS}, "127.0.0.1:7001", "n1"),
        ({"insecure": True, **TLS}, "n1:7001", ""),
    ],
)
def test_the_address_is_one_that_the_node_can_be_reached_and_verified_at(
    more: dict[str, Any], address: str, name: str
) -> None:
    _, own = admit_handlers(settings(**more), Guard())
    assert (own.api, own.server_name) == (address, name)


@pytest.mark.parametrize(
    ("listed", "is_own"), [("n2:7001,n1:7001", True), ("127.0.0.1:7001", True), ("n2:7001", False)]
)
def test_a_broker_url_selects_the_own_node_by_its_advertised_or_its_bound_address(
    listed: str, is_own: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in admit_handlers(settings(bind="0.0.0.0"), Guard())[1].variables().items():
        monkeypatch.setenv(name, value)
    assert Broker.of(kombu.Connection(f"quorate://{listed}")).addresses == ("" if is_own else listed)


def test_an_open_api_stays_open() -> None:
    assert admit_handlers(settings(), Guard()) == (Guard(), LocalNodeAccess(api="n1:7001", advertised="n1:7001"))


def test_with_tokens_handlers_may_submit_but_not_operate_and_get_no_certificate() -> None:
    guard, own = admit_handlers(settings(**TLS), Guard(callers=[Caller("boss", Role.OPERATE, "x" * 16)]))
    assert guard.refusal("Submit", own.token) is None
    assert "handlers has the role submit" in str(guard.refusal("ChangeLimit", own.token))
    assert (own.ca, own.certificate) == (str(Path.cwd() / "certs/ca.crt"), "")
    assert own.token not in repr((guard, own))


def test_the_token_is_sent_only_to_the_own_node(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("API", "TOKEN", "CA", "CERTIFICATE"):
        monkeypatch.delenv(f"QUORATE_{name}", raising=False)
    for name, value in LocalNodeAccess(api="127.0.0.1:7001", token="own").variables().items():
        monkeypatch.setenv(name, value)
    addresses, access = api_access("", "", "", "")
    assert (addresses, access and access.token) == (("127.0.0.1:7001",), "own")
    assert api_access("127.0.0.1:8001", "", "", "") == (("127.0.0.1:8001",), None)
    monkeypatch.setenv("QUORATE_API", "127.0.0.1:9001")
    assert api_access("", "", "", "") == (("127.0.0.1:9001",), None)
