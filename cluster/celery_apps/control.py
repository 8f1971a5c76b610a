"""Celery's remote control, purges and queue lengths, in terms of the cluster's API. It runs in the caller's process.

A *revocation* is an idempotency key, which a node looks up when it dispatches a message. It therefore survives any
restart, and also stops a message that is published later, such as the next step of a chain.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import compress
from typing import Any

from celery import states
from kombu.matcher import match

from quorate.cluster.celery_apps.broker import Broker
from quorate.cluster.celery_apps.inspection import INSPECTIONS, Inspection, celery_workers, message_of
from quorate.cluster.celery_apps.messages import REVOCATION, handler_of, split_handler
from quorate.cluster.client.client import Client
from quorate.cluster.client.submitting.new_tasks import new_task
from quorate.cluster.client.submitting.submit_errors import accepted
from quorate.cluster.values.broadcasts import Broadcast
from quorate.cluster.values.celery_endings import ENDED
from quorate.cluster.values.celery_revocations import id_revocation, revocations_of, stamp_revocations
from quorate.cluster.values.errors import Refused
from quorate.cluster.values.task import NewTask, TaskState
from quorate.executor import decode_arguments

REVOKED_S = 10_800.0  # as in Celery, but a revocation also lasts until the message that had the ID has ended
ALTERNATIVES = {
    "rate_limit": "use `quorate limit set rate:TASK@QUEUE`",
    "time_limit": "set the limit on the task or on the call",
    "cancel_consumer": "use `quorate pause handler:TASK@QUEUE`",
    "add_consumer": "start a node or a worker with --celery-queues",
    "pool_restart": "use `quorate handlers reload`",
    "shutdown": "use `quorate member drain`, or send the node SIGTERM",
    **dict.fromkeys(("pool_grow", "pool_shrink", "autoscale"), "use `quorate limit set` to cap concurrency"),
    "revoked": "use `quorate status ID`",
}
ANY_ALTERNATIVE = "run the application with `celery worker`"
EVENT_COMMANDS = frozenset({"enable_events", "disable_events", "heartbeat"})  # monitors send them regularly
NOT_DUE = (TaskState.DELAYED, TaskState.RETRYING)
QUEUED = (*NOT_DUE, TaskState.WAITING)

_log = logging.getLogger(__name__)


def carry_out(
    broker: Broker, app: Any, command: Mapping[str, Any], broadcast: Broadcast
) -> tuple[list[dict[str, Any]], bool]:
    """Apply a command to the cluster, and broadcast it to Celery's own workers. Raises `Refused` or `Unavailable`.

    Returns:
        The replies that come from the cluster's reports, and whether any of Celery's workers has received the command.
    """
    name, arguments = command["method"], command.get("arguments") or {}
    done = CHANGES[name](broker, app, **arguments) if name in CHANGES else None
    inspection = Inspection(broker, arguments)
    if name == "scheduled":
        workers = [each for each in (*inspection.workers, *inspection.celery_workers) if _is_addressed(each, command)]
        return [{worker: inspection.scheduled(worker)} for worker in workers], False
    try:
        is_heard = broadcast.channel in broker.broadcasts.publish([broadcast])
    except Refused:
        if name not in INSPECTIONS or not inspection.workers:  # for which the role `read` is enough
            raise
        is_heard = False
    is_answered = name in CHANGES or name in INSPECTIONS
    if not (is_answered or is_heard or name in EVENT_COMMANDS) and inspection.workers:
        alternative = ALTERNATIVES.get(name, ANY_ALTERNATIVE)
        raise Refused(f"the control command {name!r} is not supported by --celery-app: {alternative}")
    if not (is_answered and command.get("reply_to")):
        return [], is_heard
    workers = [worker for worker in inspection.workers if _is_addressed(worker, command)]
    return [{worker: {"ok": done} if done else INSPECTIONS[name](inspection, worker)} for worker in workers], is_heard


def _is_addressed(worker: str, command: Mapping[str, Any]) -> bool:
    if destination := command.get("destination"):
        return worker in destination
    return not (command.get("pattern") and command.get("matcher")) or match(
        worker, command["pattern"], command["matcher"]
    )


def revoke(broker: Broker, app: Any, task_id: Any, terminate: bool = False, **_: Any) -> str:
    """Revoke one Celery ID or a list of them."""
    client, ids = broker.client, list(task_id) if isinstance(task_id, list | tuple | set) else [task_id]
    keys = {id_revocation(each): broker.find(each) for each in ids}
    _record(broker, keys, terminate)
    statuses = client.statuses(list(filter(None, keys.values())))
    queued = {one.key for one in statuses if one.state in QUEUED}
    _show_revoked(app, [each for each in ids if keys[id_revocation(each)] in queued])
    if delayed := broker.own_keys([one.key for one in statuses if one.state in NOT_DUE]):
        with suppress(Refused):  # without the role `operate`, the workers discard them when they are due
            client.run_now(delayed)
    return f"tasks {ids} flagged as revoked"


def _show_revoked(app: Any, ids: Sequence[Any]) -> None:
    """Store the state of revoked tasks now, because they may be far back in their queues."""
    try:
        for task_id in ids if hasattr(app.backend, "_get_task_meta_for") else ():
            if app.backend.get_state(task_id) not in states.READY_STATES:
                app.backend.mark_as_revoked(task_id, "revoked")
    except Exception as error:  # the worker that discards the message stores it too
        _log.warning("the result backend does not show the revocation yet: %r", error)


def revoke_stamped(broker: Broker, app: Any, headers: Any, terminate: bool = False, **_: Any) -> str:
    """Revoke the messages that have any of these stamps. Celery's command line gives them as KEY=VALUE."""
    stamps = headers if isinstance(headers, Mapping) else dict(each.split("=")[:2] for each in headers)
    _record(broker, dict.fromkeys(stamp_revocations(stamps), 0), terminate)
    return f"headers {headers} flagged as revoked" + ("" if terminate else ", but not terminated")


