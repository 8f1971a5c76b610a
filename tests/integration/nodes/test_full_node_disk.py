"""A node's disk fills up. The test runs this module in a private mount namespace, with a small tmpfs as the disk."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from quorate import Unavailable
from quorate.cluster.client.client import Client
from quorate.cluster.node.monitoring.health import health
from tests.clusters import Clusters
from tests.waiting import until

pytestmark = [pytest.mark.timeout(180), pytest.mark.slow]

WITHIN_S = 60.0


def test_status_and_a_failed_submit_name_the_full_disk(kafka: str, topic_prefix: str, tmp_path: Path) -> None:
    private = ["unshare", "--user", "--map-root-user", "--mount"]
    if shutil.which("unshare") is None or subprocess.run([*private, "true"], check=False).returncode:
        pytest.skip("a private mount namespace is not permitted here")
    command = [*private, sys.executable, "-m", __name__, kafka, topic_prefix, str(tmp_path)]
    ended = subprocess.run(command, cwd=Path(__file__).parents[3], capture_output=True, text=True, check=False)
    assert ended.returncode == 0, ended.stdout + ended.stderr


def fill_the_disk_of_a_node(kafka: str, prefix: str, folder: Path) -> None:
    disk = folder / "cluster" / "node1"
    disk.mkdir(parents=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=100m", "tmpfs", disk], check=True)
    with Clusters(folder, kafka) as clusters:
        [node] = clusters.start(1, ["tests.integration.guarantees.result_handlers"], prefix=prefix).nodes
        fill(disk / "filler")
        with Client(node["api"], timeout_s=5) as client:
            with pytest.raises(Unavailable, match="the disk is full"):
                submit_until_refused(client)
            assert any(line.startswith("disk: the disk is full") for line in health(client.nodes()).sentences)
            (disk / "filler").unlink()
            until(lambda: health(client.nodes()).is_well, "the node has recovered", WITHIN_S)


def fill(path: Path) -> None:
    """Write until the disk refuses. The free space is not known in advance, because the node writes too."""
    with (
        open("/dev/zero", "rb") as zeros,
        path.open("wb", buffering=0) as filler,
        pytest.raises(OSError, match="No space left"),
    ):
        shutil.copyfileobj(zeros, filler)


def submit_until_refused(client: Client) -> None:
    for number in range(1000):
        client.submit("nothing", unique=f"{number}{'x' * 500}")


if __name__ == "__main__":
    fill_the_disk_of_a_node(sys.argv[1], sys.argv[2], Path(sys.argv[3]))
