"""Keeps a `Counter` free of zeros, so that its size is bounded and an empty one is false."""

from __future__ import annotations

from collections import Counter
from typing import TypeVar

Name = TypeVar("Name")


def add_count(counts: Counter[Name], name: Name, change: int) -> None:
    """Add `change` to the count of `name`, and remove the name if its count is then zero."""
    counts[name] += change
    if not counts[name]:
        del counts[name]
