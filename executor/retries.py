"""Decides whether and when a failed task is retried, from its handler's policy and its earlier failures.

A handler's policy is a `Retry`. A policy consists of *rules*: a default rule, and one for each exception class in `on`
or `never`. Each rule counts its own failures, so that worker crashes and an overloaded service have separate limits.
Delays have full jitter, so that tasks that failed together are not retried together.

`decide` runs outside the workers, in a process that does not import user code. It therefore receives a `Fault` instead
of the exception. `Fault.classes` has the names of the exception's class and its bases, most specific first, and the
first name that has a rule selects that rule. For an exception group, the worker adds the classes of the exception that
`deciding_error` picks.

In three cases, a task is retried without using up the policy's attempts:

- The handler raised `RetryLater`, and the policy has no rule for that exception.
- The arguments do not match the handler's signature or annotations. A deployment may be in progress, so the task waits
  up to an hour for a matching version of the handler.
- The task ran in a batch that failed as a whole, so another task or a passing fault may have been the cause.

Retries are on by default, because most failures are brief outages of other services, and at-least-once delivery permits
another run anyway. The default policy allows ten attempts in about four minutes on average, so a bug costs ten short
runs before the task moves to the dead-letter queue. Only three worker crashes are allowed, because each costs a
process.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from quorate.backoff import Backoff
from quorate.executor.errors import HandlerError, RetryLater, TaskDied, TaskTimedOut, TimeLimitExceeded
from quorate.executor.values.encoding.fields import from_fields, to_fields
from quorate.executor.values.task import Fault, Outcome, Status

ATTEMPTS_MAX = 1_000_000
AFTER_MAX_S = 366 * 86_400.0  # the longest delay before a retry
RULES_MAX = 50
NAME_CHARS_MAX = 200
DEATHS = 3  # attempts that may end in a worker crash, unless the policy has a rule for TaskDied

# Names of the built-in rules. No exception class is called `WrongArguments` or `BatchFailed`: these names are put
# first in `Fault.classes` to mark the fault.
OWN = ""  # the default rule: the policy's own `max_attempts` and delays
LATER = "executor.errors.RetryLater"  # the handler asked to run again later
MISFIT = "executor.errors.WrongArguments"  # the arguments do not match the signature, so the handler was not called
SHARED = "executor.errors.BatchFailed"  # the task shared the failure of its whole batch
REPEATED = "executor.errors.BatchRepeated"  # likewise, but the task runs in a full batch again
FREE_RULES = frozenset({LATER, MISFIT, SHARED, REPEATED})  # these rules do not use up the policy's attempts

LATER_IMMEDIATE_MAX = 10  # after this many `RetryLater` requests, each delay is at least `LATER_DELAY_MIN_S`
LATER_DELAY_MIN_S = 1.0
SHARED_MAX = 2  # after this many failures under `SHARED`, a task runs alone
# A search for a bad task takes 20 calls or more, so a few repeats cost little in comparison. With this many, a service
# that fails a third of its calls causes a search in one batch of 243.
REPEATS_MAX = 4

Named = type[BaseException] | str  # an exception class or its name


def class_names(kind: type[BaseException]) -> tuple[str, ...]:
    """Return "module.Class" for a class and its bases, most specific first, without `BaseException` and `object`."""
    return tuple(
        stored_name(f"{each.__module__}.{each.__qualname__}")
        for each in kind.__mro__
        if each not in (BaseException, object)
    )


def deciding_error(error: BaseException, policy: Retry | None) -> BaseException:
    """Return the exception of a group, which may be nested, that decides the retry. Any other error is returned as is.

    An exception that is never retried comes first, then the one whose rule allows the fewest attempts, and last the
    `RetryLater` with the longest delay.
    """
    if not isinstance(error, BaseExceptionGroup):
        return error

    def rank(each: BaseException) -> tuple[bool, float]:
        if isinstance(each, RetryLater):
            return True, -each.after_s
        rule = None if policy is None else policy.rule(class_names(type(each)))[1]
        return False, 0 if rule is None else rule.max_attempts

    return min((deciding_error(each, policy) for each in error.exceptions), key=rank)


def retry_later_in(error: BaseException) -> RetryLater | None:
    """Return the request if `error` is a `RetryLater`, or a group of nothing else."""
    with suppress(Exception):  # such as a `RecursionError`, or a subclass that lacks `after_s`
        if isinstance(found := deciding_error(error, None), RetryLater):
            return found
    return None


def stored_name(name: str) -> str:
    """Return an exception class name as used in records, policies and messages: without the "quorate." prefix."""
    return name.removeprefix("quorate.")[:NAME_CHARS_MAX]


_DIED_CLASSES = class_names(TaskDied)
# The rules under which a failed batch or a worker crash is counted. A policy may name `TaskDied` by its bare name.
SETBACK_RULES = frozenset({SHARED, _DIED_CLASSES[0], TaskDied.__name__})
_TIMED_OUT_CLASSES = (*class_names(TaskTimedOut), *class_names(TimeLimitExceeded))
# A client's `WaitTimeout` inherits `OSError` through `TimeoutError`, but a rule for I/O errors is not meant for it.
_WAIT_TIMEOUT = "cluster.values.errors.WaitTimeout"
_OS_ERROR = class_names(OSError)[0]


@dataclass(frozen=True, slots=True, kw_only=True)
class Retry:
    """A retry policy: the maximum number of attempts, and exponential backoff with full jitter.

    After the nth failure, the delay is a random time between zero and `min(cap_s, base_s * 2 ** (n - 1))`. The defaults
    give ten attempts over about four minutes on average. After the last attempt, the task moves to the dead-letter
    queue.

    ```python
    Retry(max_attempts=6, on={ConnectionError: Retry(max_attempts=50)}, never=(ValueError,))
    ```

    In `on` and `never`, identify an exception by its class, its full name (`"requests.exceptions.Timeout"`) or its bare
    name (`"Timeout"`). The most specific class wins, and each rule counts its failures separately. Three classes have a
    special meaning:

    - `TaskTimedOut` selects runs that exceeded `timeout_s`.
    - `TaskDied` selects worker crashes. Without a rule, a task fails permanently after three crashes, or after
      `max_attempts` if that is lower.
    - `RetryLater` limits how often a handler can postpone its task. The exception still determines the delay.

    Args:
        max_attempts: Maximum number of attempts, including the first, from 1 to 1,000,000.
        base_s: Longest delay after the first failure, in seconds.
        cap_s: Longest delay after any failure, in seconds. It must be between `base_s` and 366 days.
        on: Separate policies for specific exceptions; `None` disables retries for that exception. These policies cannot
            have an `on` or `never` of their own.
        never: Exceptions that are not retried.

    Raises:
        HandlerError: A value is invalid, an exception appears in both `on` and `never`, or the two have more than 50
            entries in total.
    """

    max_attempts: int = 10
    base_s: float = 1.0
    cap_s: float = 600.0
    on: Mapping[Any, Retry | None] = field(default_factory=dict, hash=False)
    never: Sequence[Named] = ()

    def __post_init__(self) -> None:
        if type(self.max_attempts) is not int or not 1 <= self.max_attempts <= ATTEMPTS_MAX:
            raise HandlerError(
                f"retry: max_attempts is {self.max_attempts!r}; expected an integer from 1 to {ATTEMPTS_MAX}"
            )
        for name, seconds in (("base_s", self.base_s), ("cap_s", self.cap_s)):
            if isinstance(seconds, bool) or not isinstance(seconds, int | float):
                raise HandlerError(f"retry: {name} is {seconds!r}; expected a number of seconds")
            if not 0 <= seconds <= AFTER_MAX_S:
                raise HandlerError(f"retry: {name} is {seconds}; expected 0 to {AFTER_MAX_S:.0f} seconds")
        if self.cap_s < self.base_s:
            raise HandlerError(f"retry: cap_s is {self.cap_s}, but must be at least base_s ({self.base_s})")
        if isinstance(self.never, str) or not isinstance(self.never, Sequence):
            raise HandlerError(f"retry: never is {self.never!r}; expected a tuple of exception classes or their names")
        if not isinstance(self.on, Mapping) or len(self.on) + len(self.never) > RULES_MAX:
            raise HandlerError(
                f"retry: on is {self.on!r}; expected a mapping by exception class, with at most {RULES_MAX} rules in "
                "`on` and `never` together"
            )
        rules: dict[str, Retry | None] = {}
        for exception, rule in self.on.items():
            if rule is not None and not isinstance(rule, Retry):
                raise HandlerError(
                    f"retry: on[{exception!r}] is {rule!r}; expected a Retry, or None to disable retries"
                )
            if rule is not None and (rule.on or rule.never):
                raise HandlerError(f"retry: the rule for {exception!r} has nested rules; move them to the outer Retry")
            rules[_rule_name(exception)] = rule
        never = tuple(sorted(_rule_name(exception) for exception in self.never))
        if both := sorted(set(rules) & set(never)):
            raise HandlerError(f"retry: {', '.join(both)} appears in both `on` and `never`; remove it from one of them")
        object.__setattr__(self, "on", rules)
        object.__setattr__(self, "never", never)

    def rule(self, classes: Sequence[str]) -> tuple[str, Retry | None]:
        """Find the rule that applies to an exception.

        Args:
            classes: Names of the exception's class and its base classes, most specific first, as in `Fault.classes`.

        Returns:
            The rule's name and its policy. The name is empty for the default rule, and the policy is `None` if the
            exception is not retried.
        """
        for full_name in classes:
            if full_name == _OS_ERROR and _WAIT_TIMEOUT in classes:
                continue
            bare_name = full_name.rpartition(".")[2]
            for name in (full_name, bare_name):
                if name in self.on:
                    return name, self.on[name]
                if name in self.never:
                    return name, None
            if full_name == _DIED_CLASSES[0]:  # `TaskDied` has a built-in rule
                crashes_max = min(DEATHS, self.max_attempts)
                return full_name, Retry(max_attempts=crashes_max, base_s=self.base_s, cap_s=self.cap_s)
        return OWN, self

    def to_fields(self) -> list[object]:
        """Return the policy as a list of plain values, which a worker sends to its node. For internal use."""
        return to_fields(self)

    @staticmethod
    def from_fields(fields: object) -> Retry:
        """Rebuild a policy from plain values. For internal use.

        Args:
            fields: The result of `to_fields`.

        Returns:
            The policy.

        Raises:
            HandlerError: The values are not a valid policy.
        """
        try:
            return from_fields(Retry, fields)
        except (TypeError, ValueError):
            raise HandlerError(f"a worker sent an invalid retry policy: {fields!r:.500}") from None


def _rule_name(exception: object) -> str:
    """Return the name under which a rule for this exception class or class name is stored."""
    if isinstance(exception, type) and issubclass(exception, BaseException):
        return class_names(exception)[0] if class_names(exception) else exception.__name__
    if isinstance(exception, str) and exception:
        return stored_name(exception)
    raise HandlerError(f"retry: {exception!r} is not an exception class or the name of one")


@dataclass(frozen=True, slots=True, kw_only=True)
class Again:
    """A decision from `decide` to retry the task.

    Attributes:
        after_s: Delay before the next attempt, in seconds.
        rule: Name of the rule whose failure count the caller must increment.
    """

    after_s: float
    rule: str


@dataclass(frozen=True, slots=True, kw_only=True)
class GiveUp:
    """A decision from `decide` not to retry the task.

    Attributes:
        why: Human-readable reason, or empty if the error itself is explanation enough.
    """

    why: str = ""


# Applies when the arguments do not match the signature. Its delays have no jitter, and add up to about an hour.
WRONG_ARGUMENTS_POLICY = Retry(max_attempts=65, base_s=1.0, cap_s=60.0)


def fault_of(outcome: Outcome) -> Fault:
    """Describe why a run failed, in the form that `decide` needs.

    Args:
        outcome: The outcome of the failed run.

    Returns:
        The fault that the worker reported. For a crash or a timeout, a fault that names `TaskDied` or `TaskTimedOut`.
    """
    if outcome.fault is not None and is_shared(outcome.fault):
        return outcome.fault
    if outcome.status is Status.DIED:
        return Fault(classes=_DIED_CLASSES)
    if outcome.status is Status.TIMED_OUT:
        return Fault(classes=_TIMED_OUT_CLASSES)
    return Fault() if outcome.fault is None else outcome.fault


def as_shared(outcome: Outcome, count: int) -> Outcome:
    """Return the outcome with the `SHARED` marker, which says that a whole batch of `count` tasks failed."""
    fault = Fault(classes=(SHARED, *fault_of(outcome).classes))
    return outcome._replace(error=f"a batch of {count} tasks failed: {outcome.error}", fault=fault)


def is_shared(fault: Fault) -> bool:
    """Return whether a whole batch failed, so that the cause may be another task."""
    return SHARED in fault.classes[:1]


def decide(
    policy: Retry | None, fault: Fault, failures: Mapping[str, int], random: Callable[[], float]
) -> Again | GiveUp:
    """Decide whether and when to retry a failed task.

    Args:
        policy: The handler's retry policy, or `None` if retries are disabled.
        fault: The failure, from `fault_of`.
        failures: Number of earlier failures for each rule name, not counting this one.
        random: Function that returns a number between 0 and 1, used for jitter.

    Returns:
        `Again` with the delay, or `GiveUp`.
    """
    if fault.is_final:  # no policy can override this
        return GiveUp()
    # The whole batch failed, perhaps by chance or because of another task. Try full batches first, then smaller ones.
    if is_shared(fault) and failures.get(SHARED, 0) < SHARED_MAX:
        is_repeated = SHARED not in failures and failures.get(REPEATED, 0) < _repeats(policy, fault)
        return Again(after_s=0.0, rule=REPEATED if is_repeated else SHARED)
    # The arguments do not match the signature. Wait for a matching version, regardless of the handler's policy.
    if MISFIT in fault.classes[:1]:
        count = failures.get(MISFIT, 0) + 1
        if count >= WRONG_ARGUMENTS_POLICY.max_attempts:
            return GiveUp(why="for an hour, no node had a version of the handler that accepts these arguments")
        return Again(after_s=ceiling_s(WRONG_ARGUMENTS_POLICY, count), rule=MISFIT)
    # From here on, `fault.after_s` is the delay that the handler requested with `RetryLater`, or None for other errors.
    if policy is None:
        return GiveUp(why="" if fault.after_s is None else "the handler has retry=None")
    name, rule = policy.rule(fault.classes)
    if rule is None:
        return GiveUp(why=f"{name} is never retried")
    if fault.after_s is not None and name == OWN:  # `RetryLater` is not a failure unless the policy has a rule for it
        return _decide_retry_later(fault.after_s, failures.get(LATER, 0) + 1)
    count = failures.get(name, 0) + 1
    if count >= rule.max_attempts:
        with_exception = f" with {name}" if name else ""
        return GiveUp(why="" if count == 1 else f"{count} attempts failed" + with_exception)
    if fault.after_s is not None:
        return Again(after_s=min(max(0.0, fault.after_s), AFTER_MAX_S), rule=name)
    return Again(after_s=random() * ceiling_s(rule, count), rule=name)


def _repeats(policy: Retry | None, fault: Fault) -> int:
    """Return how often a failed batch is repeated at full size.

    Only an exception that the policy retries may pass by itself. Crashes and timeouts are too expensive to repeat.
    """
    classes = fault.classes[1:]  # without the `SHARED` marker
    # Compare only the most specific class, because a remote worker of another version may list other base classes.
    if policy is None or not classes or classes[0] in (_DIED_CLASSES[0], _TIMED_OUT_CLASSES[0]) or LATER in classes:
        return 0
    _, rule = policy.rule(classes)
    return 0 if rule is None else min(REPEATS_MAX, rule.max_attempts - 1)


def _decide_retry_later(after_s: float, count: int) -> Again | GiveUp:
    """Handle `RetryLater`. Repeated requests get a minimum delay, so that they cannot keep a worker busy."""
    if count >= ATTEMPTS_MAX:
        return GiveUp(why=f"the handler raised RetryLater {count:,} times")
    delay_min_s = 0.0 if count <= LATER_IMMEDIATE_MAX else LATER_DELAY_MIN_S
    return Again(after_s=min(max(delay_min_s, after_s), AFTER_MAX_S), rule=LATER)


def ceiling_s(rule: Retry, failures: int) -> float:
    """Return the maximum retry delay after the given number of failures."""
    return Backoff(rule.base_s, rule.cap_s).after(failures - 1)
