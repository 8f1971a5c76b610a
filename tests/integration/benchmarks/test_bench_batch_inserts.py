"""Smoke test of the batch insert benchmark, with few rows. Speed is not asserted."""

from __future__ import annotations

import importlib
import tempfile
from pathlib import Path

import pytest

from tests.integration.checks.postgres_server import PostgresMissing, binaries

pytestmark = [pytest.mark.timeout(180), pytest.mark.slow]


def test_both_handlers_insert_every_row(kafka: str, tmp_path: Path) -> None:
    pytest.importorskip("psycopg")
    try:
        binaries()
    except PostgresMissing as error:
        pytest.skip(str(error))
    bench = importlib.import_module("bench.batch_inserts")
    values = bench.Values(list)
    with bench.postgres(Path(tempfile.gettempdir())) as dsn:
        bench.measure(200, tmp_path, kafka, dsn, values)  # raises unless the table has every row
    assert values.keys() == bench.UNITS.keys()
    assert values["rows_per_batch"][0] > 1
