"""One Kafka broker for all processes of a test run.

The first process that needs the broker starts it, and the others attach to it. It outlives that process, so the main
pytest process stops it at the end of the run.

Tests must delete their topics. Every cluster has about 50 partitions, and nodes list all topics of the broker, so
thousands of leftover partitions slow down every later test.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import uuid
from concurrent import futures
from pathlib import Path

from confluent_kafka.admin import AdminClient

from quorate.cluster.local.dev_broker import START_S, DevBroker
from quorate.cluster.local.file_lock import exclusive_lock
from tests import costs, cpu_shares

HEAP_MB = 1536
LOCK_S = START_S + 60.0
REQUEST_S = 60.0


def start_or_attach(folder: Path, cpu_group: Path) -> str:
    """Return the address of the broker in `folder`, and start the broker first if it is not running."""
    with exclusive_lock(folder / "start.lock", LOCK_S):
        if DevBroker.attach(folder) is None:
            # In a process of its own, because Python warns about a child that is still running when its parent exits.
            subprocess.run(
                [sys.executable, "-m", __name__, str(folder), str(cpu_group)], cwd=Path(__file__).parents[1], check=True
            )
    broker = DevBroker.attach(folder)
    assert broker is not None, f"the shared broker has exited: see {folder}"
    return broker.bootstrap


def unique_prefix() -> str:
    return f"t{uuid.uuid4().hex[:12]}"


def delete_topics(address: str, *prefixes: str) -> None:
    admin = AdminClient({"bootstrap.servers": address, "log_level": 0})
    if topics := [topic for topic in admin.list_topics(timeout=REQUEST_S).topics if topic.startswith(prefixes)]:
        # Wait, because a client that is closed drops the requests that it has not sent yet.
        futures.wait(admin.delete_topics(topics, request_timeout=REQUEST_S).values())


def remove(folder: Path) -> None:
    """Kill the broker in `folder`, if one is running, and delete its data."""
    if (broker := DevBroker.attach(folder)) is not None:
        broker.kill()
    shutil.rmtree(folder, ignore_errors=True)


if __name__ == "__main__":
    costs.leave_meter()
    cpu_shares.join(Path(sys.argv[2]), os.getpid())
    DevBroker(Path(sys.argv[1]), heap_mb=HEAP_MB).start(START_S)
