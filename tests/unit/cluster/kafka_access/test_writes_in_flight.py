"""Which records a repeated request joins."""

from __future__ import annotations

import pytest

from quorate.cluster.kafka.writing import writes_in_flight
from quorate.cluster.kafka.writing.writes_in_flight import (
    REMEMBERED_S,
    UNANSWERED,
    Delivery,
    WritesInFlight,
    await_reasons,
)


def call(writes: WritesInFlight, names: str, now: float = 0.0) -> tuple[Delivery, list[str | None]]:
    """Make a call that gives up immediately."""
    own, joined = writes.begin(names, now)
    reasons = await_reasons(own, joined, deadline=0.0)
    writes.end(names, reasons, own, now)
    return own, reasons


def test_stored_and_unanswered_records_are_joined_but_refused_ones_are_sent_again() -> None:
    writes = WritesInFlight()
    first, _ = call(writes, "abc")
    first.answer(range(3), [(0, None), (1, "refused")])
    second, reasons = call(writes, "dabc")
    assert (len(second.reasons), reasons) == (2, [UNANSWERED, None, UNANSWERED, UNANSWERED])
    assert [name in writes for name in "abcd"] == [False, True, True, True]


def test_abandoned_records_are_forgotten_by_age_and_by_number(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(writes_in_flight, "NAMES_MAX", 2)
    writes = WritesInFlight()
    for name in "abcd":
        call(writes, name)
    assert [name in writes for name in "abcd"] == [False, True, True, True]
    call(writes, "e", REMEMBERED_S)
    assert [name in writes for name in "bcde"] == [False, False, False, True]


@pytest.mark.parametrize("is_late", [False, True])
def test_a_stored_record_is_joined_if_its_answer_may_have_come_too_late_for_the_client(is_late: bool) -> None:
    writes = WritesInFlight()
    own, _ = writes.begin("abc", 0.0)
    own.answer(range(3), [(0, None), (1, "refused")])
    writes.end("abc", own.reasons, own, 0.0, is_late=is_late)
    assert [name in writes for name in "abc"] == [is_late, False, True]
    call(writes, "d", REMEMBERED_S)
    assert not any(name in writes for name in "abc")
