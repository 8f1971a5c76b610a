"""The calls of operators, as one table that the server and the clients read (pure).

Request and answer have the fields of the values that they carry (`mirror.py`), and a request those of the node's function. So a new call is
a line here, its messages in the .proto, and the function in `node/answers.py`. What applications ask a thousand times a second is
written by hand in `wire.py`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, is_dataclass
from typing import Any

from google.protobuf.message_factory import GetMessageClass

from quorate.cluster.rpc import quorate_pb2 as pb
from quorate.cluster.rpc.mirror import add_all, fill, read
from quorate.cluster.values.schedule import Schedule
from quorate.cluster.values.task import OutputView
from quorate.cluster.values.views import (
    DeadFilter,
    DeadPage,
    DelayedPage,
    DoubtsPage,
    ExplainView,
    HandlersView,
    HistoryPage,
    LabelView,
    LanesView,
    LimitsView,
    MachineView,
    MemberView,
    NodeView,
    OvertakenPage,
    ResolvedView,
    RunsView,
    SchedulesPage,
    SettledPage,
    TaskFilter,
)

CHANGE_S = 20.0  # a node that joins is fed the whole ledger first
LOOK_S = 15.0  # a node looks through a slice of a topic, and may have to store what it found
METHODS = pb.DESCRIPTOR.services_by_name["Quorate"].methods_by_name


@dataclass(frozen=True, slots=True)
class OperatorCall:
    """`name`: of the call; the .proto names its messages. `function`: of the node's API. `kind`: the class of what it answers; None:
    nothing, or a plain value. `field`: where in the answer that stands, "" if the answer has its very fields; `is_list`: many.
    `attempt_s`: one node's chance to answer, where it is longer. `is_change`: made late, it could undo what its caller did next."""

    name: str
    function: str
    kind: Any = None
    field: str = ""
    _: KW_ONLY
    is_list: bool = False
    is_change: bool = False
    attempt_s: float | None = None

    def request(self) -> Any:
        return GetMessageClass(METHODS[self.name].input_type)()

    def answer(self) -> Any:
        return GetMessageClass(METHODS[self.name].output_type)()


_TABLE = (
    OperatorCall("View", "view", NodeView),
    OperatorCall("Members", "members", MemberView, "members", is_list=True),
    OperatorCall("AddMember", "add_member", None, "group", is_list=True, attempt_s=CHANGE_S, is_change=True),
    OperatorCall("RemoveMember", "remove_member", None, "group", is_list=True, attempt_s=CHANGE_S, is_change=True),
    OperatorCall("FinishUpgrade", "finish_upgrade", None, "excluded", is_list=True, is_change=True),
    OperatorCall("SessionEnded", "session_ended"),
    OperatorCall("Machine", "machine", MachineView, attempt_s=LOOK_S),
    OperatorCall("Lanes", "lanes", LanesView),
    OperatorCall("Runs", "runs", RunsView),
    OperatorCall("Labels", "labels", LabelView, "labels", is_list=True),
    OperatorCall("Handlers", "handlers", HandlersView),
    OperatorCall("ReloadHandlers", "reload_handlers", HandlersView),
    OperatorCall("Limits", "limits", LimitsView),
    OperatorCall("ChangeLimit", "change_limit", LimitsView, is_change=True),
    OperatorCall("RenameHandler", "rename_handler", HandlersView, is_change=True),
    OperatorCall("FreeUnique", "free_unique", None, "key", is_change=True),
    OperatorCall("Output", "output", OutputView, "output"),
    OperatorCall("Dead", "dead", DeadPage, attempt_s=LOOK_S),
    OperatorCall("SettleDead", "settle_dead", SettledPage, attempt_s=LOOK_S, is_change=True),
    OperatorCall("Delayed", "delayed", DelayedPage, attempt_s=LOOK_S),
    OperatorCall("Doubts", "doubts", DoubtsPage, attempt_s=LOOK_S),
    OperatorCall("ResolveDoubts", "resolve_doubts", ResolvedView, "keys", is_list=True, is_change=True),
    OperatorCall("Overtaken", "overtaken", OvertakenPage),
    OperatorCall("History", "history", HistoryPage, attempt_s=LOOK_S),
    OperatorCall("Explain", "explain", ExplainView, attempt_s=LOOK_S),
    OperatorCall("AddSchedule", "add_schedule", None, "is_new", is_change=True),
    OperatorCall("ChangeSchedule", "change_schedule", is_change=True),
    OperatorCall("Schedules", "schedules", SchedulesPage),
)
CALLS: Mapping[str, OperatorCall] = {call.name: call for call in _TABLE}
VALUES: Mapping[str, Any] = {
    "DeadFilter": DeadFilter,
    "Schedule": Schedule,
    "TaskFilter": TaskFilter,
}  # that stand in requests
ARGUMENTS = {"filter": "chosen"}  # where the node's function calls a field otherwise


def request_of(call: OperatorCall, fields: Mapping[str, Any]) -> Any:
    """`fields`: by the names of the message; what is None stays absent."""
    request = call.request()
    for name, value in fields.items():
        if is_dataclass(value):
            fill(getattr(request, name), value)
        elif isinstance(value, list | tuple):
            getattr(request, name).extend(value)
        elif value is not None:
            setattr(request, name, value)
    return request


def arguments_of(request: Any) -> dict[str, Any]:
    """For the node's function, by name."""
    found: dict[str, Any] = {}
    for field in request.DESCRIPTOR.fields:
        value = getattr(request, field.name)
        if isinstance(value, Sequence) and not isinstance(value, str | bytes):
            value = list(value)
        elif field.message_type is not None:
            value = read(VALUES[field.message_type.name], value)
        elif field.has_presence and not request.HasField(field.name):
            value = None
        found[ARGUMENTS.get(field.name, field.name)] = value
    return found


def answer_of(call: OperatorCall, value: Any) -> Any:
    """The message of what the node's function returned."""
    answer = call.answer()
    if value is None:
        return answer
    if not call.field:
        return fill(answer, value)
    if call.is_list:
        add_all(getattr(answer, call.field), value)
    elif call.kind is None:
        setattr(answer, call.field, value)
    else:
        fill(getattr(answer, call.field), value)
    return answer


def value_of(call: OperatorCall, answer: Any) -> Any:
    """And back."""
    if not call.field:
        return None if call.kind is None else read(call.kind, answer)
    found = getattr(answer, call.field)
    if call.is_list:
        return [one if call.kind is None else read(call.kind, one) for one in found]
    if call.kind is None:
        return found
    return read(call.kind, found) if answer.HasField(call.field) else None
