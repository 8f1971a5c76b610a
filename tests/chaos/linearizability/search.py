"""A linearizability checker: could a single sequential `Model` have given the answers in this history?

A history is linearizable if each answered call can be assigned a moment between its invocation and its return so that
the model gives the same answers. An unanswered call may have taken effect at any time after its invocation, or never.

This is Wing and Gong's search in Lowe's just-in-time order. It walks through the history by time and keeps the set of
possible configurations: a state, and the open calls that have already taken effect. Open calls are tried only when a
call returns. The usual memoized depth-first search would try every placement of every unanswered call before it reached
an impossible answer.

Unanswered calls are optional, which allows two kinds of pruning. A configuration that has used a subset of another's
unanswered calls replaces it, and of two equal unanswered calls only the older is tried. A search that exceeds its
limits is UNDECIDED, which tests must treat as a failure.
"""

from __future__ import annotations

import enum
from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Final, Protocol, TypeVar

OPEN_CALLS_MAX: Final = 30  # each unanswered call can double the number of configurations
CONFIGURATIONS_MAX: Final = 200_000  # a few hundred MB, half a minute


class Unanswered(enum.Enum):
    """The answer of a call that never returned."""

    UNANSWERED = "unanswered"


UNANSWERED: Final = Unanswered.UNANSWERED


@dataclass(frozen=True, slots=True, kw_only=True)
class Operation:
    """One call as its caller saw it. `request` must be hashable; times only need an order that all callers share."""

    request: Hashable
    answer: Any
    invoked: int
    returned: int | None  # None: never, `answer` is UNANSWERED

    def __post_init__(self) -> None:
        if (self.returned is None) != (self.answer is UNANSWERED):
            raise ValueError(f"a call has returned exactly when it has an answer: {self}")
        if self.returned is not None and self.returned < self.invoked:
            raise ValueError(f"a call returned before it was invoked: {self}")


State = TypeVar("State", bound=Hashable)


class Model(Protocol[State]):
    """A sequential specification. `step` returns every possible next state, or none if the answer is impossible.

    With `UNANSWERED`, it returns the next states for all possible answers.
    """

    def initial(self) -> State: ...
    def is_read(self, request: Any) -> bool: ...  # an unanswered read can be ignored
    def step(self, state: State, request: Any, answer: Any) -> Iterable[State]: ...


class Status(enum.Enum):
    LINEARIZABLE = "linearizable"
    VIOLATED = "violated"
    UNDECIDED = "undecided"


@dataclass(frozen=True, slots=True, kw_only=True)
class CheckResult:
    status: Status
    reason: str = ""  # empty if linearizable

    @property
    def good(self) -> bool:
        return self.status is Status.LINEARIZABLE


def check_linearizable(
    operations: Sequence[Operation],
    model: Model[State],
    *,
    open_calls_max: int = OPEN_CALLS_MAX,
    configurations_max: int = CONFIGURATIONS_MAX,
) -> CheckResult:
    """Check whether `operations`, given in any order, are a linearizable history of `model`."""
    unanswered = [one for one in operations if one.returned is None and not model.is_read(one.request)]
    if len(unanswered) > open_calls_max:
        return CheckResult(
            status=Status.UNDECIDED,
            reason=f"{len(unanswered)} calls were never answered, {open_calls_max} can be judged: "
            "use more keys, or longer deadlines",
        )
    calls = sorted([*unanswered, *(one for one in operations if one.returned is not None)], key=lambda one: one.invoked)
    search = _Search(calls, model, configurations_max)
    for _, index in sorted(_returns(calls)):
        if not search.call_returns(index):
            return search.failure(index)
    return CheckResult(status=Status.LINEARIZABLE)


def _returns(calls: Sequence[Operation]) -> list[tuple[int, int]]:
    return [(one.returned, index) for index, one in enumerate(calls) if one.returned is not None]


class _Search:
    """The state of one search.

    `_configurations` maps (state, answered calls that took effect) to the minimal sets of unanswered calls that took
    effect. Sets of calls are bit masks.
    """

    def __init__(self, calls: Sequence[Operation], model: Model[Any], configurations_max: int) -> None:
        self._calls, self._model, self._max = calls, model, configurations_max
        self._invoked = 0  # calls[:_invoked] are invoked at the time reached
        self._open: list[int] = []  # indexes of the invoked calls that have not returned
        self._configurations: dict[tuple[Any, int], list[int]] = {(model.initial(), 0): [0]}
        self._too_many = False
        self._before: list[Any] = []

    def call_returns(self, index: int) -> bool:
        """Advance to the return of this call. Return False if no configuration is left, or there are too many."""
        now = self._calls[index].returned
        assert now is not None
        while self._invoked < len(self._calls) and self._calls[self._invoked].invoked <= now:
            self._open.append(self._invoked)
            self._invoked += 1
        self._before = [state for state, _ in self._configurations]
        self._configurations = self._after_effect_of(index)
        self._open.remove(index)
        return bool(self._configurations) and not self._too_many

    def _after_effect_of(self, index: int) -> dict[tuple[Any, int], list[int]]:
        """Return the reachable configurations in which the call at `index` has taken effect."""
        bit = 1 << index
        done: dict[tuple[Any, int], list[int]] = {}
        seen: dict[tuple[Any, int], list[int]] = {}
        todo = [
            (state, answered, options)
            for (state, answered), all_options in self._configurations.items()
            for options in all_options
        ]
        explored = 0
        while todo:
            state, answered, options = todo.pop()
            if answered & bit:
                _keep_smallest(done, (state, answered & ~bit), options)
                continue
            if not _keep_smallest(seen, (state, answered), options):
                continue
            explored += 1
            if explored > self._max:
                self._too_many = True
                return done
            todo += self._successors(state, answered, options)
        return done

    def _successors(self, state: Any, answered: int, options: int) -> list[tuple[Any, int, int]]:
        found: list[tuple[Any, int, int]] = []
        tried: set[Hashable] = set()
        for index in self._open:
            bit, call = 1 << index, self._calls[index]
            if (answered | options) & bit:
                continue
            if call.returned is not None:
                for after in self._model.step(state, call.request, call.answer):
                    found.append((after, answered | bit, options))
            elif call.request not in tried:
                tried.add(call.request)
                for after in self._model.step(state, call.request, UNANSWERED):
                    if after != state:
                        found.append((after, answered, options | bit))
        return found

    def failure(self, index: int) -> CheckResult:
        if self._too_many:
            return CheckResult(
                status=Status.UNDECIDED,
                reason=f"more than {self._max} configurations at {self._calls[index]}: the history is too entangled",
            )
        states = "; ".join(sorted({str(state) for state in self._before})[:5])
        others = "; ".join(str(self._calls[one]) for one in self._open[-5:])
        return CheckResult(
            status=Status.VIOLATED,
            reason=f"no order explains {self._calls[index]}. Possible states before it: {states}. Open beside it: {others or 'nothing'}",
        )


def _keep_smallest(sets: dict[tuple[Any, int], list[int]], configuration: tuple[Any, int], options: int) -> bool:
    """Add `options` and remove its supersets. Return False instead if a subset of it is already known."""
    known = sets.setdefault(configuration, [])
    if any(one & options == one for one in known):
        return False
    known[:] = [one for one in known if one & options != options]
    known.append(options)
    return True
