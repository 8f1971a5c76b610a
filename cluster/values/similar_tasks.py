"""The tasks of one `submit_many`, which keep their handler and options once, and their arguments in a column.

`SimilarTasks` is a sequence of `NewTask`, so any code can take it. The steps that every task passes use its columns
instead, and build no object per task.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import overload

from quorate.cluster.values.task import NewTask
from quorate.executor.internal_api import MARKER


@dataclass(frozen=True, slots=True)
class SimilarTasks(Sequence[NewTask]):
    """Tasks that differ from `shared` only in their arguments and keys."""

    shared: NewTask
    arguments: Sequence[bytes]
    keys: Sequence[int]

    def __len__(self) -> int:
        return len(self.arguments)

    @overload
    def __getitem__(self, index: int) -> NewTask: ...
    @overload
    def __getitem__(self, index: slice) -> SimilarTasks: ...
    def __getitem__(self, index: int | slice) -> NewTask | SimilarTasks:
        if isinstance(index, slice):
            return SimilarTasks(self.shared, self.arguments[index], self.keys[index])
        return replace(self.shared, arguments=self.arguments[index], key=self.keys[index])


def keys_of(tasks: Sequence[NewTask]) -> Sequence[int]:
    return tasks.keys if isinstance(tasks, SimilarTasks) else [task.key for task in tasks]


def sizes_of(tasks: Sequence[NewTask]) -> list[int]:
    """Return the bytes of each task's arguments, metadata and dependencies."""
    if isinstance(tasks, SimilarTasks):
        return [size + len(tasks.shared.metadata) + len(tasks.shared.after) for size in map(len, tasks.arguments)]
    return [len(task.arguments) + len(task.metadata) + len(task.after) for task in tasks]


def must_arrive_in_order(tasks: Sequence[NewTask]) -> bool:
    distinct = [tasks.shared] if isinstance(tasks, SimilarTasks) else tasks
    return any(task.order_key or task.debounce_key for task in distinct)


def select(tasks: Sequence[NewTask], indexes: Sequence[int]) -> Sequence[NewTask]:
    if isinstance(tasks, SimilarTasks):
        return SimilarTasks(tasks.shared, [tasks.arguments[at] for at in indexes], [tasks.keys[at] for at in indexes])
    return [tasks[at] for at in indexes]


def has_prefix(arguments: Sequence[bytes]) -> bool:
    """Return whether any of these encoded arguments start with time zones or types, which are stored apart."""
    return MARKER in {each[:1] for each in arguments}
