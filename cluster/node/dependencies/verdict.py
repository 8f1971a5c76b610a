"""Decides from the ledger whether a dependent waits, starts or ends without a run.

Outcomes never change, so every node reaches the same verdict, and an outdated replica can only delay it. One thing can
still happen to a dead task: an operator retries it under a new key. That retry then takes its place as a dependency.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from dataclasses import replace
from typing import NamedTuple, Protocol
from zlib import crc32

from quorate.cluster.values.dependencies import IF_DEAD, Dependencies, RunIf, dependencies_of
from quorate.cluster.values.formats.envelope import DEPENDENCIES, DOOMED, Envelope
from quorate.consensus import KeySet, Outcome
from quorate.consensus.ledger.bindings import Binding
from quorate.executor.internal_api import key_runs, pack_keys, unpack_keys

DEAD_VALUE = "dead:"  # followed by a dead task's key, this is the unique value of its retry
DEAD = (Outcome.DEAD, Outcome.ABANDONED)
ENDINGS = {
    Outcome.DEAD: "failed permanently",
    Outcome.ABANDONED: "was abandoned",
    Outcome.CANCELLED: "was cancelled or purged",
    Outcome.EXPIRED: "expired",
}


class Outcomes(Protocol):
    """The reads of the ledger that a verdict needs."""

    def executed_in(self, keys: KeySet, outcomes: Collection[Outcome] = ...) -> KeySet: ...
    def outcome(self, key: int) -> Outcome | None: ...
    def binding(self, value: str) -> Binding | None: ...


class Wait(NamedTuple):
    """Some dependencies are `unfinished`. The verdict stays the same at least until `key` has finished."""

    key: int
    unfinished: KeySet


class WaitForRetry(NamedTuple):
    """The dependency `key` is in the dead-letter queue, and the task waits until it is retried or discarded."""

    key: int


class Start(NamedTuple):
    """The task may run."""


class Cancel(NamedTuple):
    """The task was to run only after a failure, and there was none."""


class Fail(NamedTuple):
    """The task must be dead-lettered."""

    reason: str


class Replace(NamedTuple):
    """Dead dependencies were retried, so the task's record needs their new keys."""

    dependencies: Dependencies


Verdict = Wait | WaitForRetry | Start | Cancel | Fail | Replace


def judge(dependencies: Dependencies, ledger: Outcomes, is_discarded: Callable[[int], bool]) -> Verdict:
    """Return the verdict. `is_discarded` says whether an operator has discarded a dead task."""
    try:
        keys, retryable = KeySet(key_runs(dependencies.keys)), KeySet(key_runs(dependencies.retryable))
    except ValueError as error:
        return Fail(f"the task's list of dependencies is damaged: {error}")
    if unfinished := keys - ledger.executed_in(keys):
        # Watching an arbitrary key takes about ln(n) looks, in whatever order the n tasks finish.
        count = len(unfinished)
        return Wait(unfinished[crc32(count.to_bytes(8), unfinished[0] & 0xFFFFFFFF) % count], unfinished)
    if dependencies.run_if == RunIf.FINISHED:
        return Start()
    failed = ledger.executed_in(keys, DEAD if dependencies.run_if == IF_DEAD else ENDINGS)
    if dependencies.run_if != RunIf.SUCCEEDED:
        return Start() if failed else Cancel()
    if not failed:
        return Start()
    retries, awaited = dict[int, int](), 0
    for key in failed:
        if retry := retry_of(key, ledger):
            retries[key] = retry
        elif key in retryable and not is_discarded(key):
            awaited = key
        else:
            return Fail(_failure(key, ledger.outcome(key) or Outcome.DEAD, len(failed)))
    if awaited:
        return WaitForRetry(awaited)
    return Replace(
        dependencies._replace(keys=pack_keys(retries.get(key, key) for key in unpack_keys(dependencies.keys)))
    )


def retry_of(key: int, ledger: Outcomes) -> int:
    """Return the key under which an operator has retried a dead task, or 0."""
    binding = ledger.binding(f"{DEAD_VALUE}{key}")
    return 0 if binding is None else binding.key


def rewritten(envelope: Envelope, verdict: Replace | Fail) -> Envelope:
    """Return the task with its new dependencies, or with the error for which its node must dead-letter it."""
    option = {DOOMED: verdict.reason} if isinstance(verdict, Fail) else {DEPENDENCIES: verdict.dependencies}
    return replace(envelope, options={**envelope.options, **option})


def awaiting_retries(envelope: Envelope, ledger: Outcomes, is_settled: Callable[[int], bool]) -> Envelope:
    """Let the retry of a dead task wait for those of its dependencies that are in the dead-letter queue now.

    An operator can then retry them in any order. A dependency that dies later dead-letters the task again.
    """
    dependencies = dependencies_of(envelope.options)
    if dependencies is None or dependencies.run_if != RunIf.SUCCEEDED:
        return envelope
    try:
        dead = ledger.executed_in(KeySet(key_runs(dependencies.keys)), DEAD)
    except ValueError:
        return envelope
    retryable = pack_keys(_retryable(dead, ledger, is_settled))
    return rewritten(envelope, Replace(dependencies._replace(retryable=retryable)))


def _retryable(dead: KeySet, ledger: Outcomes, is_settled: Callable[[int], bool]) -> Iterator[int]:
    """Follow each task's retries. Those already retried are included, because another replica may not know that yet."""
    for key in dead:
        while retry := retry_of(key, ledger):
            yield key
            key = retry
        if ledger.outcome(key) in DEAD and not is_settled(key):
            yield key


def _failure(key: int, outcome: Outcome, count: int) -> str:
    others = f"; {count:,} of the tasks that it waited for did not succeed" if count > 1 else ""
    return f"the task was not run, because task {key} had to succeed first and {ENDINGS[outcome]}{others}"
