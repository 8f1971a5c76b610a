"""The work of `quorate chaos`: the same for the same seed, of all kinds, for handlers that are there."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from quorate.cluster.chaos.checking.history import TaskType
from quorate.cluster.chaos.load import handlers
from quorate.cluster.chaos.load.workload import HANDLERS, SPECIAL_VARIABLE, draw_task, read_effects
from quorate.executor import decode_arguments

EFFECTS = Path("/effects.log")


def test_a_seed_gives_the_same_tasks_of_every_kind() -> None:
    drawn = [draw_task(7, number, EFFECTS, "mail") for number in range(1, 400)]
    assert drawn == [draw_task(7, number, EFFECTS, "mail") for number in range(1, 400)]
    assert {task_type for task_type, _ in drawn} == set(TaskType) - {
        TaskType.SCHEDULED,
        TaskType.OUTBOX,
        TaskType.PART,
        TaskType.SUMMARY,
        TaskType.HOOK,
    }
    assert all(
        task.handler in ("mail", "chaos_special", "chaos_remote") or hasattr(handlers, task.handler)
        for _, task in drawn
    )
    assert all(
        (task.delay_s > 0) == (task_type in (TaskType.DELAYED, TaskType.CANCELLED))
        for task_type, task in drawn
        if not task.debounce_key
    )
    values = [task.unique for task_type, task in drawn if task_type is TaskType.UNIQUE]
    assert 1 < len(set(values)) < len(values)


def test_an_own_handler_gets_the_number_and_without_one_there_are_none() -> None:
    own = [(number, draw_task(7, number, EFFECTS, "mail")) for number in range(1, 100)]
    assert all(
        decode_arguments(task.arguments) == ([number], {})
        for number, (task_type, task) in own
        if task_type is TaskType.USER_HANDLER
    )
    assert TaskType.USER_HANDLER not in {draw_task(7, number, EFFECTS)[0] for number in range(1, 100)}


@pytest.mark.parametrize("special", ["", "1"])
def test_only_the_chosen_node_has_the_special_handler(special: str) -> None:
    program = f"import {HANDLERS} as handlers; print(hasattr(handlers, 'chaos_special'))"
    printed = subprocess.check_output(
        [sys.executable, "-c", program], env={**os.environ, SPECIAL_VARIABLE: special}, text=True
    )
    assert printed == f"{bool(special)}\n"


def test_what_effects_leave_is_read_again(tmp_path: Path) -> None:
    assert read_effects(tmp_path / "none") == []
    (tmp_path / "effects").write_text("12.5 42 7 at-most-once\n")
    [effect] = read_effects(tmp_path / "effects")
    assert (effect.at_s, effect.key, effect.number, effect.task_type) == (12.5, 42, 7, TaskType.AT_MOST_ONCE)
    (tmp_path / "effects").write_text("12.5 42 7 limited 12.4\n")
    assert read_effects(tmp_path / "effects")[0].began_s == 12.4
