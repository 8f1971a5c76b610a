"""What a release has stored, in ledgers and in Kafka, opens whole in this one."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from datetime import UTC, date, datetime
from pathlib import Path

import pytest

from tests.chaos.upgrades.versioned_node import unpack
from tests.released.open_cluster import DELAYED_UNTIL

# open_cluster.py fails by itself when its tasks make no progress. With one core, a cluster takes up to four times as long.
pytestmark = [pytest.mark.timeout(900), pytest.mark.slow, pytest.mark.alone]

HERE = Path(__file__).parent
STORED_AT = {
    "0.1": Path("/tmp/quorate-capsule"),
    "0.2": Path("/tmp/quorate-capsule-2"),
    "0.3": Path("/tmp/quorate-capsule-3"),
    "0.4": Path("/tmp/quorate-capsule-4"),
    "0.5": Path("/tmp/quorate-capsule-5"),
    "0.6": Path("/tmp/quorate-capsule-6"),
    "0.7": Path("/tmp/quorate-capsule-7"),
}  # clusters remember their paths
# Each cluster's longest delay and its idempotency key end one year after it was stored.
YEAR_ENDS_AT = {
    "0.1": datetime(2027, 12, 21, 4, 1, tzinfo=UTC),
    "0.2": datetime(2027, 12, 25, 18, 49, tzinfo=UTC),
    "0.3": datetime(2027, 12, 26, 23, 18, tzinfo=UTC),
    "0.4": datetime(2027, 12, 29, 23, 32, tzinfo=UTC),
    "0.5": datetime(2027, 12, 31, 10, 54, tzinfo=UTC),
    "0.6": datetime(2028, 1, 2, 16, 38, tzinfo=UTC),
    "0.7": datetime(2028, 1, 5, 11, 40, tzinfo=UTC),
}
SINCE_0_3 = {"typed result": ["Parcel", 5, "Europe/Berlin"], "out of order": []}
SINCE_0_4 = {
    **SINCE_0_3,
    "paused tenants": ["waiting"],
    "override is known": True,
    "fan-out is known": datetime.now(UTC) < YEAR_ENDS_AT["0.4"],
    "burst is open": True,
    "debounced results": [4, 9],
    "purged": ["cancelled"],
}
SINCE_0_5 = {
    **SINCE_0_4,
    "fan-out is known": datetime.now(UTC) < YEAR_ENDS_AT["0.5"],
    "dependents": ["waiting"],
    "behind a paused limit": ["waiting"],
    "failed job": ["dead"],
    "fan-in": ["acme", sum(number * number for number in range(30))],
    "unneeded": ["cancelled"],
    "repaired job": ["", 3],
    "Celery workflows": [180, 12],
    "in Celery's backend": [180, 12],
    "runs of on_dead": 1,
}
SINCE_0_6 = {
    **SINCE_0_5,
    "fan-out is known": datetime.now(UTC) < YEAR_ENDS_AT["0.6"],
    "alias is known": True,
    "paused Celery task": ["waiting"],
    **({"delayed Celery task": ["delayed"]} if date.today() < DELAYED_UNTIL else {}),
    "follows a retry": ["waiting"],
    "Celery results": list(range(0, 60, 3)),
    "Celery chain": 27,
    "revoked Celery task ran": False,
    "failed Celery task": "FAILURE",
}
SINCE_0_7 = {
    **{name: value for name, value in SINCE_0_6.items() if name not in ("Celery workflows", "in Celery's backend")},
    "fan-out is known": datetime.now(UTC) < YEAR_ENDS_AT["0.7"],
    "results of celery worker": list(range(300, 330, 3)),
    "failed on celery worker": ["dead"],
    "keys keep counting": True,
}
NAMESPACE = ["unshare", "--net", *([] if os.geteuid() == 0 else ["--map-root-user"])]


def apply_upgrade_steps(root: Path) -> None:
    """Change the cluster's handlers as the changelog says. They are a program, and not stored data."""
    module, cluster_file = root / "capsule_handlers.py", root / "here/cluster.json"
    source = module.read_text().replace("from executor import", "from quorate.executor import")
    if "quorate.celery" in source:
        (root / "backend").mkdir()
        source = source.replace("from quorate.celery import", "from celery import")
        source = source.replace('broker="quorate://"', f'broker="quorate://", backend="file://{root}/backend"')
        cluster = json.loads(cluster_file.read_text())
        cluster["handlers"].append("quorate.cluster.celery_apps.imitation_calls")  # as `quorate up --handlers` does
        cluster_file.write_text(json.dumps(cluster))
    module.write_text(source)


def opened(release: str, stored_at: Path) -> dict:
    """Unpack the three nodes and the broker that `release` stored, start them, and return what they contain."""
    shutil.rmtree(stored_at, ignore_errors=True)
    unpack(HERE / f"{release}-cluster.tar.xz", stored_at.parent)
    try:
        apply_upgrade_steps(stored_at)
        done = subprocess.run(
            [*NAMESPACE, sys.executable, str(HERE / "open_cluster.py"), release, str(stored_at)],
            capture_output=True,
            text=True,
            check=False,
            env={**os.environ, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"},
        )
    finally:
        shutil.rmtree(stored_at, ignore_errors=True)
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def test_a_cluster_of_0_1_opens_whole(kafka_parts: None) -> None:
    is_due = datetime.now(UTC) >= YEAR_ENDS_AT["0.1"]
    assert opened("0.1", STORED_AT["0.1"]) == {
        "done": ["done"],
        "dead": ["dead"],
        "later": ["done" if is_due else "delayed"],
        "doubted": ["in doubt"],
        "unique value is known": not is_due,
        "dead tasks are listed": True,
        "keys given out twice": 0,
        "schedules": ["paused", "yearly"],
        "limits": ["handler:keep"],
        "runs": {"keep": 101 if is_due else 100, "paused": 50, "later": 20 if is_due else 0},
    }


@pytest.mark.parametrize(
    ("release", "added"),
    [("0.2", {}), ("0.3", SINCE_0_3), ("0.4", SINCE_0_4), ("0.5", SINCE_0_5), ("0.6", SINCE_0_6), ("0.7", SINCE_0_7)],
)
def test_a_later_cluster_opens_whole(kafka_parts: None, release: str, added: dict) -> None:
    found = opened(release, STORED_AT[release])
    late_retry, result = found.pop("retrying_late"), found.pop("result")
    if date.today() < DELAYED_UNTIL:
        assert late_retry == ["retrying"]
        assert result == repr({"n": 3, "text": "größe 📦", "data": b"\x00\x01"})
    assert found == {
        "done": ["done"],
        "dead": ["dead"],
        "paused": ["waiting"],
        "queued": ["waiting"],
        "unique value is known": datetime.now(UTC) < YEAR_ENDS_AT[release],
        "schedules": ["paused", "yearly"],
        "limits missing": [],
        "were waiting": ["done"],
        "not delayed any more": [],
        "doubted": ["in doubt"],
        "cancelled": ["cancelled"],
        "never ran": [],
        "ran twice": [],
        "ran and must not": [],
        **added,
    }
