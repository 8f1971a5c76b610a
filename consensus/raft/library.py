"""Wraps pysyncobj's node and gives its private state readable names. No other module imports pysyncobj.

pysyncobj is a Raft library. Names such as `_SyncObj__raftLeader` are its private attributes, as Python mangles them. A
*tick* is one iteration of its event loop.

The library handles node states, terms, campaigns, and the counting of votes and matched entries. `_LibraryNode`
overrides its defective methods and delegates them to `RaftCallbacks`. Codes such as A10 and F1 identify the defects in
docs/develop/consensus.md.
"""

from __future__ import annotations

import _socket
import hashlib
import logging
import socket
import threading
from collections.abc import Callable, Iterable, MutableMapping
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Protocol

import pysyncobj.syncobj
from pysyncobj import SyncObj, SyncObjConf
from pysyncobj.node import Node
from pysyncobj.transport import Transport

from quorate.consensus.raft.environment import Environment
from quorate.consensus.storage.journal import Journal
from quorate.consensus.transport.links import Links

logging.getLogger("pysyncobj").setLevel(logging.CRITICAL)  # suppress its tracebacks; we report errors ourselves
socket.inet_ntop = _socket.inet_ntop  # importing pysyncobj replaces it with a version that works only on Windows
PINNED = {  # SHA-256 of the files whose private names are overridden below; any other version is refused
    "syncobj.py": "e8bdf06797085d734df86e24ab4802fe87893dff77268565ec036f7ad4a1cfe4",
    "transport.py": "0c9d89f9c4781ec9772df8011d7975a1a4a1a5f541357e12eae85a813e92b50b",
    "node.py": "e4a3f027cd8291f558334bb9c977e952f6b6989e7e1fa1588d3005ef0b990e2c",
    "config.py": "fbbc7ff9f18e4d15a7fd563376e42f5bd192956879d4b810b056d5248b955698",
}
FOLLOWER = 0  # pysyncobj's value for the follower state
_GLOBALS = threading.Lock()  # held while pysyncobj's module globals are patched for one node


class RaftCallbacks(Protocol):
    """The callbacks that replace the library's own logic, in the order in which a tick calls them."""

    def may_campaign(self) -> bool:
        """Return whether to start a campaign, now that the election timeout has passed (A10)."""
        ...

    def unanimous(self) -> bool:
        """Return whether every member granted the pre-vote for the campaign that is starting."""
        ...

    def become_leader(self) -> None:
        """Take over as leader after winning an election. This must call `Library.start_leading`."""
        ...

    def apply_committed(self) -> bool:
        """Apply committed entries. Return whether to send the new commit index to the followers immediately."""
        ...

    def submit_proposals(self) -> None: ...

    def send_appends(self, nodes: Iterable[Any], *, heartbeat: bool, now: float) -> None:
        """Send each node the entries that it lacks. If `heartbeat` is true, send a heartbeat to those that lack none."""
        ...

    def receive(self, wait_s: float) -> None:
        """Wait for messages and handle them. This is the last step of each tick."""
        ...


def library_node(peer: str) -> Any:
    """Return the library's object for a peer, which is the key in `next_index` and `match_index`."""
    return Node(peer)


