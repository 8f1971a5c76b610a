"""The gRPC calls that the web UI makes to the nodes, with the credentials of the *visitor*, its logged-in user.

All nodes are queried concurrently with a timeout of two seconds, and those that do not respond are reported as such.
Responses are cached briefly, because several parts of the page need the same ones.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Generic, TypeVar

from quorate.cluster.client.async_client import AsyncClient
from quorate.cluster.node.api.node_api import NodeApi
from quorate.cluster.rpc.channel import AsyncChannels
from quorate.cluster.rpc.operator_calls import CALLS, request_of, value_of
from quorate.cluster.values.errors import QuorateError
from quorate.cluster.values.settings import NodeSettings
from quorate.cluster.values.views import DelayedPage, MachineView, NodeView, PeerView
from quorate.cluster.web.page_access import Visitor
from quorate.consensus import TlsFiles
from quorate.executor.internal_api import Access

NODE_TIMEOUT_S = 2.0  # for each node in `call_all`
CACHE_S = 1.5
TIMEOUT_S = 10.0  # for calls through the client that `NodeCalls.client` returns
MACHINES_EVERY_S = 60.0

Value = TypeVar("Value")


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeResponse(Generic[Value]):
    """One node's response. If it did not respond, `value` is None and `why` has the reason."""

    name: str
    peer: str
    value: Value | None
    why: str = ""


class PageClient(AsyncClient):
    """A visitor's client, which can also make the queries that only the local node answers."""

    local_node: NodeApi

    async def search_delayed(self, handler: str, error: str, *, limit: int) -> DelayedPage:
        return await asyncio.to_thread(self.local_node.search_delayed, handler, error, limit=limit, timeout_s=TIMEOUT_S)


class NodeCalls:
    """Calls the nodes, from one event loop only. `local_node` knows the addresses of the others."""

    def __init__(self, settings: NodeSettings, local_node: NodeApi) -> None:
        self._local_node = local_node
        self._tls_files = TlsFiles.of_node(settings.api_tls_dir, settings.listen) if settings.api_tls_dir else None
        self._channels: dict[str, AsyncChannels] = {}  # by token, so at most one per configured caller
        # By token: a client, and the addresses with which it was created.
        self._clients: dict[str, tuple[Sequence[str], PageClient]] = {}
        self._machines: Sequence[MachineView] = ()
        self._next_machines_refresh_s = 0.0  # the monotonic time of the next refresh
        # By request: when its fetch started, and the asyncio task that performs it.
        self._cache: dict[tuple[Any, ...], tuple[float, asyncio.Task[Any]]] = {}

    async def local_view(self) -> NodeView:
        """Return the local node's report on itself and its peers."""
        local: NodeView = await self._cached(("own",), lambda: asyncio.to_thread(self._local_node.view))
        return local

    async def call_all(self, visitor: Visitor, call: str, /, **fields: Any) -> list[NodeResponse[Any]]:
        """Make the named RPC to every node. The local node's response comes first, then the others by name."""
        responses: list[NodeResponse[Any]] = await self._cached(
            (visitor.token, call, *fields.items()), lambda: self._call_members(visitor, call, fields)
        )
        return responses

    async def client(self, visitor: Visitor) -> PageClient:
        """Return a client that uses the local node and fails over to the others."""
        addresses = [member.api for member in _members(await self.local_view()) if member.api]
        cached = self._clients.get(visitor.token)
        if cached is None or cached[0] != addresses:
            access = self._access(visitor.token) or Access()
            files: dict[str, Any] = {"ca": access.ca or "", "certificate": access.certificate or ""}
            client = PageClient(",".join(addresses), timeout_s=TIMEOUT_S, token=visitor.token, **files)
            client.local_node = self._local_node
            cached = self._clients[visitor.token] = addresses, client
        return cached[1]

    def machines(self, visitor: Visitor) -> Sequence[MachineView]:
        """Return the nodes' latest reports on their hosts, without waiting.

        A node must query Kafka to build its report, so the reports are refreshed in the background, once a minute.
        """
        now = time.monotonic()
        if now >= self._next_machines_refresh_s:
            self._next_machines_refresh_s = now + MACHINES_EVERY_S
            self._machines_task = asyncio.create_task(self._refresh_machines(visitor))
        return self._machines

    async def _refresh_machines(self, visitor: Visitor) -> None:
        with suppress(QuorateError):
            self._machines = await (await self.client(visitor)).machines()

    def clear_cache(self) -> None:
        """Clear the cached responses after a change."""
        self._cache.clear()

    async def _cached(self, key: tuple[Any, ...], fetch: Any) -> Any:
        """Return the result of `fetch()`, shared by all callers with this `key` while it is pending or recent."""
        now = time.monotonic()
        self._cache = {
            cache_key: (started_s, task)
            for cache_key, (started_s, task) in self._cache.items()
            if now - started_s < CACHE_S or not task.done()
        }
        if key not in self._cache:
            self._cache[key] = now, asyncio.create_task(fetch())
        _, shared_task = self._cache[key]
        return await asyncio.shield(shared_task)  # one cancelled caller must not cancel it for the others

    async def _call_members(self, visitor: Visitor, name: str, fields: dict[str, Any]) -> list[NodeResponse[Any]]:
        definition = CALLS[name]
        request, channels = request_of(definition, fields), self._channels_of(visitor)

        async def call_member(member: PeerView) -> NodeResponse[Any]:
            respond = partial(NodeResponse, name=member.name or member.peer, peer=member.peer)
            if not member.api:
                return respond(value=None, why="no contact since this node started")
            try:
                return respond(
                    value=value_of(definition, await channels.call(member.api, name, request, NODE_TIMEOUT_S))
                )
            except QuorateError as error:
                return respond(value=None, why=str(error))

        return list(await asyncio.gather(*map(call_member, _members(await self.local_view()))))

    def _channels_of(self, visitor: Visitor) -> AsyncChannels:
        if visitor.token not in self._channels:
            self._channels[visitor.token] = AsyncChannels(self._access(visitor.token))
        return self._channels[visitor.token]

    def _access(self, token: str) -> Access | None:
        """Return the credentials for a visitor's token. With TLS and no token, the node's certificate is used."""
        files = self._tls_files
        if files is None:
            return Access(token=token) if token else None
        if token:
            return Access(ca=files.ca, token=token)
        return Access(ca=files.ca, certificate=files.certificate, key=files.key)


def _members(local: NodeView) -> list[PeerView]:
    """Return the local node, followed by the others sorted by name."""
    return [
        PeerView(name=local.name, peer=local.peer, api=local.api, connected=True),
        *sorted(local.peers, key=lambda member: member.name or member.peer),
    ]
