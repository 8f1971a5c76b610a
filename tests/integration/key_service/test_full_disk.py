"""The journal loses no acknowledged entry when the disk is full or no file can be opened, and recovers afterwards.

The disk is a 4 MiB tmpfs in a private mount namespace; that test is skipped where `unshare` is not permitted.
tests/unit/consensus/storage/test_journal_trouble.py tests the same rules on a simulated disk.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]

WRITER = """
import sys
from pathlib import Path
from quorate.consensus.storage.directory import open_storage
from quorate.consensus.storage.disk import DirectoryDisk, DiskFull
from quorate.consensus.storage.journal import SyncMode

path = Path(sys.argv[1])
(path / "ballast").write_bytes(bytes(1 << 20))
def start():
    return open_storage(DirectoryDisk(path), cluster="c", node="n", founders=["n"], sync=SyncMode.ALWAYS, boot_id="b",
                        segment_bytes_max=300_000).journal

journal, acknowledged, index, full = start(), 0, 0, 0
for _ in range(3):
    while True:
        index += 1
        journal.add(b"%d " % index * 300, index, 1)
        if index % 7 == 0:
            try:
                journal.sync()
                acknowledged = index
            except DiskFull as error:
                full += 1
                assert "free some disk space" in str(error), error
                break
    assert journal.synced_index == acknowledged
    seen = start()  # as after a kill: what was acknowledged is there
    assert [entry[1] for entry in seen[:acknowledged]] == list(range(1, acknowledged + 1))
    seen._destroy()
    if full == 1:
        (path / "ballast").unlink()
        journal = start()  # goes on from the disk
        index = journal[-1][1]
    elif full == 2:
        journal = start()
        index = journal[-1][1]
found = start()[:]
assert [entry[1] for entry in found][:acknowledged] == list(range(1, acknowledged + 1))
assert all(entry[0] == b"%d " % entry[1] * 300 for entry in found)
print("acknowledged", acknowledged, "full", full)
"""

OPENER = """
import os, resource, sys
from pathlib import Path
from quorate.consensus.storage.directory import open_storage
from quorate.consensus.storage.disk import DirectoryDisk, DiskFull
from quorate.consensus.storage.journal import SyncMode
from quorate.consensus.storage.snapshots import SnapshotHead

def start():
    return open_storage(DirectoryDisk(Path(sys.argv[1])), cluster="c", node="n", founders=["n"], sync=SyncMode.ALWAYS, boot_id="b",
                        segment_bytes_max=30_000)

def save():
    writer = storage.snapshots.writer(SnapshotHead(last=(b"2", 2, 1), before=(b"1", 1, 1), members=("n",)))
    writer.write_section("table", b"rows")
    writer.finish()

def refused(act):
    try:
        act()
    except DiskFull as error:
        assert "raise the limit of open files" in str(error), error
        return True

storage, index = start(), 0
limit = resource.getrlimit(resource.RLIMIT_NOFILE)
resource.setrlimit(resource.RLIMIT_NOFILE, (3, limit[1]))
while True:
    index += 1
    storage.journal.add(b"%d " % index * 300, index, 1)
    if refused(storage.journal.sync):  # a new segment is due
        break
assert index > 10 and refused(storage.journal.sync) and refused(save)
resource.setrlimit(resource.RLIMIT_NOFILE, limit)
storage.journal.sync()
save()
assert [entry[1] for entry in start().journal[:]] == list(range(1, index + 1))
"""


def test_storage_recovers_after_running_out_of_file_descriptors(tmp_path: Path) -> None:
    command = [sys.executable, "-c", OPENER, str(tmp_path)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stderr


def test_a_full_file_system_loses_no_acknowledged_entry(tmp_path: Path) -> None:
    mount = ["unshare", "-rm", "sh", "-c", 'mount -t tmpfs -o size=4m none "$1" && shift && exec "$@"', "sh"]
    target = str(tmp_path)
    if shutil.which("unshare") is None or subprocess.run([*mount, target, "true"], check=False).returncode:
        pytest.skip("no mount namespace (unshare -rm) to fill a real file system of 4 MiB in")

    done = subprocess.run(
        [*mount, target, sys.executable, "-c", WRITER, target],
        cwd=ROOT,
        env=os.environ | {"PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )

    assert done.returncode == 0, done.stderr
    assert "full 3" in done.stdout
    assert int(done.stdout.split()[1]) > 1000
