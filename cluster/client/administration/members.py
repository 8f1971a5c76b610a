"""The methods of `Client` for node status and cluster membership.

`self._conversation` describes each call as steps, and `self._run` executes them. `ask` returns the first answer from
any node, and `ask_each` the answers of all nodes that respond.
"""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

from quorate.cluster.client.administration.blocking_calls import BlockingCalls
from quorate.cluster.client.operator_conversation import at_one_instant
from quorate.cluster.values.views import LabelView, LanesView, MachineView, MemberView, NodeView, RunsView, WorkerView


class MemberMethods(BlockingCalls):
    """A base class of `Client`."""

    def nodes(self) -> list[NodeView]:
        """Return each node's report on itself and its peers.

        Returns:
            One `NodeView` per node. Nodes that do not respond are omitted.
        """
        return self._run(self._conversation.ask_each("View"))

    def workers(self) -> list[WorkerView]:
        """Return the workers of the whole cluster, whichever nodes they are connected to.

        Returns:
            One `WorkerView` per worker with an open session, sorted by name. The figures are a few seconds old at most.
        """
        return self._run(self._conversation.ask("Workers", self._timeout_s))

    def machines(self) -> list[MachineView]:
        """Return each node's report on its host: disk, memory, limits, clock and Kafka access.

        `quorate doctor` diagnoses problems from these reports.

        Returns:
            One `MachineView` per node, with the clocks adjusted to the same instant so that they can be compared. Nodes
            that do not respond are omitted.
        """
        addresses = self._conversation.addresses
        pool = ThreadPoolExecutor(len(addresses), thread_name_prefix="quorate-machines")
        try:
            return at_one_instant(pool.map(self._run, map(self._conversation.machine, addresses)))
        finally:
            pool.shutdown(wait=False)  # Ctrl-C does not wait for the nodes

    def lanes(self, *, with_reasons: bool = False) -> list[LanesView]:
        """Return each node's lanes and runners, and the cluster's backlog.

        Args:
            with_reasons: Include each node's recent scheduling decisions.

        Returns:
            One `LanesView` per node. Nodes that do not respond are omitted.
        """
        return self._run(self._conversation.ask_each("Lanes", with_reasons=with_reasons))

    def runs(self, *, after_ms: int = 0) -> list[RunsView]:
        """Return each node's run statistics, per handler and for the last hour.

        Args:
            after_ms: Include only periods that began after this time, in milliseconds since the Unix epoch.

        Returns:
            One `RunsView` per node. Nodes that do not respond are omitted.
        """
        return self._run(self._conversation.ask_each("Runs", after_ms=after_ms))

    def labels(self) -> list[LabelView]:
        """Return the measured cost of each handler and kind.

        Returns:
            One `LabelView` per handler, kind and measuring node.
        """
        return self._run(self._conversation.ask("Labels", self._timeout_s))

    def members(self) -> list[MemberView]:
        """Return the voting and non-voting nodes of the Raft group.

        On the command line, use `quorate member list`.

        Returns:
            One `MemberView` per node, as the first responding node sees it.
        """
        return self._run(self._conversation.ask("Members", self._timeout_s))

    def add_member(self, node: str, timeout_s: float | None = None) -> list[str]:
        """Add a voting member to the Raft group. The call is safe to repeat.

        On the command line, use `quorate member add` or `quorate member promote`.

        Args:
            node: The new node's peer address (its `--listen`). The node must be running and waiting to join.
            timeout_s: Deadline in seconds. The default is the client's.

        Returns:
            The peer addresses of the members after the change.

        Raises:
            Refused: The address is invalid, or the change would cost the quorum.
        """
        return self._run(self._conversation.ask("AddMember", self._or_default(timeout_s), node=node))

    def remove_member(self, node: str, timeout_s: float | None = None) -> list[str]:
        """Remove a voting member from the Raft group. The call is safe to repeat.

        On the command line, use `quorate member remove`.

        Args:
            node: The member's peer address. The node may be down; if it is running, stop it afterward.
            timeout_s: Deadline in seconds. The default is the client's.

        Returns:
            The peer addresses of the members after the change.

        Raises:
            Refused: The address is invalid, the node is the last member, or the change would cost the quorum.
        """
        return self._run(self._conversation.ask("RemoveMember", self._or_default(timeout_s), node=node))

    def session_ended(self, node: str, session: int, timeout_s: float | None = None) -> None:
        """Close a dead member's session, so that its tasks are taken over without waiting for its lease.

        Call this only if you know that the node and all its workers have exited. The call is safe to repeat.

        Args:
            node: The member's peer address.
            session: Its session number.
            timeout_s: Deadline in seconds. The default is the client's.

        Raises:
            Refused: The session belongs to another node, or the node may still be running.
        """
        self._run(self._conversation.ask("SessionEnded", self._or_default(timeout_s), node=node, session=session))
