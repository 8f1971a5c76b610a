"""Tests the Java class data sharing archive that speeds up the start of the development broker."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from quorate.cluster.local.class_archive import archive_options, creating_archive
from quorate.cluster.local.kafka_jars import find_java, kafka_jars

pytestmark = pytest.mark.slow


def test_an_archive_written_by_one_jvm_is_used_by_the_next(kafka_parts: None, tmp_path: Path) -> None:
    java, jars = find_java(), tmp_path / "kafka"
    jars.symlink_to(kafka_jars())

    def run(*options: str) -> None:
        subprocess.run([java, *options, "-cp", f"{jars}/*", "kafka.tools.StorageTool", "random-uuid"], check=True)

    assert archive_options(java, jars) == []
    with creating_archive(java, jars) as options:
        run(*options)
    known = archive_options(java, jars)
    assert known
    run(*known, "-Xshare:on")  # ends with an error if the file does not fit
    assert sorted(file.suffix for file in tmp_path.iterdir()) == ["", ".jsa"]


def test_a_possibly_truncated_archive_is_discarded(tmp_path: Path) -> None:
    java, jars = find_java(), tmp_path / "kafka"

    def killed() -> None:
        with creating_archive(java, jars) as options:
            Path(options[-1].partition("=")[2]).write_bytes(b"half")
            raise subprocess.SubprocessError

    with pytest.raises(subprocess.SubprocessError):
        killed()
    assert archive_options(java, jars) == []
    assert list(tmp_path.iterdir()) == []
