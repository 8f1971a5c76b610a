"""One peer connection, with its handshake state, peer and deadline."""

from __future__ import annotations

import enum
import selectors

from quorate.consensus.transport.frames import FrameReader
from quorate.consensus.transport.stream import Stream


class ConnectionState(enum.Enum):
    """The states of a connection.

    An outgoing connection goes through CONNECTING, SECURING (TLS only), GREETING and LINKED. An incoming one goes
    through SECURING (TLS only), GREETING, WELCOMED and LINKED. Any state but LINKED can lead to LEAVING, and any state
    to CLOSED.
    """

    CONNECTING = "connecting"
    SECURING = "securing"
    GREETING = "greeting"
    WELCOMED = "welcomed"  # the welcome was sent, and the confirmation has not arrived
    LINKED = "linked"
    LEAVING = "leaving"  # refused; closing is delayed so that the peer can still read the reason
    CLOSED = "closed"


class Connection:
    __slots__ = ("deadline", "heard_at", "host", "is_call", "peer", "protocol", "reader", "state", "stream", "watched")

    def __init__(
        self, stream: Stream, *, state: ConnectionState, host: str, peer: str, is_call: bool, deadline: float
    ) -> None:
        self.stream = stream
        self.state = state
        self.host = host
        self.peer = peer  # empty until an incoming connection has identified itself
        self.is_call = is_call  # true if outgoing, false if incoming
        self.deadline = deadline  # for completing the handshake, or for closing a refused connection
        self.heard_at: float | None = None
        self.protocol = 0  # agreed in the handshake
        self.reader = FrameReader()
        self.watched = 0

    @property
    def who(self) -> str:
        return self.peer or self.host

    def watch(self, selector: selectors.BaseSelector) -> None:
        """Register the events that this connection now waits for with the selector."""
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
