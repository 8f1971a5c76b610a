"""Generates the settings and the steps of a scenario from a seed."""

import random
from dataclasses import dataclass, field

POOLS = ("prefork", "threads", "solo", "gevent")
ZONES = ("UTC", "America/New_York", "Asia/Tokyo", "Asia/Kolkata")
CALL_ZONES = ("utc", "local", -8, 5.5)  # see `application.moment`
PAST, NEAR, FAR = -86_400, 1, 86_400  # a day is longer than any offset
VALUES = (None, 2**53 + 1, -0.5, "", "naïve 🥐", "cut \ud83e", "nul \0", [1, {"a": []}], "long " * 20_000)


@dataclass(frozen=True)
class Scenario:
    """`steps` has the names of functions in `steps.py`, with their arguments."""

    pool: str
    slots: int
    producer_zone: str
    worker_zone: str
    separation: str | None  # from a neighbor application: "database" or "prefix"
    backlog: str  # ordered by "priorities" or "queues"
    settings: dict
    steps: list = field(repr=False)


def generate(seed):
    """Return the scenario. Any four consecutive seeds cover the pools."""
    draw, pool = random.Random(seed), POOLS[seed % len(POOLS)]
    choices = {
        "task_acks_late": (False, True),
        "task_reject_on_worker_lost": (False, True),
        "task_track_started": (False, True),
        "task_serializer": ("json", "json", "pickle", "msgpack"),  # YAML cannot encode workflows
        "task_compression": (None, "zlib", "bzip2"),
        "task_default_priority": (3, 6),
        "worker_prefetch_multiplier": (1, 2, 4),
        "worker_disable_prefetch": (False, False, True),
        "control_queue_durable": (False, True),
        "timezone": (None, *ZONES),
        "enable_utc": (True, False),
    }
    settings = {name: draw.choice(values) for name, values in choices.items()}
    return Scenario(
        pool=pool,
        slots=1 if pool == "solo" else draw.choice((2, 3)),
        producer_zone=draw.choice(ZONES),
        worker_zone=draw.choice(ZONES),
        separation=draw.choice((None, "database", "prefix")),
        backlog=draw.choice(("priorities", "queues")),
        settings=settings,
        steps=_steps(draw, pool),
    )


def _steps(draw, pool):
    def some(count, name, *choices):
        return [(name, *map(draw.choice, choices)) for _ in range(count)]

    def each(name, values, *choices):
        return [(name, value, *map(draw.choice, choices)) for value in values]

    steps = [
        *each("call", range(len(VALUES)), (None, 0, 9)),
        *each("fail", ("error", "odd error", "ignore", "reject"), ("fail", "fail_late")),
        *each("delay", (None, "utc", -8), (NEAR,)),
        ("delay", "local", 0),  # Celery reads it as UTC, so it can be hours away
        *some(4, "delay", (None, *CALL_ZONES), (PAST, FAR)),
        *some(4, "expire", (None, *CALL_ZONES), (PAST, FAR), (None, NEAR)),
        *some(3, "retry", (1, 3), (None, "utc", 5.5), (0, 0.3)),
        *each("workflow", ("chain", "group", "chord", "replace", "replace by chord"), (False, True)),
        *some(2, "workflow", ("chain", "chord"), (False, True)),
        ("fail", "requeue", "fail_late"),
        ("fail", "error", "autoretry"),
        ("expire", None, NEAR, 2 * NEAR),  # not with a far countdown: on Quorate, a task expires only when it is due
        ("revoke_in_advance",),
    ]
    if pool != "solo":  # which reads no command while a task runs
        steps += each("revoke_in_chain", ("running", "next"))
    if pool in ("prefork", "gevent"):  # the others cannot interrupt a task
        steps += [("revoke_in_chain", "terminate"), ("overrun", "time_limit")]
    if pool == "prefork":
        steps += [("overrun", "soft_time_limit"), *each("die", ("die", "die_and_retry"))]
        steps += each("fail", ("cancel", "exit"), ("fail", "fail_late"))
    draw.shuffle(steps)
    if pool in ("threads", "gevent"):  # on Redis, it would end a solo worker
        steps += some(1, "escape", ("cancel", "exit"))
    return steps
