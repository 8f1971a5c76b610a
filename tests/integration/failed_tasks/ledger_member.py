"""Joins a cluster's ledger without being a node, to put keys into states that otherwise need a well-timed crash."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from quorate.cluster.client.client import Client
from quorate.cluster.local.free_ports import free_addresses
from quorate.cluster.node.all_tables import new_tables
from quorate.consensus import KeyService


@contextmanager
def ledger_member(client: Client, folder: Path, cluster: str = "quorate") -> Iterator[KeyService]:
    """Join the ledger as a voter, and leave it afterwards."""
    [listen] = free_addresses(1)
    member = _life(listen, client, folder, cluster)
    member.start()
    try:
        client.add_member(listen, timeout_s=30.0)
        member.wait_ready(30.0)
        yield member
    finally:
        client.remove_member(listen, timeout_s=30.0)
        member.stop()


@contextmanager
def reborn(member: KeyService, client: Client, folder: Path, cluster: str = "quorate") -> Iterator[KeyService]:
    """Restart `member`. Its new session closes the old one, which leaves the old claims to be taken over."""
    listen = member.statistics().node
    member.stop()
    again = _life(listen, client, folder, cluster)
    again.start()
    try:
        again.wait_ready(30.0)
        yield again
    finally:
        client.remove_member(listen, timeout_s=30.0)
        again.stop()


def _life(listen: str, client: Client, folder: Path, cluster: str) -> KeyService:
    peers = [view.peer for view in client.nodes()]
    return KeyService(listen, peers, folder / "member", cluster=cluster, joining=True, tables=new_tables())
