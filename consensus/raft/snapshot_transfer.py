"""Decides which chunk of a snapshot the Raft leader sends to a follower next. The caller does the sending.

Chunks are identified by their offset, and the follower answers with the number of bytes that it has. A transfer
therefore resumes after a lost chunk, a lost connection or a pause of the leader. A window of chunks is in flight.
Without progress, the leader resends from the acknowledged offset.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Protocol

CHUNK_BYTES = 128 * 1024  # an eighth of the largest frame
WINDOW_CHUNKS = 8  # in flight to one follower; this stays below the limit of the connection's send buffer
RESEND_AFTER_S = 1.0


class SnapshotFile(Protocol):
    """A finished snapshot that stays readable while it is sent."""

    @property
    def index(self) -> int: ...
    @property
    def term(self) -> int: ...
    @property
    def size_bytes(self) -> int: ...
    @property
    def sha256(self) -> bytes: ...

    def read(self, offset: int, size_bytes: int) -> bytes:
        """Return a part of the file, or empty bytes if it cannot be read now."""

    def close(self) -> None: ...


@dataclass(slots=True)
class Transfer:
    """The transfer of `file` to one follower. `progress_at` is the time of its start, last progress or last resend."""

    file: SnapshotFile
    progress_at: float
    chunk_bytes: int = CHUNK_BYTES
    sent: int = 0  # bytes, like `acknowledged`
    acknowledged: int = 0
    restarts: int = 0  # how often the follower discarded the file, because it restarted or the file is corrupt

    def chunks(self, now: float) -> list[dict[str, Any]]:
        """Return the chunks to send now. There are none if the window is full or the read fails.

        The caller adds its current Raft term to each message.
        """
        if now - self.progress_at > RESEND_AFTER_S:
            self.sent, self.progress_at = self.acknowledged, now
        chunks = []
        while self.sent < self.file.size_bytes and self.sent - self.acknowledged < WINDOW_CHUNKS * self.chunk_bytes:
            data = self.file.read(self.sent, self.chunk_bytes)
            if not data:
                break
            chunks.append(self._message(self.sent, data))
            self.sent += len(data)
        return chunks

    def probe(self) -> dict[str, Any]:
        """Return an empty chunk, which serves as a heartbeat and asks the follower for its offset."""
        return self._message(self.acknowledged, b"")

    def answered(self, offset: int, now: float) -> None:
        """Record that the follower has the first `offset` bytes."""
        if offset > self.acknowledged:
            self.progress_at = now
        elif offset < self.acknowledged:  # the follower started over
            self.sent = offset
            self.restarts += 1
        self.acknowledged = offset
        self.sent = max(self.sent, offset)

    def _message(self, offset: int, data: bytes) -> dict[str, Any]:
        return {
            "type": "snapshot_chunk",
            "index": self.file.index,
            "snapshot_term": self.file.term,
            "size": self.file.size_bytes,
            "sha256": self.file.sha256,
            "offset": offset,
            "data": data,
        }
