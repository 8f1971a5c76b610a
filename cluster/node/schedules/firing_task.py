"""Builds the task for one firing of a schedule, identically on every node."""

from __future__ import annotations

from quorate.cluster.node.schedules.firing_decision import fire_times_of, jitter_ms
from quorate.cluster.node.schedules.schedule_state import Firing, ScheduleState
from quorate.cluster.values.schedule import Schedule
from quorate.cluster.values.task import NewTask
from quorate.executor.internal_api import CallShape, call_shape, with_keyword


def task_of(state: ScheduleState, firing: Firing, now_ms: int) -> NewTask:
    """Return the task to store for a firing. Raises `PayloadError` if the schedule's arguments are malformed."""
    schedule = state.schedule
    arguments = schedule.arguments
    if schedule.time_argument:
        arguments = with_keyword(arguments, schedule.time_argument, fire_times_of(state).moment(firing.time_ms))
    # The expiry counts from when the firing was due, not from when it is stored.
    left_ms = firing.time_ms + jitter_ms(schedule, firing.time_ms) + schedule.expires_ms - now_ms
    return NewTask(
        handler=schedule.handler,
        arguments=arguments,
        key=firing.key,
        priority=schedule.priority,
        kind=schedule.kind,
        tenant=schedule.tenant,
        tags=schedule.tags,
        guarantee=schedule.guarantee,
        expires_s=max(1, left_ms) / 1000 if schedule.expires_ms else 0.0,
    )


def call_of(schedule: Schedule) -> CallShape | None:
    """Return the number and names of the arguments of the schedule's call, including the fire time argument.

    Return None if the arguments are malformed.
    """
    call = call_shape(schedule.arguments)
    if call is None or not schedule.time_argument:
        return call
    return call._replace(names=(*call.names, schedule.time_argument))
