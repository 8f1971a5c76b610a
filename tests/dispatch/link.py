"""The connection between a guest and its host. It carries the real frames, in order, and may stall or break."""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any

from quorate.cluster.values.workers import protocol

if TYPE_CHECKING:
    from tests.dispatch.guest import Guest
    from tests.dispatch.node import Node
    from tests.dispatch.world import Process, World

RESEND_S = 0.1
KEEPALIVE_S = 15.0  # after this long, a host notices a connection whose other end is gone


class Pipe:
    """One direction. The receiver sets `receive` and `ended`, and takes no messages while it `is_busy`."""

    receive: Callable[[Any], None]
    ended: Callable[[], None]

    def __init__(
        self, world: World, receiver: Process, decode: Callable[[bytes], list[Any]], delay_s: Callable[[], float]
    ) -> None:
        self._world, self._receiver, self._decode, self._delay_s = world, receiver, decode, delay_s
        self._in_transit: deque[Any] = deque()  # None ends the stream
        self.is_blocked: Callable[[], bool] = lambda: False
        self.is_open, self.is_busy = True, False

    def send(self, messages: Iterable[Any]) -> None:
        for frame in protocol.encode_frames(messages):
            self._transmit(self._decode(frame))

    def finish(self) -> None:
        """End the stream after the messages in transit."""
        self._transmit([None])

    def reset(self) -> None:
        """Lose the messages in transit, and let the receiver know."""
        self._in_transit.clear()
        self._world.after(self._world.jitter(0.01), self.close, self._receiver)

    def close(self) -> None:
        if self.is_open:
            self.is_open = False
            self.ended()

    def _transmit(self, messages: list[Any]) -> None:
        self._in_transit += messages
        self._world.after(self._delay_s(), lambda: self._deliver(len(messages)), self._receiver)

    def _deliver(self, count: int) -> None:
        while count and self.is_open and self._in_transit:
            if self.is_busy or self.is_blocked():
                self._world.after(RESEND_S, lambda left=count: self._deliver(left), self._receiver)
                return
            count -= 1
            if (message := self._in_transit.popleft()) is None:
                self.close()
            else:
                self.receive(message)


class Link:
    """A cut of the host affects only some links, because a node may lose its peers and still reach its workers."""

    def __init__(self, world: World, guest: Guest, host: Node) -> None:
        self._world, self.guest, self.host = world, guest, host
        self.opened_s, self.stalled_until_s = world.now, 0.0
        self.has_said_goodbye = self.is_finished = False
        self.up = Pipe(world, host, protocol.decode_from_worker, lambda: world.jitter(0.002))
        self.down = Pipe(world, guest, protocol.decode_to_worker, lambda: world.jitter(0.002) + guest.answer_delay_s)
        shares_cuts = world.chance.random() < 0.5
        self.up.is_blocked = lambda: self.is_stalled or (shares_cuts and host.is_deaf)
        self.down.is_blocked = lambda: self.is_stalled or (shares_cuts and host.is_mute)
        self.up.ended = lambda: None

    @property
    def is_stalled(self) -> bool:
        return self._world.now < max(self.stalled_until_s, self.guest.cut_until_s)

    def reset(self) -> None:
        self.stalled_until_s = math.inf
        self.up.reset()
        self.down.reset()

    def hang_up(self) -> None:
        """Close the guest's end. The host still receives the messages in transit, unless the link stays stalled."""
        self.down.close()
        self.up.finish()
        self._world.after(KEEPALIVE_S, self.up.close, self.host)

    def lose_one_end(self) -> None:
        """Reset the link of a process that has died, or fall silent because its machine has failed too."""
        if self._world.chance.random() < 0.5:
            self.reset()
        else:
            self.stalled_until_s = math.inf
            self._world.after(KEEPALIVE_S, self.up.close, self.host)
