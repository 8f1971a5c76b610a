"""The clients that all of a process's connections to one cluster share. They never start grpcio's C core."""

from __future__ import annotations

from dataclasses import asdict, dataclass, field
from functools import lru_cache

from quorate.cluster.client.broadcasts import Broadcasts
from quorate.cluster.client.client import Client
from quorate.cluster.client.transport import Transport, transports
from quorate.cluster.rpc.socket_channel import SocketChannel


@dataclass(frozen=True, slots=True)
class Credentials:
    """As for `Client`, which reads an empty value from the environment."""

    token: str = field(repr=False)
    ca: str
    certificate: str


class SocketClient(Client):
    """A `Client` that keeps working in a child that has closed all descriptors."""

    def _new_transport(self) -> Transport:
        return transports().blocking(self._send_batch, self._timeout_s, self._access, SocketChannel)


@lru_cache(maxsize=32)
def shared_client(addresses: str, credentials: Credentials, timeout_s: float) -> Client:
    return SocketClient(addresses, timeout_s=timeout_s, **asdict(credentials))


@lru_cache(maxsize=32)
def shared_broadcasts(addresses: str, credentials: Credentials) -> Broadcasts:
    return Broadcasts(addresses, **asdict(credentials))
