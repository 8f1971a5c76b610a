"""A run that failed, as it stands in Kafka: a copy of the record for its next attempt, or all its attempts for the dead record (pure).

The copy has `after` = the attempt that failed, the failures counted by rule, how many attempts count as no failure, and the history:
attempts, times, nodes, errors. It goes to a delay tier. Only when all replicas have it does the ledger hear of the failure, and the record
that it replaces completes: so a retry waits in Kafka, whatever happens to nodes. The policy is the handler's, as
this node's workers declared it; a handler that is not known here has the default, as another node or a newer worker may know it.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

from quorate.cluster.values.dead_record import Attempt, read_attempts
from quorate.cluster.values.delay_tiers import due_ms, tier_s
from quorate.cluster.values.delayed_record import Delayed, encode_delayed
from quorate.cluster.values.envelope import CLAIMED, FAILURES, TENANT, Envelope, decode_envelope, encode_envelope
from quorate.cluster.values.topics import delay_topic
from quorate.executor import Again, Fault, Handler, Retry, decide
from quorate.executor.retries import FREE_RULES, OF_DEATHS

HISTORY = "history"  # options of an envelope: [attempt, at_ms, node, error] each
UNCOUNTED = "uncounted"  # attempts whose end is unknown
NODE_DEATHS = "node_deaths"  # of a task that is suspected of killing its node
PROMISED = "promised"  # the guarantee under which they ran
ATTEMPTS_KEPT_MAX = 20  # the first and the newest; FAILURES counts all
ERROR_BYTES_MAX = 500  # in a history; a dead record has the last one in full
NODE_BYTES_MAX = 100
REASON_BYTES_MAX = 40_000
MORE_BYTES_MAX = 32_000  # what history and counts may add to a record, so that all stays below the size of a message
UNKNOWN = Retry()


def to_be_claimed(value: bytes) -> bytes:
    """Return a copy of an envelope that is claimed before it runs, because the task may have started elsewhere."""
    envelope = decode_envelope(value)
    return encode_envelope(replace(envelope, options={**envelope.options, CLAIMED: True}), more_bytes=MORE_BYTES_MAX)


def with_tenant(value: bytes, tenant: str) -> bytes:
    """Return an envelope that names its tenant, for a topic whose records have no queue header."""
    if not tenant:
        return value
    envelope = decode_envelope(value)
    return encode_envelope(replace(envelope, options={**envelope.options, TENANT: tenant}), more_bytes=MORE_BYTES_MAX)


class NextAttempt(NamedTuple):
    """The record of a retry, and the delay tier on which it waits."""

    topic: str
    value: bytes


@dataclass(frozen=True, slots=True, kw_only=True)
class Verdict:
    """`after_s` None: no further attempt, `reason` says why. `rule`: under which the failure counts."""

    after_s: float | None
    rule: str = ""
    reason: str = ""


class Retrying:
    """`random()`: from 0 to 1."""

    def __init__(self, prefix: str, *, handlers: Mapping[str, Handler], node: str, random: Callable[[], float]) -> None:
        self.prefix, self._handlers = prefix, handlers
        self._node, self._random = cut(node, NODE_BYTES_MAX), random

    def judge(self, envelope: Envelope, fault: Fault, error: str) -> Verdict:
        """Whether a task that failed now runs again. `error`: in full."""
        handler = self._handlers.get(envelope.handler)
        policy = UNKNOWN if handler is None else handler.retry
        decision = decide(policy, fault, failures_of(envelope), self._random)
        if isinstance(decision, Again):
            return Verdict(after_s=decision.after_s, rule=decision.rule)
        reason = f"{decision.why}; last error: {error}" if decision.why else error
        return Verdict(after_s=None, reason=cut(reason, REASON_BYTES_MAX))

    def attempts(self, envelope: Envelope, attempt: int, error: str, now_ms: int) -> list[Attempt]:
        """The history of the record and this attempt, bounded. Of `error` the first line is the short form."""
        first_line = cut(error.partition("\n")[0], ERROR_BYTES_MAX)
        attempts = [*history_of(envelope), Attempt(attempt, now_ms, self._node, first_line)]
        if len(attempts) > ATTEMPTS_KEPT_MAX:
            attempts = [attempts[0], *attempts[1 - ATTEMPTS_KEPT_MAX :]]
        return attempts

    def retry(
        self,
        envelope: Envelope,
        queue: str,
        *,
        attempt: int,
        after_s: float,
        rule: str | None,
        error: str,
        now_ms: int,
        next_arguments: bytes | None = None,
        deaths: int = 0,
    ) -> NextAttempt:
        """The record of the attempt after this one, for the tier on which it waits. `rule` None: it counts as no failure. All other
        options stay, and its queue. `deaths` replaces the count of node deaths: any other end of a run clears it."""
        attempts = self.attempts(envelope, attempt, error, now_ms)
        options: dict[str, Any] = {**envelope.options, HISTORY: [list(each) for each in attempts]}
        options.pop(NODE_DEATHS, None)
        if deaths:
            options[NODE_DEATHS] = deaths
        if rule is None:
            options[UNCOUNTED] = uncounted_of(envelope.options) + 1
        else:
            failures = failures_of(envelope)
            options[FAILURES] = {**failures, rule: failures.get(rule, 0) + 1}
            if rule in FREE_RULES:
                options[UNCOUNTED] = uncounted_of(envelope.options) + 1
        arguments = envelope.arguments if next_arguments is None else next_arguments
        record = replace(envelope, arguments=arguments, after=attempt, options=options)
        hour_ms = due_ms(now_ms, after_s)
        value = encode_delayed(Delayed(hour_ms, queue, encode_envelope(record, more_bytes=MORE_BYTES_MAX)))
        return NextAttempt(topic=delay_topic(self.prefix, tier_s(hour_ms - now_ms)), value=value)


def history_of(envelope: Envelope) -> tuple[Attempt, ...]:
    return read_attempts(envelope.options.get(HISTORY))


def last_error(envelope: Envelope) -> str:
    """Of the attempt before this one, "" if there was none."""
    attempts = history_of(envelope)
    return attempts[-1].error if attempts else ""


def failures_of(envelope: Envelope) -> dict[str, int]:
    """By rule; what is no count is left out."""
    found = envelope.options.get(FAILURES)
    if not isinstance(found, dict):
        return {}
    return {name: count for name, count in found.items() if isinstance(name, str) and type(count) is int}


def answered_of(options: Mapping[str, Any]) -> int:
    """Attempts that failed, and surely did not end their process."""
    found = options.get(FAILURES)
    if not isinstance(found, dict):
        return 0
    return sum(count for rule, count in found.items() if type(count) is int and rule not in OF_DEATHS)


def uncounted_of(options: Mapping[str, Any]) -> int:
    found = options.get(UNCOUNTED, 0)
    return found if type(found) is int and found > 0 else 0


def deaths_of(options: Mapping[str, Any]) -> int:
    found = options.get(NODE_DEATHS, 0)
    return found if type(found) is int and found > 0 else 0


def cut(text: str, bytes_max: int) -> str:
    """The beginning of it, as so many bytes hold."""
    raw = text.encode("utf-8", "replace")
    return text if len(raw) <= bytes_max else raw[:bytes_max].decode("utf-8", "ignore")
