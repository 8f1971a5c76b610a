"""A pytest plugin that derives each test's kind from its path, and adds it as a marker.

`--kind` selects like `-m`, but does not import the other files.
"""

from functools import cache
from pathlib import Path

import pytest

TESTS = Path(__file__).parent
DEFAULT = "integration"
MARKERS = (
    "unit: no broker, no other process, milliseconds",
    "integration: real processes or a real broker",
    "property: examples that Hypothesis generates",
    "simulation: whole clusters in virtual time, minutes of CPU",
)
KINDS = {  # the longest matching path applies
    "unit": "unit",
    "property": "property",
    "dispatch": "simulation",
    "lanes": "simulation",
    "simulation": "simulation",
    "simulation/machines": "unit",
    "test_failed_seeds.py": "simulation",
    "contracts/test_disk.py": "unit",
    "contracts/runners/test_table.py": "unit",
    "matrix/test_frame.py": "unit",
    "matrix/test_simulated.py": "simulation",
    "released/test_manual_names.py": "unit",
}
_BY_PATH = {TESTS / path: kind for path, kind in KINDS.items()}


@cache
def kind_of(file: Path) -> str:
    return next((_BY_PATH[path] for path in (file, *file.parents) if path in _BY_PATH), DEFAULT)


def pytest_addoption(parser):
    choices = sorted({DEFAULT, *KINDS.values()})
    parser.addoption("--kind", action="append", choices=choices, help="run only tests of this kind; can be repeated")


def pytest_configure(config):
    for marker in MARKERS:
        config.addinivalue_line("markers", marker)


def _is_selected(file, config):
    return not (kinds := config.getoption("--kind")) or kind_of(file) in kinds


def pytest_ignore_collect(collection_path, config):
    return True if collection_path.match("test_*.py") and not _is_selected(collection_path, config) else None


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config, items):
    items[:] = [item for item in items if _is_selected(item.path, config)]  # a file that is named is always collected
    for item in items:
        item.add_marker(kind_of(item.path))
