"""A node that cannot load its state releases its port."""

from pathlib import Path

import pytest

from quorate.cluster.local.free_ports import free_addresses
from quorate.consensus import KeyService
from quorate.consensus.errors import DataDirectoryError
from quorate.consensus.ledger.machine import LedgerMachine
from quorate.consensus.storage.directory import open_storage
from quorate.consensus.storage.disk import DirectoryDisk
from quorate.consensus.storage.journal import SyncMode
from quorate.consensus.storage.snapshots import SnapshotHead
from quorate.consensus.transport.links import SocketLinks


def test_an_unreadable_snapshot_leaves_the_port_free(tmp_path: Path) -> None:
    (node,) = free_addresses(1)
    disk = DirectoryDisk(tmp_path)
    storage = open_storage(disk, cluster="c", node=node, founders=(node,), sync=SyncMode.ALWAYS, boot_id="")
    writer = storage.snapshots.writer(SnapshotHead(last=(b"\1", 3, 1), before=(b"\1", 2, 1), members=(node,)))
    for name, _ in LedgerMachine().freeze():
        writer.write_section(name, b"\xc1")
    writer.finish()
    storage.journal._destroy()
    with pytest.raises(DataDirectoryError) as failure:  # the traceback keeps the socket from being garbage-collected
        KeyService(node, [], tmp_path, cluster="c").start()
    SocketLinks(node, cluster="c").close()
    assert "cannot read" in str(failure.value)
