"""With QUORATE_REQUIRE_ALL=1, every kind of skip is a failure."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

PROJECT = Path(__file__).parents[3]
TESTS = """
import pytest

@pytest.fixture(scope="module")
def server():
    pytest.skip("no server")

def test_fixture(server): ...

def test_call():
    pytest.skip("no compiler")

@pytest.mark.skipif(True, reason="one core")
def test_mark(): ...

@pytest.mark.parametrize("case", [])
def test_no_cases(case): ...

@pytest.mark.xfail
def test_expected_failure():
    assert False

def test_passes(): ...
"""


@pytest.mark.parametrize(
    ("required", "status", "summary"),
    [("", 0, "1 passed, 5 skipped, 1 xfailed in"), ("1", 1, "1 failed, 1 passed, 1 xfailed, 4 errors in")],
)
def test_skips_fail_only_if_all_tests_are_required(tmp_path: Path, required: str, status: int, summary: str) -> None:
    (tmp_path / "test_functions.py").write_text(TESTS)
    (tmp_path / "test_module.py").write_text("import pytest\npytest.importorskip('no_such_driver')")
    variables = {"QUORATE_REQUIRE_ALL": required, "PYTHONPATH": str(PROJECT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "-p", "tests.conftest", "-qra", "--continue-on-collection-errors"]

    ended = subprocess.run(command, cwd=tmp_path, env=os.environ | variables, capture_output=True, text=True)

    assert ended.returncode == status, ended.stdout + ended.stderr
    assert summary in ended.stdout
    for reason in ("no server", "no compiler", "one core", "no_such_driver"):
        assert reason in ended.stdout
