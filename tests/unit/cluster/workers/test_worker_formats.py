"""The bytes that released workers and stored ledgers have. They are in `protocol_1.json`, and must never change.

A failure here means that a message or one of the executor's value types has changed. Append a field to the message
instead, or add a new `PROTOCOL` and keep this one.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import get_args

import msgspec
import pytest

from quorate.cluster.node.flow.adoption import Ticket, open_ticket
from quorate.cluster.node.members.workers_table import WorkersTable
from quorate.cluster.values.log.queues import QueueId
from quorate.cluster.values.workers import protocol as p
from quorate.cluster.values.workers.manifest import decode_manifest
from quorate.executor import (
    Answer,
    Batch,
    CheckResult,
    Fault,
    Guarantee,
    Handler,
    Label,
    Lane,
    Limit,
    Limits,
    LogPart,
    LogRow,
    Obstacle,
    ObstacleKind,
    Outcome,
    Progress,
    Retry,
    Status,
    Task,
    TaskPlace,
)
from quorate.executor.internal_api import PoolState, RunningTask

FROZEN = json.loads(Path(__file__).with_name("protocol_1.json").read_text())
NAME, LANE, BUCKETS = ("send", "bulk"), Lane.IO_LONG, list(range(18))
LABEL = Label(handler="send", kind="bulk", lane=LANE, why="slow", mean_s=1.5, p95_s=2.5, cpu_s=0.5, samples=9)
OBSTACLE = Obstacle(kind=ObstacleKind.MAX_RUNNING, limit=2.0, detail="detail", note="note")
TASK = Task(
    seq=1,
    key=2,
    attempt=3,
    handler="send",
    arguments=b"arguments",
    kind="bulk",
    level=1,
    lease=4,
    expires_ms=5,
    stored_s=6.5,
    answered=7,
    trace="trace",
    metadata=b"metadata",
    setbacks=8,
    tenant="acme",
    failures=9,
    after=b"after",
)
FAULT = Fault(classes=["builtins.OSError"], after_s=1.5, is_final=True, next_arguments=b"next", next_after=b"after")
OUTCOME = Outcome(
    seq=1,
    key=2,
    status=Status.FAILED,
    result=b"result",
    error="error",
    traceback="traceback",
    wall_s=1.5,
    cpu_s=0.5,
    output="output",
    fault=FAULT,
    checked=CheckResult(answer=Answer.NOT_DONE, why="why"),
)
POOL = PoolState(
    slots=9, long_slots=8, long=7, unknown=6, probes=5, lent=4, is_shared=True, is_starting=False, failure="x"
)
ROOM = p.Room(
    received=1,
    total=2,
    waiting_tasks=(3,),
    pools={4: POOL},
    loads={4: 5, "send": 6, NAME: 7},
    queued=[(NAME, 8)],
    isolated={NAME: 9},
    tokens={"send": 10},
    is_accepting=True,
    revision=11,
    gathering={NAME: 12},
    memory_share=0.5,
)
DESCRIPTION = p.Description(
    handler_kind=NAME,
    pool=4,
    lane=LANE,
    mean_s=1.5,
    is_unknown=True,
    limits=[("send", OBSTACLE)],
    rate=OBSTACLE,
    burst=2,
    blocker=None,
    batch_size=3,
    note="note",
)
STATUS = p.WorkerStatus(
    why_not_ready="why",
    lanes={LANE: p.LaneStatus(slots=1, running=2, queued=3, mean_s=4.5, started=5)},
    running={"send": (1, 2.5)},
    handlers={
        "send": p.HandlerStatus(
            finished=1,
            mean_s=2.5,
            started=3,
            done=4,
            failed=5,
            run_counts=BUCKETS,
            run_sum_s=6.5,
            wait_counts=BUCKETS[::-1],
            wait_sum_s=7.5,
        )
    },
    labels=[LABEL],
    adjustments={"send": "lowered"},
)
LIMITS = Limits(
    workers=1,
    io_threads_max=2,
    loop_tasks_max=3,
    handlers={"send": 4},
    lanes={LANE: 5},
    rates={"send": 6.5},
    paused_handlers=frozenset({"send"}),
    paused_lanes=frozenset({LANE}),
)
FROM_WORKER = [
    p.Hello(
        protocol=1, name="worker", version="0.7.0", secret=b"s" * 32, epoch=2, digest=b"d", held=3, is_leaving=True
    ),
    p.Held(ticket=b"ticket", is_stopped=True, has_ended=False),
    p.Declarations(manifest=b"manifest"),
    p.Report(
        outcomes=[OUTCOME],
        done=[1],
        run_times=[(1, 2.5)],
        costs=[(1, 3)],
        progress=[Progress(seq=1, key=2, done=3.5, total=4.5, note="note")],
        output=[(1, "line")],
        room=ROOM,
        descriptions={NAME: DESCRIPTION},
        forgets=True,
    ),
    p.Beat(number=1, status=STATUS),
    p.Reply(
        number=1,
        running=[RunningTask(key=2, handler="send", kind="bulk", lane=LANE, running_s=1.5)],
        use={"send": (3, 4)},
        place=TaskPlace(running_s=1.5, pid=2, handler_running=3, handler_max=4, lane=LANE),
    ),
    p.Echo(),
    p.Leaving(),
    p.Goodbye(status=STATUS),
    p.Received(total_bytes=1),
]
TO_WORKER = [
    p.NeedManifest(),
    p.Welcome(host="node", session=1, lease_s=10.0, adopted=[2]),
    p.Lease(beat=1),
    p.Echo(),
    p.Run(tasks=[TASK], tickets=[b"ticket"], monotonic_s=1.5, wall_ms=2),
    p.Settled(keys=[1]),
    p.Stop(keys=[1], kill_after_s=1.5),
    p.Return(handlers=["send"], lanes=[LANE]),
    p.Tune(limits=LIMITS),
    p.Tell(labels=[LABEL]),
    p.Expect(waiting={NAME: 1}),
    p.Describe(handler_kinds=[NAME]),
    p.AskRunning(number=1, count=2),
    p.AskUse(number=1, handlers=["send"]),
    p.AskPlace(number=1, key=2, handler="send", kind="bulk"),
    p.AskRunners(number=1, reasons=2),
    p.Move(api="node:1"),
    p.Received(total_bytes=1),
]
HANDLERS = [
    Handler(name="pay", guarantee=Guarantee.AT_MOST_ONCE, retry=None, limits=[Limit("bank", concurrency=2)]),
    Handler(name="send", module="shop", lane=LANE, retry=Retry(max_attempts=2), batch=Batch(size=4, wait_s=0.5)),
]
TICKET = Ticket(key=7, attempt=1, session=2, queue=QueueId("send", "bulk", tenant="acme"), value=b"record")


def frozen(name):
    return bytes.fromhex(FROZEN[name])


def extends(new, old):
    """Return whether two values differ only in fields that were appended to arrays, which an old reader ignores."""
    if isinstance(old, dict) and isinstance(new, dict):
        return list(new) == list(old) and all(map(extends, new.values(), old.values()))
    if isinstance(old, list) and isinstance(new, list):
        return len(new) >= len(old) and all(map(extends, new, old))
    return (type(new), new) == (type(old), old)


def test_every_message_has_a_sample():
    assert {type(each) for each in FROM_WORKER} == set(get_args(p.FromWorker))
    assert {type(each) for each in TO_WORKER} == set(get_args(p.ToWorker))


@pytest.mark.parametrize("message", [*FROM_WORKER, *TO_WORKER], ids=lambda message: type(message).__name__)
def test_a_message_has_the_bytes_of_protocol_1(message):
    decode, data = (
        p.decode_from_worker if message in FROM_WORKER else p.decode_to_worker,
        frozen(type(message).__name__),
    )
    assert decode(data) == [message]
    [frame] = p.encode_frames([message])
    assert extends(*(msgspec.msgpack.decode(each) for each in (frame, data)))


def test_a_report_with_a_log_has_the_bytes_of_version_0_8():
    report = p.Report(log=[LogPart(seq=1, key=2, attempt=3, run=4, first=5, rows=[LogRow("output", 6, b"text")])])
    data = bytes.fromhex("919ca65265706f7274909090909090c080c290919601020304059193a66f757470757406c40474657874")
    assert p.decode_from_worker(data) == [report]
    assert extends(*(msgspec.msgpack.decode(each) for each in (*p.encode_frames([report]), data)))


def test_the_enumerations_have_the_values_of_protocol_1():
    values = {kind.__name__: sorted(each.value for each in kind) for kind in (Answer, Lane, ObstacleKind, Status)}
    assert values == FROZEN["enumerations"]


def test_a_stored_manifest_still_opens():
    assert list(decode_manifest(frozen("manifest")).handlers.values()) == HANDLERS


def test_a_ticket_from_an_older_host_still_opens():
    assert open_ticket(frozen("ticket"), b"s" * 32) == TICKET


def test_a_stored_table_still_opens_and_is_stored_in_the_same_form():
    table, pieces = WorkersTable(), [bytes.fromhex(piece) for piece in FROZEN["table"]]
    table.load(pieces, 1)
    [worker], [manifest] = table.workers.values(), table.manifests.values()
    assert (worker.session, worker.epoch, worker.seal) == (2, 3, b"s" * 32)
    assert (manifest.data, manifest.is_complete, manifest.used_ms) == (frozen("manifest"), True, 1_800_000_000_000)
    assert list(table.freeze()) == pieces
