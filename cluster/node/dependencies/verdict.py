"""Decides from the ledger whether a dependent waits, starts or ends without a run.

Outcomes never change, so an outdated replica can only delay the verdict. A dependency that did not succeed may still get
a link (`links.py`). If it has one when the dependent is judged, the linked task takes its place.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from itertools import islice
from typing import NamedTuple
from zlib import crc32

from quorate.cluster.node.dependencies.links import DEAD, UNSUCCESSFUL, Keys, Outcomes, replacements
from quorate.cluster.node.retries.retry_record import COPY_BYTES_MAX, encode_copy
from quorate.cluster.values.dependencies import IF_DEAD, Dependencies, RunIf, dependencies_of
from quorate.cluster.values.formats.envelope import DEPENDENCIES, DOOMED, Envelope
from quorate.consensus import KeySet, Outcome
from quorate.executor.internal_api import key_runs, pack_keys, unpack_keys

# Links expire, so they are written into a waiting task's record early. With more failures, that waits for the last look.
EARLY_LINKS_MAX = 1000
LINKS_MAX = 20_000  # per verdict, which bounds the time that it takes
TOO_LARGE = "the task was not run, because the keys of its retried dependencies do not fit into its record"
ENDINGS = {
    Outcome.DEAD: "failed permanently",
    Outcome.ABANDONED: "was abandoned",
    Outcome.CANCELLED: "was cancelled or purged",
    Outcome.EXPIRED: "expired",
}


class Wait(NamedTuple):
    """Some dependencies are `unfinished`. The verdict stays the same at least until `key` has finished."""

    key: int
    unfinished: KeySet


class WaitForRetry(NamedTuple):
    """These dependencies are in the dead-letter queue, and the task waits until one is retried or discarded."""

    keys: tuple[int, ...]


class Start(NamedTuple):
    """The task may run."""


class Cancel(NamedTuple):
    """The task was to run only after a failure, and there was none."""


class Fail(NamedTuple):
    """The task must be dead-lettered."""

    reason: str


class Replace(NamedTuple):
    """Other tasks have taken the places of some dependencies, so the task's record needs their keys."""

    dependencies: Dependencies


Verdict = Wait | WaitForRetry | Start | Cancel | Fail | Replace


def judge(dependencies: Dependencies, ledger: Outcomes, lost: Mapping[int, str]) -> Verdict:
    """Return the verdict. `lost` has the reason for each key that is known to be lost."""
    try:
        keys, retryable = KeySet(key_runs(dependencies.keys)), KeySet(key_runs(dependencies.retryable))
    except ValueError as error:
        return Fail(f"the task's list of dependencies is damaged: {error}")
    unfinished, is_hook = keys - ledger.executed_in(keys), dependencies.run_if == IF_DEAD
    failed = ledger.executed_in(keys, DEAD if is_hook else UNSUCCESSFUL)
    if dependencies.run_if == RunIf.SUCCEEDED and not unfinished:
        key = next((key for key in failed if key not in retryable or key in lost), 0)
        if key and not dict(replacements([key], ledger)):
            return Fail(_failure(key, ledger.outcome(key) or Outcome.DEAD, len(failed)))
    follows_links = not is_hook and (not unfinished or len(failed) <= EARLY_LINKS_MAX)
    if follows_links and (new_keys := dict(islice(replacements(failed, ledger), LINKS_MAX))):
        return Replace(_replaced(dependencies, new_keys))
    if unfinished:
        # Watching an arbitrary key takes about ln(n) looks, in whatever order the n tasks finish.
        count = len(unfinished)
        key = unfinished[crc32(count.to_bytes(8), unfinished[0] & 0xFFFFFFFF) % count]
        return Fail(f"the task was not run, because task {key} {lost[key]}") if key in lost else Wait(key, unfinished)
    if awaited := tuple(key for key in retryable if key in failed and key not in lost):
        return WaitForRetry(awaited)
    if dependencies.run_if == RunIf.SUCCEEDED and failed:  # a link has expired during this call
        return judge(dependencies, ledger, lost)
    return Start() if failed or dependencies.run_if in (RunIf.SUCCEEDED, RunIf.FINISHED) else Cancel()


def rewritten(envelope: Envelope, verdict: Replace | Fail) -> tuple[bytes, bool]:
    """Encode the task with its new dependencies, or with the error for which its node must dead-letter it.

    Also return whether it is still a dependent. It is not if the new dependencies do not fit into its record.
    """
    if isinstance(verdict, Replace):
        value = encode_copy(_with_option(envelope, DEPENDENCIES, verdict.dependencies))
        if len(value) <= COPY_BYTES_MAX:
            return value, True
        verdict = Fail(f"{TOO_LARGE}: it would have {len(value):,} bytes, and the limit is {COPY_BYTES_MAX:,}")
    return encode_copy(_with_option(envelope, DOOMED, verdict.reason)), False


def awaiting_retries(envelope: Envelope, ledger: Outcomes, dead_letters: Keys, retried_with_it: Keys) -> Envelope:
    """Let the retry of a dead task wait for the retries of its dead dependencies.

    A task that needs them to succeed waits for all that are among the `dead_letters` now, so an operator can retry them
    in any order. Any other task may run without their retries, and waits only for those that are `retried_with_it`.
    """
    dependencies = dependencies_of(envelope.options)
    if dependencies is None or dependencies.run_if == IF_DEAD:
        return envelope
    try:
        failed = ledger.executed_in(KeySet(key_runs(dependencies.keys)), UNSUCCESSFUL)
    except ValueError:
        return envelope
    # The links are applied now, because the replica of the node that judges the task may not have them yet.
    new_keys = dict(replacements(failed, ledger))
    expected = dead_letters if dependencies.run_if == RunIf.SUCCEEDED else retried_with_it
    latest = sorted({new_keys.get(key, key) for key in failed})
    retryable = pack_keys(key for key in latest if key in expected and ledger.outcome(key) in DEAD)
    return _with_option(envelope, DEPENDENCIES, _replaced(dependencies, new_keys)._replace(retryable=retryable))


def _with_option(envelope: Envelope, name: str, value: object) -> Envelope:
    return replace(envelope, options={**envelope.options, name: value})


def _replaced(dependencies: Dependencies, new_keys: Mapping[int, int]) -> Dependencies:
    if not new_keys:
        return dependencies
    return dependencies._replace(
        keys=pack_keys(new_keys.get(key, key) for key in unpack_keys(dependencies.keys)),
        retryable=pack_keys(key for key in unpack_keys(dependencies.retryable) if key not in new_keys),
    )


def _failure(key: int, outcome: Outcome, count: int) -> str:
    others = f"; {count:,} of the tasks that it waited for did not succeed" if count > 1 else ""
    return f"the task was not run, because task {key} had to succeed first and {ENDINGS[outcome]}{others}"
