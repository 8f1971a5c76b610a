"""The state that `Client` and `AsyncClient` share: the credentials, the conversation and the transport."""

from __future__ import annotations

import time
from abc import ABC, abstractmethod
from pathlib import Path
from typing import Any

from quorate.cluster.client.api_access import api_access
from quorate.cluster.client.call_parts import KEYS_BLOCK
from quorate.cluster.client.caller import caller
from quorate.cluster.client.client_registry import clients
from quorate.cluster.client.conversation import Answer, Steps
from quorate.cluster.client.handles import TIMEOUT_S
from quorate.cluster.client.operator_conversation import OperatorConversation
from quorate.cluster.client.transport import Transport


class ClientState(ABC):
    """`_conversation` describes each call as steps, which a subclass executes on `_transport`."""

    def __init__(
        self,
        addresses: str = "",
        *,
        timeout_s: float = TIMEOUT_S,
        keys_block: int = KEYS_BLOCK,
        token: str = "",
        ca: str | Path = "",
        certificate: str | Path = "",
    ) -> None:
        parsed, self._access = api_access(addresses, token, ca, certificate)
        self._timeout_s = timeout_s
        self._conversation = OperatorConversation(parsed, keys_block=keys_block, clock=time.monotonic)
        self._transport = self._new_transport()
        self._conversation.clock = self._transport.clock
        clients.add(self)  # so that `move` is called in the child after a fork

    @abstractmethod
    def _new_transport(self) -> Transport: ...

    def move(self, transport: Transport | None = None) -> Transport:
        """Switch to another transport. For internal use, after a fork and by `quorate.testing`.

        Reserved keys are discarded, because they belong to the previous process or cluster.

        Args:
            transport: The transport to use. By default, a new one is created.

        Returns:
            The previous transport, which is not closed.
        """
        before, self._transport = self._transport, transport or self._new_transport()
        self._conversation.clock = self._transport.clock
        self._conversation.forget_keys()
        return before

    @property
    def failures(self) -> dict[str, str]:
        """Why a node is unavailable, by address, for each node whose latest request from this client has failed."""
        return dict(self._conversation.failures)

    def _or_default(self, timeout_s: float | None) -> float:
        return self._timeout_s if timeout_s is None else timeout_s

    def _change(self, name: str, who: str | None, **fields: Any) -> Steps[Answer]:
        return self._conversation.ask(name, self._timeout_s, who=who or caller(), **fields)
