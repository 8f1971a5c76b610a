"""Checks key histories with Porcupine, against an independent specification in `porcupine/key.go`.

A bug in `search.py` or `key_model.py` could hide a bug in the ledger, so this checker shares only `key_histories` with
them. Porcupine tries every placement of unanswered calls before it rejects a history, so an invalid history with eight
of them may be undecided. A valid one is not.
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
from tests.chaos.linearizability.search import UNANSWERED, Operation, Status

SOURCE = Path(__file__).with_name("porcupine")
BUILD_S = 300.0  # the first build also downloads the module
CHECK_TIMEOUT_S = 120.0  # a typical history takes less than a second

STATUSES = {"Ok": Status.LINEARIZABLE, "Illegal": Status.VIOLATED, "Unknown": Status.UNDECIDED}


def check_with_porcupine(
    histories: Mapping[int, Sequence[Operation]], pictures: Path | None = None
) -> dict[int, Status]:
    """Return the result for each key. An HTML visualization of each invalid history is written to `pictures`."""
    lines = [
        json.dumps({"Key": key, "Calls": [_recorded(operation) for operation in operations]})
        for key, operations in histories.items()
    ]
    done = subprocess.run(
        [_program(), *([pictures] if pictures else [])],
        input="\n".join(lines),
        capture_output=True,
        text=True,
        timeout=CHECK_TIMEOUT_S,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return {key: STATUSES[json.loads(line)] for key, line in zip(histories, done.stdout.splitlines(), strict=True)}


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
