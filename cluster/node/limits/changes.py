"""What operators change of the whole cluster through a node: limits and the group of members (shell).

Both go through the ledger. "Not changed", "perhaps changed" and "refused" are told apart, as they need different reactions.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from quorate.cluster.engine.members.node_news import limits_version
from quorate.cluster.engine.tables.drains import NODE, drained_nodes, is_drain, refuse_drain, stored_drain
from quorate.cluster.engine.tables.limits import Verb, command
from quorate.cluster.engine.tables.totals import is_over_all, set_command, stored_subject
from quorate.cluster.kafka.eviction import is_refused
from quorate.cluster.node.limits.limits_in_force import LimitsInForce
from quorate.cluster.node.submitting.unique_store import UNIQUE_VALUE
from quorate.cluster.values.errors import Refused, Unavailable
from quorate.cluster.values.refusals import UNIQUE_CHARACTERS_MAX, still_unique
from quorate.consensus import ConsensusError, KeyService, NoQuorum
from quorate.consensus import Refused as RefusedByLedger

APPLIED_WITHIN_S = 2.0  # a changed limit governs this node before its caller hears of it

_log = logging.getLogger(__name__)


@contextmanager
def ledger_errors(shows_it: str) -> Iterator[None]:
    """Around a change that the ledger carries out. `shows_it`: the command that tells whether it was."""
    try:
        yield
    except NoQuorum as error:
        raise Unavailable(f"nothing was changed: {error}") from error
    except RefusedByLedger as error:
        raise Refused(str(error)) from error
    except (ConsensusError, TimeoutError) as error:
        raise Unavailable(f"the change may or may not have been applied; check with `{shows_it}`: {error}") from error


class OperatorChanges:
    """Thread-safe. All raise `Refused` or `Unavailable`, and are safe to repeat."""

    def __init__(self, keys: KeyService, limiting: LimitsInForce) -> None:
        self._keys, self._limiting = keys, limiting

    def await_majority(self, timeout_s: float) -> None:
        try:
            self._keys.barrier(timeout_s=timeout_s)
        except (ConsensusError, TimeoutError) as error:
            raise Unavailable("nothing was changed: a quorum of the voters did not respond in time") from error

    def limit(self, verb: str, subject: str, value: int | None, *, who: str, timeout_s: float) -> None:
        """Returns when it governs this node."""
        if verb not in tuple(Verb):
            raise Refused(f"unknown limit action {verb[:20]!r}: use one of {', '.join(Verb)}")
        deadline = time.monotonic() + timeout_s
        with ledger_errors("quorate limit list"):
            who = who or "unknown"
            change = command(Verb(verb), stored_drain(stored_subject(subject)), value, who)
            if verb == Verb.SET and is_over_all(subject) and value is not None:
                self._keys.share([], timeout_s=timeout_s)  # refused while a member does not know it
                change = set_command(subject, value, who, self._limits_versions())
            if verb == Verb.PAUSE and is_drain(subject):
                self._check_drain(subject.removeprefix(NODE))
            number, at_ms = self._keys.command(change, timeout_s=timeout_s)
        self._limiting.await_applied(number, min(APPLIED_WITHIN_S, max(0.0, deadline - time.monotonic())))
        while verb == Verb.PURGE and time.time() * 1000 < at_ms + 1 and time.monotonic() < deadline:
            time.sleep(0.0005)  # what the caller submits from now on is not of the purged millisecond

    def _limits_versions(self) -> dict[str, int | None]:
        """Return the version of the limits command that each other node reports, voting or not."""
        keys = self._keys
        statuses, linked = keys.peer_status(), keys.linked()
        others = sorted({*keys.nodes(), *linked} - {keys.statistics().node})
        return {
            node: limits_version(statuses[node][1]) if node in linked and node in statuses else None for node in others
        }

    def _check_drain(self, node: str) -> None:
        keys = self._keys
        linked = keys.linked() | {keys.statistics().node}
        drained = drained_nodes(self._limiting.state())
        if why := refuse_drain(node, known=keys.nodes(), linked=linked, drained=drained):
            raise Refused(why)

    def free_unique(self, value: str, *, who: str, timeout_s: float) -> int:
        """-> the task that had it, 0 if none."""
        if len(value) > UNIQUE_CHARACTERS_MAX:
            return 0  # no submit can have it
        with ledger_errors("quorate unique free"):
            answer = self._keys.unbind(UNIQUE_VALUE + value, timeout_s=timeout_s)
        if answer.key is None:
            return 0
        if not answer.is_free:
            raise Refused(still_unique(value, answer.key))
        _log.info("unique_value_freed who=%s task=%d", who or "unknown", answer.key)
        return answer.key

    def group(self, change: Callable[..., tuple[str, ...]], node: str, timeout_s: float) -> list[str]:
        """-> the group afterwards."""
        with ledger_errors("quorate member list"):
            try:
                return list(change(node, timeout_s=timeout_s))
            except ValueError as error:  # no member would be left
                raise Refused(str(error)) from error

    def session_ended(self, node: str, session: int, timeout_s: float) -> None:
        """Every caller of the API can say so: it is believed of an address to which this node has no link and that refuses a new one."""
        deadline = time.monotonic() + timeout_s
        try:
            self._keys.barrier(timeout_s=timeout_s)
            found = next((one for one in self._keys.sessions() if one.number == session), None)
            if found is None or not found.open:
                return
            if found.node != node:
                raise Refused(f"session {session} belongs to {found.node}, not to {node}")
            if node not in self._keys.away():
                raise Refused(f"cannot close the session: {node} is still connected")
            if not is_refused(node):
                raise Refused(
                    f"cannot close the session: {node} does not refuse connections, so it may still be running"
                )
            self._keys.close_session(session, timeout_s=max(0.0, deadline - time.monotonic()))
        except (ConsensusError, TimeoutError) as error:
            raise Unavailable(f"session {session} of {node} may still be open: {error}") from error
