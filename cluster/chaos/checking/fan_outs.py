"""Checks that each attempt of a parent gets the same subtasks (*parts*), and that their dependents run correctly."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable

from quorate.cluster.chaos.checking.checkers import Violation
from quorate.cluster.chaos.checking.history import History, TaskType

PARTS = (0, 1, 2, 2, 3)  # the argument of each part; equal calls must remain separate tasks


def find_wrong_parts(history: History) -> Iterable[Violation]:
    """Find parents with too many parts, and parents that finished before all their parts had taken effect.

    Parts are at-least-once, so this counts their keys and not their runs.
    """
    parts: dict[int, set[int]] = defaultdict(set)  # by the number of the parent's submit
    for effect in sorted(history.effects, key=lambda effect: effect.at_s):
        if effect.task_type is TaskType.PART:
            parts[effect.number].add(effect.key)
        elif effect.task_type is TaskType.FAN_OUT and (count := len(parts[effect.number])) < len(PARTS):
            message = f"task {effect.key} finished after only {count} of its {len(PARTS)} subtasks"
            yield Violation(message, effect.key)
    for number, keys in parts.items():
        if len(keys) > len(PARTS):
            message = f"the task of submit {number} created {len(keys)} subtasks instead of {len(PARTS)}"
            yield Violation(message, *sorted(keys))


def find_wrong_dependents(history: History) -> Iterable[Violation]:
    """Find summaries that ran before all parts had taken effect, and parents with more than one summary or hook.

    A parent finishes only after both have taken effect, so `find_lost` reports the lack of either.
    """
    keys: dict[tuple[TaskType, int], set[int]] = defaultdict(set)
    for effect in sorted(history.effects, key=lambda effect: effect.at_s):
        keys[effect.task_type, effect.number].add(effect.key)
        if effect.task_type is TaskType.SUMMARY and (count := len(keys[TaskType.PART, effect.number])) < len(PARTS):
            message = f"task {effect.key} ran after only {count} of its {len(PARTS)} dependencies"
            yield Violation(message, effect.key)
    for (task_type, number), found in keys.items():
        if task_type in (TaskType.SUMMARY, TaskType.HOOK) and len(found) > 1:
            yield Violation(f"submit {number} led to {len(found)} {task_type.value} tasks", *sorted(found))
