"""Nothing of a remote worker is taken on trust: declarations, answers, sizes."""

from __future__ import annotations

import pytest

from quorate.executor import CheckTerms, CheckWhen, Guarantee, Handler, HandlerError, Lane, Retry, Status, Task
from quorate.executor.rpc import workers_pb2 as pb
from quorate.executor.running.ipc.result_row import ResultRow
from quorate.executor.running.remote_workers.wire import (
    HANDLERS_MAX,
    as_messages,
    read_handlers,
    read_task_ends,
    run_message,
)
from quorate.executor.running.runners.messages import TasksDone, TasksEnded, TasksRecalled, parse_message
from quorate.executor.values.encoding.payload import PAYLOAD_BYTES_MAX, lost_value


def test_a_declaration_survives_the_way() -> None:
    handler = Handler(
        name="pay",
        lane=Lane.IO_LONG,
        guarantee=Guarantee.EXACTLY_ONCE,
        timeout_s=2.5,
        version="3",
        is_async=True,
        max_running=4,
        max_rate=0.5,
        finishes_when_cancelled=True,
        returns_none=True,
        retry=Retry(
            max_attempts=7, base_s=2.0, cap_s=30.0, on={"shop.Busy": Retry(max_attempts=99)}, never=("ValueError",)
        ),
        check=CheckTerms(when=CheckWhen.ALWAYS, is_fencing=True, settle_s=3.0, timeout_s=4.0, is_async=True),
    )
    rules = [pb.RetryRule(error="shop.Busy", max_attempts=99, base_s=Retry().base_s, cap_s=Retry().cap_s)]
    terms = pb.HandlerTerms(
        name="pay",
        lane="io-long",
        guarantee="exactly-once",
        timeout_s=2.5,
        version="3",
        max_running=4,
        max_rate=0.5,
        finishes_when_cancelled=True,
        returns_none=True,
        retry=pb.RetryTerms(max_attempts=7, base_s=2.0, cap_s=30.0, rules=[*rules, pb.RetryRule(error="ValueError")]),
        check=pb.CheckOfHandler(when="always", is_fencing=True, settle_s=3.0, timeout_s=4.0),
    )
    hello = pb.WorkerHello(slots=1, handlers=[terms])
    assert read_handlers(hello) == (handler,)


@pytest.mark.parametrize(
    "terms",
    [
        pb.HandlerTerms(name=""),
        pb.HandlerTerms(name="check of pay"),
        pb.HandlerTerms(name="a", timeout_s=float("nan")),
        pb.HandlerTerms(name="a", guarantee="twice"),
        pb.HandlerTerms(name="a", retry=pb.RetryTerms(max_attempts=0)),
    ],
)
def test_a_declaration_that_makes_no_sense_is_refused(terms: pb.HandlerTerms) -> None:
    with pytest.raises(HandlerError):
        read_handlers(pb.WorkerHello(slots=1, handlers=[terms]))


def test_ten_thousand_handlers_are_accepted_but_not_any_number_or_duplicates() -> None:
    def hello(count: int) -> pb.WorkerHello:
        return pb.WorkerHello(slots=1, handlers=[pb.HandlerTerms(name=f"h{number}") for number in range(count)])

    many = hello(10_000)
    assert len(read_handlers(many)) == 10_000
    many.handlers.add(name="h7")
    with pytest.raises(HandlerError, match="declares 'h7' twice"):
        read_handlers(many)
    with pytest.raises(HandlerError, match=f"declares {HANDLERS_MAX + 1} handlers; expected 1 to {HANDLERS_MAX}"):
        read_handlers(hello(HANDLERS_MAX + 1))


def test_a_task_tells_what_the_worker_needs_and_a_check_is_a_question() -> None:
    tasks = [Task(5, 50, 2, "pay", b"a", "big", lease=9), Task(6, 60, 1, "check of pay", b"b")]
    first, second = run_message(7, tasks, [1.5, None]).run.tasks
    assert (first.number, first.key, first.attempt, first.handler, first.kind) == (7, 50, 2, "pay", "big")
    assert (first.arguments, first.time_left_s, first.lease, first.is_question) == (b"a", 1.5, 9, False)
    assert (second.number, second.handler, second.is_question) == (8, "pay", True)


