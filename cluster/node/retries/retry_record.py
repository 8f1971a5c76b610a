"""Decides whether a failed task is retried, and builds the Kafka record for its next attempt.

To retry a task, the node writes a copy of its envelope to a delay tier.

The copy carries everything that the next attempt needs to know about the earlier ones. Its field `after` is the number
of the attempt that failed. Its options hold the history of attempts and the number of failures under each *rule*, the
part of a retry policy that matches a failure. The functions named `..._of` read these options back.

The caller reports the failure and completes the original record only after all in-sync replicas have the copy, so a
retry survives any node failure.

A copy must fit into a Kafka record. If a failed attempt has made the task too large, the task is dead-lettered. Any
other copy adds a few short options, for which `COPY_BYTES_MAX` leaves space, so encoding a copy never fails.

The retry policy is the one that this node's workers declared for the handler. If they do not know the handler, the task
is retried under the default policy, because another node or a newer worker may be able to run it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

from quorate.cluster.values.dependencies import Dependencies
from quorate.cluster.values.errors import ResultGone
from quorate.cluster.values.formats.dead_record import Attempt, read_attempts
from quorate.cluster.values.formats.delayed_record import Delayed, encode_delayed
from quorate.cluster.values.formats.envelope import (
    CLAIMED,
    DEPENDENCIES,
    EXPIRES,
    FAILURES,
    RECORD_BYTES_MAX,
    REJECTED_BY,
    TENANT,
    Envelope,
    decode_envelope,
    encode_unchecked,
    rejected_by_of,
)
from quorate.cluster.values.log.delay_tiers import due_ms, tier_s
from quorate.cluster.values.log.topics import delay_topic
from quorate.executor import Again, Fault, Handler, Retry, decide
from quorate.executor.internal_api import FREE_RULES, MISFIT, SETBACK_RULES, CallShape, call_shape, class_names, code_of

# The names of envelope options. `FAILURES`, imported above, is another: the number of failures by rule.
HISTORY = "history"  # a list of [attempt, at_ms, node, error]
TRACEBACK = "traceback"  # the traceback of the last failed attempt
UNCOUNTED = "uncounted"  # the number of attempts that do not count against the retry limit
NODE_DEATHS = "node_deaths"  # the number of node deaths that the task is suspected of having caused
SUSPECT = "suspect"  # the other fields of its `Suspicion`
PRIOR_GUARANTEE = "promised"  # the delivery guarantee, such as exactly-once, under which the earlier attempts ran

ATTEMPTS_KEPT_MAX = 20  # a longer history keeps its first entry and the most recent ones
ERROR_BYTES_MAX = 500  # per history entry; the dead-letter queue gets the last error in full
TRACEBACK_BYTES_MAX = 8000
NODE_BYTES_MAX = 100
REJECTED_BY_MAX = 8
REASON_BYTES_MAX = 40_000
HEADROOM_BYTES = 32_000  # a copy may exceed the size limit of a new task by this much, to make room for these options
COPY_BYTES_MAX = RECORD_BYTES_MAX + HEADROOM_BYTES  # the rest of Kafka's 1,000,000 is for headers and dead records
DEFAULT_POLICY = Retry()
ORDERED_CANNOT_WAIT = "a task with an order_key cannot wait for other tasks, because it would hold back the later ones"
RESULT_GONE = class_names(ResultGone)[0]
INPUT_IS_GONE = "the task was not retried, because a retry cannot bring back a result"


class Suspicion(NamedTuple):
    """What a record says about the node deaths that its task may have caused (`lifecycle/suspects.py`).

    Attributes:
        deaths: How often a node has died while it had claimed the task.
        group: How many suspects may be on probation together, including this one, or 0 for any number.
        clearances: How many of the deaths came after the task had survived its probation.
        has_died_alone: Whether it was the only suspect on probation at the last death.
    """

    deaths: int = 0
    group: int = 0
    clearances: int = 0
    has_died_alone: bool = False


NO_SUSPICION = Suspicion()


def with_claim_required(value: bytes) -> bytes:
    """Return the encoded envelope with the `CLAIMED` option set, for a task that may have started elsewhere.

    The option makes a node claim the task before starting it.
    """
    return _with_option(value, CLAIMED, True)


def with_tenant(value: bytes, tenant: str) -> bytes:
    """Return the encoded envelope with the task's tenant, if any, added as an option.

    The task topic stores the tenant in a header in front of the envelope. Other topics have no such header.
    """
    return _with_option(value, TENANT, tenant) if tenant else value


def _with_option(value: bytes, name: str, option: object) -> bytes:
    envelope = decode_envelope(value)
    options = {**envelope.options, name: option}
    return encode_copy(replace(envelope, options=options))


def encode_copy(envelope: Envelope) -> bytes:
    """Encode a copy of an accepted task. One that is too large loses its traceback and its earlier attempts."""
    value = encode_unchecked(envelope)
    if len(value) <= COPY_BYTES_MAX:
        return value
    options = {**_without_errors(envelope.options), HISTORY: history_of(envelope)[-1:]}
    return encode_unchecked(replace(envelope, options=options))


def _without_errors(options: Mapping[str, Any]) -> dict[str, Any]:
    return {name: option for name, option in options.items() if name not in (HISTORY, TRACEBACK)}


def _why_too_large(envelope: Envelope, fault: Fault, rule: str) -> str:
    """Return the reason to give up if the next attempt would not fit even without the errors, otherwise ""."""
    options = {**_without_errors(envelope.options), FAILURES: {rule: 1, **failures_of(envelope)}}
    if fault.next_after:
        options[DEPENDENCIES] = Dependencies(fault.next_after)
    arguments = envelope.arguments if fault.next_arguments is None else fault.next_arguments
    size = len(encode_unchecked(replace(envelope, arguments=arguments, options=options)))
    if size <= COPY_BYTES_MAX:
        return ""
    return (
        f"the next attempt is too large: its arguments, dependencies and options have {size:,} bytes, but the limit is "
        f"{COPY_BYTES_MAX:,}; store the data elsewhere and pass a reference"
    )


class NextAttempt(NamedTuple):
    """The record of a retry, and the delay tier on which it waits."""

    topic: str
    value: bytes


@dataclass(frozen=True, slots=True, kw_only=True)
class RetryDecision:
    """The retry delay and the `rule` under which the failure counts, or `after_s=None` and the `reason` to give up."""

    after_s: float | None
    rule: str = ""
    reason: str = ""


class RetryPlanner:
    """Applies the handlers' retry policies. `random()` returns a number between 0 and 1, for jitter.

    `has_other_code` is that of `HandlerDirectory`.
    """

    def __init__(
        self,
        prefix: str,
        *,
        handlers: Mapping[str, Handler],
        node: str,
        random: Callable[[], float],
        has_other_code: Callable[[str, Collection[str], CallShape | None], bool] = lambda *_: False,
    ) -> None:
        self._has_other_code = has_other_code
        self.prefix = prefix
        self._handlers = handlers
        self._node = cut(node, NODE_BYTES_MAX)
        self._random = random

    def decide(self, envelope: Envelope, fault: Fault, error: str) -> RetryDecision:
        """Decide whether a failed task is retried. `error` is the full error text."""
        if fault.next_after and envelope.order:
            return RetryDecision(after_s=None, reason=ORDERED_CANNOT_WAIT)
        handler = self._handlers.get(envelope.handler)
        policy = DEFAULT_POLICY if handler is None else handler.retry
        if MISFIT in fault.classes[:1] and self._has_other_code(
            envelope.handler, self._rejected_by(envelope), call_shape(envelope.arguments)
        ):
            fault = fault._replace(is_final=False)  # other code may accept the data
        decision = decide(policy, fault, failures_of(envelope), self._random)
        if not isinstance(decision, Again):
            why = decision.why
        elif not decision.rule and RESULT_GONE in fault.classes and DEPENDENCIES in envelope.options:
            why = INPUT_IS_GONE  # any other task may submit new subtasks in its next attempt
        elif not (why := _why_too_large(envelope, fault, decision.rule)):
            return RetryDecision(after_s=decision.after_s, rule=decision.rule)
        reason = f"{why}; last error: {error}" if why else error
        return RetryDecision(after_s=None, reason=cut(reason, REASON_BYTES_MAX))

    def _rejected_by(self, envelope: Envelope) -> list[str]:
        """Return the latest digests of the code that has not accepted the task's arguments, including this code."""
        codes = (*rejected_by_of(envelope.options), code_of(self._handlers.get(envelope.handler)))
        return list(dict.fromkeys(filter(None, codes)))[-REJECTED_BY_MAX:]

    def attempts(self, envelope: Envelope, attempt: int, error: str, now_ms: int) -> list[Attempt]:
        """Return the record's bounded history with this attempt added. Only the first line of `error` is kept."""
        first_line = cut(error.partition("\n")[0], ERROR_BYTES_MAX)
        attempts = [*history_of(envelope), Attempt(attempt, now_ms, self._node, first_line)]
        if len(attempts) > ATTEMPTS_KEPT_MAX:
            attempts = [attempts[0], *attempts[1 - ATTEMPTS_KEPT_MAX :]]  # keep the first and the newest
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
        next_after: bytes = b"",
        suspicion: Suspicion = NO_SUSPICION,
    ) -> NextAttempt:
        """Return the record of the next attempt and its delay tier. `queue` is the task's priority.

        Attempt number `attempt` has ended with `error`, and the next one is due in `after_s`. The failure is counted
        under `rule`, or not at all if that is None. `next_arguments`, if given, replace the task's arguments.

        `next_after`, if given, replaces the task's dependencies. The task then no longer expires, because the tasks
        that it waits for continue its work.

        `suspicion` replaces the stored one, so by default an attempt that ends without a node death clears it.
        """
        attempts = self.attempts(envelope, attempt, error, now_ms)
        options: dict[str, Any] = {**envelope.options, HISTORY: [list(each) for each in attempts]}
        options.pop(TRACEBACK, None)
        if traceback := _tail(error.partition("\n")[2], TRACEBACK_BYTES_MAX):
            options[TRACEBACK] = traceback
        options.pop(NODE_DEATHS, None)
        options.pop(SUSPECT, None)
        if suspicion.deaths:
            options[NODE_DEATHS], *options[SUSPECT] = suspicion
        if rule is None:
            options[UNCOUNTED] = uncounted_of(envelope.options) + 1
        else:
            failures = failures_of(envelope)
            options[FAILURES] = {**failures, rule: failures.get(rule, 0) + 1}
            if rule in FREE_RULES:  # these rules retry without using an attempt
                options[UNCOUNTED] = uncounted_of(envelope.options) + 1
        if rule == MISFIT and (rejected_by := self._rejected_by(envelope)):
            options[REJECTED_BY] = rejected_by
        if next_after:
            options[DEPENDENCIES] = Dependencies(next_after, attempt=attempt)
            options.pop(EXPIRES, None)
        arguments = envelope.arguments if next_arguments is None else next_arguments
        record = replace(envelope, arguments=arguments, after=attempt, options=options)
        retry_ms = due_ms(now_ms, after_s)
        value = encode_delayed(Delayed(retry_ms, queue, encode_copy(record)))
        return NextAttempt(topic=delay_topic(self.prefix, tier_s(retry_ms - now_ms)), value=value)


