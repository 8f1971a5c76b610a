"""Damaged versions of valid input, for testing parsers.

Random bytes rarely get past a parser's first check, so these functions start from valid input and change a little.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Any

from hypothesis import settings
from hypothesis import strategies as st

from tests.hypothesis_profiles import examples

PER_SAMPLE = settings(max_examples=examples(100))
WRONG_VALUES = (
    *(None, True, 0, -1, 1000, 2**32, 2**64 - 1, -(2**63), 0.5, math.inf, math.nan),
    *("", "x", "9" * 5000, b"", b"\xff", [], [None], [[]], [1, 2], {}, {"x": []}),
)
_TEXT_PARTS = (*" \t\r\n\0\\\"'=:,.#-+[]{}/eZ0", "\\u0000", "\\ud83d", "²", "٣", "inf", "nan", "9" * 5000, "[" * 5000)


def wrong_fields(value: Any) -> Iterator[Any]:
    """Yield every copy of nested lists and dicts in which one part is replaced, removed or added."""
    yield from WRONG_VALUES
    if isinstance(value, list):
        yield [*value, None]
        for at, part in enumerate(value):
            yield value[:at] + value[at + 1 :]
            yield from ([*value[:at], wrong, *value[at + 1 :]] for wrong in wrong_fields(part))
    elif isinstance(value, dict):
        for name, part in value.items():
            yield {other: kept for other, kept in value.items() if other != name}
            yield from (value | {name: wrong} for wrong in wrong_fields(part))


def wrong_text(text: str) -> Iterator[str]:
    """Yield every prefix of a text, and every copy with one troublesome part inserted."""
    for at in range(len(text) + 1):
        yield text[:at]
        yield from (text[:at] + part + text[at:] for part in _TEXT_PARTS)


def spliced(valid: Any) -> st.SearchStrategy[Any]:
    """Return a strategy that replaces up to three slices of a string or of bytes with arbitrary content."""
    content = st.binary(max_size=9) if isinstance(valid, bytes) else st.text(max_size=9)
    splice = st.tuples(st.integers(0, len(valid)), st.sampled_from([0, 1, 2, 8, len(valid)]), content)

    def apply(splices: list[tuple[int, int, Any]]) -> Any:
        changed = valid
        for at, removed, inserted in splices:
            changed = changed[:at] + inserted + changed[at + removed :]
        return changed

    return st.lists(splice, min_size=1, max_size=3).map(apply)
