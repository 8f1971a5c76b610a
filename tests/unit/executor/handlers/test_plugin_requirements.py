"""The requirements that are installed for a plugin's wheel."""

from __future__ import annotations

from pathlib import Path

from quorate.executor.handlers.plugins.plugin_store import _required


def test_only_quorate_itself_is_left_out(tmp_path: Path) -> None:
    names = ["quorate", "Quorate[broker]>=0.2", "quorate-mail", "quorate.extras"]
    (tmp_path / "shop-1.dist-info").mkdir()
    (tmp_path / "shop-1.dist-info" / "METADATA").write_text("".join(f"Requires-Dist: {name}\n" for name in names))
    assert _required(tmp_path) == ["quorate-mail", "quorate.extras"]
