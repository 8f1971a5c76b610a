"""What the page asks the nodes, its own first: the calls of the API, with what its visitor shows (shell).

All nodes are asked at once and each has two seconds, so a page of fifty nodes is as old as the slowest living one, and says who did not
answer. Answers are kept for a moment, as several parts of the page want the same.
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
class Said(Generic[Value]):
    """`value` None: it did not answer, and `why`."""

    name: str
    peer: str
    value: Value | None
    why: str = ""


class NodeCalls:
    """For one event loop. `answers`: of this page's own node, which knows where the others are."""

    def __init__(self, settings: NodeSettings, answers: NodeAnswers) -> None:
        self._settings, self._answers = settings, answers
        files = TlsFiles.of_node(settings.tls_dir, settings.listen) if settings.api_tls and settings.tls_dir else None
        self._files = files
        self._channels: dict[str, AsyncChannels] = {}  # by token: there are as many as callers
        self._clients: dict[str, tuple[Sequence[str], AsyncClient]] = {}
        self._machines: Sequence[MachineView] = ()
        self._machines_until_s = 0.0
        self._kept: dict[tuple[Any, ...], tuple[float, asyncio.Task[Any]]] = {}

    async def own(self) -> NodeView:
        """What this node says of itself and of the others."""
        own: NodeView = await self._once(("own",), lambda: asyncio.to_thread(self._answers.view))
        return own

    async def each(self, visitor: Visitor, call: str, /, **fields: Any) -> list[Said[Any]]:
        """Of all members, by name; this node first."""
        said: list[Said[Any]] = await self._once(
            (visitor.token, call, *fields.items()), lambda: self._ask_each(visitor, call, fields)
        )
        return said

    async def client(self, visitor: Visitor) -> AsyncClient:
        """For what a single node answers: this one, or another while it cannot."""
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
        """What the nodes found around themselves when they were asked last, a minute ago at most: each asks Kafka for it."""
        now = time.monotonic()
        if now >= self._machines_until_s:
            self._machines_until_s = now + MACHINES_EVERY_S
            self._looking = asyncio.create_task(self._look_around(visitor))
        return self._machines

    async def _look_around(self, visitor: Visitor) -> None:
        with suppress(QuorateError):
            self._machines = await (await self.client(visitor)).machines()

    def forget(self) -> None:
        """Something was changed: what is asked next is to be new."""
        self._kept.clear()

    async def _once(self, key: tuple[Any, ...], ask: Any) -> Any:
        now = time.monotonic()
        self._kept = {one: kept for one, kept in self._kept.items() if now - kept[0] < KEPT_S or not kept[1].done()}
        if key not in self._kept:
            self._kept[key] = now, asyncio.create_task(ask())
        return await asyncio.shield(self._kept[key][1])

    async def _ask_each(self, visitor: Visitor, name: str, fields: dict[str, Any]) -> list[Said[Any]]:
        call = CALLS[name]
        request, channels = request_of(call, fields), self._channels_of(visitor)

        async def ask(member: PeerView) -> Said[Any]:
            shown = member.name or member.peer
            if not member.api:
                return Said(name=shown, peer=member.peer, value=None, why="no contact since this node started")
            try:
                answer = await channels.call(member.api, name, request, ANSWER_S)
            except QuorateError as error:
                return Said(name=shown, peer=member.peer, value=None, why=str(error))
            return Said(name=shown, peer=member.peer, value=value_of(call, answer))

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
    """This node, then the others by name."""
    return [
        PeerView(name=own.name, peer=own.peer, api=own.api, connected=True),
        *sorted(own.peers, key=lambda one: one.name or one.peer),
    ]