class Library:
    """One pysyncobj node. Peers are identified by `host:port`, and `members` is the current membership."""

    def __init__(
        self, environment: Environment, members: tuple[str, ...], journal: Journal, callbacks: RaftCallbacks
    ) -> None:
        _check_version()
        self.members = members
        self._environment = environment
        self._journal = journal
        with _GLOBALS:  # otherwise a node that another thread builds concurrently could get this node's journal
            _replace_globals(journal, environment.clock, callbacks.receive)
            self.node = _LibraryNode(environment, members, callbacks)

    @property
    def term(self) -> int:
        return int(self.node._SyncObj__raftCurrentTerm)

    @property
    def vote(self) -> str | None:
        """The node that this one voted for in this term."""
        return self.node._SyncObj__votedForNodeId  # type: ignore[no-any-return]

    @property
    def commit_index(self) -> int:
        return int(self.node._SyncObj__raftCommitIndex)

    @commit_index.setter
    def commit_index(self, index: int) -> None:
        self.node._SyncObj__raftCommitIndex = index
        self._journal.setRaftCommitIndex(index)

    @property
    def last_applied(self) -> int:
        return int(self.node._SyncObj__raftLastApplied)

    @last_applied.setter
    def last_applied(self, index: int) -> None:
        self.node._SyncObj__raftLastApplied = index

    @property
    def next_index(self) -> MutableMapping[Any, int]:
        return self.node._SyncObj__raftNextIndex  # type: ignore[no-any-return]

    @property
    def match_index(self) -> MutableMapping[Any, int]:
        return self.node._SyncObj__raftMatchIndex  # type: ignore[no-any-return]

    def leader(self) -> str | None:
        node = self.node._SyncObj__raftLeader
        return None if node is None else str(node.id)

    def is_leader(self) -> bool:
        return bool(self.node._isLeader())

    def has_applied_own_term(self) -> bool:
        """Return whether this leader has applied the first entry of its term."""
        return bool(self.last_applied >= self.node._SyncObj__noopIDx)

    def connected(self) -> set[str]:
        return {node.id for node in list(self.node._SyncObj__connectedNodes)}  # copied for thread safety

    def learners(self) -> set[Any]:
        """Return the connected nodes that are not members. They receive the log but do not count toward the quorum."""
        return self.node._SyncObj__readonlyNodes  # type: ignore[no-any-return]

    def next_timer(self) -> float:
        """Return the time of the next heartbeat on a leader, or of the election timeout on any other node."""
        if self.is_leader():
            return float(self.node._SyncObj__newAppendEntriesTime)
        return float(self.node._SyncObj__raftElectionDeadline)

    def tick(self, wait_s: float) -> None:
        self.node.doTick(wait_s)

    def close(self) -> None:
        self.node._doDestroy()

    def adopt(self, term: int, vote: str | None) -> None:
        """Become a follower in `term` with no known leader, and record `vote` as this node's vote, if any."""
        self.node._SyncObj__setCurrentTerm(term, vote)
        self.follow(None)

    def follow(self, leader: str | None) -> None:
        """Become a follower of `leader` and restart the election timeout. `None` means no leader and no restart."""
        self.node._SyncObj__setState(FOLLOWER)
        self.node._SyncObj__raftLeader = None if leader is None else Node(leader)
        if leader is not None:
            self.node._SyncObj__raftElectionDeadline = (
                self._environment.clock() + self._environment.election_timeout_s()
            )

    def cap_election_deadline(self, time_s: float) -> None:
        """Make the election timeout end no later than `time_s`."""
        self.node._SyncObj__raftElectionDeadline = min(time_s, self.node._SyncObj__raftElectionDeadline)

    def vote_message(self, peer: str, message: dict[str, Any]) -> None:
        """Pass on a vote request, which the library grants if Raft's rules allow it, or a vote, which it counts."""
        self.node._SyncObj__onMessageReceived(Node(peer), message)

    def responded(self, peer: str) -> None:
        """Record that `peer` has just answered this leader."""
        self.node._SyncObj__lastResponseTime[Node(peer)] = self._environment.clock()

    def start_leading(self) -> None:
        """Run the library's own transition to leader, which `_LibraryNode` overrides."""
        SyncObj._SyncObj__onBecomeLeader(self.node)

    def replicate(self) -> None:
        """Send the followers the entries that they lack."""
        self.node._SyncObj__sendAppendEntries()

    def transfer_leadership(self, successor: str | None = None) -> None:
        """Tell `successor`, or the most advanced follower, to campaign, provided that it has every entry."""
        self.node.transferLeadership(None if successor is None else Node(successor))

    def on_connected(self, peer: str) -> None:
        if Node(peer) in self.node._SyncObj__otherNodes:
            self.node._SyncObj__onNodeConnected(Node(peer))
        else:
            self.node._SyncObj__onReadonlyNodeConnected(Node(peer))

    def on_disconnected(self, peer: str) -> None:
        if Node(peer) in self.learners():
            self.node._SyncObj__onReadonlyNodeDisconnected(Node(peer))
        else:
            self.node._SyncObj__onNodeDisconnected(Node(peer))

    def restored(self, index: int) -> None:
        """Record that the state was restored from a snapshot that ends at the committed entry `index`."""
        self.last_applied = index
        self.commit_index = max(self.commit_index, index)

    def set_members(self, members: tuple[str, ...]) -> tuple[set[Any], set[Any]]:
        """Set the membership. Return the library's nodes that were removed and those that were added."""
        others = {Node(member) for member in members if member != self._environment.node}
        before: set[Any] = self.node._SyncObj__otherNodes
        self.members, self.node._SyncObj__otherNodes = members, others
        for node in others - before:
            self.learners().discard(node)
            self.node._SyncObj__lastResponseTime[node] = self._environment.clock()
        return before - others, others - before


