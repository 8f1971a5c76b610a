"""The table of operator calls (the administrative RPCs), which both the server and the clients read.

Messages have the same fields as the values that they carry (`mirror.py`), and a request's fields are the parameters of
the node's method. A new call therefore needs a row here, its messages in the .proto file, and a method in
`node/api/`. The frequent application calls are converted explicitly in `wire.py`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence, Sized
from dataclasses import KW_ONLY, dataclass, is_dataclass, replace
from typing import Any

from google.protobuf.message_factory import GetMessageClass

from quorate.cluster.rpc import quorate_pb2 as pb
from quorate.cluster.rpc.mirror import add_all, fill, read
from quorate.cluster.rpc.wire import TASKS_MAX
from quorate.cluster.values.configuration.addresses import parse_addresses
from quorate.cluster.values.configuration.api_roles import Role
from quorate.cluster.values.dependencies import AFTER_KEYS_MAX
from quorate.cluster.values.errors import Refused, SettingsError
from quorate.cluster.values.formats.envelope import KEY_MAX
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
    QueuesView,
    ResolvedView,
    RunNowView,
    RunsView,
    SchedulesPage,
    SearchPage,
    SettledPage,
    TaskFilter,
    TaskQuery,
    UnfinishedPage,
    WorkerView,
)
from quorate.cluster.values.views.ledger_files import LedgerChunk, LedgerFiles

MEMBER_CHANGE_S = 20.0  # timeout; a joining node first receives the whole replicated state
SCAN_S = 15.0  # timeout; a node scans part of a topic, and may have to write records
JOB_S = 120.0  # timeout; a node reads all unfinished records
METHODS = pb.DESCRIPTOR.services_by_name["Quorate"].methods_by_name


@dataclass(frozen=True, slots=True)
class OperatorCall:
    """One row of the table.

    Attributes:
        name: The RPC's name in the .proto file.
        function: The node's method that implements it.
        kind: The class of the result, or None for a scalar or no result.
        field: The response field that holds the result, or "" if the response itself has the result's fields.
        is_list: Whether the result is a list.
        is_change: Whether the call changes state. The server drops such a call if its caller has disconnected, because
            a late execution could undo the caller's next change.
        attempt_s: The timeout per node, if it is longer than the default.
        role: The role that the caller's token needs.
        check: Validates the request before the node sees it. Raises `Refused`.
    """

    name: str
    function: str
    kind: Any = None
    field: str = ""
    _: KW_ONLY
    is_list: bool = False
    is_change: bool = False
    attempt_s: float | None = None
    role: Role = Role.OPERATE
    check: Callable[[Any], None] = lambda request: None

    def request(self) -> Any:
        """Return an empty request message."""
        return GetMessageClass(METHODS[self.name].input_type)()

    def answer(self) -> Any:
        """Return an empty response message."""
        return GetMessageClass(METHODS[self.name].output_type)()


def check_count(items: Sized) -> None:
    """Raise `Refused` unless a call has 1 to `TASKS_MAX` items."""
    if not 1 <= len(items) <= TASKS_MAX:
        raise Refused(f"{len(items)} tasks in one call: send 1 to {TASKS_MAX}")


def _keys(request: Any) -> None:
    check_count(request.keys)


def _keys_or_all(request: Any) -> None:
    if request.keys:
        check_count(request.keys)


def _job_keys(request: Any) -> None:
    if not 1 <= len(request.keys) <= AFTER_KEYS_MAX or not 0 < min(request.keys) <= max(request.keys) <= KEY_MAX:
        raise Refused(f"a job is searched from 1 to {AFTER_KEYS_MAX:,} valid task keys")


def _dead_filter(request: Any) -> None:
    if selected := [*request.filter.keys, *request.filter.places]:
        check_count(selected)


def _member(request: Any) -> None:
    try:
        parse_addresses(request.node)
    except SettingsError:
        raise Refused(
            f"{request.node[:100]!r} is not a valid member address: expected the host:port of the node's --listen"
        ) from None


def _member_change(name: str, function: str) -> OperatorCall:
    """Return a call that changes the members, and answers with the new group."""
    return OperatorCall(
        name, function, None, "group", is_list=True, attempt_s=MEMBER_CHANGE_S, is_change=True, check=_member
    )


_TABLE = (
    OperatorCall("View", "view", NodeView, role=Role.READ),
    OperatorCall("Members", "members", MemberView, "members", is_list=True, role=Role.READ),
    _member_change("AddMember", "add_member"),
    _member_change("RemoveMember", "remove_member"),
    OperatorCall("SessionEnded", "session_ended", role=Role.READ, check=_member),
    OperatorCall("Machine", "machine", MachineView, attempt_s=SCAN_S, role=Role.READ),
    OperatorCall("LedgerFiles", "ledger_files", LedgerFiles),
    OperatorCall("LedgerChunk", "ledger_chunk", LedgerChunk, attempt_s=SCAN_S),
    OperatorCall("Lanes", "lanes", LanesView, role=Role.READ),
    OperatorCall("Runs", "runs", RunsView, role=Role.READ),
    OperatorCall("Labels", "labels", LabelView, "labels", is_list=True, role=Role.READ),
    OperatorCall("Workers", "workers", WorkerView, "workers", is_list=True, role=Role.READ),
    OperatorCall("Handlers", "handlers", HandlersView, role=Role.READ),
    OperatorCall("ReloadHandlers", "reload_handlers", HandlersView),
    OperatorCall("Limits", "limits", LimitsView, role=Role.READ),
    OperatorCall("ChangeLimit", "change_limit", LimitsView, is_change=True),
    OperatorCall("PauseLimit", "pause_limit", LimitsView, is_change=True, role=Role.SUBMIT),
    OperatorCall("RenameHandler", "rename_handler", HandlersView, is_change=True),
    OperatorCall("FreeUnique", "free_unique", None, "key", is_change=True, role=Role.SUBMIT),
    OperatorCall("FindUnique", "find_unique", None, "key", role=Role.READ),
    OperatorCall("FindAlias", "find_alias", None, "key", role=Role.READ),
    OperatorCall("RetryDead", "retry_dead", attempt_s=SCAN_S, is_change=True),
    OperatorCall(
        "Dependents", "dependents", None, "keys", is_list=True, attempt_s=JOB_S, role=Role.READ, check=_job_keys
    ),
    OperatorCall(
        "DeadDependencies",
        "dead_dependencies",
        None,
        "keys",
        is_list=True,
        attempt_s=JOB_S,
        role=Role.READ,
        check=_job_keys,
    ),
    OperatorCall("Output", "output", OutputView, "output", role=Role.READ),
    OperatorCall("Dead", "dead", DeadPage, attempt_s=SCAN_S, role=Role.READ, check=_dead_filter),
    OperatorCall("SettleDead", "settle_dead", SettledPage, attempt_s=SCAN_S, is_change=True, check=_dead_filter),
    OperatorCall("Delayed", "delayed", DelayedPage, attempt_s=SCAN_S, role=Role.READ),
    OperatorCall("Doubts", "doubts", DoubtsPage, attempt_s=SCAN_S, role=Role.READ, check=_keys_or_all),
    OperatorCall("ResolveDoubts", "resolve_doubts", ResolvedView, "keys", is_list=True, is_change=True, check=_keys),
    OperatorCall("Overtaken", "overtaken", OvertakenPage, role=Role.READ),
    OperatorCall("History", "history", HistoryPage, attempt_s=SCAN_S, role=Role.READ),
    OperatorCall("Search", "search", SearchPage, attempt_s=SCAN_S, role=Role.READ),
    OperatorCall("Explain", "explain", ExplainView, attempt_s=SCAN_S, role=Role.READ),
    OperatorCall("AddSchedule", "add_schedule", None, "is_new", is_change=True),
    OperatorCall("ChangeSchedule", "change_schedule", is_change=True),
    OperatorCall("Schedules", "schedules", SchedulesPage, role=Role.READ),
    OperatorCall("Queues", "queues", QueuesView, role=Role.READ),
    OperatorCall("Unfinished", "unfinished", UnfinishedPage, attempt_s=SCAN_S, role=Role.READ),
    OperatorCall("RunNow", "run_now", RunNowView, "tasks", is_list=True, attempt_s=SCAN_S, is_change=True, check=_keys),
)
# Clients of 0.7 use these names for a request that has a `tenant`. Version 0.9 need not serve them.
_OF_TENANT = [replace(call, name=name) for call in _TABLE if (name := f"{call.name}OfTenant") in METHODS]
CALLS: Mapping[str, OperatorCall] = {call.name: call for call in (*_TABLE, *_OF_TENANT)}
_APPLICATION_ROLES = {
    **dict.fromkeys(("Submit", "Reserve", "Cancel", "Broadcast"), Role.SUBMIT),
    **dict.fromkeys(("Status", "Wait", "Count", "Log"), Role.READ),
    "Work": Role.WORKER,
}
# The dataclasses that appear in requests, by the name of their message type.
VALUES: Mapping[str, Any] = {kind.__name__: kind for kind in (DeadFilter, Schedule, TaskFilter, TaskQuery)}
ARGUMENTS = {"filter": "chosen"}  # request field -> parameter of the node's method, where the names differ


def needed_role(name: str) -> Role:
    """Return the role that an RPC requires, whether it is an operator call or not."""
    return CALLS[name].role if name in CALLS else _APPLICATION_ROLES.get(name, Role.OPERATE)


def request_of(call: OperatorCall, fields: Mapping[str, Any]) -> Any:
    """Build a request from values by field name. Fields that are None stay unset."""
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
    """Return a request's fields as keyword arguments for the node's method."""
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
    """Build the response from the return value of the node's method."""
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
    """Return the value in a response. This is the inverse of `answer_of`."""
    if not call.field:
        return None if call.kind is None else read(call.kind, answer)
    found = getattr(answer, call.field)
    if call.is_list:
        return [one if call.kind is None else read(call.kind, one) for one in found]
    if call.kind is None:
        return found
    return read(call.kind, found) if answer.HasField(call.field) else None
