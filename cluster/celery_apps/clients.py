"""The clients that all of a process's connections to one cluster share."""

from __future__ import annotations

from dataclasses import asdict, dataclass, field
from functools import lru_cache

from quorate.cluster.client.broadcasts import Broadcasts
from quorate.cluster.client.client import Client


@dataclass(frozen=True, slots=True)
class Credentials:
    """As for `Client`, which reads an empty value from the environment."""

    token: str = field(repr=False)
    ca: str
    certificate: str


@lru_cache(maxsize=32)
def shared_client(addresses: str, credentials: Credentials, timeout_s: float) -> Client:
    return Client(addresses, timeout_s=timeout_s, **asdict(credentials))


@lru_cache(maxsize=32)
def shared_broadcasts(addresses: str, credentials: Credentials) -> Broadcasts:
    return Broadcasts(addresses, **asdict(credentials))
