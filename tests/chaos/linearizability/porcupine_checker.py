"""A second opinion on the history of each key: Porcupine searches, and the specification is written anew in `porcupine/key.go`.

`search.py` and `key_model.py` may be wrong in a way that hides a fault of the ledger. Here only the histories are the same
(`key_histories`). Porcupine tries every placing of unanswered calls before it refuses a history, so a wrong one with eight of
them may end as undecided; a right one does not.
"""

from __future__ import annotations

import functools
import json
import shutil
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import pytest

from tests.chaos.linearizability.key_model import Act
from tests.chaos.linearizability.search import UNANSWERED, Operation, Verdict

SOURCE = Path(__file__).with_name("porcupine")
BUILD_S = 300.0  # the first time, with the module still to be fetched
JUDGE_S = 120.0  # a storm takes less than one

VERDICTS = {"Ok": Verdict.LINEARIZABLE, "Illegal": Verdict.VIOLATED, "Unknown": Verdict.UNDECIDED}


def judge_again(histories: Mapping[int, Sequence[Operation]], pictures: Path | None = None) -> dict[int, Verdict]:
    """Key -> verdict. Into the folder `pictures` it draws each history that is wrong, as a page for a browser."""
    lines = [
        json.dumps({"Key": key, "Calls": [_recorded(operation) for operation in operations]})
        for key, operations in histories.items()
    ]
    done = subprocess.run(
        [_program(), *([pictures] if pictures else [])],
        input="\n".join(lines),
        capture_output=True,
        text=True,
        timeout=JUDGE_S,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return {key: VERDICTS[json.loads(line)] for key, line in zip(histories, done.stdout.splitlines(), strict=True)}


@functools.cache
def _program() -> Path:
    if shutil.which("go") is None:
        pytest.skip("no Go, so no second judge of histories")
    program = Path(tempfile.mkdtemp(prefix="quorate-porcupine-")) / "histories"
    done = subprocess.run(
        ["go", "build", "-o", program, "."], cwd=SOURCE, capture_output=True, text=True, timeout=BUILD_S, check=False
    )
    assert done.returncode == 0, done.stderr
    return program


def _recorded(operation: Operation) -> dict[str, Any]:
    act, sessions, number = operation.request
    return {
        "Call": {"Act": act.value, "Lowest": sessions.lowest, "Highest": sessions.highest, "Number": number},
        "Answer": None if operation.answer is UNANSWERED else _answer(act, operation.answer),
        "Invoked": operation.invoked,
        "Returned": operation.returned or 0,
    }


def _answer(act: Act, answer: Any) -> dict[str, Any]:
    if act is Act.CLAIM:
        word, attempt, session = answer
        return {"Word": word, "Attempt": attempt, "Session": session}
    return {"Word": str(answer).lower()}
