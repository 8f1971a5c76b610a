"""Entry points of installed packages are found by name, and nothing is imported for it."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from quorate.executor.errors import HandlerLoadError
from quorate.executor.handlers.entry_points import entry_points
from quorate.executor.handlers.source import Source


@pytest.fixture
def installed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A package with two entry points, whose module would fail if it were imported."""
    (tmp_path / "thumbs.py").write_text("raise SystemExit('imported')")
    info = tmp_path / "thumbs-1.4.dist-info"
    info.mkdir()
    (info / "METADATA").write_text("Metadata-Version: 2.1\nName: thumbs\nVersion: 1.4\n")
    (info / "entry_points.txt").write_text("[quorate.handlers]\nsmall = thumbs\nlarge = thumbs.large:any\n")
    monkeypatch.syspath_prepend(str(tmp_path))


@pytest.mark.usefixtures("installed")
def test_only_those_that_are_named_become_sources() -> None:
    (source,) = entry_points(["large"])
    assert source == Source(name="entry-points/large", version="1.4", parts=("thumbs.large",))
    assert "thumbs" not in sys.modules


@pytest.mark.usefixtures("installed")
def test_a_name_that_no_package_has_is_refused_with_those_that_there_are() -> None:
    with pytest.raises(HandlerLoadError, match=r"no installed package has .*'huge'.*: .*large, small"):
        entry_points(["small", "huge"])
