"""What stands in Kafka of a run that failed."""

from __future__ import annotations

import pytest

from quorate.cluster.node.lifecycle.failed_runs import dead_record, retry_record
from quorate.cluster.node.lifecycle.instructions import StoreDead, StoreRetry
from quorate.cluster.node.lifecycle.live_task import Record, Terms
from quorate.cluster.node.retries.retry_record import (
    ATTEMPTS_KEPT_MAX,
    HEADROOM_BYTES,
    RetryPlanner,
    Suspicion,
    last_traceback,
    ordinary_failures_of,
    suspicion_of,
)
from quorate.cluster.values.dependencies import Dependencies, dependencies_of, encode_after
from quorate.cluster.values.errors import RecordError, ResultGone
from quorate.cluster.values.formats.dead_record import ATTEMPTS_MAX, decode_dead, encode_dead
from quorate.cluster.values.formats.delayed_record import Delayed, decode_delayed, encode_delayed
from quorate.cluster.values.formats.envelope import RECORD_BYTES_MAX, TENANT, Envelope, decode_envelope, encode_envelope
from quorate.cluster.values.formats.log_record import queue_of
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.records import RecordOrigin
from quorate.cluster.values.log.topics import DEFAULT_LANE
from quorate.executor import Fault, Guarantee, Handler, Outcome, Retry, Status, Task
from quorate.executor.retries import class_names, fault_of

NOW_MS = 1_700_000_000_000
MESSAGE_BYTES_MAX = 1_048_588  # the broker's default
BROKEN = Fault(("builtins.ValueError", "builtins.Exception"))


def retrying(policy: Retry | None = None, node: str = "node1") -> RetryPlanner:
    handlers = {"h": Handler(name="h", retry=policy)}
    return RetryPlanner("t", handlers=handlers, node=node, random=lambda: 1.0)


def again(
    desk: RetryPlanner, record: Envelope, error: str, attempt: int, *, fault: Fault = BROKEN, priority: str = "low"
) -> tuple[str, Delayed, Envelope]:
    """Topic, what stands there, and the record of the next attempt."""
    verdict = desk.decide(record, fault, error)
    assert verdict.after_s is not None
    forward = desk.retry(
        record,
        priority,
        attempt=attempt,
        after_s=verdict.after_s,
        rule=verdict.rule,
        error=error,
        now_ms=NOW_MS + attempt,
    )
    assert len(forward.value) < MESSAGE_BYTES_MAX - 1000
    delayed = decode_delayed(forward.value)
    return forward.topic, delayed, decode_envelope(delayed.value)


def test_a_retry_is_the_record_with_its_attempt_its_history_and_its_hour() -> None:
    record = Envelope(handler="h", kind="k", arguments=b"a", submitted_ms=5, options={"retry_of": 3})
    desk = retrying(Retry(base_s=2))
    topic, delayed, envelope = again(desk, record, "ValueError: x\nmore", 1, priority="high")
    assert topic == "t.delay.near"
    assert (delayed.due_ms, delayed.queue) == (NOW_MS + 1 + 2000, "high")
    assert (envelope.after, envelope.kind, envelope.arguments, envelope.submitted_ms) == (1, "k", b"a", 5)
    assert envelope.options == {
        "traceback": "more",
        "retry_of": 3,
        "history": [[1, NOW_MS + 1, "node1", "ValueError: x"]],
        "failures": {"": 1},
    }


@pytest.mark.parametrize("policy", [Retry(), Retry(on={"TaskDied": Retry(max_attempts=9)})])
def test_failures_that_ended_no_process_are_told_from_deaths(policy: Retry) -> None:
    desk, record = retrying(policy), Envelope(handler="h", arguments=b"a")
    assert ordinary_failures_of(record.options) == 0
    faults = [BROKEN, fault_of(Outcome(1, 1, Status.DIED)), BROKEN, Fault(after_s=1.0)]
    for attempt, fault in enumerate(faults, 1):
        _, _, record = again(desk, record, "x", attempt, fault=fault)
    assert ordinary_failures_of(record.options) == 3


