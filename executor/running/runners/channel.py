"""A non-blocking, buffered socket that carries frames (`ipc/frames.py`) between the node and a worker process."""

from __future__ import annotations

import socket
from collections.abc import Sequence
from contextlib import suppress

from quorate.executor.errors import FrameError
from quorate.executor.running.ipc.frames import FrameReader, Message, encode_frame
from quorate.executor.running.ipc.receiving import receive_bytes


class Channel:
    """One end of a connection.

    Attributes:
        is_open: Becomes permanently false when the peer disconnects or sends an invalid frame.
        unsent: Bytes that the socket has not accepted yet.
    """

    def __init__(self, end: socket.socket) -> None:
        self.socket = end
        self.is_open = True
        self.unsent = bytearray()
        self._reader = FrameReader()
        end.setblocking(False)

    def put(self, message: Sequence[object]) -> None:
        """Buffer a frame until `flush`. The caller must limit the size of the buffer.

        Frames are written together because every system call releases the GIL, which can be slow to regain.
        """
        self.unsent += encode_frame(message)

    def flush(self) -> None:
        """Write as much as the socket accepts without blocking."""
        try:
            while self.unsent:
                del self.unsent[: self.socket.send(self.unsent)]
        except BlockingIOError:
            return
        except OSError:
            self.unsent.clear()  # `receive` detects the disconnect, after reading the peer's remaining data

    def receive(self) -> list[Message]:
        """Return the messages that are complete after one read. Reading only once keeps other workers from starving."""
        try:
            if data := receive_bytes(self.socket):
                return self._reader.feed(data)
        except BlockingIOError:
            return []
        except (OSError, FrameError):
            pass
        self.is_open = False
        return []

    def receive_all(self) -> list[Message]:
        """Read the remaining messages of a process that has exited.

        This does not wait for EOF, because a forked child of that process may hold the socket open.
        """
        messages: list[Message] = []
        with suppress(OSError, FrameError):
            while self.is_open and (data := receive_bytes(self.socket)):
                messages += self._reader.feed(data)
        self.is_open = False
        return messages

    def close(self) -> None:
        self.is_open = False
        self.socket.close()
