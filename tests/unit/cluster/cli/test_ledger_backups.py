"""`quorate ledger save` through real gRPC servers in front of ledger directories, and directories of backups."""

from __future__ import annotations

import json
import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from quorate.cluster.cli.deployment.ledger import ledger
from quorate.cluster.local.free_ports import free_ports
from quorate.cluster.node.all_tables import new_tables
from quorate.cluster.node.monitoring import ledger_directory
from quorate.cluster.node.monitoring.ledger_directory import LedgerDirectory
from quorate.cluster.rpc.operator_calls import needed_role
from quorate.cluster.server.api_server import ApiServer
from quorate.cluster.values.configuration.api_roles import Role
from quorate.cluster.values.errors import Refused, Unavailable
from quorate.consensus import KeyService, StoredLedger, SyncMode
from quorate.consensus.storage.directory import open_storage
from quorate.consensus.storage.disk import DirectoryDisk


class BackupApi(LedgerDirectory):
    """The two methods of a node's API that a backup calls."""

    ledger_files, ledger_chunk = LedgerDirectory.files, LedgerDirectory.chunk


@pytest.fixture(scope="module")
def ledgers(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Create the ledger directories `behind`, `ahead` and `empty`."""
    folder, (port,) = tmp_path_factory.mktemp("ledgers"), free_ports(1)
    node = f"127.0.0.1:{port}"
    with KeyService(node, (), folder / "ahead", tables=new_tables()) as service:
        service.reserve(1, timeout_s=60)
        StoredLedger(folder / "ahead", new_tables()).begin_anew(folder / "behind", "behind:1")
        service.reserve(1, timeout_s=60)
    (folder / "empty").mkdir()
    disk = DirectoryDisk(folder / "empty")
    open_storage(disk, cluster="c", node=node, founders=(node,), sync=SyncMode.ALWAYS, boot_id="").journal._destroy()
    return folder


@contextmanager
def serving(ledgers: Path, names: list[str], leader: str | None = None) -> Iterator[str]:
    """Yield the API addresses of a node that is down, and of one node for each named ledger."""
    addresses = [f"127.0.0.1:{port}" for port in free_ports(len(names) + 1)]
    nodes: list[Any] = [BackupApi(ledgers / name, name, lambda: leader) for name in names]
    servers = [ApiServer(node, address) for node, address in zip(nodes, addresses[1:], strict=True)]
    for server in servers:
        server.start()
    try:
        yield ",".join(addresses)
    finally:
        for server in servers:
            server.stop(0)


def run(*words: object) -> Any:
    return CliRunner().invoke(ledger, [str(word) for word in words])


@pytest.mark.parametrize(("leader", "chosen"), [(None, "ahead"), ("behind", "behind"), ("empty", "ahead")])
def test_a_backup_comes_from_the_leader_or_else_from_the_most_complete_ledger(
    ledgers: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, leader: str | None, chosen: str
) -> None:
    monkeypatch.setattr(ledger_directory, "CHUNK_BYTES", max(200, _largest(ledgers) // 3))
    with serving(ledgers, ["empty", "behind", "ahead"], leader) as api:
        saved = run("save", tmp_path / "backup", "--api", api)
    assert saved.exit_code == 0, saved.output
    found, expected = (StoredLedger(path, new_tables()) for path in (tmp_path / "backup", ledgers / chosen))
    assert (found.node, found.index, found.high_water) == (expected.node, expected.index, expected.high_water)


def _largest(ledgers: Path) -> int:
    return max(path.stat().st_size for path in ledgers.glob("*/journal-*"))


def test_an_empty_ledger_is_not_saved_and_deletes_no_backup(ledgers: Path, tmp_path: Path) -> None:
    (tmp_path / "20200101T000000Z.ledger").touch()
    with serving(ledgers, ["empty"]) as api:
        saved = run("save", tmp_path, "--keep", 1, "--api", api)
    assert (saved.exit_code, "holds no ledger yet" in saved.output) == (2, True), saved.output
    assert os.listdir(tmp_path) == ["20200101T000000Z.ledger"]


def test_a_ledger_that_does_not_own_the_topics_is_not_backed_up(ledgers: Path) -> None:
    directory = LedgerDirectory(ledgers / "ahead", "ahead", lambda: "ahead", owns_topics=lambda: False)
    with pytest.raises(Unavailable, match="has not confirmed that the Kafka topics belong"):
        directory.files()


def test_a_node_serves_only_its_own_ledger_files_and_only_to_operators(ledgers: Path) -> None:
    directory = LedgerDirectory(ledgers / "ahead", "ahead", lambda: None)
    for name in ("../behind/identity", str(ledgers / "behind" / "identity"), "founding", ""):
        with pytest.raises(Refused, match="not a file of the ledger"):
            directory.chunk("ahead", name, 0)
    with pytest.raises(Unavailable, match="has reached ahead"):
        directory.chunk("behind", "identity", 0)
    assert directory.chunk("ahead", f"snapshot-{0:020}-{0:020}", 0).is_missing
    assert needed_role("LedgerFiles") is needed_role("LedgerChunk") is Role.OPERATE


def test_a_directory_keeps_the_newest_backups_and_is_restored_into_an_empty_one(ledgers: Path, tmp_path: Path) -> None:
    backups, data = tmp_path / "backup", tmp_path / "data"
    for folder in (backups, data):
        (folder / "lost+found").mkdir(parents=True)
    assert "neither a ledger nor a backup" in run("show", backups).output
    for name in ("20200101T000000Z.ledger", "20210101T000000Z.ledger", "manual.ledger"):
        (backups / name).touch()
    saved = json.loads(run("save", backups, "--keep", 2, "--data-dir", ledgers / "ahead", "--json").stdout)
    kept = {Path(saved["path"]).name, "20210101T000000Z.ledger", "manual.ledger", "lost+found"}
    assert set(os.listdir(backups)) == kept
    assert json.loads(run("show", backups, "--json").stdout)["path"] == saved["path"]
    assert run("restore", backups, "--data-dir", data, "--listen", "new:1", "--yes").exit_code == 0
    assert json.loads(run("show", data, "--json").stdout)["members"] == ["new:1"]


def test_a_missing_temporary_directory_is_named(ledgers: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "missing"))
    assert "set TMPDIR" in run("show", ledgers / "ahead").output
