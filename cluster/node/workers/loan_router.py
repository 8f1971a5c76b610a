"""Passes the messages about loans between the other nodes, this node's flow thread and its workers' agents.

To the other nodes, all agents are one borrower: this node. The numbers of an agent's requests have a prefix of its
own, by which an answer finds it. The flow thread and the agents reach each other at the node's own address.

A task should cost nothing for the workers that do not run it. An offer therefore goes to one agent for each handler,
the one with the fewest tasks. If that agent cannot take all of them, it *passes the offer on* to the next.
"""

from __future__ import annotations

import secrets
import threading
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import count
from typing import Protocol

from quorate.cluster.node.dispatch.loans.loan_messages import (
    Awaited,
    Offers,
    decode_message,
    encode_message,
    loan_number,
)
from quorate.cluster.node.flow.inbox import FlowInbox, PeerMessage
from quorate.cluster.node.interfaces import Links
from quorate.cluster.values.log.log_events import Fetched, LogEvent
from quorate.cluster.values.log.queues import QueueId
from quorate.executor import Handler

NUMBER_BITS = 32  # of a request's number, after the prefix
AGENT_BIT = 1 << 29  # in each prefix; a node's own numbers are below 2**60


class Borrower(Protocol):
    """An agent, as the router sees it."""

    @property
    def inbox(self) -> FlowInbox: ...

    @property
    def handlers(self) -> Mapping[str, Handler]: ...

    @property
    def is_taking(self) -> bool:
        """Whether the worker is connected and wants tasks."""

    @property
    def task_count(self) -> int: ...

    def has_seen(self, keys: Sequence[int]) -> bool:
        """Return whether any of these tasks is in flight there, or has recently succeeded."""


@dataclass(slots=True)
class _Round:
    """The latest `Offers` of one node, less what agents have asked for, and the prefixes of those that have had them."""

    counts: dict[QueueId, int]
    failed_calls: Sequence[tuple[str, str]]
    told: set[int] = field(default_factory=set)

    def message_for(self, handlers: Collection[str]) -> bytes:
        queues = [(queue, tasks) for queue, tasks in self.counts.items() if queue.handler in handlers and tasks > 0]
        return encode_message(Offers(queues, self.failed_calls))


class LoanRouter:
    """The `Links` of the node's flow thread, and the inbox of its scanner. Thread-safe.

    Args:
        address: This node's peer address.
        network: The connections to the other nodes. Their messages must be passed to `receive`.
        inbox: The inbox of the node's flow thread.

    Attributes:
        for_agents: The `Links` of the agents.
    """

    def __init__(self, address: str, network: Links, inbox: FlowInbox) -> None:
        self._address = address
        self._network = network
        self._inbox = inbox
        self._lock = threading.Lock()
        self._agents: Mapping[int, Borrower] = {}  # by prefix; replaced as a whole
        self._rounds: dict[str, _Round] = {}  # by owner
        self._turns, self._told_at = count(1), dict[int, int]()  # by prefix, when each agent last got an offer
        self.for_agents = _AgentLinks(address, network, inbox)

    def new_first_number(self) -> int:
        """Return the number of the first request of a new agent."""
        while (prefix := AGENT_BIT | secrets.randbelow(AGENT_BIT)) in self._agents:
            pass
        return prefix << NUMBER_BITS

    def add(self, first_number: int, agent: Borrower) -> None:
        with self._lock:
            self._agents = {**self._agents, first_number >> NUMBER_BITS: agent}

    def remove(self, first_number: int) -> None:
        with self._lock:
            self._told_at.pop(prefix := first_number >> NUMBER_BITS, None)
            self._agents = {each: agent for each, agent in self._agents.items() if each != prefix}

    # `Links`

    def send(self, peer: str, data: bytes) -> None:
        if peer == self._address:
            self._to_agents(peer, data)
        else:
            self._network.send(peer, data)

    def linked(self) -> Collection[str]:
        return {*self._network.linked(), self._address} if self._agents else self._network.linked()

    def has_worker(self, handler: str) -> bool:
        return any(agent.is_taking and handler in agent.handlers for agent in self._agents.values())

    # `LogInbox`

    def put(self, event: LogEvent) -> None:
        if type(event) is not Fetched or not (prefix := event.request.number >> NUMBER_BITS) & AGENT_BIT:
            self._inbox.put(event)
        elif (agent := self._agents.get(prefix)) is not None:
            agent.inbox.put(event)

    def has_room(self) -> bool:
        return self._inbox.has_room()

    def receive(self, peer: str, data: bytes) -> None:
        """Deliver a message from another node. The flow thread returns a loan whose agent has ended."""
        if not (self._agents and self._to_agents(peer, data)):
            self._inbox.put(PeerMessage(peer, data))

    def _to_agents(self, peer: str, data: bytes) -> bool:
        """Deliver a message to the agents that it concerns, and return whether it concerns only them."""
        if (number := loan_number(data)) is not None:
            if (asker := self._agents.get(number >> NUMBER_BITS)) is not None:
                asker.inbox.put(PeerMessage(peer, data))
            return asker is not None
        match decode_message(data):
            case Offers(queues=queues, failed_calls=failed_calls):
                with self._lock:
                    latest = self._rounds[peer] = _Round(dict(queues), failed_calls)
                    self._tell(peer, latest, {queue.handler for queue, _ in queues})
            case Awaited(keys=keys, handlers=handlers):
                for agent in self._agents.values():
                    if handlers or agent.has_seen(keys):
                        agent.inbox.put(PeerMessage(peer, data))
        return False

    def pass_on(self, first_number: int, untaken: Callable[[], Mapping[str, Mapping[QueueId, int]]]) -> None:
        """Offer to further agents the tasks that one has not asked for. `untaken` returns their counts, by owner."""
        if len(self._agents) > 1 and (by_owner := untaken()):
            with self._lock:
                for peer, counts in by_owner.items():
                    if (latest := self._rounds.get(peer)) is not None and first_number >> NUMBER_BITS in latest.told:
                        latest.counts |= counts
                        self._tell(peer, latest, {queue.handler for queue, tasks in counts.items() if tasks > 0})

    def _tell(self, peer: str, latest: _Round, handlers: Collection[str]) -> None:
        """Send the offers to as few further agents as have these handlers between them."""
        if not handlers:
            return
        untold = [(prefix, agent) for prefix, agent in self._agents.items() if prefix not in latest.told]
        for prefix, agent in sorted(untold, key=lambda row: (row[1].task_count, self._told_at.get(row[0], 0))):
            lacking = [name for name in handlers if name not in agent.handlers]
            if agent.is_taking and len(lacking) < len(handlers):
                latest.told.add(prefix)
                self._told_at[prefix] = next(self._turns)
                agent.inbox.put(PeerMessage(peer, latest.message_for(agent.handlers)))
                if not (handlers := lacking):
                    return


class _AgentLinks:
    def __init__(self, address: str, network: Links, inbox: FlowInbox) -> None:
        self._address = address
        self._network = network
        self._inbox = inbox

    def send(self, peer: str, data: bytes) -> None:
        if peer == self._address:
            self._inbox.put(PeerMessage(peer, data))
        else:
            self._network.send(peer, data)

    def linked(self) -> Collection[str]:
        return {*self._network.linked(), self._address}
