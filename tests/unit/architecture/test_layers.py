"""The house: imports run down its floors, never back up, and what decides knows no clock."""

from __future__ import annotations

import pytest

from tests.unit.architecture import layers_cluster, layers_consensus, layers_executor
from tests.unit.architecture.source_tree import DOOR, FILES, circles, imports_of, libraries, own_imports

pytestmark = pytest.mark.unit

TABLES = {"cluster": layers_cluster, "consensus": layers_consensus, "executor": layers_executor}
IMPURE = {"asyncio", "logging", "os", "random", "secrets", "socket", "subprocess", "threading", "time"}
ROOMS = {"consensus": {"consensus"}, "executor": {"executor"}, "cluster": {"cluster", "consensus", "executor"}}
INSIDE = [file for file in FILES if file.split("/")[0] in TABLES and not file.endswith(DOOR)]
WITH_CHANCE = "cluster/values/formats/separator.py"  # drawn once, when it is imported; it says why


def floor(file: str) -> tuple[int, str]:
    """Which floor, and the entry of the table: the longest that fits."""
    table = TABLES[file.split("/")[0]].LAYERS
    fitting = [(number, entry) for number, entries in enumerate(table) for entry in entries if file.startswith(entry)]
    assert fitting, f"{file} stands on no floor: add it to the table"
    return max(fitting, key=lambda each: len(each[1]))


def test_the_reader_of_imports_sees_every_form() -> None:
    source = "import os.path as p, time\ndef f():\n    from socket import socket\nfrom . import near\n"
    assert set(imports_of(source)) == {("os.path", ""), ("time", ""), ("socket", "socket")}


@pytest.mark.parametrize("file", FILES)
def test_only_cluster_knows_the_other_two(file: str) -> None:
    assert {other.split("/")[0] for other in own_imports(file)} <= ROOMS[file.split("/")[0]]


@pytest.mark.parametrize("file", INSIDE)
def test_imports_run_down(file: str) -> None:
    number, entry = floor(file)
    own = file.split("/")[0]
    others = [each for each in own_imports(file) if each.startswith(own) and each != f"{own}/{DOOR}"]
    upward = [each for each in others if floor(each)[1] != entry and floor(each)[0] >= number]
    assert upward == []


def test_no_files_import_each_other_in_a_circle() -> None:
    assert [each for each in circles() if each[0].split("/")[0] in TABLES] == []


CORES = [file for file in INSIDE if file.startswith(TABLES[file.split("/")[0]].CORES)]


@pytest.mark.parametrize("file", CORES)
def test_a_core_has_no_clock_no_chance_and_no_world(file: str) -> None:
    """Nor does anything that it imports."""
    reached, found = {file}, [file]
    for each in found:
        impure = libraries(each) & IMPURE
        assert impure == ({"secrets"} if each == WITH_CHANCE else set()), f"{file} reaches {each}"
        found += own_imports(each) - reached
        reached |= own_imports(each)
