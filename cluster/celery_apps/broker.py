"""The cluster and the namespace that a `quorate://` URL names, and the settings of a connection to it."""

from __future__ import annotations

import os
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Self
from urllib.parse import unquote

from quorate.cluster.celery_apps.broker_settings import QUEUE_ORDERS, check_options
from quorate.cluster.celery_apps.clients import Credentials, shared_broadcasts, shared_client
from quorate.cluster.celery_apps.messages import alias_of, split_handler
from quorate.cluster.client.broadcasts import Broadcasts
from quorate.cluster.client.client import Client
from quorate.cluster.client.handles import TIMEOUT_S
from quorate.cluster.values.celery_namespaces import namespace_of, qualify, split_namespace
from quorate.cluster.values.configuration.local_node_access import LocalNodeAccess
from quorate.cluster.values.errors import SettingsError

SCHEME = "quorate://"
# Only the Redis transport has these options, and there 0 is the highest priority.
REDIS_PRIORITY_OPTIONS = frozenset({"priority_steps", "queue_order_strategy"})


@dataclass(frozen=True, slots=True, kw_only=True)
class Broker:
    """The addresses of a cluster, or "" for the default ones, and the values of Celery's broker settings."""

    addresses: str
    namespace: str
    credentials: Credentials
    timeout_s: float
    query_s: float  # broker_connection_timeout
    is_zero_highest: bool | None  # None if the options do not say
    queue_order: str

    @classmethod
    def of(cls, connection: Any) -> Self:
        """Read the settings of a Kombu connection. Raises `SettingsError` for one that cannot be honored."""
        if os.environ.get("QUORATE_CELERY_ALIAS") == "1":  # no worker of the imitation would take this process's calls
            raise SettingsError(
                "QUORATE_CELERY_ALIAS=1 asks for the imitation of Celery, which 0.8.0 has removed: follow the upgrade "
                "steps in the changelog, and unset the variable"
            )
        options = connection.transport_options
        check_options(options)
        listed, path = _read_url(connection)
        own_node = LocalNodeAccess.read(os.environ)
        lists_own = own_node is not None and not {own_node.api, own_node.advertised}.isdisjoint(listed)
        credentials = Credentials(*(str(options.get(name) or "") for name in ("token", "ca", "certificate")))
        if connection.ssl and not (credentials.ca or os.environ.get("QUORATE_CA") or (own_node and own_node.ca)):
            raise SettingsError(
                "broker_use_ssl asks for TLS, but the cluster's certificate authority is unknown: set QUORATE_CA to "
                "the path of its ca.crt"
            )
        timeout_s = options.get("timeout_s", TIMEOUT_S)
        is_from_redis = not REDIS_PRIORITY_OPTIONS.isdisjoint(options)
        return cls(
            addresses="" if lists_own else ",".join(listed),
            namespace=namespace_of(path or str(connection.virtual_host or ""), options.get("global_keyprefix") or ""),
            credentials=credentials,
            timeout_s=timeout_s,
            query_s=connection.connect_timeout or timeout_s,
            is_zero_highest=options.get("zero_is_highest", is_from_redis or None),
            queue_order=options.get("queue_order_strategy", QUEUE_ORDERS[0]),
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
        return shared_client(addresses or self.addresses, self.credentials, self.query_s)

    def qualify(self, name: str) -> str:
        """Return the name under which a queue or an exchange is stored. Raises `SettingsError`."""
        if not self.namespace and (namespace := split_namespace(name)[0]):
            raise SettingsError(f"the name {name!r} starts with a namespace: move /{namespace} to the broker URL")
        return qualify(self.namespace, name)

    def own_names(self, stored: Iterable[str]) -> list[str]:
        """Return the application's names for those of the stored queues that are in its namespace."""
        return [name for namespace, name in map(split_namespace, stored) if namespace == self.namespace]

    def queue_of(self, handler: str) -> str:
        """Return the application's name for a handler's queue, or "" if the handler belongs to another."""
        return "".join(self.own_names([split_handler(handler)[1]]))

    def find(self, task_id: object) -> int:
        """Return the key of the latest task with a Celery ID, or 0. All namespaces share the IDs."""
        return self.client.find_alias(alias_of(task_id))

    def own_keys(self, keys: Sequence[int]) -> list[int]:
        """Return the keys of those tasks that are known to be in this namespace."""
        statuses = self.client.statuses(keys, describe=True) if keys else []
        return [one.key for one in statuses if one.description and self.queue_of(one.description.handler)]


def _read_url(connection: Any) -> tuple[list[str], str]:
    """Return the addresses and the path in a connection's URL."""
    url = connection.hostname or ""
    if len(connection.alt) > 1 or connection.port:
        raise SettingsError(f"list the nodes and their ports in one broker URL, as in {SCHEME}HOST:PORT,HOST:PORT")
    if "@" in url:
        raise SettingsError("the broker URL must not contain credentials: set QUORATE_TOKEN instead")
    if "?" in url or "#" in url:
        raise SettingsError("the broker URL must not have a query: put its options in broker_transport_options")
    addresses, _, path = url.removeprefix(SCHEME).partition("/")
    return [*filter(None, addresses.split(","))], unquote(path.strip("/"))
