"""Imports point down the layers in `layers_*.py`, and cores import no clock, randomness or I/O."""

from __future__ import annotations

import pytest

from tests.unit.architecture import layers_cluster, layers_consensus, layers_executor
from tests.unit.architecture.source_tree import FILES, PACKAGE_INIT, cycles, imports_of, libraries, own_imports

TABLES = {"cluster": layers_cluster, "consensus": layers_consensus, "executor": layers_executor}
IMPURE = {"asyncio", "logging", "os", "random", "secrets", "socket", "subprocess", "threading", "time"}
MAY_IMPORT = {"consensus": {"consensus"}, "executor": {"executor"}, "cluster": {"cluster", "consensus", "executor"}}
INSIDE = [file for file in FILES if file.split("/")[0] in TABLES and not file.endswith(PACKAGE_INIT)]


def layer_of(file: str) -> tuple[int, str]:
    """Return the file's layer number and the longest matching entry of the layer table."""
    table = TABLES[file.split("/")[0]].LAYERS
    fitting = [(number, entry) for number, entries in enumerate(table) for entry in entries if file.startswith(entry)]
    assert fitting, f"{file} is in no layer: add it to the table"
    return max(fitting, key=lambda each: len(each[1]))


def test_the_reader_of_imports_sees_every_form() -> None:
    source = "import os.path as p, time\ndef f():\n    from socket import socket\nfrom . import near\n"
    assert set(imports_of(source)) == {("os.path", ""), ("time", ""), ("socket", "socket")}


@pytest.mark.parametrize("file", FILES)
def test_only_cluster_knows_the_other_two(file: str) -> None:
    assert {other.split("/")[0] for other in own_imports(file)} <= MAY_IMPORT[file.split("/")[0]]


@pytest.mark.parametrize("file", INSIDE)
def test_imports_run_down(file: str) -> None:
    number, entry = layer_of(file)
    own = file.split("/")[0]
    others = [each for each in own_imports(file) if each.startswith(own) and each != f"{own}/{PACKAGE_INIT}"]
    upward = [each for each in others if layer_of(each)[1] != entry and layer_of(each)[0] >= number]
    assert upward == []


def test_there_are_no_import_cycles() -> None:
    assert [each for each in cycles() if each[0].split("/")[0] in TABLES] == []


CORES = [file for file in INSIDE if file.startswith(TABLES[file.split("/")[0]].CORES)]


def test_every_entry_names_existing_files() -> None:
    entries = [entry for table in TABLES.values() for layer in (*table.LAYERS, table.CORES) for entry in layer]
    assert [entry for entry in entries if not any(file.startswith(entry) for file in FILES)] == []


@pytest.mark.parametrize("file", CORES)
def test_a_core_has_no_clock_randomness_or_io(file: str) -> None:
    """This includes everything that it imports."""
    reached, found = {file}, [file]
    for each in found:
        assert not libraries(each) & IMPURE, f"{file} reaches {each}"
        found += own_imports(each) - reached
        reached |= own_imports(each)
