"""Result IDs cannot be altered, and the records of Django tasks tolerate any stored value."""

from __future__ import annotations

from quorate.cluster.django_tasks.records import Call, Run, as_dict, from_dict
from quorate.cluster.django_tasks.result_ids import ResultId, verified
from quorate.executor import encode_value

NAMES = ("shop.tasks.pay", "shop.tasks.ship")
SHIP = ResultId("shop.tasks.ship", 129, 1_800_000_000_000)


def test_an_id_identifies_its_task_and_fits_djangos_limit() -> None:
    assert verified(SHIP.signed(b"old"), NAMES, [b"new", b"old"]) == SHIP
    assert len(SHIP._replace(key=2**63 - 1, enqueued_ms=16**12 - 1).signed(b"key")) < 64


def test_an_altered_id_is_not_valid() -> None:
    text = SHIP.signed(b"key")
    altered = ["", "129", "é", text + "\n", "0" + text, text.replace("129", "130", 1), text.replace("-1", "-2", 1)]
    assert [verified(one, NAMES, [b"key"]) for one in altered] == [None] * len(altered)
    assert verified(text, NAMES, [b"other"]) is None
    assert verified(text, NAMES[:1], [b"key"]) is None


def test_records_are_read_as_they_were_written() -> None:
    call = Call(backend="default", queue_name="mail", priority=-3, run_after_ms=5, enqueued_ms=4)
    run = Run(return_value=[1], args=[2], kwargs={"a": 3}, attempts=2, worker="w", started_ms=1, finished_ms=2)
    assert (Call.decode(call.encode()), from_dict(Run, as_dict(run))) == (call, run)


def test_invalid_and_unknown_fields_are_skipped() -> None:
    stored = {"priority": "high", "enqueued_ms": 2**62, "run_after_ms": -1, "queue_name": "mail", "newer": 1}
    assert Call.decode(encode_value(stored)) == Call(queue_name="mail")
    assert [Call.decode(data) for data in (b"", b"\xc1", encode_value([1]))] == [None] * 3
    assert from_dict(Run, None) == from_dict(Run, {"args": 1}) == Run()