class _LibraryNode(SyncObj):  # type: ignore[misc]
    """A pysyncobj node with its defective methods overridden."""

    _SyncObj__newAppendEntriesTime: float

    def __init__(self, environment: Environment, members: tuple[str, ...], callbacks: RaftCallbacks) -> None:
        self._environment = environment
        self._callbacks = callbacks
        config = environment.config
        SyncObj.__init__(
            self,
            Node(environment.node),
            [Node(member) for member in members if member != environment.node],
            SyncObjConf(
                autoTick=False,
                appendEntriesUseBatch=False,
                appendEntriesPeriod=config.heartbeat_s,
                raftMinTimeout=config.election_min_s,
                raftMaxTimeout=config.election_max_s,
                leaderFallbackTimeout=config.leader_fallback_s,
                dynamicMembershipChange=False,
                fullDumpFile=None,
                journalFile="by createJournal",  # a placeholder: the patched `createJournal` ignores the path
            ),
            nodeClass=Node,
            transport=_LinkTransport(environment.links, callbacks),
        )
        # Unregister the library's remote administration commands.
        for utility in ("status", "add", "remove", "set_version", "transfer"):
            self._SyncObj__transport.setOnUtilityMessageCallback(utility, None)

    def _SyncObj__generateRaftTimeout(self) -> float:
        return self._environment.election_timeout_s()

    def _SyncObj__connectedToAnyone(self) -> bool:
        """Decide whether to campaign. The library calls this once the election timeout has passed."""
        return self._callbacks.may_campaign()

    def _SyncObj__onBecomeLeader(self) -> None:
        self._callbacks.become_leader()

    def _SyncObj__applyLogEntries(self) -> bool:
        return self._callbacks.apply_committed()

    def _checkCommandsToApply(self) -> None:
        self._callbacks.submit_proposals()

    def _SyncObj__sendAppendEntries(self) -> None:
        now = self._environment.clock()
        heartbeat = now >= self._SyncObj__newAppendEntriesTime
        if heartbeat:
            self._SyncObj__newAppendEntriesTime = now + self._environment.config.heartbeat_s
        self._callbacks.send_appends(self._SyncObj__connectedNodes, heartbeat=heartbeat, now=now)

    def _SyncObj__tryLogCompaction(self) -> None:
        """Do nothing, because `Replica` decides when to compact the log."""


class _LinkTransport(Transport):  # type: ignore[misc]
    """Sends the library's messages through `Links`. Its own TCP transport unpickles untrusted data (F1)."""

    ready = True

    def __init__(self, links: Links, callbacks: RaftCallbacks) -> None:
        super().__init__(None, None, ())
        self._links = links
        self._callbacks = callbacks

    def send(self, node: Any, message: dict[str, Any]) -> bool:
        if message["type"] == "request_vote":
            message["unanimous"] = self._callbacks.unanimous()
        return self._links.send(node.id, message)

    def destroy(self) -> None:
        self._links.close()


def _check_version() -> None:
    """Raise `RuntimeError` unless the installed pysyncobj is exactly the one that the overrides were written for."""
    folder = Path(pysyncobj.syncobj.__file__).parent
    for name, digest in PINNED.items():
        if hashlib.sha256((folder / name).read_bytes()).hexdigest() != digest:
            raise RuntimeError(f"pysyncobj's {name} differs from version 0.3.17: reinstall the locked dependencies")


def _replace_globals(journal: Journal, clock: Callable[[], float], receive: Callable[[float], None]) -> None:
    """Patch the library's module globals. It reads the clock in each tick, and the others while a node is built."""
    module = pysyncobj.syncobj
    module.monotonicTime, module.PIPE_NOTIFIER_ENABLED = clock, False
    module.createJournal = lambda _path: journal
    module.createPoller = lambda _kind: SimpleNamespace(poll=receive)  # the library waits in `poll` during each tick
    module.Serializer = lambda *_: None  # its snapshots use pickle, and are never taken or loaded
