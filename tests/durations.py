"""Starts the longest test files first, so that a parallel run does not end with one busy worker.

`durations.json` has the seconds that each file took in a whole run. `--record-durations` updates it. Unit tests are
left out, because idle workers take over single unit tests from the others.
"""

from __future__ import annotations

import json
from collections import Counter
from pathlib import Path

import pytest

RECORDED = Path(__file__).with_name("durations.json")
LONG_S = 20  # shorter files keep their order, so that a folder can share its fixtures
TIMEOUT_SHARE = 0.1  # a file without a record is expected to take this share of its timeout


def _load(path: Path) -> dict[str, int]:
    return json.loads(path.read_text()) if path.exists() else {}


def _file_of(node_id: str) -> str:
    return node_id.partition("::")[0]


def sort_longest_first(items: list[pytest.Item], path: Path) -> None:
    recorded, expected_s = _load(path), dict[str, float]()
    for item in items:
        file, timeout = _file_of(item.nodeid), item.get_closest_marker("timeout")
        seconds = recorded.get(file, TIMEOUT_SHARE * timeout.args[0] if timeout else 0)
        is_long = seconds >= LONG_S and not item.get_closest_marker("unit")
        expected_s[file] = max(expected_s.get(file, 0), seconds if is_long else 0)
    items.sort(key=lambda item: -expected_s[_file_of(item.nodeid)])


class Recorder:
    """A pytest plugin that stores the durations of the files that ran, with their fixtures, and keeps the others."""

    def __init__(self, path: Path) -> None:
        self._path, self._seconds = path, Counter[str]()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._seconds[_file_of(report.nodeid)] += report.duration

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        merged = _load(self._path) | {file: round(seconds) for file, seconds in self._seconds.items()}
        existing = {file: seconds for file, seconds in merged.items() if (session.config.rootpath / file).exists()}
        self._path.write_text(json.dumps(existing, indent=1, sort_keys=True) + "\n")
