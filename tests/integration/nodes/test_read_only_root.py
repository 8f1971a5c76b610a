"""`quorate node --check` where no temporary directory is writable, as in a container with a read-only root."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from quorate.cluster.local.free_ports import free_addresses

NAMESPACE = ["unshare", "--mount", *([] if os.geteuid() == 0 else ["--map-root-user"])]
# These are the directories that `tempfile` tries.
READ_ONLY = """
mount --bind data data
for path in "$PWD" /tmp /var/tmp /usr/tmp; do
    [ ! -e "$path" ] || { mount --rbind "$path" "$path" && mount -o remount,bind,ro "$path"; }
done
cd "$PWD"
exec "$@"
"""


def problems(folder: Path, kafka: str, *options: str) -> list[str]:
    if subprocess.run([*NAMESPACE, "true"], capture_output=True, check=False).returncode:
        pytest.skip("this user cannot create a mount namespace")
    (folder / "data").mkdir()
    (listen,) = free_addresses(1)
    command = [sys.executable, "-m", "quorate.cluster.cli.main", "node", "--check", "--json", "--listen", listen]
    command += ["--kafka", kafka, "--data-dir", "data", "--handlers", "quorate.cluster.local.demo_handlers", *options]
    ended = subprocess.run(
        [*NAMESPACE, "sh", "-ec", READ_ONLY, "sh", *command],
        cwd=folder,
        env={"PATH": os.environ["PATH"]},
        capture_output=True,
        text=True,
        check=False,
    )
    assert ended.stdout, ended.stderr
    return [one["sentence"] for one in json.loads(ended.stdout)["findings"] if one["is_wrong"]]


def test_the_check_needs_no_temporary_directory(tmp_path: Path, kafka: str) -> None:
    assert [one for one in problems(tmp_path, kafka) if "director" in one or "handler" in one] == []


def test_plugins_need_one_and_the_check_says_so(tmp_path: Path, kafka: str) -> None:
    (tmp_path / "plugins").mkdir()
    assert any("set TMPDIR" in one for one in problems(tmp_path, kafka, "--plugins", "plugins"))
