"""The API calls that the web UI makes to the nodes, with the visitor's credentials (shell).

All nodes are queried concurrently with a timeout of two seconds, and those that do not respond are reported as such.
Responses are cached briefly, because several parts of the page need the same ones.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from quorate.cluster.client.async_client import AsyncClient
from quorate.cluster.node.answers import NodeAnswers
from quorate.cluster.rpc.channel import AsyncChannels
from quorate.cluster.rpc.operator_calls import CALLS, request_of, value_of
from quorate.cluster.values.errors import QuorateError
from quorate.cluster.values.settings import NodeSettings
from quorate.cluster.values.views import MachineView, NodeView, PeerView
from quorate.cluster.web.page_access import Visitor
from quorate.consensus import TlsFiles
from quorate.executor.remote_workers.access import Access

ANSWER_S = 2.0
KEPT_S = 1.5
TIMEOUT_S = 10.0
MACHINES_EVERY_S = 60.0

Value = TypeVar("Value")


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeResponse(Generic[Value]):
    """One node's response. If it did not respond, `value` is None and `why` has the reason."""

    name: str
    peer: str
    value: Value | None
    why: str = ""


class NodeCalls:
    """Calls the nodes, from one event loop only. `answers` is the local node, which knows the others' addresses."""

    def __init__(self, settings: NodeSettings, answers: NodeAnswers) -> None:
        self._settings, self._answers = settings, answers
        files = TlsFiles.of_node(settings.tls_dir, settings.listen) if settings.api_tls and settings.tls_dir else None
        self._files = files
        self._channels: dict[str, AsyncChannels] = {}  # by token, so at most one per configured caller
        self._clients: dict[str, tuple[Sequence[str], AsyncClient]] = {}
        self._machines: Sequence[MachineView] = ()
        self._machines_until_s = 0.0
        self._kept: dict[tuple[Any, ...], tuple[float, asyncio.Task[Any]]] = {}

    async def own(self) -> NodeView:
        """Return the local node's report on itself and its peers."""
        own: NodeView = await self._once(("own",), lambda: asyncio.to_thread(self._answers.view))
        return own

    async def each(self, visitor: Visitor, call: str, /, **fields: Any) -> list[NodeResponse[Any]]:
        """Make a call to every member. The local node's response comes first, then the others by name."""
        said: list[NodeResponse[Any]] = await self._once(
            (visitor.token, call, *fields.items()), lambda: self._ask_each(visitor, call, fields)
        )
        return said

    async def client(self, visitor: Visitor) -> AsyncClient:
        """Return a client that uses the local node and fails over to the others."""
        addresses = [one.api for one in _members(await self.own()) if one.api]
        known = self._clients.get(visitor.token)
        if known is None or known[0] != addresses:
            shown: dict[str, Any] = {"token": visitor.token}
            if self._files is not None:
                shown["ca"] = self._files.ca
                if not visitor.token:
                    shown["certificate"] = self._files.certificate
            known = addresses, AsyncClient(",".join(addresses), timeout_s=TIMEOUT_S, **shown)
            self._clients[visitor.token] = known
        return known[1]

    def machines(self, visitor: Visitor) -> Sequence[MachineView]:
        """Return the latest machine reports. They make each node query Kafka, so they are refreshed once a minute."""
        now = time.monotonic()
        if now >= self._machines_until_s:
            self._machines_until_s = now + MACHINES_EVERY_S
            self._looking = asyncio.create_task(self._look_around(visitor))
        return self._machines

    async def _look_around(self, visitor: Visitor) -> None:
        with suppress(QuorateError):
            self._machines = await (await self.client(visitor)).machines()

    def forget(self) -> None:
        """Clear the cached responses after a change."""
        self._kept.clear()

    async def _once(self, key: tuple[Any, ...], ask: Any) -> Any:
        now = time.monotonic()
        self._kept = {one: kept for one, kept in self._kept.items() if now - kept[0] < KEPT_S or not kept[1].done()}
        if key not in self._kept:
            self._kept[key] = now, asyncio.create_task(ask())
        return await asyncio.shield(self._kept[key][1])

    async def _ask_each(self, visitor: Visitor, name: str, fields: dict[str, Any]) -> list[NodeResponse[Any]]:
        call = CALLS[name]
        request, channels = request_of(call, fields), self._channels_of(visitor)

        async def ask(member: PeerView) -> NodeResponse[Any]:
            shown = member.name or member.peer
            if not member.api:
                return NodeResponse(name=shown, peer=member.peer, value=None, why="no contact since this node started")
            try:
                answer = await channels.call(member.api, name, request, ANSWER_S)
            except QuorateError as error:
                return NodeResponse(name=shown, peer=member.peer, value=None, why=str(error))
            return NodeResponse(name=shown, peer=member.peer, value=value_of(call, answer))

        return list(await asyncio.gather(*map(ask, _members(await self.own()))))

    def _channels_of(self, visitor: Visitor) -> AsyncChannels:
        if visitor.token not in self._channels:
            self._channels[visitor.token] = AsyncChannels(self._access(visitor.token))
        return self._channels[visitor.token]

    def _access(self, token: str) -> Access | None:
        files = self._files
        if files is None:
            return Access(token=token) if token else None
        if token:
            return Access(ca=files.ca, token=token)
        return Access(ca=files.ca, certificate=files.certificate, key=files.key)


def _members(own: NodeView) -> list[PeerView]:
    """Return the local node, followed by the others sorted by name."""
    return [
        PeerView(name=own.name, peer=own.peer, api=own.api, connected=True),
        *sorted(own.peers, key=lambda one: one.name or one.peer),
    ]
