import mmap
import os
import select
import subprocess
import tempfile

import pytest

from quorate.executor.running.system.linux_calls import memory_file, pidfd_open
from quorate.executor.running.worker_process.process_tree import resident_bytes

MB = 1 << 20


@pytest.fixture(params=["as Python has it", "from the C library"])
def _python(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "from the C library":
        monkeypatch.delattr(os, "memfd_create", raising=False)
        monkeypatch.delattr(os, "pidfd_open", raising=False)


@pytest.mark.usefixtures("_python")
def test_old_pythons_have_both_calls() -> None:
    descriptor = memory_file("test")
    os.ftruncate(descriptor, 4096)
    with mmap.mmap(descriptor, 4096) as shared:
        shared[0] = 7
    assert os.pread(descriptor, 1, 0) == b"\7"
    os.close(descriptor)
    ended = subprocess.Popen(["true"])
    descriptor = pidfd_open(ended.pid)
    assert select.select([descriptor], [], [], 10) == ([descriptor], [], [])
    os.close(descriptor)
    ended.wait()
    with pytest.raises(OSError):  # noqa: PT011
        pidfd_open(2**30)


def test_a_mapped_file_is_not_memory_of_the_process() -> None:
    before = resident_bytes(os.getpid())
    with tempfile.TemporaryFile() as file:
        file.truncate(100 * MB)
        with mmap.mmap(file.fileno(), 0, mmap.MAP_SHARED, mmap.PROT_READ) as mapped:
            assert sum(mapped[place] for place in range(0, len(mapped), 4096)) == 0
            assert resident_bytes(os.getpid()) - before < 20 * MB
    # An ordinary allocation could reuse pages that earlier tests have freed, which are already resident.
    with mmap.mmap(-1, 100 * MB, mmap.MAP_PRIVATE) as private:
        private[::4096] = b"x" * (len(private) // 4096)
        assert resident_bytes(os.getpid()) - before > 80 * MB
