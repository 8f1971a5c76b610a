"""The exception classes that the three packages share. Import them from `quorate`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from quorate.cluster.values.task import Submitted

# Failure records and retry policies store exception classes by their full name, so these keep their released module
# name.
_RELEASED_MODULE = "quorate.cluster.values.errors"


# `QuorateError` cannot be the root. In a handler, `except QuorateError` would then swallow its own
# `RetryLater`, and a retry rule for it would also select timeouts and worker crashes.
class QuorateBaseError(Exception):
    """Base class of all errors of clients, nodes, the outbox, the executor and the ledger.

    It does not catch the interrupts that stop a handler: `TimeLimitExceeded`, `TaskCancelled`, `ShutdownInterrupt` and
    `AlreadyMarked`. Like `KeyboardInterrupt`, they derive from `BaseException`. Clean up in a `finally` block, or raise
    them again.
    """


class QuorateError(QuorateBaseError):
    """Base class of the errors that clients, nodes and the outbox raise, and of every `Refused`.

    Catch a subclass to decide whether to retry. The message says what failed. A handler that uses a client gets these
    errors like any other caller.

    Attributes:
        answers: If `submit_many` raised the error, one `Submitted` per task, in order. Tasks whose `error` is empty were
            stored and must not be submitted again as new tasks. Otherwise empty.
    """

    __module__ = _RELEASED_MODULE

    answers: Sequence[Submitted] = ()


class Refused(QuorateError):
    """The request was rejected and had no effect.

    A client raises it for an unknown handler, invalid arguments or options, an oversized task, or a missing or
    insufficient API token. Correct the request; repeating it unchanged fails again.

    `KeyService`, the interface to the replicated ledger, raises the subclass `quorate.consensus.Refused`. That includes
    `NoQuorum`, which is worth retrying, so catch `NoQuorum` first.
    """

    __module__ = _RELEASED_MODULE
