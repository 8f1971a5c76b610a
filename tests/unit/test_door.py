"""The public doors: every name is there, and nothing else is said to be."""

from __future__ import annotations

from importlib import import_module

import pytest


@pytest.mark.parametrize("door", ["quorate", "quorate.cluster", "quorate.consensus", "quorate.executor"])
def test_every_public_name_is_there(door: str) -> None:
    module = import_module(door)
    assert len(set(module.__all__)) == len(module.__all__)
    assert [name for name in module.__all__ if getattr(module, name, None) is None] == []
    with pytest.raises(AttributeError, match=f"'{door}' has no attribute 'Klient'"):
        module.Klient  # noqa: B018
