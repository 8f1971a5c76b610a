"""Queries all connected nodes for their tasks, and answers their queries.

A client can therefore list the whole cluster's tasks through any one node.

The messages use the connections of `KeyService`, this node's member of the Raft group. A random number matches each
reply to its query.
"""

from __future__ import annotations

import contextlib
import queue
import secrets
import time
from collections.abc import Callable

from quorate.cluster.clocks import next_item
from quorate.cluster.node.flow.node_state import NodeContext
from quorate.cluster.node.queues.queue_messages import (
    MAGIC,
    Question,
    Reply,
    StoreHistory,
    Why,
    decode_message,
    encode_message,
)
from quorate.cluster.node.queues.unfinished_pages import Query
from quorate.cluster.watched_thread import OnDemandThread
from quorate.consensus import ConsensusError
from quorate.executor import ExecutorError

QUERIES_MAX = 100  # further ones are dropped, and their senders report an incomplete list
REPLY_WAIT_S_MAX = 2.0


class PeerQueries:
    """Sends and answers queries. Thread-safe. `answer` builds this node's reply."""

    def __init__(self, context: NodeContext, answer: Callable[[Question], Reply]) -> None:
        self._address = context.settings.listen
        self._ledger = context.ledger
        self._answer = answer
        self._queries: queue.SimpleQueue[tuple[str, int, Question]] = queue.SimpleQueue()
        self._replies: dict[int, queue.SimpleQueue[tuple[str, Reply]]] = {}  # by the number of each open query
        self._thread = OnDemandThread("queue-queries", self._answer_all, context.failed)
        self.stop = self._thread.stop

    def start(self) -> None:
        """Start receiving. Messages about anything else still go to the receiver that was set before."""
        previous_receiver = self._ledger.on_message

        def receive(peer: str, data: bytes) -> None:
            if data.startswith(MAGIC):
                self._receive(peer, data)
            elif previous_receiver is not None:
                previous_receiver(peer, data)

        self._ledger.on_message = receive

    def ask(self, query: Question, timeout_s: float) -> dict[str, Reply]:
        """Return the replies by peer address, including this node's. Nodes that do not reply in time are omitted."""
        deadline = time.monotonic() + min(timeout_s, REPLY_WAIT_S_MAX)
        number, peers = secrets.randbits(60), self._ledger.linked() - {self._address}
        inbox = self._replies[number] = queue.SimpleQueue()
        try:
            for peer in peers:
                self._ledger.send(peer, encode_message(number, query))
            replies = {self._address: self._answer(query)}
            with contextlib.suppress(queue.Empty):
                while not peers <= replies.keys():
                    peer, reply = next_item(inbox, deadline - time.monotonic())
                    replies[peer] = reply
            return replies
        finally:
            del self._replies[number]

    def _receive(self, peer: str, data: bytes) -> None:
        """Pass a message on. This runs on the Raft thread, and must not wait."""
        match decode_message(data):
            case number, Reply() as reply if (inbox := self._replies.get(number)) is not None:
                inbox.put((peer, reply))
            case number, (Query() | Why() | StoreHistory()) as query if self._queries.qsize() < QUERIES_MAX:
                self._queries.put((peer, number, query))
                self._thread.start()

    def _answer_all(self) -> None:
        while not (self._queries.empty() or self._thread.stopping.is_set()):
            peer, number, query = self._queries.get()
            with contextlib.suppress(ExecutorError, ConsensusError, TimeoutError):  # the node is stopping or overloaded
                self._ledger.send(peer, encode_message(number, self._answer(query)))
