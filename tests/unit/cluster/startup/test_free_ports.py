"""Ports for servers that are about to start: nobody else is given them, and the servers may bind them."""

from __future__ import annotations

import socket
from contextlib import ExitStack

import pytest

from quorate.cluster.local import free_ports as chosen
from quorate.cluster.local.free_ports import free_ports
from quorate.cluster.values.errors import Unavailable


def test_who_chooses_at_the_same_time_gets_others(monkeypatch: pytest.MonkeyPatch) -> None:
    few = free_ports(1)[0] + 1
    monkeypatch.setattr(chosen, "PORTS", range(few, few + 40))
    first, second = free_ports(15), free_ports(15)
    assert len({*first, *second}) == 30
    with pytest.raises(Unavailable, match="are free"):
        free_ports(15)


def test_a_server_may_have_it() -> None:
    with ExitStack() as servers:
        for port in free_ports(3):
            servers.enter_context(socket.create_server(("127.0.0.1", port)))
