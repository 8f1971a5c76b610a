"""Applies the changes that an operator can request through any node.

These are changes to limits (including pauses and purges), handler renames, freeing an idempotency key, adding or
removing a member, and closing the session of a dead node. Each is a command to the ledger.

A caller must know whether a failed change took effect. `Refused` means that the change was rejected. `Unavailable` says
in its message either that nothing was changed, or that the change may have been applied.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from quorate.cluster.clocks import wall_clock_ms
from quorate.cluster.node.limits import limit_pauses
from quorate.cluster.node.limits.drains import drain_refusal, drained_nodes
from quorate.cluster.node.limits.limit_commands import Change, Kind, Subject, Verb, command, parse_change
from quorate.cluster.node.limits.limit_pauses import LimitPauses, is_limit_pause
from quorate.cluster.node.limits.limits_in_force import LimitsInForce
from quorate.cluster.node.members.reachability import is_refused
from quorate.cluster.values.errors import Refused, Unavailable
from quorate.cluster.values.refusals import UNIQUE_CHARACTERS_MAX, unique_in_use_message
from quorate.cluster.values.task import UNIQUE_VALUE
from quorate.cluster.values.views import ChangeView
from quorate.consensus import CommandRefused, ConsensusError, KeyService, NoQuorum
from quorate.consensus import Refused as RefusedByLedger

APPLIED_WITHIN_S = 2.0  # the longest wait for a committed change to take effect on this node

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


class OperatorChanges:
    """Applies operators' changes. Thread-safe.

    The methods raise `Refused` or `Unavailable` if they fail, and are safe to repeat.

    The parameter `who` of the methods names the operator. `rate_ms` reads the rate clock, which times the `pauses`.
    """

    def __init__(
        self, ledger: KeyService, limits: LimitsInForce, pauses: LimitPauses, rate_ms: Callable[[], int]
    ) -> None:
        self._ledger = ledger
        self._limits = limits
        self._pauses = pauses
        self._rate_ms = rate_ms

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
                self._ledger.command(limit_pauses.resume(subject, self._rate_ms()), timeout_s=timeout_s)
                _log.info("limit_resumed who=%s subject=%s", who or "unknown", subject)

    def pause_limit(self, subject: str, for_s: float | None, *, who: str, timeout_s: float) -> None:
        """Pause a named limit for a given time, or until it is resumed. Return when that applies on this node."""
        with ledger_errors("quorate limit list"):
            fields = limit_pauses.pause(subject, for_s, who or "unknown", self._rate_ms())
            self._ledger.command(fields, timeout_s=timeout_s)
        _log.info("limit_paused who=%s subject=%s for_s=%s", who or "unknown", subject, for_s)

    def paused_limits(self) -> tuple[ChangeView, ...]:
        """Return the pauses of named limits that are in force."""
        return self._pauses.views(self._rate_ms(), wall_clock_ms())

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
        change_number, changed_at_ms = self._ledger.command(command(change), timeout_s=timeout_s)
        self._limits.await_applied(change_number, min(APPLIED_WITHIN_S, max(0.0, deadline - time.monotonic())))
        # A purge covers the tasks submitted up to and including its millisecond. Wait until that has passed, so that
        # the caller's next submit is not purged too.
        while change.verb is Verb.PURGE and time.time() * 1000 < changed_at_ms + 1 and time.monotonic() < deadline:
            time.sleep(0.0005)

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
            if found.node != node or found.is_guest:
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
