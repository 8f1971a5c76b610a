"""Applies the changes that an operator can request through any node.

These are changes to limits (including pauses and purges), handler renames, freeing an idempotency key, adding or
removing a member, and closing the session of a dead node. Each is a command to the ledger.

A caller must know whether a failed change took effect. `Refused` means that the change was rejected. `Unavailable` says
in its message either that nothing was changed, or that the change may have been applied.

During a rolling upgrade, limit changes are written in an older format. That ends with the switch, when the cluster
stops supporting nodes of versions 0.1 and 0.2.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from quorate.cluster.node.limits import legacy_limits, limit_pauses
from quorate.cluster.node.limits.drains import drain_refusal, drained_nodes
from quorate.cluster.node.limits.limit_commands import (
    CLUSTER_WIDE,
    Change,
    Kind,
    Subject,
    Verb,
    check,
    command,
    parse_change,
)
from quorate.cluster.node.limits.limit_pauses import LimitPauses, is_limit_pause
from quorate.cluster.node.limits.limits_in_force import LimitsInForce
from quorate.cluster.node.members.cluster_version import VersionTable
from quorate.cluster.node.members.other_nodes import OtherNodes
from quorate.cluster.node.members.reachability import is_refused
from quorate.cluster.values.errors import Refused, Unavailable
from quorate.cluster.values.refusals import UNIQUE_CHARACTERS_MAX, unique_in_use_message
from quorate.cluster.values.task import UNIQUE_VALUE
from quorate.cluster.values.views import ChangeView
from quorate.consensus import CommandRefused, ConsensusError, KeyService, NoQuorum
from quorate.consensus import Refused as RefusedByLedger

APPLIED_WITHIN_S = 2.0  # the longest wait for a committed change to take effect on this node
SWITCH_WAIT_S = 2.0  # a new cluster switches to the current version just after its first election

_log = logging.getLogger(__name__)


@contextmanager
def ledger_errors(check_command: str) -> Iterator[None]:
    """Translate the errors of a ledger change. `check_command` is the CLI command that shows if it was applied."""
    try:
        yield
    except NoQuorum as error:
        raise Unavailable(f"nothing was changed: {error}") from error
    except (RefusedByLedger, CommandRefused) as error:
        raise Refused(str(error)) from error
    except (ConsensusError, TimeoutError) as error:
        raise Unavailable(
            f"the change may or may not have been applied; check with `{check_command}`: {error}"
        ) from error


def _await_upgrade(action: str, version: str, older_nodes: Callable[[], list[str]], timeout_s: float) -> None:
    """Raise `Refused` if an older node may still be running after a short wait, as in a new cluster."""
    deadline = time.monotonic() + min(SWITCH_WAIT_S, timeout_s / 2)
    while nodes := older_nodes():
        if time.monotonic() >= deadline:
            raise Refused(
                f"`{action}` needs version {version} on every node, but {', '.join(nodes)} is older or unreachable: "
                "finish the upgrade first"
            )
        time.sleep(0.02)


class OperatorChanges:
    """Applies operators' changes. Thread-safe.

    The methods raise `Refused` or `Unavailable` if they fail, and are safe to repeat.

    The parameter `who` of the methods names the operator. `rate_ms` reads the rate clock, which times the `pauses`.
    """

    def __init__(
        self,
        ledger: KeyService,
        limits: LimitsInForce,
        version: VersionTable,
        others: OtherNodes,
        pauses: LimitPauses,
        rate_ms: Callable[[], int],
    ) -> None:
        self._ledger, self._limits, self._version, self._others = ledger, limits, version, others
        self._pauses, self._rate_ms = pauses, rate_ms

    def await_majority(self, timeout_s: float) -> None:
        """Wait until a quorum responds and the local replica has all earlier changes."""
        try:
            self._ledger.barrier(timeout_s=timeout_s)
        except (ConsensusError, TimeoutError) as error:
            raise Unavailable("nothing was changed: a quorum of the voters did not respond in time") from error

    def limit(self, verb: str, subject: str, value: int | None, *, who: str, timeout_s: float) -> None:
        """Set or clear a limit on `subject`, or pause, resume or purge it. Return when that applies on this node."""
        with ledger_errors("quorate limit list"):
            if not is_limit_pause(verb, subject):
                self._propose(parse_change(verb, subject, value, who or "unknown"), timeout_s)
            elif value is not None:
                raise Refused(f"{verb} takes no number")
            elif verb == Verb.PAUSE:
                self.pause_limit(subject, None, who=who, timeout_s=timeout_s)
            else:
                fields = limit_pauses.resume(subject, self._rate_ms())
                if not self._pauses.is_unused:  # otherwise the command would only shut out older nodes
                    self._ledger.command(fields, timeout_s=timeout_s)
                    _log.info("limit_resumed who=%s subject=%s", who or "unknown", subject)

    def pause_limit(self, subject: str, for_s: float | None, *, who: str, timeout_s: float) -> None:
        """Pause a named limit for a given time, or until it is resumed. Return when that applies on this node."""
        with ledger_errors("quorate limit list"):
            fields = limit_pauses.pause(subject, for_s, who or "unknown", self._rate_ms())
            if self._pauses.is_unused:
                _await_upgrade(f"pause {subject}", "0.5", self._others.before_0_5, timeout_s)
            self._ledger.command(fields, timeout_s=timeout_s)
        _log.info("limit_paused who=%s subject=%s for_s=%s", who or "unknown", subject, for_s)

    def paused_limits(self) -> tuple[ChangeView, ...]:
        """Return the pauses of named limits that are in force."""
        return self._pauses.views(self._rate_ms(), time.time_ns() // 1_000_000)

    def rename(self, verb: Verb, old: str, new: str, *, who: str, timeout_s: float) -> None:
        """Add (RENAME) or remove (UNRENAME) the rule that handler `old` is now called `new`.

        Return when the change applies on this node.
        """
        change = Change(verb=verb, subject=Subject(Kind.HANDLER, old), new_name=new, who=who or "unknown")
        with ledger_errors("quorate limit list"):
            self._propose(change, timeout_s)

    def _propose(self, change: Change, timeout_s: float) -> None:
        """Commit a change to the ledger, and wait until it applies on this node."""
        deadline = time.monotonic() + timeout_s
        if change.verb is Verb.PAUSE and change.subject.kind is Kind.NODE:
            self._check_drain(change.subject.name)
        if change.is_added_in_0_4 and not self._limits.table.state.needs_0_4:
            _await_upgrade(" ".join(change.words()), "0.4", self._others.not_upgraded, timeout_s)
        is_typed = self._version.is_switched or change.is_added_in_0_4
        fields = command(change) if is_typed else self._command_before_switch(change, timeout_s)
        change_number, changed_at_ms = self._ledger.command(fields, timeout_s=timeout_s)
        self._limits.await_applied(change_number, min(APPLIED_WITHIN_S, max(0.0, deadline - time.monotonic())))
        # A purge covers the tasks submitted up to and including its millisecond. Wait until that has passed, so that
        # the caller's next submit is not purged too.
        while change.verb is Verb.PURGE and time.time() * 1000 < changed_at_ms + 1 and time.monotonic() < deadline:
            time.sleep(0.0005)

    def _command_before_switch(self, change: Change, timeout_s: float) -> list[Any]:
        """Validate a change, and return its ledger command in the old format, which 0.2 nodes also apply.

        If the old format cannot express the change, wait briefly for the switch and use the new format.
        """
        check(change, is_in_force=self._limits.table.state.in_force(change) is not None)
        if change.verb is Verb.SET and change.subject.kind in CLUSTER_WIDE:
            # A member that runs 0.1 would ignore a cluster-wide limit. Detect such a member by requesting no
            # shares of any limit: that changes nothing, but the ledger refuses it while a member runs 0.1.
            self._ledger.share([], timeout_s=timeout_s)
        try:
            return legacy_limits.command(change)
        except CommandRefused as error:
            deadline = time.monotonic() + min(SWITCH_WAIT_S, timeout_s / 2)
            while not self._version.is_switched:
                if time.monotonic() >= deadline:
                    raise Refused(f"{error}: finish the upgrade first") from error
                time.sleep(0.02)
            return command(change)

    def _check_drain(self, node: str) -> None:
        """Raise `Refused` if `node` may not be drained, that is, paused."""
        ledger = self._ledger
        connected = ledger.linked() | {ledger.statistics().node}  # including this node
        drained = drained_nodes(self._limits.state())
        if why := drain_refusal(node, known=ledger.nodes(), linked=connected, drained=drained):
            raise Refused(why)

    def free_unique(self, value: str, *, who: str, timeout_s: float) -> int:
        """Free a unique value for reuse. Return the key of the task that had it, or 0."""
        if len(value) > UNIQUE_CHARACTERS_MAX:
            return 0  # a submit with such a long value is refused, so no task has it
        with ledger_errors("quorate unique free"):
            answer = self._ledger.unbind(UNIQUE_VALUE + value, timeout_s=timeout_s)
        if answer.key is None:
            return 0
        if not answer.is_free:
            raise Refused(unique_in_use_message(value, answer.key))
        _log.info("unique_value_freed who=%s task=%d", who or "unknown", answer.key)
        return answer.key

    def change_members(self, change: Callable[..., tuple[str, ...]], node: str, timeout_s: float) -> list[str]:
        """Call `change`, which is `KeyService.add_member` or `remove_member`, and return the resulting voters."""
        with ledger_errors("quorate member list"):
            try:
                return list(change(node, timeout_s=timeout_s))
            except ValueError as error:  # no member would be left
                raise Refused(str(error)) from error

    def session_ended(self, node: str, session: int, timeout_s: float) -> None:
        """Handle a report that `node` has died, by closing its session.

        Any API caller can send this report, so it is verified first. The node must be disconnected from this one, and
        its address must refuse TCP connections.
        """
        deadline = time.monotonic() + timeout_s
        try:
            self._ledger.barrier(timeout_s=timeout_s)
            found = next((known for known in self._ledger.sessions() if known.number == session), None)
            if found is None or not found.open:
                return
            if found.node != node:
                raise Refused(f"session {session} belongs to {found.node}, not to {node}")
            if node not in self._ledger.away():  # the voters that this node is not connected to
                raise Refused(f"cannot close the session: {node} is still connected")
            if not is_refused(node):  # attempts a TCP connection
                raise Refused(
                    f"cannot close the session: {node} does not refuse connections, so it may still be running"
                )
            self._ledger.close_session(session, timeout_s=max(0.0, deadline - time.monotonic()))
        except (ConsensusError, TimeoutError) as error:
            raise Unavailable(f"session {session} of {node} may still be open: {error}") from error
