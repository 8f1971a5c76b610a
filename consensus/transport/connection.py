"""One peer connection, with its handshake state, peer and deadline.

The transport between Raft nodes uses one selector for all connections. After the optional TLS handshake, the dialing
node sends a hello, the other answers with a welcome, and the first confirms.
"""

from __future__ import annotations

import enum
import selectors
from dataclasses import KW_ONLY, dataclass, field

from quorate.consensus.transport.frames import FrameReader
from quorate.consensus.transport.stream import Stream


class ConnectionState(enum.Enum):
    """The states of a connection.

    An outgoing connection goes through CONNECTING, SECURING (TLS only), GREETING and LINKED. An incoming one goes
    through SECURING (TLS only), GREETING, WELCOMED and LINKED. Any state but LINKED can lead to LEAVING, and any state
    to CLOSED.
    """

    CONNECTING = "connecting"
    SECURING = "securing"  # the TLS handshake is in progress
    GREETING = "greeting"  # waiting for the peer's hello or welcome; see `handshake.py`
    WELCOMED = "welcomed"  # the welcome was sent, and the confirmation has not arrived
    LINKED = "linked"  # established and in use
    LEAVING = "leaving"  # refused; closing is delayed so that the peer can still read the reason
    CLOSED = "closed"


@dataclass(slots=True, eq=False)
class Connection:
    """The state of one socket. `host` is the remote IP address, and `peer` is the remote node's `host:port`."""

    stream: Stream
    _: KW_ONLY
    state: ConnectionState
    host: str
    peer: str = ""  # empty until an incoming connection has identified itself
    is_outgoing: bool = False
    deadline: float  # for completing the handshake, or for closing a refused connection
    received_at: float | None = None
    protocol: int = 0  # agreed in the handshake
    reader: FrameReader = field(default_factory=FrameReader)
    registered_events: int = 0

    @property
    def who(self) -> str:
        """The name of the other end for log messages."""
        return self.peer or self.host

    def watch(self, selector: selectors.BaseSelector) -> None:
        """Register the events that this connection now waits for with the selector."""
        wanted = self._wanted_events()
        if wanted == self.registered_events:
            return
        if not self.registered_events:
            selector.register(self.stream.sock, wanted, self)
        elif not wanted:
            selector.unregister(self.stream.sock)
        else:
            selector.modify(self.stream.sock, wanted, self)
        self.registered_events = wanted

    def close(self, selector: selectors.BaseSelector) -> None:
        if self.state is not ConnectionState.CLOSED:
            self.state = ConnectionState.CLOSED
            self.watch(selector)
            self.stream.sock.close()

    def _wanted_events(self) -> int:
        match self.state:
            case ConnectionState.CLOSED | ConnectionState.LEAVING:
                return 0
            case ConnectionState.CONNECTING:
                return selectors.EVENT_WRITE
            case _:
                return selectors.EVENT_READ | (selectors.EVENT_WRITE if self.stream.unsent_bytes else 0)
