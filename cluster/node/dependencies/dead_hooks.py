"""Submits the `on_dead` task of a task that has failed permanently, once, whenever a node dies.

The *hook* is stored before the dead task is marked, so it cannot be lost. It is a dependent of that task, and runs only
if the mark says dead. Its key is bound to the dead key in the ledger, so a node that repeats these steps stores the
same task again:

    reserve a key -> bind it -> store the hook -> store the dead-letter record -> mark
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from dataclasses import replace
from functools import partial
from typing import Any, NamedTuple, Protocol

from quorate.cluster.node.retries.retry_record import cut, encode_copy
from quorate.cluster.values.celery_endings import is_needless
from quorate.cluster.values.dependencies import IF_DEAD, Dependencies
from quorate.cluster.values.formats.envelope import (
    DEPENDENCIES,
    HIDDEN,
    PARENT,
    RECORD_BYTES_MAX,
    TAGS,
    TENANT_ID,
    TRACE,
    Envelope,
)
from quorate.consensus import BindAnswer, ConsensusError
from quorate.executor import PAYLOAD_BYTES_MAX, Handler, PayloadError, decode_arguments, encode_arguments
from quorate.executor.internal_api import pack_keys

HOOK_VALUE = "on_dead:"  # followed by the dead task's key, this is the unique value of its hook
HOOK_DEPTH = "hook_depth"  # an envelope option: 1 in a hook, 2 in the hook of a dead hook, and so on
DEPTH_MAX = 5  # handlers may name each other, and all of them may fail
BOUND_MS = 86_400_000  # a node that was cut off may report the same failure long after the hook has run
ERROR_BYTES_MAX = 4000
ERROR_BYTES_MIN = 40  # enough for the name of an exception
LENGTH_BYTES = 2  # msgpack needs this much more for the length of a long string
HIDDEN_ARGUMENTS = ("1", "2")  # the dead task's, which only its own handler knows how to mask
CALLS_MAX = 500
REPEAT_AFTER_S = 0.2
_TRACEBACK = re.compile(r"\n(  \+ Exception Group )?Traceback \(")


def hook_envelope(declared: Handler | None, key: int, dead: Envelope, error: str, now_ms: int) -> Envelope | None:
    """Return the task that calls `on_dead(key, args, kwargs, error)` once the task `key` is dead.

    Return None if its handler has `declared` no `on_dead` for this error, or after a chain of `DEPTH_MAX` hooks.
    """
    depth = found if type(found := dead.options.get(HOOK_DEPTH)) is int else 0
    if declared is None or not declared.on_dead or depth >= DEPTH_MAX or is_needless(declared.on_dead, error):
        return None
    options = {name: dead.options[name] for name in (TENANT_ID, TRACE, TAGS) if name in dead.options}
    options[PARENT] = key
    options[HIDDEN] = HIDDEN_ARGUMENTS
    options[HOOK_DEPTH] = depth + 1
    options[DEPENDENCIES] = Dependencies(pack_keys([key]), IF_DEAD)
    hook = Envelope(handler=declared.on_dead, arguments=b"", submitted_ms=now_ms, options=options)
    bytes_max = min(PAYLOAD_BYTES_MAX, RECORD_BYTES_MAX - len(encode_copy(hook)))
    return replace(hook, arguments=_arguments(key, dead.arguments, _message(error), bytes_max))


def _message(error: str) -> str:
    """Remove the traceback. If its start cannot be recognized, only the first line is known to be the message."""
    traceback = _TRACEBACK.search(error)
    return cut(error[: traceback.start()] if traceback else error.partition("\n")[0], ERROR_BYTES_MAX)


def _arguments(key: int, dead_arguments: bytes, message: str, bytes_max: int) -> bytes:
    """Encode the hook's arguments. If they are too large, shorten the message, or else omit those of the dead task."""
    try:
        args, kwargs = decode_arguments(dead_arguments)
        spare_bytes = bytes_max - len(encode_arguments([key, args, kwargs, ""], {})) - LENGTH_BYTES
        if spare_bytes >= min(len(message.encode()), ERROR_BYTES_MIN):
            return encode_arguments([key, args, kwargs, cut(message, spare_bytes)], {})
        problem = "they are too large"
    except PayloadError as error:
        problem = cut(str(error), ERROR_BYTES_MAX)
    return encode_arguments([key, [], {}, f"{message} (the arguments are omitted: {problem})"], {})


class Hook(NamedTuple):
    """The `record` of a hook, and the dead-letter record that may be written once it is stored."""

    dead_key: int
    record: bytes
    now_ms: int
    dead_partition: int | None
    dead_record: bytes


class Keys(Protocol):
    def reserve_future(self, count: int) -> Future[range]: ...
    def bind_future(self, value: str, key: int, until_ms: int) -> Future[BindAnswer]: ...


class HookKeys:
    """Obtains each hook's key, and repeats the ledger's calls until they succeed. `wake` is called on any thread."""

    def __init__(self, ledger: Keys, wake: Callable[[], None]) -> None:
        self._ledger = ledger
        self._wake = wake
        self._without_key: list[Hook] = []
        self._answers: deque[tuple[Sequence[Hook], Future[Any]]] = deque()
        self._calls = 0
        self._next_call_s = 0.0

    def add(self, hook: Hook) -> None:
        self._without_key.append(hook)

    def turn(self, now: float) -> list[tuple[Hook, int]]:
        """Make the calls that are due, and return the hooks whose keys are now bound."""
        bound: list[tuple[Hook, int]] = []
        while self._answers:
            hooks, future = self._answers.popleft()
            self._calls -= 1
            try:
                answer = future.result()
            except (ConsensusError, TimeoutError):
                self._without_key += hooks
                self._next_call_s = now + REPEAT_AFTER_S
                continue
            if isinstance(answer, range):
                for hook, key in zip(hooks, answer, strict=True):
                    value = f"{HOOK_VALUE}{hook.dead_key}"
                    self._track([hook], self._ledger.bind_future(value, key, hook.now_ms + BOUND_MS))
            else:
                bound.append((hooks[0], answer.key))
        if self._without_key and not self._calls and now >= self._next_call_s:
            hooks, self._without_key = self._without_key[:CALLS_MAX], self._without_key[CALLS_MAX:]
            self._track(hooks, self._ledger.reserve_future(len(hooks)))
        return bound

    def _track(self, hooks: Sequence[Hook], future: Future[Any]) -> None:
        self._calls += 1
        future.add_done_callback(partial(self._answered, hooks))

    def _answered(self, hooks: Sequence[Hook], future: Future[Any]) -> None:
        self._answers.append((hooks, future))
        self._wake()
