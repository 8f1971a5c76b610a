"""Tests of the Porcupine checker against known histories, the real ledger and our own checker."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from hypothesis import Phase, given, settings
from hypothesis import strategies as st

from tests.chaos.linearizability.key_history import key_histories
from tests.chaos.linearizability.key_model import Act, KeyModel, Request, Sessions, exactly
from tests.chaos.linearizability.porcupine_checker import check_with_porcupine
from tests.chaos.linearizability.search import UNANSWERED, Operation, Status, check_linearizable
from tests.unit.chaos.test_key_history import HONEST, KEY, LIES, Story, operations
from tests.unit.chaos.test_key_model import STEPS, World, take

# These violate the order of sessions, which no single key shows. `check_sessions` detects them.
NOT_IN_A_KEY = {"held by a closed session", "an older session at work after a newer"}


def results(stories: dict[str, Story]) -> dict[str, Status]:
    histories = [key_histories(story.calls).get(KEY, []) for story in stories.values()]
    return dict(zip(stories, check_with_porcupine(dict(enumerate(histories))).values(), strict=True))


def test_valid_histories_are_accepted() -> None:
    assert results(HONEST) == dict.fromkeys(HONEST, Status.LINEARIZABLE)


def test_invalid_histories_are_rejected() -> None:
    found = {name for name, status in results(LIES).items() if status is Status.VIOLATED}
    assert found == LIES.keys() - NOT_IN_A_KEY


def test_a_wrong_history_is_drawn(tmp_path: Path) -> None:
    check_with_porcupine(
        {7: key_histories(LIES["two go"].calls)[KEY], 8: key_histories(HONEST["run once"].calls)[KEY]}, tmp_path
    )
    assert [page.name for page in tmp_path.iterdir()] == ["key7.html"]


def test_a_valid_history_with_many_unanswered_calls_is_accepted() -> None:
    story = Story()
    for _ in range(30):
        story.claim(1, 0).execute(2, None)
    story.read(3, False).claim(3, 0, "held", 4, 1).read(3, True)
    assert results({"lost calls": story}) == {"lost calls": Status.LINEARIZABLE}


def test_both_checkers_remember_that_an_overtaken_session_is_not_the_holder() -> None:
    mark = Request(Act.EXECUTE, exactly(2))
    history = [
        Operation(request=Request(Act.CLAIM, Sessions(1, 5)), answer=UNANSWERED, invoked=0, returned=None),
        Operation(request=Request(Act.CLOSE, exactly(2)), answer=None, invoked=1, returned=1),
        Operation(request=mark, answer="overtaken", invoked=2, returned=2),
        Operation(request=mark, answer="late", invoked=3, returned=3),
    ]
    assert check_with_porcupine({0: history}) == {0: Status.VIOLATED}
    assert check_linearizable(history, KeyModel()).status is Status.VIOLATED


@given(st.lists(st.lists(operations(), max_size=6), min_size=20, max_size=20))
# No shrinking: the test reports the shortest history.
@settings(max_examples=30, phases=[Phase.explicit, Phase.reuse, Phase.generate])
def test_both_checkers_agree_on_random_histories(histories: list[list[Operation]]) -> None:
    again = check_with_porcupine(dict(enumerate(histories)))
    disputed = [
        history
        for index, history in enumerate(histories)
        if check_linearizable(history, KeyModel()).status != again[index]
    ]
    assert min(disputed, key=len, default=None) is None


@given(st.lists(STEPS, min_size=8, max_size=25))
@settings(max_examples=30)
def test_histories_of_the_real_ledger_are_accepted(steps: list[dict[str, Any]]) -> None:
    world = World()
    for step in steps:
        take(world, **step)
    assert set(check_with_porcupine(key_histories(world.history())).values()) <= {Status.LINEARIZABLE}
