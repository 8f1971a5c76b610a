"""Keeps a copy of the result index in the node's data directory, so that a restart need not read the results again.

The file is only a cache. It names the last indexed record of each partition, and is ignored unless Kafka still has the
same records at those offsets. Its format is a CRC-32, followed by msgpack.
"""

from __future__ import annotations

import logging
import zlib
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import msgpack

from quorate.cluster.atomic_files import replace_file
from quorate.cluster.node.results.floors import Floors
from quorate.cluster.node.results.result_chunks import ResultChunks
from quorate.cluster.node.results.result_index import Entry, ResultIndex, Span

FILE_NAME = "result-index.cache"
VERSION = 1
VERIFY_S = 5.0
# The file is written when it would save enough reading. A record costs as much to read as this many bytes of values.
RECORD_BYTES = 1_000
UNSAVED_BYTES_MIN = 50_000 * RECORD_BYTES
UNSAVED_BYTES_PER_FILE_BYTE = 50  # so that a large file is written less often

_log = logging.getLogger(__name__)


class SavedIndex:
    """The file for `index` and `floors`. Only the thread that changes them may use it."""

    def __init__(self, data_dir: Path, ttl_s: float, index: ResultIndex, floors: Floors) -> None:
        self._path = data_dir / FILE_NAME
        self._header = (VERSION, ttl_s)
        self._index = index
        self._floors = floors
        self._last: dict[int, tuple[int, int, int]] = {}  # by partition: an offset, its timestamp and its key
        self._unsaved_bytes = self._file_bytes = 0

    def indexed(self, partition: int, entries: Sequence[Entry]) -> None:
        """Note that the index has received these records."""
        if entries:
            last = entries[-1][:3]
            self._last[partition] = max(last, self._last.get(partition, last))
            self._unsaved_bytes += RECORD_BYTES * len(entries) + sum([len(entry[3]) for entry in entries])

    def forget_offsets(self) -> None:
        self._last = {}

    def save_if_due(self) -> None:
        """Call this only if the index has no gaps."""
        if self._unsaved_bytes < UNSAVED_BYTES_MIN + UNSAVED_BYTES_PER_FILE_BYTE * self._file_bytes or not self._last:
            return
        body = msgpack.packb([self._header, list(self._last.items()), self._floors.newest, self._index.state()])
        self._unsaved_bytes, self._file_bytes = 0, len(body)
        try:
            replace_file(self._path, _checksum(body) + body)
        except OSError as error:
            _log.warning("result_index_not_saved path=%s why=%s", self._path, error)

    def load(self, stored: Mapping[int, range], chunks: ResultChunks) -> dict[int, int]:
        """Fill the empty index, and return the offsets at which to continue. `stored` has those that Kafka keeps."""
        try:
            data = self._path.read_bytes()
        except OSError:
            return {}
        fields: Any = (
            msgpack.unpackb(data[4:], use_list=False) if data[4:] and data[:4] == _checksum(data[4:]) else [None]
        )
        if fields[0] != self._header or not _are_in_kafka(dict(fields[1]), stored, chunks):
            _log.info("result_index_outdated path=%s: reading all results again", self._path)
            return {}
        _, last, self._floors.newest, state = fields
        self._index.restore(state)
        self._last, self._file_bytes = dict(last), len(data)
        return {partition: offset + 1 for partition, (offset, _, _) in last}


def _are_in_kafka(last: Mapping[int, tuple[int, int, int]], stored: Mapping[int, range], chunks: ResultChunks) -> bool:
    if any(offset not in stored.get(partition, ()) for partition, (offset, _, _) in last.items()):
        return False
    spans = {Span(partition, offset, offset + 1) for partition, (offset, _, _) in last.items()}
    return last == {
        span.partition: (span.first, record.at_ms, key)
        for span, chunk in chunks.read(spans, VERIFY_S)
        for key, record in chunk.items()
    }


def _checksum(body: bytes) -> bytes:
    return zlib.crc32(body).to_bytes(4, "big")
