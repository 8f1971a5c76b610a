"""Tests the node's side of the remote worker protocol: reports, reconnects, lost workers, draining and access."""

from __future__ import annotations

import threading
import time
from collections.abc import Iterator

import grpc
import pytest

from quorate.executor import ExecutorError, Lane, Status
from quorate.executor.rpc import Access
from quorate.executor.rpc import workers_pb2 as pb
from tests.integration.remote_workers.raw_worker import RawWorker
from tests.integration.standalone_executor.executor_harness import ExecutorHarness
from tests.waiting import until

pytestmark = [pytest.mark.timeout(60), pytest.mark.slow]

RETURN_S = 1.0
TOKEN = "0123456789abcdef0123456789abcdef"


@pytest.fixture(scope="module")
def harness() -> Iterator[ExecutorHarness]:
    harness = ExecutorHarness(())
    yield harness
    harness.executor.stop(0.0)


@pytest.fixture(scope="module")
def port(harness: ExecutorHarness) -> int:
    return harness.executor.listen("127.0.0.1:0", return_s=RETURN_S)


@pytest.fixture(scope="module")
def patient() -> Iterator[tuple[ExecutorHarness, int]]:
    """Yield a second executor and its port, for tests in which a worker must reconnect in time."""
    harness = ExecutorHarness(())
    yield harness, harness.executor.listen("127.0.0.1:0", return_s=30.0)
    harness.executor.stop(0.0)


@pytest.fixture
def name(harness: ExecutorHarness, request: pytest.FixtureRequest) -> str:
    """Return a handler name that is unique to the test, because all tests share the executor."""
    return str(request.node.name)


def terms(name: str, **options: object) -> tuple[pb.HandlerTerms, ...]:
    return (pb.HandlerTerms(name=name, **options),)  # type: ignore[arg-type]


def test_a_worker_can_report_only_its_own_tasks(harness: ExecutorHarness, port: int, name: str) -> None:
    honest = RawWorker(port, handlers=terms(name))
    honest.heard("welcome")
    seq = harness.offer(name)
    number = honest.task().number
    # Given another worker that reports the first worker's task
    liar = RawWorker(port, handlers=terms(f"{name} too"))
    liar.heard("welcome")
    liar.end(number, number + 1, 1 << 63)
    other = harness.offer(f"{name} too")
    liar.end(liar.task().number)
    assert harness.outcome(other).status is Status.DONE
    # Then that report is ignored
    assert seq not in harness.outcomes
    honest.end(number, number, status=pb.TaskEnd.FAILED, error="E: first")
    honest.end(number)
    outcome = harness.outcome(seq)
    assert (outcome.status, outcome.error) == (Status.FAILED, "E: first")
    honest.hang_up()
    liar.hang_up()


def test_a_worker_resumes_its_session_after_reconnecting(patient: tuple[ExecutorHarness, int], name: str) -> None:
    harness, port = patient
    worker = RawWorker(port, handlers=terms(name), slots=2)
    worker.heard("welcome")
    first = harness.offer(name)
    number = worker.task().number
    worker.hang_up()
    again = RawWorker(port, handlers=terms(name), slots=2, session=worker.session, numbers=(number,))
    again.heard("welcome")
    assert again.is_resumed
    again.end(number)
    assert harness.outcome(first).status is Status.DONE
    # And it goes on getting tasks
    second = harness.offer(name)
    again.end(again.task().number)
    assert harness.outcome(second).status is Status.DONE
    again.hang_up()


def test_an_undelivered_task_is_resent(patient: tuple[ExecutorHarness, int], name: str) -> None:
    harness, port = patient
    worker = RawWorker(port, handlers=terms(name))
    worker.heard("welcome")
    seq = harness.offer(name)
    worker.task()
    worker.hang_up()
    again = RawWorker(port, handlers=terms(name), session=worker.session)  # it reports no running tasks
    again.end(again.task().number)
    assert harness.outcome(seq).status is Status.DONE
    again.hang_up()


def test_a_lost_worker_costs_its_tasks_an_attempt(harness: ExecutorHarness, port: int, name: str) -> None:
    worker = RawWorker(port, handlers=terms(name))
    worker.heard("welcome")
    seq = harness.offer(name)
    worker.task()
    worker.hang_up()
    outcome = harness.outcome(seq)
    assert outcome.status is Status.DIED
    assert "did not reconnect" in (outcome.error or "")
    # A late reconnect gets a new session
    late = RawWorker(port, handlers=terms(name), session=worker.session, numbers=(worker.tasks[0].number,))
    late.heard("welcome")
    assert not late.is_resumed
    late.hang_up()