def test_an_attempt_that_was_nobodys_fault_is_told_apart() -> None:
    desk, record = retrying(Retry(max_attempts=2)), Envelope(handler="h", arguments=b"")
    for attempt in (1, 2, 3):
        forward = desk.retry(record, "low", attempt=attempt, after_s=0.0, rule=None, error="lost", now_ms=NOW_MS)
        record = decode_envelope(decode_delayed(forward.value).value)
    assert record.options["uncounted"] == 3
    assert "failures" not in record.options
    assert desk.decide(record, BROKEN, "boom").after_s is not None


def test_a_longer_wait_goes_to_a_rung() -> None:
    assert again(retrying(Retry(base_s=70)), Envelope(handler="h", arguments=b""), "x", 1)[0] == "t.delay.60s"


def test_after_the_last_attempt_all_of_them_are_told() -> None:
    desk, record = retrying(Retry(max_attempts=3)), Envelope(handler="h", arguments=b"")
    for attempt in (1, 2):
        record = again(desk, record, f"boom {attempt}", attempt)[2]
    verdict = desk.decide(record, BROKEN, "boom 3\ntrace")
    assert verdict.after_s is None
    assert verdict.reason == "3 attempts failed; last error: boom 3\ntrace"
    attempts = desk.attempts(record, 3, "boom 3\ntrace", NOW_MS + 3)
    assert [tuple(each) for each in attempts] == [
        (attempt, NOW_MS + attempt, "node1", f"boom {attempt}") for attempt in (1, 2, 3)
    ]


def test_a_handler_without_retries_says_only_its_error() -> None:
    verdict = retrying(None).decide(Envelope(handler="h", arguments=b""), BROKEN, "boom")
    assert (verdict.after_s, verdict.reason) == (None, "boom")


def test_a_handler_that_this_node_does_not_know_is_tried_again_as_others_may() -> None:
    record = Envelope(handler="newer", arguments=b"")
    assert retrying().decide(record, Fault(), "no handler").after_s is not None


def test_the_history_is_bounded_and_the_count_is_not() -> None:
    desk, record = retrying(Retry(max_attempts=1000)), Envelope(handler="h", arguments=b"")
    for attempt in range(1, 200):
        record = again(desk, record, "boom", attempt)[2]
    assert len(record.options["history"]) == ATTEMPTS_KEPT_MAX <= ATTEMPTS_MAX
    assert [each[0] for each in record.options["history"]][:2] == [1, 199 - ATTEMPTS_KEPT_MAX + 2]
    assert record.options["failures"] == {"": 199}
    assert record.after == 199


def test_a_record_of_the_largest_size_can_be_retried_and_die() -> None:
    # Given: the largest record that can be submitted, and errors as large as they get
    arguments = b"a" * (RECORD_BYTES_MAX - 30)
    record = Envelope(handler="h", arguments=arguments, submitted_ms=NOW_MS)
    encode_envelope(record)
    with pytest.raises(RecordError):
        encode_envelope(Envelope(handler="h", arguments=arguments + b"a" * 30, submitted_ms=NOW_MS))
    names = [f"{number:03}{'m' * 190}" for number in range(50)]
    desk = retrying(
        Retry(max_attempts=1, on={name: Retry(max_attempts=9) for name in names}), node="\N{SNOWMAN}" * 1000
    )
    text = "\N{COLLISION SYMBOL}" * 20_000
    # When
    for attempt in range(1, 60):
        record = again(desk, record, text, attempt, fault=Fault((names[attempt % len(names)],)))[2]
    # Then
    verdict = desk.decide(record, BROKEN, text)
    attempts = desk.attempts(record, 60, text, NOW_MS)
    value = encode_envelope(record, headroom_bytes=HEADROOM_BYTES)
    assert len(encode_dead(verdict.reason, value, attempts=attempts)) < MESSAGE_BYTES_MAX - 1000


def test_the_dead_record_has_them_too() -> None:
    attempts = retrying(None).attempts(Envelope(handler="h", arguments=b""), 1, "boom", NOW_MS)
    found = decode_dead(encode_dead("boom", b"v", attempts=attempts))
    assert found.attempts == tuple(attempts)  # type: ignore[union-attr]


