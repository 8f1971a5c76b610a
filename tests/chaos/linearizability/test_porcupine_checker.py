"""The second judge is judged by the lies and honest histories that judge the first, by the real ledger, and by the first judge."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st

from tests.chaos.linearizability.key_history import key_histories
from tests.chaos.linearizability.key_model import KeyModel
from tests.chaos.linearizability.porcupine_checker import judge_again
from tests.chaos.linearizability.search import Operation, Verdict, judge
from tests.unit.chaos.test_key_history import HONEST, KEY, LIES, Story, operations
from tests.unit.chaos.test_key_model import STEPS, World, take

pytestmark = pytest.mark.integration

# Told by the order of sessions, which no single key shows: `judge_sessions` finds them.
NOT_IN_A_KEY = {"held by a closed session", "an older session at work after a newer"}


def verdicts(stories: dict[str, Story]) -> dict[str, Verdict]:
    histories = [key_histories(story.calls).get(KEY, []) for story in stories.values()]
    return dict(zip(stories, judge_again(dict(enumerate(histories))).values(), strict=True))


def test_honest_histories_are_believed() -> None:
    assert verdicts(HONEST) == dict.fromkeys(HONEST, Verdict.LINEARIZABLE)


def test_each_lie_about_a_key_is_refused() -> None:
    found = {name for name, verdict in verdicts(LIES).items() if verdict is Verdict.VIOLATED}
    assert found == LIES.keys() - NOT_IN_A_KEY


def test_a_wrong_history_is_drawn(tmp_path: Path) -> None:
    judge_again(
        {7: key_histories(LIES["two go"].calls)[KEY], 8: key_histories(HONEST["run once"].calls)[KEY]}, tmp_path
    )
    assert [page.name for page in tmp_path.iterdir()] == ["key7.html"]


def test_a_right_history_is_believed_however_many_calls_were_not_answered() -> None:
    story = Story()
    for _ in range(30):
        story.claim(1, 0).execute(2, None)
    story.read(3, False).claim(3, 0, "held", 4, 1).read(3, True)
    assert verdicts({"lost calls": story}) == {"lost calls": Verdict.LINEARIZABLE}


@given(st.lists(st.lists(operations(), max_size=6), min_size=20, max_size=20))
@settings(max_examples=30, phases=[Phase.explicit, Phase.reuse, Phase.generate])  # the shortest of many is short
def test_both_judges_agree_on_histories_at_random(histories: list[list[Operation]]) -> None:
    again = judge_again(dict(enumerate(histories)))
    disputed = [
        history for place, history in enumerate(histories) if judge(history, KeyModel()).verdict != again[place]
    ]
    assert min(disputed, key=len, default=None) is None


@given(st.lists(STEPS, min_size=8, max_size=25))
@settings(max_examples=30)
def test_what_the_ledger_answers_is_believed(steps: list[dict[str, Any]]) -> None:
    world = World()
    for step in steps:
        take(world, **step)
    assert set(judge_again(key_histories(world.history())).values()) <= {Verdict.LINEARIZABLE}