def test_another_worker_takes_over_queued_tasks(harness: ExecutorHarness, port: int, name: str) -> None:
    lost = RawWorker(port, handlers=terms(name))
    lost.heard("welcome")
    seqs = harness.offer_many(name, [()] * 20)
    lost.task()
    lost.hang_up()
    other = RawWorker(port, handlers=terms(name))
    for at in range(19):
        other.end(other.task(at).number)
    assert [harness.outcome(seq).status for seq in seqs] == [Status.DIED, *[Status.DONE] * 19]
    other.hang_up()


def test_a_worker_stays_within_its_slots(harness: ExecutorHarness, port: int, name: str) -> None:
    worker = RawWorker(port, handlers=terms(name, lane="io-long"), slots=2)
    worker.heard("welcome")
    seqs = harness.offer_many(name, [()] * 5)
    for at in range(5):
        number = worker.task(at).number
        if at >= 1:  # two run, so one ends before the next comes
            assert len(worker.tasks) <= at + 1
            worker.end(worker.tasks[at - 1].number)
        assert number
    worker.end(worker.tasks[4].number)
    assert {harness.outcome(seq).status for seq in seqs} == {Status.DONE}
    worker.hang_up()


def test_a_cancellation_is_forwarded_to_the_worker(harness: ExecutorHarness, port: int, name: str) -> None:
    worker = RawWorker(port, handlers=terms(name))
    worker.heard("welcome")
    seq = harness.offer(name)
    number = worker.task().number
    assert harness.executor.cancel(seq)
    worker.heard("cancel")
    worker.end(number, status=pb.TaskEnd.CANCELLED)
    assert harness.outcome(seq).status is Status.CANCELLED
    worker.hang_up()


def test_expiry_is_sent_to_the_worker_which_may_ignore_it(harness: ExecutorHarness, port: int, name: str) -> None:
    late_ms = int(time.time() * 1000) - 60_000  # before the hello, from which the node counts `expires_in_s`
    worker = RawWorker(port, handlers=terms(name))
    worker.heard("welcome")
    seqs = [harness.offer(name, expires_ms=late_ms) for _ in range(2)]
    assert worker.task(0).expires_in_s <= -60.0 + 1.0
    worker.end(worker.task(0).number)
    worker.end(worker.task(1).number, status=pb.TaskEnd.EXPIRED, error="a minute ago")
    assert [harness.outcome(seq).status for seq in seqs] == [Status.DONE, Status.EXPIRED]
    assert harness.outcome(seqs[1]).error == "a minute ago"
    worker.hang_up()


def test_a_leaving_worker_gets_no_new_tasks(harness: ExecutorHarness, port: int, name: str) -> None:
    worker = RawWorker(port, handlers=terms(name), slots=4)
    stays = RawWorker(port, handlers=terms(name), slots=4)
    for each in (worker, stays):
        each.heard("welcome")
    worker.say(leaving=pb.Leaving())
    worker.heard("drain")
    seqs = harness.offer_many(name, [()] * 4)
    for at in range(4):
        stays.end(stays.task(at).number)
    assert {harness.outcome(seq).status for seq in seqs} == {Status.DONE}
    assert worker.tasks == []
    worker.hang_up()
    stays.hang_up()


def test_new_workers_take_over_when_the_old_ones_have_left(harness: ExecutorHarness, port: int, name: str) -> None:
    old = RawWorker(port, handlers=terms(name))
    old.heard("welcome")
    new = RawWorker(port, handlers=terms(name, version="2"))
    new.heard("welcome")
    first = harness.offer(name)
    number = old.task().number
    # When: the old one leaves, and finishes what it has
    old.say(leaving=pb.Leaving())
    old.heard("drain")
    second = harness.offer(name)
    old.end(number)
    old.close()
    # Then
    new.end(new.task().number)
    assert [harness.outcome(seq).status for seq in (first, second)] == [Status.DONE, Status.DONE]
    new.hang_up()


@pytest.mark.parametrize("how", ["leaves", "dies"])
def test_new_workers_take_over_while_the_last_old_one_still_has_a_task(
    patient: tuple[ExecutorHarness, int], name: str, how: str
) -> None:
    harness, port = patient
    old = RawWorker(port, handlers=terms(name))
    old.heard("welcome")
    new = RawWorker(port, handlers=terms(name) + terms(f"{name} added"))
    new.heard("welcome")
    long, queued = harness.offer_many(name, [()] * 2)
    number = old.task().number
    if how == "leaves":
        old.say(leaving=pb.Leaving())
    else:
        old.hang_up()
    new.end(new.task().number)
    assert harness.outcome(queued).status is Status.DONE
    assert [each.why for each in harness.executor.sources() if name in each.handlers] == [""]
    # And the old worker can still report its task
    if how == "dies":
        old = RawWorker(port, handlers=terms(name), session=old.session, numbers=(number,))
    old.end(number)
    assert harness.outcome(long).status is Status.DONE
    old.hang_up()
    new.hang_up()


