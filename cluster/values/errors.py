"""The exceptions of clients and nodes. Each class calls for a different reaction from the caller."""

from __future__ import annotations

from collections.abc import Sequence

from quorate.errors import QuorateError as QuorateError
from quorate.errors import Refused as Refused
from quorate.executor.internal_api import stored_name


class Unavailable(QuorateError):
    """No node, no quorum or no Kafka broker was available before the deadline. Try again later.

    The request may still have taken effect. To retry a submit without creating a duplicate, pass the same key:
    `client.options(key=error.key).submit(...)`.

    Attributes:
        key: The key of a submitted task that may have been stored. It is 0 if the task was not sent or the call was not
            a submit.
    """

    key: int = 0


class NobodyThere(Unavailable):
    """No connection could be made to a node's address. The message names the cause, such as a TLS problem."""


class Exhausted(QuorateError):
    """A submit was rejected because its handler's backlog is over its limit (backpressure).

    Wait for `retry_after_s` and submit again, with the same key if you chose one.

    Attributes:
        retry_after_s: The suggested wait, in seconds.
    """

    def __init__(self, sentence: str, *, retry_after_s: float) -> None:
        super().__init__(sentence)
        self.retry_after_s = retry_after_s


class SettingsError(QuorateError):
    """A setting of a client, node or outbox is missing or invalid. Correct the setting that the message names."""


class RecordError(QuorateError):
    """A task cannot be encoded as a Kafka record, or a record cannot be read as a task.

    Nodes handle this error: they refuse the submit, or move the record to the dead-letter queue with this message.
    """


class TaskDead(QuorateError):
    """The awaited task has no result, because it failed permanently, expired or was cancelled.

    A caller of `result` gets this class whatever the handler has raised, and only when no attempt is left. For a failed
    task, the message is its last error. Fix the cause, then retry the task from the dead-letter queue with
    `quorate dead retry`. Cancellation raises the subclass `WasCancelled`.

    To find out whether the last attempt crashed or timed out, use `error.was(TaskDied)` or `error.was(TaskTimedOut)`.

    Attributes:
        classes: The names of the exception class that the handler raised and of its base classes, most specific first.
            Empty if the task did not fail with an exception.
    """

    def __init__(self, sentence: str, classes: Sequence[str] = ()) -> None:
        super().__init__(sentence)
        self.classes = tuple(classes)

    def was(self, kind: type[BaseException] | str) -> bool:
        """Return whether the handler raised an exception of this class or of a subclass.

        Args:
            kind: An exception class, its full name (`"requests.exceptions.Timeout"`) or its bare name (`"Timeout"`).
        """
        wanted = kind if isinstance(kind, str) else stored_name(f"{kind.__module__}.{kind.__qualname__}")
        return any(wanted in (name, name.rpartition(".")[2]) for name in self.classes)


class WasCancelled(TaskDead):
    """The awaited task was cancelled, or its handler or lane was purged. Submit a new task if you still need it."""


class ResultGone(QuorateError):
    """The task succeeded, but its result has expired, could not be serialized, or was lost in a crash.

    Do not run the task again unless that is safe. To avoid the error, fetch results sooner, raise the nodes'
    `--result-ttl-s`, or store the data elsewhere and return a reference to it.
    """


class ResultLost(ResultGone):
    """A check or an operator has confirmed the task's effect, but no run has stored a return value."""


class WaitTimeout(QuorateError, TimeoutError):
    """The task did not finish, or its result was not available, before the deadline.

    The task is not cancelled. Wait again, or use `Client.explain` to find out why it has not finished.

    It is also a built-in `TimeoutError`, and therefore an `OSError`, but a retry rule for `OSError` does not match it.
    """


class AmbiguousOptionWarning(RuntimeWarning):
    """A submit by handler name has a keyword, such as `kind`, that is both a task option and a handler's parameter.

    Only a node that runs version 0.7 or earlier accepts such a call, and causes this warning. The keyword then sets the
    option, and the handler does not receive it. Use `Client.options` to say which one you mean.
    """


class Unrecorded(Exception):
    """Why a node or a worker has failed at shutdown: the outcomes of finished runs may not have been recorded."""

    def __init__(self, keys: list[int]) -> None:
        shown = ", ".join(map(str, keys[:100])) + ", ..." * (len(keys) > 100)
        super().__init__(
            f"Kafka or the ledger has not confirmed the outcomes of these tasks, which count as lost: {shown}"
        )
