"""The metadata that the Django integration stores round-trips. Other programs can store any bytes there."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from quorate.cluster.django_tasks.records import TIME_MAX_MS, Call, Run, as_dict, from_dict
from quorate.executor import decode_value, encode_value
from tests.property.parsers.damage import spliced, wrong_fields

TEXT = st.text(max_size=9)
DJANGO = Call(backend="default", queue_name="mail", priority=1, run_after_ms=2, enqueued_ms=3)


@given(TEXT, st.integers(-100, 100), st.integers(0, TIME_MAX_MS))
def test_django_records_round_trip(text: str, number: int, time_ms: int) -> None:
    call = Call(backend="default", queue_name=text, priority=number, run_after_ms=time_ms, enqueued_ms=time_ms // 2)
    assert Call.decode(call.encode()) == call
    run = Run(return_value=[text], args=[number], kwargs={text: None}, worker=text, finished_ms=time_ms)
    assert from_dict(Run, decode_value(encode_value(as_dict(run)))) == run


def check_types(record: Call | Run) -> None:
    defaults = as_dict(type(record)())
    for name, value in as_dict(record).items():
        assert name == "return_value" or type(value) is type(defaults[name])
        assert not name.endswith("_ms") or 0 <= value <= TIME_MAX_MS


@given(spliced(DJANGO.encode()))
def test_damaged_metadata_is_at_worst_none(data: bytes) -> None:
    check_types(Call.decode(data) or Call())


def test_a_wrong_field_of_a_django_record_gets_its_default() -> None:
    for wrong in wrong_fields(as_dict(DJANGO)):
        check_types(Call.decode(encode_value(wrong)) or Call())
    for wrong in wrong_fields(as_dict(Run())):
        check_types(from_dict(Run, wrong))
