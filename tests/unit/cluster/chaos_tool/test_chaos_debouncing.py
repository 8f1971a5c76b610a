"""The chaos checker of debounced tasks."""

from __future__ import annotations

import pytest

from quorate.cluster.chaos.checking.checkers import find_wrong_debouncing
from quorate.cluster.chaos.checking.history import AcceptedSubmit, Effect, History, TaskType

SUBMITS = [
    AcceptedSubmit(number=number, task_type=TaskType.DEBOUNCED, key=key, requested_s=0, accepted_s=0, debounce_key=name)
    for number, key, name in [(1, 41, "a"), (2, 41, "a"), (3, 42, "a"), (4, 43, "b")]
]


@pytest.mark.parametrize(
    ("runs", "said"),
    [
        ([(41, 2, 1.0), (41, 2, 2.0), (42, 3, 3.0)], []),
        ([(41, 1, 1.0), (42, 3, 3.0)], ["task 41 never ran with the arguments of submit 2 or later"]),
        ([(41, 2, 1.0), (42, 3, 1.2)], ["task 42 overlapped an earlier run with debounce key 'a', of task 41"]),
        (
            [(42, 3, 1.0), (41, 2, 2.0)],
            ["task 41 had older arguments than an earlier run with debounce key 'a', of task 42"],
        ),
    ],
)
def test_uncovered_submits_overlaps_and_outdated_arguments_are_found(
    runs: list[tuple[int, int, float]], said: list[str]
) -> None:
    effects = [
        Effect(number=number, task_type=TaskType.DEBOUNCED, key=key, began_s=began_s, at_s=began_s + 0.5)
        for key, number, began_s in [*runs, (43, 4, 1.1)]
    ]
    assert [one.message for one in find_wrong_debouncing(History(accepted=SUBMITS, effects=effects))] == said
