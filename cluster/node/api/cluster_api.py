"""The node's API methods for node status, cluster membership and upgrades.

Each method delegates to a component of the node.
"""

from __future__ import annotations

import time

from quorate.cluster.node.api.components import ApiComponents
from quorate.cluster.values.views import LabelView, LanesView, MachineView, MemberView, NodeView, RunsView, WorkerView
from quorate.cluster.values.views.ledger_files import LedgerChunk, LedgerFiles


class ClusterApi:
    """A base class of `Node`. The methods are thread-safe, and need a started node."""

    _components: ApiComponents

    def view(self) -> NodeView:
        """Return this node's status, including its readiness, leader, peers and counters."""
        return self._components.views.node()

    def workers(self) -> list[WorkerView]:
        """Return the workers of the whole cluster, sorted by name."""
        return self._components.views.workers.of_cluster()

    def machine(self, *, timeout_s: float) -> MachineView:
        """Inspect this node's disk, clock, resource limits and access to Kafka, as `quorate doctor` does.

        Args:
            timeout_s: Deadline in seconds.

        Returns:
            The measurements and any problems found.
        """
        return self._components.views.machine(self._components.handlers.view().sources, timeout_s=timeout_s)

    def lanes(self, *, with_reasons: bool) -> LanesView:
        """Report the load on this node's lanes and the cluster's backlog.

        Args:
            with_reasons: Whether to include why each handler is assigned to its lane.

        Returns:
            The lanes, runners, backlog and longest-running tasks.
        """
        return self._components.views.lanes(with_reasons=with_reasons)

    def runs(self, *, after_ms: int) -> RunsView:
        """Report run statistics for this node.

        Args:
            after_ms: Include only periods that started after this Unix time in milliseconds.

        Returns:
            Totals by handler, and statistics by period for up to the last hour.
        """
        return self._components.runs.view(after_ms)

    def labels(self) -> list[LabelView]:
        """Return the labels from this node's copy of the ledger."""
        return self._components.views.labels()

    def members(self) -> list[MemberView]:
        """Return all voters of the Raft group, and the non-voting nodes that are connected to this node."""
        return self._components.views.members()

    def ledger_files(self) -> LedgerFiles:
        """List the files of this node's ledger, for `quorate ledger save`. This needs no quorum."""
        return self._components.ledger_directory.files()

    def ledger_chunk(self, node: str, name: str, offset: int) -> LedgerChunk:
        """Read a part of a file that `ledger_files` has listed.

        Args:
            node: The peer address of the node that has listed the file.
            name: The name of the file.
            offset: The position of the first byte to read.

        Returns:
            Up to 3 MiB of the file.

        Raises:
            Refused: The name is not that of a ledger file.
            Unavailable: This node is not `node`.
        """
        return self._components.ledger_directory.chunk(node, name, offset)

    def add_member(self, node: str, *, timeout_s: float) -> list[str]:
        """Add a voter to the Raft group. Safe to repeat.

        Args:
            node: The node's peer address, as `host:port`.
            timeout_s: Deadline in seconds.

        Returns:
            The peer addresses of the voters after the change.

        Raises:
            Refused: The address is invalid, or the group rejected the change.
            Unavailable: The change was not confirmed in time.
        """
        deadline = time.monotonic() + timeout_s
        # A restored cluster must take over its Kafka topics first, because a new voter would prevent the takeover.
        self._components.gate.await_takeover(timeout_s)
        left_s = max(0.0, deadline - time.monotonic())
        voters = self._components.changes.change_members(self._components.ledger.add_member, node, left_s)
        self._components.owner_record.await_voter(node, (deadline - time.monotonic()) / 2)
        return voters

    def remove_member(self, node: str, *, timeout_s: float) -> list[str]:
        """Remove a voter from the Raft group. Safe to repeat.

        Args:
            node: The node's peer address, as `host:port`.
            timeout_s: Deadline in seconds.

        Returns:
            The peer addresses of the voters after the change.

        Raises:
            Refused: The address is invalid, or the group rejected the change.
            Unavailable: The change was not confirmed in time.
        """
        return self._components.changes.change_members(self._components.ledger.remove_member, node, timeout_s)

    def session_ended(self, node: str, session: int, *, timeout_s: float) -> None:
        """Close the session of a node that has died, so that its claims can be taken over immediately.

        Call this only after the node's process and all of its workers have exited. Safe to repeat.

        Args:
            node: The dead node's peer address.
            session: The dead node's session number.
            timeout_s: Deadline in seconds.

        Raises:
            Refused: The session belongs to another node, or the node may still be running.
            Unavailable: No quorum responded in time.
        """
        self._components.changes.session_ended(node, session, timeout_s)

    def await_majority(self, timeout_s: float) -> None:
        """Wait until this node can reach a quorum.

        Args:
            timeout_s: Deadline in seconds.

        Raises:
            Unavailable: No quorum responded in time.
        """
        self._components.changes.await_majority(timeout_s)
