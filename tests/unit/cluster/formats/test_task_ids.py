"""The UUID form of task keys."""

from __future__ import annotations

from uuid import RFC_4122, UUID

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from quorate.cluster.values.task_ids import parse_key, uuid_of


@given(st.integers(1, 2**63 - 1), st.integers(0, 2**56 - 1))
@example(2**63 - 1, 0)
def test_both_forms_name_the_same_key(key: int, salt: int) -> None:
    standard = UUID(uuid_of(key, salt))
    assert (standard.variant, standard.version, str(standard)) == (RFC_4122, 8, uuid_of(key, salt))
    assert parse_key(str(standard)) == parse_key(standard.hex.upper()) == parse_key(str(key)) == key


def test_the_form_is_stable_because_applications_store_it() -> None:
    assert uuid_of(0x0123456789ABCDEF) == "71756f72-6174-8650-8123-456789abcdef"
    assert uuid_of(42, 0x3F9C1E07B2D45A) == "3f9c1e07-b2d4-85a0-8000-00000000002a"


@pytest.mark.parametrize(
    "text",
    ["", "0", "-1", "٣", "9" * 5000, str(2**63), uuid_of(0), uuid_of(2**63), "6d2a3b0e-5e0b-4b3c-8c53-2f6f2f3c9a11"],
    ids=lambda text: ascii(text[:40]),
)
def test_other_text_names_no_key(text: str) -> None:
    assert parse_key(text) is None
