"""Broadcasts, and the calls that carry them between a client and a node.

A *broadcast* is a message to the *listeners* that have subscribed to its channel at that moment. It exists only in
memory and is delivered at most once. Requests and answers are encoded as MessagePack.
"""

from __future__ import annotations

from typing import Annotated, TypeVar

import msgspec

from quorate.cluster.values.errors import Refused

SERVICE = "quorate.v1.Broadcasts"
PUBLISH, SUBSCRIBE, RECEIVE = "Publish", "Subscribe", "Receive"

EVERY_KEY = ""
DATA_BYTES_MAX = 4 << 20
NAME_BYTES_MAX = 255  # of a channel or a key
SUBSCRIPTIONS_MAX = 100  # of one listener
POLL_S_MAX = 3.0

Subscription = tuple[str, str]  # a channel and a key
Body = TypeVar("Body")


class Broadcast(msgspec.Struct, array_like=True, frozen=True):
    """A message for the listeners of `channel` that have subscribed to `key`, or to every key."""

    channel: str
    key: str
    data: bytes

    @property
    def size(self) -> int:
        """An upper bound of the encoded size, apart from the extra bytes of non-ASCII characters."""
        return len(self.channel) + len(self.key) + len(self.data) + 16


class Publish(msgspec.Struct, array_like=True, frozen=True):
    messages: list[Broadcast]


class Subscribe(msgspec.Struct, array_like=True, frozen=True):
    """Creates or updates a listener. Its calls may overtake each other, so the highest `revision` applies."""

    listener: Annotated[str, msgspec.Meta(max_length=100)]
    revision: int
    subscriptions: frozenset[Subscription]
    is_closed: bool = False


class Receive(msgspec.Struct, array_like=True, frozen=True):
    """Waits up to `wait_s` for a message, or until the node's `Answer.revision` differs from `known_revision`."""

    subscribe: Subscribe
    known_revision: int
    wait_s: Annotated[float, msgspec.Meta(ge=0)]


class Answer(msgspec.Struct, array_like=True, frozen=True):
    """The answer to each call. `channels` have a listener in the cluster, and `revision` rises when they change."""

    revision: int
    channels: frozenset[str]
    messages: list[Broadcast] = []


def encode(body: object) -> bytes:
    return msgspec.msgpack.encode(body)


def decode(data: bytes | bytearray | memoryview, expected: type[Body]) -> Body:
    """Decode a value of the expected type. Raises `Refused`."""
    try:
        return msgspec.msgpack.decode(data, type=expected)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise Refused(f"invalid broadcast data: {error}") from None


def check_message(message: Broadcast) -> None:
    """Raise `Refused` if the message exceeds a limit."""
    _check_names(message.channel, message.key)
    if len(message.data) > DATA_BYTES_MAX:
        raise Refused(
            f"a broadcast on {message.channel} has {len(message.data)} bytes, and the limit is {DATA_BYTES_MAX}"
        )


def check_subscriptions(subscriptions: frozenset[Subscription]) -> None:
    """Raise `Refused` if one listener's subscriptions exceed a limit."""
    if len(subscriptions) > SUBSCRIPTIONS_MAX:
        raise Refused(f"a listener has {len(subscriptions)} subscriptions, and the limit is {SUBSCRIPTIONS_MAX}")
    for channel, key in subscriptions:
        _check_names(channel, key)


def _check_names(*names: str) -> None:
    for name in names:
        if len(name.encode()) > NAME_BYTES_MAX:
            raise Refused(f"the broadcast channel or key {name[:40]!r}... is longer than {NAME_BYTES_MAX} bytes")