def history_of(envelope: Envelope) -> tuple[Attempt, ...]:
    return read_attempts(envelope.options.get(HISTORY))


def last_error(envelope: Envelope) -> str:
    """Return the error of the previous attempt, or "" if there was none."""
    attempts = history_of(envelope)
    return attempts[-1].error if attempts else ""


def last_traceback(envelope: Envelope) -> str:
    """Return the traceback of the previous attempt, or "" if there is none."""
    found = envelope.options.get(TRACEBACK, "")
    return found if type(found) is str else ""


def failures_of(envelope: Envelope) -> dict[str, int]:
    """Return the failure counts by retry rule, ignoring malformed entries."""
    return _failures(envelope.options)


def _failures(options: Mapping[str, Any]) -> dict[str, int]:
    found = options.get(FAILURES)
    if not isinstance(found, dict):
        return {}
    return {name: count for name, count in found.items() if isinstance(name, str) and type(count) is int}


def ordinary_failures_of(options: Mapping[str, Any]) -> int:
    """Return the number of attempts that ended in a failure other than a setback."""
    return sum(count for rule, count in _failures(options).items() if rule not in SETBACK_RULES)


def setbacks_of(options: Mapping[str, Any]) -> int:
    """Return the number of attempts whose worker process died, or whose batch failed and was split."""
    return sum(count for rule, count in _failures(options).items() if rule in SETBACK_RULES)


def uncounted_of(options: Mapping[str, Any]) -> int:
    found = options.get(UNCOUNTED, 0)
    return found if type(found) is int and found > 0 else 0


def suspicion_of(options: Mapping[str, Any]) -> Suspicion:
    match options.get(NODE_DEATHS), options.get(SUSPECT):
        case int(deaths), [int(group), int(clearances), bool(has_died_alone), *_] if (
            min(deaths, group, clearances) >= 0
        ):
            return Suspicion(deaths, group, clearances, has_died_alone)
        case int(deaths), _ if deaths > 0:  # written by 0.3.0, in which a task ran alone from its second death on
            return Suspicion(deaths, group=int(deaths > 1))
    return NO_SUSPICION


def cut(text: str, bytes_max: int) -> str:
    """Truncate the text to at most `bytes_max` bytes of UTF-8."""
    raw = text.encode("utf-8", "replace")
    return text if len(raw) <= bytes_max else raw[:bytes_max].decode("utf-8", "ignore")


def _tail(text: str, bytes_max: int) -> str:
    """Return at most the last `bytes_max` bytes of the text. A traceback ends with its innermost frames."""
    return text.encode("utf-8", "replace")[-bytes_max:].decode("utf-8", "ignore")
