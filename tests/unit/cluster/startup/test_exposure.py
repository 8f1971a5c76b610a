"""Without TLS, neither a node's ports nor a client's token reach beyond the machine, unless that is asked for."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from quorate import Client, NodeSettings, SettingsError
from quorate.cluster.client.api_access import api_access
from quorate.cluster.server.exposure import require_protection
from quorate.cluster.server.guard import Guard
from quorate.consensus import make_authority, make_node_certificate

LOCAL = NodeSettings(listen="127.0.0.1:7000", kafka="localhost:9092", data_dir=Path("unused"))
TOKEN = "0123456789abcdef"


@pytest.mark.parametrize(
    ("given", "named"),
    [
        ({"listen": "n1:7000"}, "--listen n1:7000"),
        ({"peers": ("127.0.0.1:7000", "n2:7000")}, "--peers n2:7000"),
        ({"bind": "0.0.0.0"}, "--listen 0.0.0.0:7000"),
        ({"api": "n1:7001"}, "--api n1:7001"),
        ({"api": "n1:7001", "api_tokens": Path("tokens")}, "--api n1:7001"),
        ({"bind": "7001=[::]:17001"}, "--api [::]:17001"),
        ({"submit_port": 7002, "bind": "7002=0.0.0.0:7002"}, "--submit-port 0.0.0.0:7002"),
        ({"workers_listen": "n1:7003"}, "--workers-listen n1:7003"),
        ({"probes": "[::]:7010"}, "--probes [::]:7010"),
    ],
)
def test_each_port_needs_tls_beyond_loopback(given: dict[str, Any], named: str) -> None:
    settings = replace(LOCAL, **given).checked()
    with pytest.raises(SettingsError, match=f"`quorate certs node {settings.listen} --dir certs`") as refused:
        require_protection(settings)
    assert str(refused.value).startswith(f"{named} is not a loopback address")
    require_protection(replace(settings, insecure=True))
    require_protection(replace(settings, tls_dir=Path("certs")))


def test_loopback_needs_no_setup(caplog: pytest.LogCaptureFixture) -> None:
    require_protection(replace(LOCAL, probes="localhost:7010", workers_listen="[::1]:7003").checked())
    assert not caplog.records


def test_certificates_protect_the_api_unless_insecure_is_given(tmp_path: Path) -> None:
    make_authority(tmp_path)
    make_node_certificate(tmp_path, LOCAL.listen)
    settings = replace(LOCAL, tls_dir=tmp_path).checked()
    assert Guard.of(settings).credentials is not None
    assert Guard.of(replace(settings, insecure=True).checked()) == Guard()


def test_a_client_sends_no_token_to_another_machine_without_tls(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("QUORATE_INSECURE", raising=False)
    with pytest.raises(SettingsError, match="sent to n2:7001 unencrypted: set QUORATE_CA"):
        Client("localhost:7001,n2:7001", token=TOKEN)
    api_access("localhost:7001", TOKEN, "", "")
    api_access("n2:7001", TOKEN, make_authority(tmp_path).certificate, "")
    monkeypatch.setenv("QUORATE_INSECURE", "True")
    api_access("n2:7001", TOKEN, "", "")