def test_tasks_wait_for_a_worker_that_is_being_replaced(harness: ExecutorHarness, port: int, name: str) -> None:
    first = RawWorker(port, handlers=terms(name))
    first.heard("welcome")
    first.say(leaving=pb.Leaving())
    first.heard("drain")
    first.close()
    until(lambda: all(runner.pid for runner in harness.executor.statistics().runners), "the worker did not leave")
    seq = harness.offer(name)
    assert harness.executor.room(Lane.IO_SHORT) > 0
    second = RawWorker(port, handlers=terms(name))
    second.end(second.task().number)
    assert harness.outcome(seq).status is Status.DONE
    second.hang_up()


@pytest.mark.parametrize(
    ("hello", "why"),
    [
        ({"protocol": 99}, "protocol 99"),
        ({"slots": 0}, "0 slots"),
        ({"handlers": ()}, "0 handlers"),
        ({"handlers": terms("pay", guarantee="exactly-once")}, "needs a check"),
        ({"handlers": terms("pay", lane="fast")}, "unknown lane 'fast'"),
    ],
)
def test_an_invalid_hello_is_refused_with_the_reason(port: int, hello: dict[str, object], why: str) -> None:
    worker = RawWorker(port, **hello)  # type: ignore[arg-type]
    worker.heard("end")
    assert worker.error is not None
    assert worker.error.code() is grpc.StatusCode.INVALID_ARGUMENT  # type: ignore[attr-defined]
    assert why in worker.error.details()  # type: ignore[attr-defined]


def test_a_worker_without_the_token_is_refused(harness: ExecutorHarness) -> None:
    port = harness.executor.listen("127.0.0.1:0", Access(token=TOKEN))
    for access in (Access(), Access(token=TOKEN[::-1])):
        stranger = RawWorker(port, access=access)
        stranger.heard("end")
        assert stranger.error is not None
        assert stranger.error.code() is grpc.StatusCode.UNAUTHENTICATED  # type: ignore[attr-defined]
    friend = RawWorker(port, access=Access(token=TOKEN))
    friend.heard("welcome")
    friend.hang_up()


def test_listening_beyond_loopback_requires_tls(harness: ExecutorHarness) -> None:
    with pytest.raises(ExecutorError, match="would not be encrypted"):
        harness.executor.listen("0.0.0.0:0", Access(token=TOKEN))


def test_an_executor_that_stops_lets_its_workers_finish() -> None:
    harness = ExecutorHarness(())
    worker = RawWorker(harness.executor.listen("127.0.0.1:0"))
    worker.heard("welcome")
    seq = harness.offer("work")
    number = worker.task().number
    stopping = threading.Thread(target=harness.executor.stop, args=(20.0,))
    stopping.start()
    worker.heard("drain")
    worker.end(number)
    assert harness.outcome(seq).status is Status.DONE
    worker.hang_up()
    stopping.join(10.0)
    assert not stopping.is_alive()
    until(lambda: worker.error is not None or "end" in worker.words, "the stream is still open")


def test_a_stop_reports_a_leased_task_only_when_the_worker_has_stopped_it() -> None:
    harness = ExecutorHarness(())
    worker = RawWorker(harness.executor.listen("127.0.0.1:0", return_s=30.0))
    worker.heard("welcome")
    harness.executor.hold(7, time.monotonic() + 600.0)
    seq = harness.offer("work", lease=7)
    number = worker.task().number
    stopping = threading.Thread(target=harness.executor.stop, args=(0.0,))
    stopping.start()
    # When the grace period is over, then the worker is told to stop the task, and the node still listens to it
    worker.heard("cancel")
    beats = worker.words.count("beat")
    worker.say(beat=pb.WorkerBeat(number=1))
    worker.until(lambda: worker.words.count("beat") > beats, "the heartbeat was not answered")
    assert seq not in harness.outcomes
    worker.end(number, status=pb.TaskEnd.CANCELLED)
    assert harness.outcome(seq).status is Status.LOST
    stopping.join()
    worker.hang_up()


def test_a_stop_outwaits_the_lease_of_a_worker_that_does_not_answer() -> None:
    harness = ExecutorHarness(())
    worker = RawWorker(harness.executor.listen("127.0.0.1:0", return_s=30.0))
    worker.heard("welcome")
    harness.executor.hold(7, lease_ends_s := time.monotonic() + 5.0)
    seq = harness.offer("work", lease=7)
    worker.task()
    worker.hang_up()
    harness.executor.stop(0.0)
    assert harness.outcome(seq).status is Status.LOST
    assert time.monotonic() >= lease_ends_s
