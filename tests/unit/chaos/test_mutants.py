"""The mutants of `tests/chaos/mutants.py` still fit the source."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.chaos.mutants import MUTANTS, copy_source
from tests.chaos.proof import PAGE


@pytest.mark.parametrize("name", MUTANTS)
def test_a_mutant_changes_the_source_to_other_code_that_compiles(name: str, tmp_path: Path) -> None:
    copy_source(tmp_path, MUTANTS[name].edits)
    for edit in MUTANTS[name].edits:
        compile((tmp_path / edit.file).read_text(encoding="utf-8"), edit.file, "exec")


def test_the_table_has_each_of_them() -> None:
    page = PAGE.read_text(encoding="utf-8")
    assert [name for name in MUTANTS if f"| {name} |" not in page] == []