@pytest.mark.parametrize(
    "value", [None, b"", b"QD", b"QT\x01abc", b"QD\x02abc", b"QD\x01\xc1", b"QD\x01\x93\x01\x02\x03"]
)
def test_what_is_no_delayed_task_is_refused(value: bytes | None) -> None:
    with pytest.raises(RecordError, match="delayed"):
        decode_delayed(value)


def test_a_delayed_task_comes_back() -> None:
    assert decode_delayed(encode_delayed(Delayed(NOW_MS, "high", b"v"))) == Delayed(NOW_MS, "high", b"v")


def test_a_suspect_keeps_its_node_deaths_until_a_run_ends_in_another_way() -> None:
    desk, record = retrying(Retry()), Envelope(handler="h", arguments=b"")
    suspicion = Suspicion(3, 8, 1, has_died_alone=True)
    forward = desk.retry(
        record, "low", attempt=2, after_s=0.0, rule=None, error="died", now_ms=NOW_MS, suspicion=suspicion
    )
    suspect = decode_envelope(decode_delayed(forward.value).value)
    assert suspicion_of(suspect.options) == suspicion
    assert suspicion_of(again(desk, suspect, "ValueError", 3)[2].options) == Suspicion()


@pytest.mark.parametrize("tenant", ["acme", ""])
def test_retry_and_dead_records_keep_the_tenant_of_their_queue(tenant: str) -> None:
    envelope, planner = Envelope(handler="h", arguments=b""), retrying(Retry())
    origin, terms = RecordOrigin(QueueId("h", tenant=tenant), "t.tasks", 0, 1), Terms(guarantee=Guarantee.AT_LEAST_ONCE)
    record = Record(Task(1, 1, 1, "h", b""), 0, origin, 0, terms, encode_envelope(envelope))
    retry = StoreRetry(key=1, attempt=1, after_s=1.0, is_counted=True, error="x")
    retried = decode_delayed(retry_record(retry, record, envelope, planner, NOW_MS).value)
    death = StoreDead(key=1, attempt=1, reason="x", error="x")
    dead = decode_dead(dead_record(death, record, envelope, planner, NOW_MS))
    assert [decode_envelope(each.value).options.get(TENANT) for each in (retried, dead)] == [tenant or None] * 2


def test_a_retry_keeps_the_end_of_its_last_traceback_only() -> None:
    record = Envelope(handler="h", arguments=bytes(RECORD_BYTES_MAX - 100))
    _, _, record = again(retrying(Retry()), record, "ValueError: no\n" + "outer frame\n" * 5000 + "inner frame", 1)
    assert last_traceback(record).endswith("outer frame\ninner frame")
    _, _, record = again(retrying(Retry()), record, "its worker died", 2)
    assert last_traceback(record) == ""


def test_a_retry_waits_only_for_dependencies_that_the_attempt_before_it_has_named() -> None:
    desk, keys = retrying(), encode_after([7, 8])
    record = Envelope(handler="h", arguments=b"", submitted_ms=NOW_MS)
    waits = []
    for attempt, after in enumerate((b"", keys, b""), 1):
        retry = desk.retry(
            record, "low", attempt=attempt, after_s=0, rule=None, error="", now_ms=NOW_MS, next_after=after
        )
        record = decode_envelope(decode_delayed(retry.value).value)
        waits.append(queue_of(record, "low", DEFAULT_LANE).dependent)
    assert waits == [False, True, False]
    assert dependencies_of(record.options) == Dependencies(keys, attempt=2)


@pytest.mark.parametrize(
    ("is_dependent", "policy", "is_retried"),
    [(True, Retry(), False), (True, Retry(on={ResultGone: Retry()}), True), (False, Retry(), True)],
)
def test_a_dependent_is_not_retried_for_a_missing_result(is_dependent: bool, policy: Retry, is_retried: bool) -> None:
    options = {"dependencies": Dependencies(encode_after(7))} if is_dependent else {}
    record = Envelope(handler="h", arguments=b"", options=options)
    decision = retrying(policy).decide(record, Fault(class_names(ResultGone)), "ResultGone: task 7")
    assert (decision.after_s is not None) == is_retried
