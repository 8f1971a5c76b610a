"""An outbox row gives back its task, and a row with malformed options does not stop the relay."""

from __future__ import annotations

import json
from dataclasses import replace

from hypothesis import example, given
from hypothesis import strategies as st

from quorate.cluster.outbox.outbox_table import FORMAT, OutboxRow, order_key_of, row_values, task_of
from quorate.cluster.values.task import NewTask
from tests.property.parsers.damage import spliced, wrong_fields

NOW_MS = 1_700_000_000_000.0
TASK = NewTask(handler="mail", arguments=b"")
OPTIONS = {
    "tenant": "t",
    "order_key": "o",
    "unsure": ["a"],
    "trace": "",
    "metadata": "YQ==",
    "at_ms": 1,
    "expires_ms": 2,
}


def row_with(options: str) -> OutboxRow:
    return OutboxRow(
        id="1",
        format=FORMAT,
        task_key=None,
        handler=TASK.handler,
        arguments=TASK.arguments,
        options=options,
        submitted_ms=int(NOW_MS),
        try_ms=0,
        refusals=0,
        error=None,
    )


@given(st.text(max_size=9), st.binary(max_size=9), st.integers(0, 10**6))
def test_the_options_of_a_task_round_trip(text: str, metadata: bytes, seconds: int) -> None:
    expiring = replace(TASK, tenant=text, unsure=(text,), metadata=metadata, priority="high", expires_s=float(seconds))
    for task in (expiring, replace(TASK, order_key=text)):
        options = row_values(task, now_ms=NOW_MS, index=0, random_bits=0)["options"]
        assert task_of(row_with(options), NOW_MS) == task
        assert order_key_of(options) == task.order_key


def check_options(options: str) -> None:
    task, order_key = task_of(row_with(options), NOW_MS), order_key_of(options)
    if isinstance(task, NewTask):
        assert task.order_key == order_key, "the relay uses the order key as a dict key"


@given(spliced(json.dumps(OPTIONS)))
@example("[" * 100_000)
@example(json.dumps({"expires_ms": 10**400}))
@example(json.dumps({"order_key": []}))
def test_damaged_options_give_a_task_or_a_row_update(options: str) -> None:
    check_options(options)


def test_a_wrong_option_gives_a_task_or_a_row_update() -> None:
    assert isinstance(task_of(row_with(json.dumps(OPTIONS)), NOW_MS), NewTask)
    for wrong in wrong_fields(OPTIONS):
        check_options(json.dumps(wrong, default=repr))
