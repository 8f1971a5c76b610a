"""A worker can affect only the tasks that it was given, and only with outcomes that an executor could have."""

from __future__ import annotations

import math
from types import SimpleNamespace

import pytest

from quorate.cluster.node.flow.adoption import Ticket, open_ticket
from quorate.cluster.node.flow.inbox import Acknowledgments, DoneKeys, FlowInbox
from quorate.cluster.node.flow.task_reports import TaskReports
from quorate.cluster.node.lifecycle.events import RunAdopted, SessionOpened
from quorate.cluster.node.lifecycle.live_task import Record, Terms
from quorate.cluster.node.lifecycle.task_life import TaskLife
from quorate.cluster.node.members.workers_table import Registration
from quorate.cluster.node.workers.executor_proxy import ExecutorProxy
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.log.records import RecordOrigin
from quorate.cluster.values.workers.protocol import REVISION, Describe, Report
from quorate.cluster.worker.rooms import Rooms
from quorate.executor import (
    PAYLOAD_BYTES_MAX,
    Answer,
    Capacity,
    CheckResult,
    Fault,
    Guarantee,
    Lane,
    LogPart,
    LogRow,
    Outcome,
    Progress,
    Status,
    Task,
)
from quorate.executor.internal_api import TRACEBACK_CHARS_MAX, PoolState, Profile, Snapshot

SEAL, QUEUE, SESSION = b"s" * 32, QueueId("send"), 2
TASK = Task(1, 1, 1, "send", b"")


class Host:
    """A proxy whose host has claimed key 1."""

    def __init__(self, revision=REVISION):
        self.inbox, self.reports, self.sent = FlowInbox(), TaskReports(), []
        self.put = self.sent.extend
        self.logged = []
        logs = SimpleNamespace(add=self.logged.extend, pass_on=lambda outcomes, receiver: receiver(outcomes))
        registration = Registration(SESSION, 1, b"", SEAL)
        self.proxy = ExecutorProxy({}, registration, revision, self, self.inbox, self.reports, logs)
        life = self.proxy.life = TaskLife()
        record = Record(TASK, 0, RecordOrigin(QUEUE, "t", 0, 1), 0, Terms(guarantee=Guarantee.AT_LEAST_ONCE))
        run = {"attempt": 1, "session": SESSION, "is_recovered": False, "is_stopped": False}
        life.handle(SessionOpened(session=SESSION), 0.0)
        life.handle(RunAdopted(record=record._replace(value=b"record"), **run), 0.0)

    def report(self, **fields):
        self.proxy.reported(Report(**fields))
        return self.inbox.take(0)


@pytest.fixture
def host():
    host = Host()
    host.proxy.offer([TASK])
    host.proxy.flush(0.0)
    return host


def test_a_task_is_sent_with_a_ticket_for_its_claim_and_record(host):
    [run] = host.sent
    assert (run.tasks, open_ticket(run.tickets[0], SEAL)) == ([TASK], Ticket(1, 1, SESSION, QUEUE, b"record"))


def test_nothing_that_a_worker_reports_about_another_task_is_used(host):
    outcomes, progress = [Outcome(9, 1, Status.FAILED, output="x")], [Progress(1, 9, 1.0, None, "")]
    log = [LogPart(1, 9, 1, 1, 0, [LogRow("output", 1, b"x")])]
    assert host.report(outcomes=outcomes, done=[9], costs=[(9, 0)], progress=progress, log=log) == []
    assert (host.logged, host.reports.progress(9), len(host.proxy)) == ([], None, 1)


def test_the_output_of_a_worker_of_0_7_becomes_its_tasks_log():
    host = Host(revision=0)
    host.proxy.offer([TASK])
    host.report(outcomes=[Outcome(1, 1, Status.FAILED, output="why")])
    [part] = host.logged
    assert (part.key, part.attempt) == (1, 1)
    assert [(row.kind, row.data) for row in part.rows] == [("output", b"why"), ("end", b"failed")]


def test_an_outcome_cannot_be_redirected_to_another_key(host):
    assert host.report(outcomes=[Outcome(1, 9, Status.FAILED)]) == [[Outcome(1, 1, Status.FAILED)]]


def test_a_run_has_only_one_outcome(host):
    assert host.report(done=[1, 1], outcomes=[Outcome(1, 1, Status.FAILED)]) == [DoneKeys([1], {})]
    assert host.report(done=[1], costs=[(1, 0)]) == []


@pytest.mark.parametrize(
    "fields",
    [
        {"result": bytes(PAYLOAD_BYTES_MAX + 1)},
        *({"wall_s": value} for value in (math.nan, math.inf, -1.0)),
        *({"fault": Fault(after_s=value)} for value in (math.nan, math.inf, -1.0)),
        {"fault": Fault(next_arguments=bytes(PAYLOAD_BYTES_MAX), next_after=b"x")},
    ],
    ids=lambda fields: str(fields)[:40],
)
def test_an_invalid_outcome_is_a_failure(host, fields):
    [[outcome]] = host.report(outcomes=[Outcome(1, 1, Status.DONE, **fields)])
    assert (outcome.status, outcome.error) == (Status.FAILED, "the worker has reported an invalid outcome")


def test_long_texts_are_shortened(host):
    text = "x" * 1_000_000
    [[outcome]] = host.report(outcomes=[Outcome(1, 1, Status.FAILED, error=text, traceback=text, output=text)])
    assert len(outcome.error) == TRACEBACK_CHARS_MAX
    assert len(outcome.traceback) + len(outcome.output) < 100_000


def test_a_run_cannot_be_answered_like_a_check(host):
    [[outcome]] = host.report(outcomes=[Outcome(1, 1, Status.FAILED, checked=CheckResult(Answer.DONE))])
    assert outcome.checked is None


def test_a_check_cannot_be_answered_like_a_run():
    host = Host()
    host.proxy.check([TASK])
    assert host.report(done=[1]) == []
    [[outcome]] = host.report(outcomes=[Outcome(1, 1, Status.DONE, b"result")])
    assert (outcome.result, outcome.checked.answer) == (None, Answer.UNKNOWN)


def test_the_tasks_of_a_stopped_executor_are_returned(host):
    host.proxy.return_all()
    assert host.inbox.take(0) == [[Outcome(1, 1, Status.RETURNED)]]


def test_the_host_computes_the_room_of_the_worker_less_the_tasks_in_transit():
    def capacity():
        snapshot = Snapshot(pools={"pool": PoolState(4, 4)}, is_accepting=True)
        return Capacity(snapshot, lambda *name: Profile(name, "pool", Lane.CPU_LONG, 5.0))

    host, rooms = Host(), Rooms()
    assert host.proxy.capacity().room("send", "") == 0
    host.proxy.flush(0.0)
    assert host.sent == [Describe([("send", "")])]
    rooms.asked.add(("send", ""))
    host.proxy.reported(rooms.report(capacity(), (), (), {}))
    assert host.proxy.capacity().room("send", "") == (room := capacity().room("send", "")) > 0
    host.proxy.offer([TASK])
    assert host.proxy.capacity().room("send", "") == room - 1
    rooms.received = 1
    host.proxy.reported(rooms.report(capacity(), (), (), {}))
    assert host.proxy.capacity().room("send", "") == room


def test_a_worker_can_acknowledge_only_its_unfinished_runs(host):
    assert host.report(acknowledged=[1, 2]) == [Acknowledgments([1])]
    host.report(done=[1])
    assert host.report(acknowledged=[1]) == []
