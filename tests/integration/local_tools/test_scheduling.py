"""The test run records what each file costs, and orders and places the files by that."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

from tests import costs

CONFTEST = """
from pathlib import Path
import pytest
from tests import costs, scheduling
FILE = Path("costs.json")
def pytest_collection_modifyitems(items): scheduling.sort_longest_first(items, costs.load(FILE))
def pytest_xdist_make_scheduler(config, log): return scheduling.CoreScheduling(config, log, costs.load(FILE), 1)
@pytest.hookimpl(tryfirst=True)
def pytest_runtest_logreport(report): report.costs = costs.file_of(report.nodeid), {"wall_s": 1}
def pytest_configure(config):
    if not hasattr(config, "workerinput"): config.pluginmanager.register(costs.Recorder(FILE))
"""
COSTS = {"short": (5, 5), "long": (50, 50), "longest": (90, 90), "waiting": (70, 1), "deleted": (70, 70)}


def test_busy_files_run_longest_first_in_one_worker_and_their_costs_are_updated(tmp_path):
    names = ["long", "longest", "new", "short", "waiting"]
    for name in names:
        (tmp_path / f"test_{name}.py").write_text("def test_it(): pass")
    (tmp_path / "conftest.py").write_text(CONFTEST)
    recorded = {f"test_{name}.py": {"wall_s": wall_s, "cpu_s": cpu_s} for name, (wall_s, cpu_s) in COSTS.items()}
    (tmp_path / "costs.json").write_text(json.dumps(recorded))
    command = [sys.executable, "-m", "pytest", "-v", "-p", "xdist", "-n", "2", "--no-loadscope-reorder"]
    variables = {"PYTHONPATH": str(Path(__file__).parents[3]), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}

    output = subprocess.check_output(command, cwd=tmp_path, env=os.environ | variables, text=True)

    by_worker = [re.findall(rf"\[gw{number}\].* PASSED test_(\w+)\.py", output) for number in range(2)]
    assert sorted(by_worker) == [["longest", "long", "new", "short"], ["waiting"]]
    updated = {file: cost["wall_s"] for file, cost in costs.load(tmp_path / "costs.json").items()}
    assert updated == {f"test_{name}.py": 3 for name in names}  # a report each for the setup, the call and the teardown
