"""Routes broadcasts to this node's listeners, and to the connected nodes that have announced their channel.

A node forwards only the messages that were published on it, so each one crosses at most one link.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from quorate.cluster.node.broadcasts.listeners import Listeners
from quorate.cluster.node.broadcasts.peer_links import Incoming, Outgoing, Piece, Receipt
from quorate.cluster.values.broadcasts import Broadcast

Send = tuple[str, Piece | Receipt]  # a peer's address, and a message for it


class Exchange:
    """One node's broadcasts. After any change, including one to `listeners`, call `advance` and `take_woken`.

    Attributes:
        channels: The channels that have a listener on this node or a connected one.
        revision: Rises whenever `channels` changes.
    """

    def __init__(self, revision: int = 0) -> None:
        self.listeners = Listeners()
        self.channels: frozenset[str] = frozenset()
        self.revision = revision
        self._outgoing: dict[str, Outgoing] = {}
        self._incoming: dict[str, Incoming] = {}
        self._receipts: list[Send] = []
        self._woken: set[str] = set()
        self._dropped_for_peers = 0

    @property
    def dropped(self) -> int:
        """The number of messages that were dropped from a full queue, or from the queue of a disconnected peer."""
        return self.listeners.dropped + self._dropped_for_peers

    @property
    def is_idle(self) -> bool:
        """Whether the passing of time can change nothing."""
        return not (self.listeners or self._incoming) and all(each.is_idle for each in self._outgoing.values())

    def is_announced(self, channels: frozenset[str]) -> bool:
        """Return whether every connected node has confirmed that it forwards these channels."""
        return all(each.has_confirmed(channels) for each in self._outgoing.values())

    def publish(self, messages: Iterable[Broadcast]) -> None:
        for message in messages:
            self._woken |= self.listeners.deliver(message)
            for peer, incoming in self._incoming.items():
                if message.channel in incoming.channels and peer in self._outgoing:
                    self._dropped_for_peers += self._outgoing[peer].queue.put(message)

    def receive(self, peer: str, message: Piece | Receipt, now: float) -> None:
        """Process a message from another node."""
        if isinstance(message, Piece):
            self._receipts.append((peer, Receipt(message.number)))
            for broadcast in self._incoming.setdefault(peer, Incoming()).receive(message, now):
                self._woken |= self.listeners.deliver(broadcast)
        elif peer in self._outgoing:
            self._outgoing[peer].confirm(message)

    def expire(self, now: float) -> None:
        """Forget the listeners that have stopped polling, and the announcements that were not repeated."""
        self.listeners.expire(now)
        self._incoming = {peer: each for peer, each in self._incoming.items() if not each.is_expired(now)}

    def advance(self, peers: Collection[str], now: float) -> list[Send]:
        """Update `channels`, and return the messages to send. `peers` are the connected nodes."""
        for peer in self._outgoing.keys() - peers:
            self._dropped_for_peers += len(self._outgoing.pop(peer).queue)
        for peer in self._incoming.keys() - peers:
            del self._incoming[peer]
        channels = self.listeners.channels.union(*(each.channels for each in self._incoming.values()))
        if channels != self.channels:
            self.channels = channels
            self.revision += 1
        sends, self._receipts = self._receipts, []
        for peer in peers:
            if peer not in self._outgoing:
                self._outgoing[peer] = Outgoing()
            if (piece := self._outgoing[peer].next_piece(self.listeners.channels, now)) is not None:
                sends.append((peer, piece))
        return sends

    def take_woken(self) -> set[str]:
        """Return the listeners that have received a message since the last call."""
        woken, self._woken = self._woken, set()
        return woken
