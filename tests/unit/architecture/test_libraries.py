"""Each major library is imported only by its designated modules, and unsafe Kafka calls are avoided."""

from __future__ import annotations

import re

import pytest

from tests.unit.architecture.source_tree import FILES, ROOT, libraries

HOMES = {  # library -> the files, or folders, that may import it
    "pysyncobj": ("consensus/raft/library.py",),
    "confluent_kafka": ("cluster/kafka/", "cluster/node/delays/"),
    "cryptography": (
        "consensus/transport/authority.py",
        "consensus/transport/certificates.py",
        "executor/handlers/plugins/trust.py",
    ),
    "cronsim": ("cluster/node/schedules/fire_times.py",),
    "grpc": (
        "cluster/rpc/",
        "cluster/server/",
        "cluster/node/workers/worker_service.py",
        "cluster/worker/node_list.py",
        "cluster/worker/worker.py",
        "executor/rpc/",
        "executor/running/remote_workers/",
    ),
    "django": ("cluster/outbox/django_app/", "cluster/django_tasks/"),
    "h2": ("cluster/rpc/socket_channel.py",),
    "httptools": ("executor/handlers/http_connection.py",),
    "typer": ("cluster/cli/",),
    "jpype": ("executor/running/languages/java.py",),
    "cffi": ("executor/running/languages/native.py",),
    "rich": ("cluster/cli/",),
    "opentelemetry": ("executor/values/traces.py",),
    "starlette": ("cluster/web/",),
    "uvicorn": ("cluster/web/",),
    "prometheus_client": ("cluster/web/metrics.py",),
}


@pytest.mark.parametrize("library", HOMES)
def test_a_library_is_imported_only_by_its_designated_modules(library: str) -> None:
    assert [file for file in FILES if library in libraries(file) and not file.startswith(HOMES[library])] == []


@pytest.mark.parametrize(
    ("question", "homes"),
    [
        ("list_offsets", []),
        ("list_consumer_group_offsets", []),
        ("delete_records", ["cluster/kafka/topics/topic_admin.py"]),
    ],
)
def test_admin_calls_that_can_crash_the_process_are_avoided(question: str, homes: list[str]) -> None:
    """These calls can crash the process; see `cluster/kafka/queries/lag.py` and `topic_admin.py`."""
    assert [file for file in FILES if f".{question}(" in (ROOT / file).read_text()] == homes


def test_every_consumer_gets_the_pinned_group_protocol() -> None:
    calls = [line for file in FILES for line in (ROOT / file).read_text().splitlines() if ".Consumer(" in line]
    assert calls
    assert [line for line in calls if ".consumer(" not in line] == []


def test_no_request_lists_all_topics_of_a_shared_kafka() -> None:
    without_topic = re.compile(r"\.list_topics\(\s*(\)|timeout=|None)")
    listing = [file for file in FILES if without_topic.search((ROOT / file).read_text())]
    assert listing == ["cluster/kafka/access/mock_broker.py"]  # the demo's own broker


def test_every_kafka_client_is_safe_from_the_garbage_collector() -> None:
    direct = re.compile(r"(?<!class )(?<!client_disposal\.)\b(AdminClient|Consumer|Producer)\(")
    assert [file for file in FILES if direct.search((ROOT / file).read_text())] == []
