"""The checker of debounced tasks. The `number` of a run's effect is that of the submit whose arguments it had."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from itertools import pairwise

from quorate.cluster.chaos.checking.checkers import Violation
from quorate.cluster.chaos.checking.history import Effect, History, TaskType


def find_wrong_debouncing(history: History) -> Iterable[Violation]:
    """Find submits that their task did not cover, and runs that overlapped or had outdated arguments."""
    submits = {submit.number: submit for submit in history.accepted if submit.debounce_key}
    newest_numbers: dict[int, int] = {}  # by task key
    runs: dict[str, list[Effect]] = defaultdict(list)  # by debounce key
    for effect in sorted(history.effects, key=lambda effect: effect.began_s):
        if effect.task_type is TaskType.DEBOUNCED:
            newest_numbers[effect.key] = max(effect.number, newest_numbers.get(effect.key, 0))
            if effect.number in submits:
                runs[submits[effect.number].debounce_key].append(effect)
    for number, submit in submits.items():
        if newest_numbers.get(submit.key, 0) < number:
            yield Violation(f"task {submit.key} never ran with the arguments of submit {number} or later", submit.key)
    for debounce_key, sequence in runs.items():
        for earlier, later in pairwise(sequence):
            if later.began_s < earlier.at_s or later.number < earlier.number:
                problem = "overlapped" if later.began_s < earlier.at_s else "had older arguments than"
                message = f"task {later.key} {problem} an earlier run with debounce key {debounce_key!r}, of task {earlier.key}"
                yield Violation(message, earlier.key, later.key)
