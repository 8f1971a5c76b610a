"""Translates the options of `apply_async` into submit options, call metadata and warnings (pure).

Options that are not named here only control how Celery sends a message to its broker, and are ignored.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple

from quorate.cluster.celery.loading.task_options import QUEUE, priority_name
from quorate.cluster.celery.publishing.call_metadata import CallMetadata
from quorate.cluster.celery.publishing.task_ids import key_of
from quorate.cluster.client.new_tasks import TaskOptions
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.task_ids import parse_salt

LEAST_S = 0.001  # 0 would mean that the task never expires
NEXT = "submit the next task at the end of the previous one, with next_task.delay(value)"
REFUSED = {
    "link": NEXT,
    "link_error": "catch the exception in the task and submit the error handler there",
    "chord": "wait for the group with group(...)().get(), then submit the final task",
    "chain": NEXT,
}
IGNORED = {
    "soft_time_limit": "set it on the task, with @app.task(soft_time_limit=...)",
    "time_limit": "set it on the task, with @app.task(time_limit=...)",
}


class Submit(NamedTuple):
    options: TaskOptions
    metadata: CallMetadata
    different: list[str]


def submit_options(name: str, given: Mapping[str, Any], now: datetime) -> Submit:
    """Translate the options `given` for the task `name`. Raises `Refused` for an unsupported option."""
    options = TaskOptions(priority=priority_name(given.get("priority")))
    eta = expires = None
    if countdown := given.get("countdown"):
        options["delay_s"] = max(0.0, float(countdown))
        eta = _after(now, countdown)
    elif given.get("eta") is not None:
        options["at"] = eta = aware(given["eta"])
    if (limit := given.get("expires")) is not None:
        expires = aware(limit) if isinstance(limit, datetime | str) else _after(now, limit)
        options["expires_s"] = max(
            LEAST_S, (expires - max(now, eta or now)).total_seconds()
        )  # counted from the due time
    if (task_id := given.get("task_id")) is not None:
        options["key"] = key_of(task_id)
    metadata = CallMetadata(
        root_id=given.get("root_id"),
        parent_id=given.get("parent_id"),
        eta=None if eta is None else eta.isoformat(),
        expires=None if expires is None else expires.isoformat(),
        ignore_result=given.get("ignore_result"),
        headers=given.get("headers") or None,
        is_expired=options.get("expires_s") == LEAST_S or None,
        priority=given.get("priority"),
        queue=queue if isinstance(queue := given.get("queue"), str) else None,
        salt=given.get("salt") if task_id is None else parse_salt(str(task_id)),
    )
    return Submit(options, metadata, unused_options(name, given))


def _after(now: datetime, seconds: float) -> datetime:
    try:
        return now + timedelta(seconds=float(seconds))
    except (OverflowError, ValueError):
        raise Refused(f"countdown or expires is {seconds!r}; give a number of seconds of at most 400 days") from None


def unused_options(name: str, given: Mapping[str, Any]) -> list[str]:
    """Return a warning for each option that is ignored. Raises `Refused` for an option that must not be ignored."""
    different = []
    for option, value in given.items():
        if option in REFUSED and value:
            raise Refused(f"task {name}: {option}= is not supported; {REFUSED[option]}")
        if option == "queue" and value:
            different.append(QUEUE)
        elif option in IGNORED and value:
            different.append(f"{option}= is ignored on a single call; {IGNORED[option]}")
    return different


def aware(moment: datetime | str) -> datetime:
    """Return `moment` with a time zone. Like Celery, read a naive datetime as UTC and a string as ISO 8601."""
    if isinstance(moment, str):
        try:
            moment = datetime.fromisoformat(moment)
        except ValueError:
            raise Refused(f"{moment!r} is not a valid time; give a datetime or an ISO 8601 string") from None
    return moment.replace(tzinfo=UTC) if moment.utcoffset() is None else moment
