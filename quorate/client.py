"""The types in the signatures of `Client` and `AsyncClient`, for annotations. Import the clients from `quorate`."""

from quorate.cluster.client.async_client import AsyncSubmitter
from quorate.cluster.client.client import Submitter
from quorate.cluster.client.schedule_calls import AsyncScheduleCalls, ScheduleCalls, ScheduleOptions
from quorate.cluster.client.submitting.new_tasks import Arguments, HandlerOrName, SharedOptions, TaskOptions
from quorate.cluster.values.task import GuaranteeName, Priority, RunIf, WhenDue

__all__ = [
    "Arguments",
    "AsyncScheduleCalls",
    "AsyncSubmitter",
    "GuaranteeName",
    "HandlerOrName",
    "Priority",
    "RunIf",
    "ScheduleCalls",
    "ScheduleOptions",
    "SharedOptions",
    "Submitter",
    "TaskOptions",
    "WhenDue",
]