CHANGES: Mapping[str, Callable[..., str]] = {
    "revoke": revoke,
    "terminate": partial(revoke, terminate=True),
    "revoke_by_stamped_headers": revoke_stamped,
}


def _record(broker: Broker, keys: Mapping[str, int], terminate: bool) -> None:
    """Store revocations, each with the key of the task that it must outlast, or 0."""
    _submit(
        broker.client,
        (
            new_task(REVOCATION, (), unique=broker.qualify(name), unique_for_s=REVOKED_S, **_after(key, "finished"))
            for name, key in keys.items()
        ),
    )
    if terminate:
        _terminate(broker, keys)


def _terminate(broker: Broker, revocations: Collection[str]) -> None:
    """Kill the revoked tasks that run with `--celery-app`. Another task tells Celery, as the worker may not survive."""
    client, excluded = broker.client, celery_workers(broker)  # those terminate their own tasks
    for page in client.unfinished("running", with_arguments=True):
        for task in page.tasks:
            if not (queue := broker.queue_of(task.handler)) or task.node in excluded:
                continue
            arguments = task.arguments or client.explain(task.key).arguments  # a list omits large ones
            if arguments and (message := message_of(arguments)) and set(revocations_of(message)) & set(revocations):
                call = [task.key, *decode_arguments(arguments), ""]
                ended = handler_of(ENDED, broker.qualify(queue))
                _submit(client, [new_task(ended, call, **_after(task.key, "failed"))])
                client.cancel([task.key], kill=True)


def _after(key: int, run_if: str) -> dict[str, Any]:
    return {"after": key, "run_if": run_if} if key else {}


def _submit(client: Client, tasks: Iterable[NewTask]) -> None:
    accepted(client.submit_tasks([replace(task, awaits_handler=True) for task in tasks]))


def queue_length(broker: Broker, queue: str) -> int:
    """Count the messages that are due and not running."""
    return sum(each.waiting for each in broker.client.queues().queues if _is_message_in(broker, queue, each.handler))


def purge(broker: Broker, queue: str) -> int:
    """Cancel the messages that no worker holds, and return their number. One that starts meanwhile finishes."""
    client, cancelled = broker.client, set[int]()
    for state in QUEUED:  # in the order in which a task passes through them
        for page in client.unfinished(state.value, limit=500):
            listed = [task.key for task in page.tasks if _is_message_in(broker, queue, task.handler)]
            # The list includes prefetched messages, whose state is `RUNNING`.
            if keys := listed and [one.key for one in client.statuses(listed) if one.state in QUEUED]:
                cancelled.update(compress(keys, client.cancel(keys)))
    return len(cancelled)


def _is_message_in(broker: Broker, queue: str, handler: str) -> bool:
    return bool(queue) and broker.queue_of(handler) == queue and split_handler(handler)[0] != ENDED
