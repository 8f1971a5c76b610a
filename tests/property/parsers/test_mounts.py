"""The CPU quota is found whatever the mounts of the machine are called.

The kernel writes mountinfo, so its lines are never malformed. However, a path can contain any bytes, and the source of a
mount can be empty.
"""

from __future__ import annotations

import os
import re
from pathlib import Path

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from quorate.executor.running.system.control_groups import ControlGroups

NAMES = (st.binary(max_size=6) | st.text(" \t\n\r\\-a\x1c\xa0\u2028", max_size=6).map(str.encode)).map(
    lambda name: name.replace(b"\0", b"").replace(b"/", b"")
)


@pytest.fixture(scope="module")
def proc(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("proc")
    (directory / "cgroup").write_text("0::/\n")
    (directory / "control groups").mkdir()
    (directory / "control groups" / "cpu.max").write_text("150000 100000\n")
    return directory


def mount_line(mount_point: bytes, kind: bytes, source: bytes) -> bytes:
    def escaped(name: bytes) -> bytes:
        return re.sub(rb"[ \t\n\\]", lambda found: b"\\%03o" % ord(found[0]), name)

    return b"30 20 0:26 / %b rw shared:4 - %b %b rw\n" % (escaped(mount_point), kind, escaped(source))


@given(name=NAMES, source=NAMES)
@example(name=b"data", source=b"")
@example(name=b"caf\xe9", source=b"tmpfs")
@example(name="a\r\u2028b".encode(), source=b"tmpfs")
def test_other_mounts_do_not_hide_the_cpu_quota(proc: Path, name: bytes, source: bytes) -> None:
    groups = mount_line(os.fsencode(proc / "control groups"), b"cgroup2", source)
    (proc / "mountinfo").write_bytes(mount_line(b"/mnt/" + name, b"tmpfs", source) + groups)
    assert ControlGroups(proc).cores() == 1.5
