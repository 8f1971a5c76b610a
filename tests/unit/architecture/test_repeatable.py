"""The tests use the same examples in every run, and explore new seeds on request."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.explore import Properties, Simulation, explore, run_trial

ROOT = Path(__file__).parents[3]
EXAMPLES = """
import sys
from hypothesis import given, strategies
from tests.hypothesis_profiles import load_profile
load_profile("ci")
__import__(sys.argv[1])
@given(strategies.text())
def show(text): print(ascii(text))
show()
"""
WRONG_PROPERTY = """
from hypothesis import given, strategies
@given(strategies.integers())
def test_small(number): assert number < 1000
"""
FAILING_SIMULATION = """
import sys
print(f"seed {int(sys.argv[2]) + 3} (a workload): FAILED: a task was lost")
sys.exit(1)
"""


def python(folder: Path, *arguments: str) -> str:
    variables = {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "HYPOTHESIS_PROFILE": "ci"}
    return subprocess.check_output([sys.executable, *arguments], cwd=folder, env=os.environ | variables, text=True)


def test_the_examples_depend_neither_on_the_run_nor_on_the_imported_modules(tmp_path: Path) -> None:
    (tmp_path / "literals.py").write_text("WORDS = ['apple', 'pear']")
    assert python(tmp_path, "-c", EXAMPLES, "os") == python(tmp_path, "-c", EXAMPLES, "literals")


def test_exploring_ends_with_the_failures_and_says_how_to_replay_and_pin_them(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "losing.py").write_text(FAILING_SIMULATION)
    (tmp_path / "test_wrong.py").write_text(WRONG_PROPERTY)
    (tmp_path / "conftest.py").write_text("from tests.hypothesis_profiles import load_profile\nload_profile('ci')")
    monkeypatch.setattr("tests.explore.ROOT", tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    losing = Simulation("losing", seeds=5)
    assert explore([losing, Properties("test_wrong.py")], seconds=3600, jobs=1) == 1
    printed = capsys.readouterr().out
    assert "number=1000" in printed
    assert "HYPOTHESIS_PROFILE=explore .venv/bin/python -m pytest test_wrong.py" in printed
    assert any((tmp_path / ".hypothesis/examples").iterdir())
    assert 'add "losing --seed 43"' in run_trial(losing, 40).failure
