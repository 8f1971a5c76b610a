"""Keeps a copy of the `GroupIndex` in the node's data directory, so that a restart need not read the logs again.

The file is only a cache, and is ignored unless it is for the same topic. Its format is a CRC-32, followed by msgpack.
"""

from __future__ import annotations

import logging
import zlib
from pathlib import Path
from typing import Any

import msgpack

from quorate.cluster.atomic_files import replace_file

FILE_NAME = "log-index.cache"
VERSION = 1

_log = logging.getLogger(__name__)


def save_state(data_dir: Path, stamp: int, state: list[Any]) -> None:
    """Save the state of the index of the topic with this stamp. A failure is only logged."""
    body = msgpack.packb([VERSION, stamp, state])
    try:
        replace_file(data_dir / FILE_NAME, _checksum(body) + body)
    except OSError as error:
        _log.warning("log_index_not_saved path=%s why=%s", data_dir / FILE_NAME, error)


def load_state(data_dir: Path, stamp: int) -> list[Any] | None:
    """Return the saved state, or None if there is none for the topic with this stamp."""
    try:
        data = (data_dir / FILE_NAME).read_bytes()
    except OSError:
        return None
    fields = msgpack.unpackb(data[4:]) if data[4:] and data[:4] == _checksum(data[4:]) else []
    return fields[2] if fields[:2] == [VERSION, stamp] else None


def _checksum(body: bytes) -> bytes:
    return zlib.crc32(body).to_bytes(4, "big")
