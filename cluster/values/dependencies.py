"""The task options `after` and `run_if`: their limits, their validation, and their form in a task's envelope.

A task that is submitted with `after` is a *dependent*, and the tasks that it names are its *dependencies*.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable, Iterator, Mapping
from itertools import islice
from operator import is_
from typing import Any, NamedTuple

from quorate.cluster.values.errors import Refused
from quorate.cluster.values.formats.envelope import DEPENDENCIES, KEY_MAX
from quorate.cluster.values.task import NewTask
from quorate.executor.internal_api import key_runs, pack_keys

AFTER_KEYS_MAX = 1_000_000
AFTER_RUNS_MAX = 100_000  # each look at a dependent costs about a microsecond per run
NESTING_MAX = 8


class RunIf(enum.StrEnum):
    """How a task's dependencies must have ended for it to run."""

    SUCCEEDED = "succeeded"
    FINISHED = "finished"
    FAILED = "failed"


IF_DEAD = "dead"  # the condition of an `on_dead` task, which a cancellation or an expiry does not meet


class Dependencies(NamedTuple):
    """The value of the envelope option `DEPENDENCIES`. Keys are encoded by `pack_keys`.

    Attributes:
        keys: The dependencies, in the order of the submit.
        run_if: A `RunIf` value, or `IF_DEAD`.
        retryable: In a retry from the dead-letter queue, the dead tasks whose own retries it waits for.
        attempt: The attempt that asked to wait for these tasks, or 0 if the submit did.
    """

    keys: bytes
    run_if: str = RunIf.SUCCEEDED.value
    retryable: bytes = b""
    attempt: int = 0


def dependencies_of(options: Mapping[str, Any]) -> Dependencies | None:
    match options.get(DEPENDENCIES):
        case [bytes() as keys, str() as run_if, bytes() as retryable, int() as attempt, *_]:
            return Dependencies(keys, run_if, retryable, attempt)
    return None


def encode_after(after: object) -> bytes:
    """Encode a handle, a group, a key, or an iterable of these, for `NewTask.after`. Raises `Refused`."""
    keys = list(islice(_keys_in(after, NESTING_MAX), AFTER_KEYS_MAX + 1))
    if len(keys) > AFTER_KEYS_MAX:
        raise Refused(_too_many())
    return pack_keys(keys)


def reusable_after(after: object, depth: int = NESTING_MAX) -> object:
    """Return `after` with its iterators replaced by lists, so that it names the same tasks in each submit."""
    if not depth or not isinstance(after, Iterator | list | tuple):
        return after
    items = [reusable_after(each, depth - 1) for each in islice(after, AFTER_KEYS_MAX + 1)]
    return after if not isinstance(after, Iterator) and all(map(is_, items, after)) else items


def _keys_in(value: object, depth: int) -> Iterator[int]:
    if type(key := getattr(value, "key", value)) is int and 0 < key <= KEY_MAX:
        yield key
    elif isinstance(value, Iterable) and not isinstance(value, str | bytes | Mapping) and depth:
        for each in getattr(value, "keys", value):  # a group has the attribute
            if type(each) is int and 0 < each <= KEY_MAX:
                yield each
            else:
                yield from _keys_in(each, depth - 1)
    else:
        raise Refused(f"after has {value!r:.60}: expected a task's handle or key, a group, or a list of these")


def why_not_after(task: NewTask, issued: range = range(1, KEY_MAX + 1)) -> str:
    """Return the error message if `after` or `run_if` is invalid, otherwise ""."""
    if task.run_if not in tuple(RunIf):
        return f"run_if={task.run_if!r:.50}: use one of {', '.join(RunIf)}"
    if not task.after:
        return "" if task.run_if == RunIf.SUCCEEDED else "run_if applies only to a task that waits: also set after"
    if task.order_key:
        return "after cannot be combined with order_key, because the task would hold back all later tasks with that key"
    if task.debounce_key:
        return "after cannot be combined with debounce_key, because a later submit would replace the tasks it waits for"
    try:
        runs = key_runs(task.after)
    except ValueError as error:
        return f"after is invalid: {error}"
    if len(runs) > AFTER_RUNS_MAX or sum(map(len, runs)) > AFTER_KEYS_MAX:
        return _too_many()
    if any(task.key in run for run in runs):
        return f"task {task.key} cannot run after itself: remove its own key from after"
    if foreign := [key for run in runs for key in (run[0], run[-1]) if key not in issued]:
        return f"after has the key {foreign[-1]}, which was never issued: pass the handles or keys of submitted tasks"
    return ""


def highest_key(after: bytes) -> int:
    """Return the highest of these encoded keys, or 0 if there are none or they are invalid."""
    try:
        return max((run[-1] for run in key_runs(after)), default=0)
    except ValueError:
        return 0


def _too_many() -> str:
    return (
        f"after is limited to {AFTER_KEYS_MAX:,} tasks in at most {AFTER_RUNS_MAX:,} runs of consecutive keys: "
        "wait for them in stages, with one task after each part"
    )
