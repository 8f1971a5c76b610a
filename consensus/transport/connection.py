"""One connection and its state: how far the handshake is, which peer it is, until when it may take."""

from __future__ import annotations

import enum
import selectors

from quorate.consensus.transport.frames import FrameReader
from quorate.consensus.transport.stream import Stream


class ConnectionState(enum.Enum):
    """Called: CONNECTING, SECURING (TLS only), GREETING, LINKED. Accepted: SECURING, GREETING, WELCOMED, LINKED.
    From each but LINKED to LEAVING, from all to CLOSED."""

    CONNECTING = "connecting"
    SECURING = "securing"
    GREETING = "greeting"
    WELCOMED = "welcomed"  # welcome was sent, the confirmation has not come
    LINKED = "linked"
    LEAVING = "leaving"  # refused; closed a little later, for closing at once could discard the reason unread
    CLOSED = "closed"


class Connection:
    __slots__ = ("deadline", "heard_at", "host", "is_call", "peer", "protocol", "reader", "state", "stream", "watched")

    def __init__(
        self, stream: Stream, *, state: ConnectionState, host: str, peer: str, is_call: bool, deadline: float
    ) -> None:
        self.stream = stream
        self.state = state
        self.host = host
        self.peer = peer  # "" until an accepted connection has said which node it is
        self.is_call = is_call  # dialled by this node; else accepted
        self.deadline = deadline  # of everything before LINKED
        self.heard_at: float | None = None
        self.protocol = 0  # agreed in the handshake
        self.reader = FrameReader()
        self.watched = 0

    @property
    def who(self) -> str:
        return self.peer or self.host

    def watch(self, selector: selectors.BaseSelector) -> None:
        """Tells the selector what this connection waits for now."""
        wanted = self._wanted()
        if wanted == self.watched:
            return
        if not self.watched:
            selector.register(self.stream.sock, wanted, self)
        elif not wanted:
            selector.unregister(self.stream.sock)
        else:
            selector.modify(self.stream.sock, wanted, self)
        self.watched = wanted

    def close(self, selector: selectors.BaseSelector) -> None:
        if self.state is not ConnectionState.CLOSED:
            self.state = ConnectionState.CLOSED
            self.watch(selector)
            self.stream.sock.close()

    def _wanted(self) -> int:
        match self.state:
            case ConnectionState.CLOSED | ConnectionState.LEAVING:
                return 0
            case ConnectionState.CONNECTING:
                return selectors.EVENT_WRITE
            case _:
                return selectors.EVENT_READ | (selectors.EVENT_WRITE if self.stream.unsent_bytes else 0)
