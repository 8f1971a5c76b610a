"""The calls that the callers of a chaos run make: one of each kind that clients offer.

Each takes a `Client` or an `AsyncClient`, and the key of a task that finished before the faults. None of them disturbs
the workload. `result` and `wait` are asked about the finished task, because a running one may wait for a lease.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable
from typing import Any

from quorate.cluster.chaos.checking.availability import CANCEL
from quorate.cluster.values.views import DeadFilter

HANDLER = "chaos_probe"
OTHER_TENANT = "tenant:chaos-callers"  # has no tasks
DELAY_S = 3.0

Call = Callable[[Any, int], Any]

CALLS: dict[str, Call] = {
    "submit": lambda client, key: client.submit(HANDLER, 0),
    "submit_many": lambda client, key: client.submit_many(HANDLER, [(0,)] * 5),
    "submit with after": lambda client, key: client.options(after=key).submit(HANDLER, 0),
    "submit with unique": lambda client, key: client.options(unique=secrets.token_hex(8)).submit(HANDLER, 0),
    "submit with order_key": lambda client, key: client.options(order_key="callers").submit(HANDLER, 0),
    "submit with debounce_key": lambda client, key: client.options(debounce_key="callers").submit(HANDLER, 0),
    "submit with alias": lambda client, key: client.options(alias="callers").submit(HANDLER, 0),
    "submit with delay_s": lambda client, key: client.options(delay_s=DELAY_S).submit(HANDLER, 0),
    "reserve": lambda client, key: client.reserve(100),
    "status": lambda client, key: client.status(key, describe=True),
    "wait": lambda client, key: client.wait([key]),
    "result": lambda client, key: client.result(key),
    "progress": lambda client, key: client.group([key]).progress(),
    CANCEL: lambda client, key: client.cancel([key]),
    "run_now": lambda client, key: client.run_now([key]),
    "explain": lambda client, key: client.explain(key),
    "output": lambda client, key: client.output(key),
    "find_unique": lambda client, key: client.find_unique("value-0"),
    "find_alias": lambda client, key: client.find_alias("callers"),
    "nodes": lambda client, key: client.nodes(),
    "machines": lambda client, key: client.machines(),
    "members": lambda client, key: client.members(),
    "lanes": lambda client, key: client.lanes(),
    "labels": lambda client, key: client.labels(),
    "handlers": lambda client, key: client.handlers(),
    "queues": lambda client, key: client.queues(),
    "unfinished": lambda client, key: client.unfinished(limit=10),
    "delayed": lambda client, key: client.delayed(limit=10),
    "history": lambda client, key: client.history(limit=10),
    "dead": lambda client, key: client.dead(DeadFilter(handler=HANDLER)),
    "settle_dead": lambda client, key: client.settle_dead("discard", DeadFilter(handler=HANDLER)),
    "doubts": lambda client, key: client.doubts(),
    "limits": lambda client, key: client.limits(),
    "pause": lambda client, key: client.pause(OTHER_TENANT),
    "resume": lambda client, key: client.resume(OTHER_TENANT),
    "schedules": lambda client, key: client.schedules.list(),
}
