"""The `limits` option of a handler. The executor only reports it; the nodes enforce it when they dispatch."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import KW_ONLY, dataclass

from quorate.executor.errors import HandlerError

LIMITS_MAX = 8  # for one handler
SIZE_MAX = 10**12
PERIODS_S = {"second": 1, "minute": 60, "hour": 3600, "day": 86_400}
CLUSTER, NODE, TENANT = SCOPES = "cluster", "node", "tenant"
# The name of a concurrency limit on each node. A remote worker applies it to its own slots instead.
WORKER_CONCURRENCY = "worker_concurrency"
NAME_RULE = "1 to 100 letters, digits, dots, hyphens or underscores"
_NAME = re.compile(r"[A-Za-z0-9._-]{1,100}")


@dataclass(frozen=True, slots=True)
class Limit:
    """A named concurrency limit or rate limit. All handlers that declare the same name share it.

    This is the general way to limit tasks. The handler options `max_running` and `max_rate` are shorthands for one
    handler on each node, and `quorate limit set` overrides or adds limits at run time. See docs/operate/limits.md.

    ```python
    TOKENS = Limit("llm-tokens", rate=90_000, per="minute", weighted=True)

    @handler(limits=[TOKENS, Limit("customer", concurrency=2, scope="tenant")])
    def summarize(text: str) -> str: ...
    ```

    Args:
        name: The name under which operators see and change the limit: 1 to 100 letters, digits, dots, hyphens or
            underscores.
        concurrency: How many tasks may run concurrently. Give either this or `rate`.
        rate: How many tasks may start in any period of the length `per`.
        per: `"second"`, `"minute"`, `"hour"` or `"day"`. Required with `rate`.
        scope: `"cluster"` for one limit in total, `"node"` for one on each node, or `"tenant"` for one for each tenant.
        weighted: Count each task with the `cost` that it was submitted with, instead of as one.

    Raises:
        HandlerError: A value is invalid, or two values conflict.
    """

    name: str
    _: KW_ONLY
    concurrency: int | None = None
    rate: int | None = None
    per: str = ""
    scope: str = CLUSTER
    weighted: bool = False

    def __post_init__(self) -> None:
        if not is_limit_name(self.name):
            raise HandlerError(f"limit name {self.name!r:.200} must have {NAME_RULE}")
        if problem := self._problem():
            raise HandlerError(f"limit {self.name!r}: {problem}")

    def _problem(self) -> str:
        if (self.concurrency is None) == (self.rate is None):
            return "give either concurrency or rate; for both, declare two limits"
        option, size = ("concurrency", self.concurrency) if self.rate is None else ("rate", self.rate)
        if type(size) is not int or not 1 <= size <= SIZE_MAX:
            return f"{option} is {size!r}; expected an integer from 1 to {SIZE_MAX:,}"
        if self.rate is None and self.per:
            return "per applies only to a rate; remove it"
        if self.rate is not None and self.per not in tuple(PERIODS_S):
            return f"per is {self.per!r}; use one of {', '.join(PERIODS_S)}"
        if self.scope not in SCOPES:
            return f"scope is {self.scope!r}; use one of {', '.join(SCOPES)}"
        return "" if type(self.weighted) is bool else f"weighted is {self.weighted!r}; expected True or False"

    @property
    def size(self) -> int:
        """The value of `concurrency` or `rate`."""
        return self.concurrency or self.rate or 0

    @property
    def period_s(self) -> int:
        """The length of `per` in seconds, or 0 for a concurrency limit."""
        return PERIODS_S.get(self.per, 0)

    def describe(self, size: int) -> str:
        """Describe the limit for people.

        Args:
            size: The value in force, which an operator may have changed.

        Returns:
            A text such as `"100 tasks per hour for each tenant"`.
        """
        unit = ("unit" if self.weighted else "task") + "s" * (size != 1)
        amount = f"{size:,} {unit} per {self.per}" if self.per else f"{size:,} concurrent {unit}"
        return amount + {CLUSTER: "", NODE: " on each node", TENANT: " for each tenant"}[self.scope]


def is_limit_name(name: object) -> bool:
    return isinstance(name, str) and _NAME.fullmatch(name) is not None


def check_limits(handler: str, limits: object) -> None:
    """Raise `HandlerError` unless `limits` is a valid value of the option."""
    if not isinstance(limits, Sequence) or not all(isinstance(each, Limit) for each in limits) or limits == "":
        raise HandlerError(f"handler {handler!r}: limits is {limits!r:.200}; expected a list of Limit objects")
    if len(limits) > LIMITS_MAX:
        raise HandlerError(f"handler {handler!r} has {len(limits)} limits; declare at most {LIMITS_MAX}")
    names = [each.name for each in limits]
    if repeated := [name for name in names if names.count(name) > 1]:
        raise HandlerError(f"handler {handler!r} has two limits named {repeated[0]!r}; give each its own name")