def test_when_a_task_expires_is_told_from_the_last_beat_on_and_no_clock_is_compared() -> None:
    tasks = [Task(5, 50, 1, "offer", b"a", expires_ms=1_700_000_002_500), Task(6, 60, 1, "offer", b"a")]
    first, second = run_message(7, tasks, [None, None], heartbeat_arrived_s=1_700_000_000.0).run.tasks
    assert first.expires_in_s == 2.5
    assert not second.HasField("expires_in_s")
    (message,) = as_messages(read_task_ends([pb.TaskEnd(number=7, status=pb.TaskEnd.EXPIRED, error="late")]), {7})
    said = parse_message(message)
    assert isinstance(said, TasksEnded)
    assert said.rows == [ResultRow(7, "expired", error="late")]


def test_answers_become_what_a_runner_process_would_say() -> None:
    ends = [
        pb.TaskEnd(number=1, wall_s=0.5, cpu_s=0.1),
        pb.TaskEnd(number=2),
        pb.TaskEnd(number=3, result=b"\x01"),
        pb.TaskEnd(number=4, status=pb.TaskEnd.RETURNED),
        pb.TaskEnd(number=5, status=pb.TaskEnd.RETURNED),
        pb.TaskEnd(number=6, status=pb.TaskEnd.DIED, error="segfault"),
    ]
    done, ended, recalled = map(parse_message, as_messages(read_task_ends(ends), {4}))
    assert isinstance(done, TasksDone)
    assert done.numbers == [1, 2]
    assert [row[:2] for row in done.samples] == [(1, 0.5)]
    assert isinstance(ended, TasksEnded)
    assert [(row.number, row.status) for row in ended.rows] == [(3, "done"), (5, "returned"), (6, "died")]
    assert recalled == TasksRecalled(numbers=[4])


def test_whatever_a_worker_says_of_an_end_can_be_read() -> None:
    ends = [
        pb.TaskEnd(number=1, status=17),  # type: ignore[arg-type]
        pb.TaskEnd(number=2, result=b"x" * 1_000_000),
        pb.TaskEnd(number=3, status=pb.TaskEnd.FAILED, error="e" * 100_000, traceback="t" * 100_000),
        pb.TaskEnd(number=4, wall_s=float("nan"), cpu_s=float("inf")),
        pb.TaskEnd(number=5, status=pb.TaskEnd.FAILED, retry_after_s=float("nan"), error_classes=["c"] * 100),
        pb.TaskEnd(number=6, answer="maybe", why="w" * 10_000),
    ]
    messages = as_messages(read_task_ends(ends), set())
    rows = {
        row.number: row for said in map(parse_message, messages) if isinstance(said, TasksEnded) for row in said.rows
    }
    assert (rows[1].status, rows[2].status) == (Status.FAILED.value, Status.DONE.value)
    assert "more than 900000 bytes" in (lost_value(rows[2].result) or "")
    assert len(rows[3].error) <= 2_000
    assert rows[5].fault.after_s is None


def test_an_oversized_result_does_not_hide_an_unknown_status() -> None:
    [row] = read_task_ends([pb.TaskEnd(number=1, status=99, result=bytes(PAYLOAD_BYTES_MAX + 1))])
    assert row.status == Status.FAILED.value


def test_a_retry_may_have_new_arguments_unless_they_are_too_large() -> None:
    ends = [
        pb.TaskEnd(status=pb.TaskEnd.FAILED, retry_after_s=2.0, next_arguments=data, next_after=b"keys")
        for data in (b"next", b"x" * (PAYLOAD_BYTES_MAX + 1))
    ]
    faults = [row.fault for row in read_task_ends(ends)]
    found = [(each.next_arguments, each.next_after, each.is_final) for each in faults]
    assert found == [(b"next", b"keys", False), (None, b"keys", True)]
