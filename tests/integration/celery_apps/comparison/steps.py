"""The calls and operator actions of a scenario.

Each step gets the `Producer` and a name, which is also its task's ID, or the start of its tasks' IDs. A step waits only
as far as its own actions need. `Producer.expect` collects the conditions under which its tasks have ended.
"""

from itertools import permutations
from statistics import median

from celery import chain, chord, group

from tests.integration.celery_apps.comparison.application import moment, note, notes
from tests.integration.celery_apps.comparison.scenarios import FAR, NEAR, VALUES

RANK_SIZE = 12
IGNORED = "ignored "  # starts the ID of a task whose observations are not compared


def call(producer, name, index, priority):
    options = {} if priority is None else {"priority": priority}
    producer.send("echo", name, VALUES[index], kwargs={"also": VALUES[index]}, headers={"flavor": "rye"}, **options)


def fail(producer, name, error, task):
    producer.sign(task, name, error).delay()
    if error in ("ignore", "reject"):  # which may store no state
        producer.expect(name, lambda: notes("run", name))
    else:
        producer.expect(name)


def delay(producer, name, zone, seconds):
    eta = None if zone is None else moment(zone, seconds)
    producer.sign("echo", name).apply_async(eta=eta, countdown=seconds if zone is None else None)
    producer.expect(name, lambda: producer.is_ready(name) or name in producer.far_off())


def expire(producer, name, zone, seconds, countdown):
    producer.send("echo", name, expires=seconds if zone is None else moment(zone, seconds), countdown=countdown)


def retry(producer, name, times, zone, countdown):
    producer.send("retry", name, times, zone, countdown if zone is None else None, priority=0)


def workflow(producer, name, shape, fails):
    def part(role, task="echo", *args):
        producer.expect(f"{name} {role}")
        # Otherwise the parent of a chord's body is whichever task ends last.
        family = {"parent_id": name, "root_id": name} if "chord" in shape else {}
        return producer.sign(task, f"{name} {role}", *args, **family)

    middle = part("middle", *(("fail", "error") if fails else ("echo", 2))).set(immutable=fails, countdown=0.2)
    if shape == "replace":
        canvas = chain(part("middle", "replace", dict(middle)), part("last"))
    elif shape == "replace by chord":
        canvas = part("last", "replace", dict(chord([part("first"), middle], part("last"))))
    elif shape == "chord":
        canvas = chord([part("first"), middle], part("last"))
    else:
        canvas = (chain if shape == "chain" else group)(part("first"), middle, part("last"))
    if fails and shape in ("chain", "chord"):
        canvas.link_error(part("errback").set(immutable=True))
    canvas.delay()


def overrun(producer, name, limit):
    producer.send("overrun", name, **{limit: 1})


def die(producer, name, task):
    producer.send(task, name)


def escape(producer, name, error):
    """Raise a `BaseException` in the worker's main process, and check only that the worker continues.

    As the manual says, the task fails on Quorate. On Redis, it has no result and keeps its slot, so this step is last.
    """
    options = {"quorate": {"order_key": name}}  # on Quorate, the second task starts only when the first has ended
    producer.settle()
    producer.sign("fail_early", ignored := f"{IGNORED}{name}", error).apply_async(**options)
    producer.until_noted("run", ignored)
    producer.sign("echo", name).apply_async(**options)
    producer.until_noted("task-succeeded", name)


def revoke_in_advance(producer, name):
    producer.revoke(name)
    producer.sign("echo", name).delay()
    producer.until_noted("task-revoked", name)


def revoke_in_chain(producer, name, target):
    """Revoke the running task of a chain, with or without terminating it, or the next task."""
    chain(producer.sign("hold", name), producer.sign("echo", following := f"{name} next")).delay()
    producer.until_noted("run", name)
    producer.until_noted("task-started", name)
    producer.revoke(following if target == "next" else name, terminate=target == "terminate")
    if target == "terminate":
        producer.until_noted("task-revoked", name)
    else:
        note("release", name)
        producer.until_noted("task-revoked" if target == "next" else "task-succeeded", following)


# The steps of every scenario.


def purge_without_worker(producer):
    for number, countdown in enumerate((None, None, NEAR, FAR)):
        producer.sign("echo", f"purged {number}").apply_async(countdown=countdown)
    producer.seen["purged without a worker"] = producer.app.control.purge()


def queue_backlog(producer):
    """Queue the least urgent tasks first, and return the IDs of each rank."""
    if producer.scenario.backlog == "queues":
        ranks = {"bulk": {"queue": "bulk"}, "urgent": {"queue": "urgent"}}
    else:
        ranks = {"low and due": {"priority": 9, "countdown": 0.1}, "normal": {}, "high": {"priority": 0}}
    for rank, options in ranks.items():
        for number in range(RANK_SIZE):
            producer.send("echo", f"backlog/{rank}/{number}", kwargs={"pause_s": 0.05}, **options)


def observe_backlog(producer):
    """Note which ranks clearly precede which, by median position. Quorate gives a lower priority a share of the time."""
    producer.settle()
    ranks = [task_id.split("/")[1] for task_id, _ in notes("run") if task_id.startswith("backlog/")]
    position = {rank: median(at for at, each in enumerate(ranks) if each == rank) for rank in ranks}
    producer.seen["order of the backlog"] = [
        f"{a} before {b}" for a, b in permutations(sorted(position), 2) if position[a] + RANK_SIZE / 2 < position[b]
    ]


def purge_beside_busy_worker(producer):
    """Count the messages that a busy worker leaves in the queue, and revoke one that it has prefetched."""
    scenario, conf = producer.scenario, producer.app.conf
    prefetched = scenario.slots * (conf.worker_prefetch_multiplier - conf.task_acks_late)
    if conf.worker_disable_prefetch:
        prefetched = 0
    elif scenario.pool in ("solo", "gevent"):  # they do not read messages while they are full
        return
    with producer.slots_taken():
        for number in range(prefetched):
            producer.send("echo", f"prefetched {number}")
        for number in range(prefetched):
            producer.until_noted("task-received", f"prefetched {number}")
        for number in range(3):
            producer.sign("echo", f"not prefetched {number}").delay()
        if prefetched and scenario.pool == "prefork":  # the thread pool has already checked for revocations
            producer.revoke("prefetched 0")
            producer.expect("prefetched 0", lambda: notes("task-revoked", "prefetched 0"))
        producer.seen["purged beside a busy worker"] = producer.app.control.purge()
