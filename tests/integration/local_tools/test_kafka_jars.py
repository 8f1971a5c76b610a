"""Kafka is fetched by one process at a time."""

from __future__ import annotations

import fcntl
import threading
from pathlib import Path

import pytest

from quorate.cluster.local.kafka_jars import BrokerError, _download, kafka_jars
from tests.waiting import until


@pytest.fixture
def busy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return an empty cache directory, whose download lock the test then holds."""
    monkeypatch.setenv("QUORATE_CACHE", str(tmp_path))
    return tmp_path


def test_a_second_download_waits_and_reuses_the_first(busy: Path, caplog: pytest.LogCaptureFixture) -> None:
    with open(busy / "fetch.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)

        def arrived() -> None:
            until(lambda: "waiting for it to finish" in caplog.text, "the second download does not wait")
            (busy / "kafka-0.0").mkdir()
            fcntl.flock(lock, fcntl.LOCK_UN)

        first = threading.Thread(target=arrived)
        first.start()
        assert kafka_jars("0.0", timeout_s=30.0) == busy / "kafka-0.0"
        first.join()
    assert "another process is downloading Kafka; waiting for it to finish" in caplog.text


def test_waiting_for_another_download_times_out(busy: Path) -> None:
    with open(busy / "fetch.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        with pytest.raises(BrokerError, match="Another process has been downloading Kafka"):
            kafka_jars("0.0", timeout_s=0.1)


def test_a_download_may_outlast_its_timeout_until_it_stalls(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    growing = ["sh", "-c", 'for n in $(seq 30); do echo part > "$M2_REPO/$n"; sleep 0.2; done; echo done']
    assert _download(growing, tmp_path, stall_s=2.5).stdout == "done\n"
    assert "downloading Kafka: " in caplog.text
    with pytest.raises(TimeoutError):
        _download(["sleep", "600"], tmp_path, stall_s=0.1)


@pytest.mark.slow
def test_the_default_version_needs_only_its_jars_and_replaces_a_truncated_one(kafka_parts, tmp_path, monkeypatch):
    cached = {jar.name: jar.read_bytes() for jar in kafka_jars().iterdir()}
    truncated = tmp_path / "maven/org/slf4j/slf4j-simple/1.7.36/slf4j-simple-1.7.36.jar"
    truncated.parent.mkdir(parents=True)
    truncated.write_bytes(cached[truncated.name][:1000])
    monkeypatch.setenv("QUORATE_CACHE", str(tmp_path))

    jars = kafka_jars()

    assert [name for name, content in cached.items() if (jars / name).read_bytes() != content] == []
    assert list(tmp_path.rglob("*.pom")) == []
