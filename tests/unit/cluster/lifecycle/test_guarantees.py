"""What a submit may ask for in place of its handler's guarantee, and when it stands in the record."""

from __future__ import annotations

import pytest

from quorate.cluster.values.errors import Refused
from quorate.cluster.values.formats.envelope import GUARANTEE
from quorate.cluster.values.guarantees import guarantee_options
from quorate.executor import CheckTerms, Guarantee, Handler

LEAST, EXACTLY, MOST = Guarantee.AT_LEAST_ONCE, Guarantee.EXACTLY_ONCE, Guarantee.AT_MOST_ONCE


def declared(guarantee: Guarantee | None, *, check: bool = False) -> Handler:
    return Handler(name="pay", guarantee=guarantee, check=CheckTerms() if check else None)


@pytest.mark.parametrize("own", [None, LEAST])
@pytest.mark.parametrize("wanted", [EXACTLY, MOST])
def test_an_at_least_once_handler_may_be_submitted_with_more_care(own: Guarantee | None, wanted: Guarantee) -> None:
    assert guarantee_options(declared(own, check=True), LEAST, wanted) == {GUARANTEE: wanted.value}


@pytest.mark.parametrize(
    ("own", "default", "wanted"),
    [
        (None, LEAST, ""),
        (None, LEAST, LEAST),
        (None, MOST, MOST),
        (None, EXACTLY, EXACTLY),
        (EXACTLY, LEAST, EXACTLY),
        (EXACTLY, MOST, ""),
    ],
)
def test_what_would_hold_anyway_is_not_written_into_the_record(
    own: Guarantee | None, default: Guarantee, wanted: str
) -> None:
    assert guarantee_options(declared(own, check=True), default, wanted) == {}


@pytest.mark.parametrize(
    ("own", "default", "wanted"),
    [
        (EXACTLY, LEAST, LEAST),
        (EXACTLY, LEAST, MOST),
        (None, EXACTLY, LEAST),
        (None, MOST, LEAST),
        (None, MOST, EXACTLY),
    ],
)
def test_less_care_than_declared_or_another_sort_of_it_is_refused(
    own: Guarantee | None, default: Guarantee, wanted: Guarantee
) -> None:
    with pytest.raises(Refused, match=f"cannot be {wanted}"):
        guarantee_options(declared(own, check=True), default, wanted)


def test_the_handlers_own_word_wins_over_the_default() -> None:
    assert guarantee_options(declared(LEAST), EXACTLY, MOST) == {GUARANTEE: "at-most-once"}


@pytest.mark.parametrize("default", [LEAST, EXACTLY])
def test_exactly_once_without_a_check_is_refused(default: Guarantee) -> None:
    with pytest.raises(Refused, match="needs a check"):
        guarantee_options(declared(None), default, EXACTLY)


def test_an_unknown_guarantee_is_refused_with_the_known_ones() -> None:
    with pytest.raises(Refused, match="at-least-once, exactly-once, at-most-once"):
        guarantee_options(declared(None), LEAST, "maybe")
