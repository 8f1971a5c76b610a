"""The cluster that a `quorate://` URL names, and the settings of a connection to it."""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Self

from quorate.cluster.celery_apps.clients import Credentials, shared_broadcasts, shared_client
from quorate.cluster.client.broadcasts import Broadcasts
from quorate.cluster.client.client import Client
from quorate.cluster.client.handles import TIMEOUT_S
from quorate.cluster.values.configuration.local_node_access import LocalNodeAccess
from quorate.cluster.values.errors import SettingsError

SCHEME = "quorate://"
QUERY_S = 4.0  # Celery's default for broker_connection_timeout
# Only the Redis transport has these options, and there 0 is the highest priority.
REDIS_PRIORITY_OPTIONS = frozenset({"priority_steps", "queue_order_strategy"})


@dataclass(frozen=True, slots=True, kw_only=True)
class Broker:
    """The addresses of a cluster, or "" for the default ones, and the values of `broker_transport_options`."""

    addresses: str
    credentials: Credentials
    timeout_s: float
    is_zero_highest: bool | None  # None if the options do not say

    @classmethod
    def of(cls, url: str, options: Mapping[str, Any]) -> Self:
        """Read a connection's settings, and ignore the options of other transports. Raises `SettingsError`."""
        if os.environ.get("QUORATE_CELERY_ALIAS") == "1":  # no worker of the imitation would take this process's calls
            raise SettingsError(
                "QUORATE_CELERY_ALIAS=1 asks for the imitation of Celery, which 0.8.0 has removed: follow the upgrade "
                "steps in the changelog, and unset the variable"
            )
        addresses = url.removeprefix(SCHEME).partition("/")[0]
        if "@" in addresses:
            raise SettingsError("the broker URL must not contain credentials: set QUORATE_TOKEN instead")
        own_node = LocalNodeAccess.read(os.environ)
        listed = filter(None, addresses.split(","))
        lists_own = own_node is not None and not {own_node.api, own_node.advertised}.isdisjoint(listed)
        is_from_redis = not REDIS_PRIORITY_OPTIONS.isdisjoint(options)
        return cls(
            addresses="" if lists_own else addresses,
            credentials=Credentials(
                options.get("token", ""), str(options.get("ca", "")), str(options.get("certificate", ""))
            ),
            timeout_s=options.get("timeout_s", TIMEOUT_S),
            is_zero_highest=options.get("zero_is_highest", is_from_redis or None),
        )

    @property
    def client(self) -> Client:
        """The client for submits and changes."""
        return self.client_within(self.timeout_s)

    def client_within(self, timeout_s: float) -> Client:
        return shared_client(self.addresses, self.credentials, timeout_s)

    @property
    def broadcasts(self) -> Broadcasts:
        return shared_broadcasts(self.addresses, self.credentials)

    def query_client(self, addresses: str = "") -> Client:
        """Return a client that gives up soon, for health checks. `addresses` may name other nodes of the cluster."""
        return shared_client(addresses or self.addresses, self.credentials, QUERY_S)
