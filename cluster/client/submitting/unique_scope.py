"""Derives idempotency keys from the option `unique_scope`, so that repeating a fan-out creates no new tasks.

The option never reaches a node. Each task gets a `unique` value that hashes the scope, the handler, the arguments
and any dependencies, and the cluster deduplicates it like any other. Equal calls in one batch are numbered, so that
each remains a task.

A parent's attempts may run on different releases, so the derivation must never change.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from hashlib import blake2b

import msgpack

from quorate.cluster.values.errors import Refused
from quorate.cluster.values.task import SCOPED_VALUE, UNIQUE_FOR_MIN_S, NewTask
from quorate.executor.internal_api import canonical_arguments, sort_key, split_zones

DIGEST_BYTES = 16  # a collision would drop a task


class ScopedBatch:
    """The tasks that are submitted together: one `submit`, one `submit_many` or one task file."""

    def __init__(self) -> None:
        self._occurrences: Counter[str] = Counter()

    def add(
        self, task: NewTask, scope: object, args: Sequence[object] = (), kwargs: Mapping[str, object] | None = None
    ) -> NewTask:
        """Return the task with its idempotency key in `scope`, or unchanged if the scope is "". Raises `Refused`.

        `args` and `kwargs` are the task's arguments before encoding. They are needed only if they contain a model.
        """
        if not isinstance(scope, str):
            raise Refused(f"unique_scope={scope!r:.50}: expected text")
        if not scope:
            return task
        if task.unique:
            raise Refused("unique_scope derives the idempotency key, so it cannot be combined with unique: use one")
        if task.debounce_key:
            raise Refused(
                "unique_scope cannot be combined with debounce_key: the first submit wins in a scope, and the last one "
                "in debouncing, so use one of them"
            )
        if task.unique_for_s == UNIQUE_FOR_MIN_S:
            raise Refused(
                "unique_scope cannot be combined with unique_for_s=0, because finished tasks would run again: use a "
                "window that lasts until the last repetition"
            )
        digest = _digest(scope, task, args, kwargs or {})
        self._occurrences[digest] += 1
        return replace(task, unique=f"{SCOPED_VALUE}{digest}:{self._occurrences[digest]}")


def _digest(scope: str, task: NewTask, args: Sequence[object], kwargs: Mapping[str, object]) -> str:
    data, prefix = split_zones(task.arguments)
    if prefix:
        data, prefix = split_zones(canonical_arguments(task.arguments, args, kwargs))
    arguments = msgpack.unpackb(data, strict_map_key=False, object_pairs_hook=_sorted_map)
    call = scope.encode(errors="surrogatepass"), task.handler, arguments, prefix
    dependencies = (task.after, task.run_if) if task.after else ()
    return blake2b(msgpack.packb(call + dependencies), digest_size=DIGEST_BYTES).hexdigest()


def _sorted_map(pairs: list[tuple[int | str, object]]) -> dict[int | str, object]:
    """Sort a map by key. A dict that was built from a set has a different order in each process."""
    return dict(sorted(pairs, key=lambda pair: sort_key(pair[0])))
