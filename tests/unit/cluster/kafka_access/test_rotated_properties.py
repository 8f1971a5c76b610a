"""Which Kafka properties a running node reads again."""

from __future__ import annotations

import os
from pathlib import Path

from quorate.cluster.values.settings import NodeSettings


def test_only_credentials_in_regular_files_are_read_again(tmp_path: Path) -> None:
    file, password, (pipe, writing) = tmp_path / "client.properties", tmp_path / "password", os.pipe()
    os.write(writing, b"piped")
    os.close(writing)
    password.write_text("first")
    lines = f"sasl.password.file={password}\nssl.key.password.file=/dev/fd/{pipe}\n"
    file.write_text(f"{lines}sasl.username=a\nlinger.ms=1")
    settings = NodeSettings(listen="127.0.0.1:1", kafka="k:9", kafka_config=file, data_dir=tmp_path, handlers=("m",))
    access = settings.checked().checked().kafka_access

    password.write_text("second")
    file.write_text(f"{lines}sasl.username=b\nlinger.ms=2")
    assert access.rotating is not None
    newest = access.rotating.read_again()
    os.close(pipe)
    assert newest == {"sasl.username": "b", "sasl.password": "second", "ssl.key.password": "piped", "linger.ms": "1"}
    assert access.client({})["sasl.password"] == "first"
    access.rotating.update(newest)
    assert (access.client({})["sasl.password"], access.without_secrets("first second")) == ("second", "*** ***")
