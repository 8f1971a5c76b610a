"""Values and messages with the same fields: what is filled is read back, and no field is on one side only."""

from __future__ import annotations

from dataclasses import dataclass, fields, is_dataclass
from typing import Any, get_args, get_type_hints

import pytest
from google.protobuf.descriptor import Descriptor

from quorate.cluster.rpc import quorate_pb2 as pb
from quorate.cluster.rpc.mirror import fill, read
from quorate.cluster.values import views
from quorate.cluster.values.schedule import Schedule
from quorate.cluster.values.task import OutputView, ProgressView, TaskDescription, TaskStatus
from quorate.cluster.values.views import (
    AttemptView,
    ChangeView,
    DeadFilter,
    DeadPage,
    DelayedPage,
    DoubtsPage,
    DoubtView,
    ExplainView,
    HandlersView,
    HistoryPage,
    LabelView,
    LanesView,
    LaneView,
    LimitsView,
    LogPage,
    MachineView,
    MemberView,
    NodeView,
    OvertakenPage,
    PeerView,
    QueuesView,
    ResolvedView,
    RunNowView,
    RunsView,
    SchedulesPage,
    SearchPage,
    SettledPage,
    SettledView,
    TaskFilter,
    TaskQuery,
    UnfinishedPage,
    WorkerView,
)

MIRRORED = {
    NodeView: pb.ViewResponse,
    MemberView: pb.MemberView,
    WorkerView: pb.WorkerView,
    MachineView: pb.MachineResponse,
    LanesView: pb.LanesResponse,
    RunsView: pb.RunsResponse,
    HandlersView: pb.HandlersResponse,
    LabelView: pb.LabelView,
    LimitsView: pb.LimitsResponse,
    OutputView: pb.OutputView,
    DeadFilter: pb.DeadFilter,
    DeadPage: pb.DeadResponse,
    SettledPage: pb.SettleDeadResponse,
    DelayedPage: pb.DelayedResponse,
    DoubtsPage: pb.DoubtsResponse,
    ResolvedView: pb.ResolvedView,
    OvertakenPage: pb.OvertakenResponse,
    TaskFilter: pb.TaskFilter,
    HistoryPage: pb.HistoryResponse,
    TaskQuery: pb.TaskQuery,
    SearchPage: pb.SearchResponse,
    ExplainView: pb.ExplainResponse,
    Schedule: pb.Schedule,
    SchedulesPage: pb.SchedulesResponse,
    QueuesView: pb.QueuesResponse,
    UnfinishedPage: pb.UnfinishedResponse,
    RunNowView: pb.RunNowView,
    TaskStatus: pb.TaskStatus,
    LogPage: pb.LogResponse,
}


def compared(kind: type[Any], message: Descriptor) -> set[type[Any]]:
    """Fails where a field is on one side only; all kinds of values that were met."""
    names = {field.name for field in fields(kind)}
    names |= {"zones"} if names & {"arguments", "result"} else set()
    assert names == set(message.fields_by_name), f"{kind.__name__} and {message.name}"
    met = {kind}
    for name, hint in get_type_hints(kind).items():
        for inner in get_args(hint):
            if is_dataclass(inner):
                assert isinstance(inner, type)
                met |= compared(inner, message.fields_by_name[name].message_type)
    return met


def test_values_and_their_messages_have_the_same_fields() -> None:
    met = {OutputView, Schedule}
    for kind, message in MIRRORED.items():
        met |= compared(kind, message.DESCRIPTOR)
    shown = set(filter(is_dataclass, vars(views).values()))
    assert met == shown | {OutputView, ProgressView, Schedule, TaskDescription, TaskStatus}, "each view has its message"


def test_a_value_comes_back_as_it_was() -> None:
    view = NodeView(
        name="n1",
        peer="h:1",
        api="h:2",
        pid=3,
        version="0",
        ready=True,
        leader=None,
        is_leader=False,
        term=0,
        session=7,
        executed=1 << 40,
        high_water=2,
        state_hash="ab",
        kafka="h:3",
        worker_pids=(4, 5),
        handlers=("a", "b"),
        lanes=(LaneView(lane="io-short", queued=1, running=2, slots=3, mean_s=0.5),),
        peers=(
            PeerView(name="n2", peer="h:4", api="", connected=False),
            PeerView(name="n3", peer="h:5", api="h:6", connected=True, round_trip_ms=0.0),
        ),
        counters={"done": 4, "dead": 0},
    )
    assert read(NodeView, pb.ViewResponse.FromString(fill(pb.ViewResponse(), view).SerializeToString())) == view


@pytest.mark.parametrize(
    "value",
    [
        DeadFilter(keys=(1, 2), places=("0:5",), handler="send"),
        SettledPage(tasks=(SettledView(key=1, place="0:5", new_key=2),), cursor="0:6", looked=3, total=9),
        DoubtsPage(doubts=(), total=0),
        LimitsView(
            numbers=(ChangeView(number=1, at_ms=2, who="ann", verb="set", subject="workers", value=0),),
            history=(ChangeView(number=1, at_ms=2, who="ann", verb="pause", subject="lane:io-long"),),
        ),
    ],
)
def test_values_in_values_come_back(value: Any) -> None:
    message = MIRRORED[type(value)]
    assert read(type(value), message.FromString(fill(message(), value).SerializeToString())) == value


def test_what_is_absent_is_none_and_what_is_empty_is_not() -> None:
    run = AttemptView(attempt=1, at_ms=2, node="n1", error="no")
    fields_of = {"key": 1, "why": "", "attempt": 1, "after": 0, "session": 2, "node": "", "session_open": True}
    for arguments in (None, b""):
        one = DoubtView(**fields_of, arguments=arguments, attempts=(run,))  # type: ignore[arg-type]
        assert read(DoubtView, fill(pb.DoubtView(), one)) == one


def test_a_field_that_the_message_has_not_is_an_error() -> None:
    @dataclass(frozen=True)
    class Strange:
        key: int
        colour: str

    with pytest.raises(AttributeError, match="colour"):
        fill(pb.ResolvedView(), Strange(key=1, colour="red"))
