"""Members cope with host names that resolve late, or to a new address after a restart, as in container clusters.

The test uses its own hosts file, in a mount namespace.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from quorate.cluster.local.free_ports import free_addresses

pytestmark = pytest.mark.timeout(120)

GROUP = """
import sys, threading, time
from pathlib import Path
from quorate.consensus import KeyService

hosts, folder, *ports = map(Path, sys.argv[1:])
names = [f"member{number}.test:{port}" for number, port in enumerate(ports)]

def member(name, bind=None):
    return KeyService(name, names, folder / name, insecure=True, cluster="names", bind=bind, lease_s=3.0)

def told(*addresses):
    hosts.write_text("".join(f"{address} member{number}.test\\n" for number, address in enumerate(addresses)))

told("127.0.0.1", "127.0.0.1")
members = [member(name) for name in names]
starts = [threading.Thread(target=each.start) for each in members]
for each in starts:
    each.start()
time.sleep(1.0)
assert members[2].session is None
told("127.0.0.1", "127.0.0.1", "127.0.0.1")
for each in starts:
    each.join()
for each in members:
    each.wait_ready(30.0)
print("late")

members[2].stop()
told("127.0.0.1", "127.0.0.1", "127.0.0.2")
members[2] = member(names[2])
members[2].start()
members[2].wait_ready(30.0)
print("moved")
for each in members:
    each.stop()
"""


def test_members_wait_for_a_late_dns_name_and_follow_a_changed_address(tmp_path: Path) -> None:
    hosts = tmp_path / "hosts"
    hosts.write_text("")
    inside = ["unshare", "-rm", "sh", "-c", 'mount --bind "$1" /etc/hosts && shift && exec "$@"', "sh", str(hosts)]
    if shutil.which("unshare") is None or subprocess.run([*inside, "true"], check=False).returncode:
        pytest.skip("no mount namespace (unshare -rm) for a hosts file of the test's own")
    ports = [address.rpartition(":")[2] for address in free_addresses(3)]
    ended = subprocess.run(
        [*inside, sys.executable, "-c", GROUP, hosts, tmp_path, *ports],
        capture_output=True,
        text=True,
        timeout=100,
        check=False,
    )
    assert ended.stdout.split() == ["late", "moved"], ended.stderr
