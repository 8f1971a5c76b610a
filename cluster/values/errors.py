"""One class for each reaction of a caller."""

from __future__ import annotations

from collections.abc import Sequence

from quorate.errors import QuorateError as QuorateError
from quorate.errors import Refused as Refused
from quorate.executor.retries import stored_name


class Unavailable(QuorateError):
    """No node, no majority or no broker right now: try again later. `key`: of a submit that may have been stored; under this key the next
    try is the same task."""

    key: int = 0


class NobodyThere(Unavailable):
    """Nothing listens at this address."""


class Exhausted(QuorateError):
    """Too much work waits in the cluster already: submit again after `retry_after_s`, under the same key if it has one."""

    def __init__(self, sentence: str, *, retry_after_s: float) -> None:
        super().__init__(sentence)
        self.retry_after_s = retry_after_s


class SettingsError(QuorateError):
    """A setting is missing or wrong; the text names it and says what is expected."""


class RecordError(QuorateError):
    """Bytes from Kafka that are no task of ours; they go to the dead topic with this reason."""


class TaskDead(QuorateError):
    """The awaited task has no result and never will: it failed for good, and the text is its last error, or it `WasCancelled`.

    `classes`: names of what the handler raised and of its bases, most special first; `was(ValueError)` looks there."""

    def __init__(self, sentence: str, classes: Sequence[str] = ()) -> None:
        super().__init__(sentence)
        self.classes = tuple(classes)

    def was(self, kind: type[BaseException] | str) -> bool:
        """By class, by full name ("requests.exceptions.Timeout") or by bare name."""
        wanted = kind if isinstance(kind, str) else stored_name(f"{kind.__module__}.{kind.__qualname__}")
        return any(wanted in (name, name.rpartition(".")[2]) for name in self.classes)


class WasCancelled(TaskDead):
    """Somebody cancelled the awaited task, or purged all of its kind."""


class ResultGone(QuorateError):
    """The task was executed, and what it returned is kept no more, or could not be sent."""


class WaitTimeout(QuorateError):
    """The deadline passed before the task was executed; it is still stored and will run."""
