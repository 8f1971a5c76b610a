"""Starts the cluster that a release has stored and prints, as JSON, what is found in it: `open_cluster.py RELEASE DIRECTORY`.

Run in a network namespace of its own, since a cluster remembers its ports.
"""

from __future__ import annotations

import fcntl
import json
import os
import socket
import struct
import subprocess
import sys
import time
from collections import Counter
from datetime import date, datetime
from functools import partial
from importlib import import_module
from pathlib import Path

from quorate import Client, ResultGone
from quorate.cluster.celery_apps.imitation_calls import stored_result
from tests.waiting import until_finished

SET_FLAGS, UP = 0x8914, 0x1  # SIOCSIFFLAGS, IFF_UP
WITHIN_S = 120.0
DELAYED_UNTIL = date(2027, 12, 1)  # the stored delays, retries and results end some days after this


def main(release: str, directory: str) -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as any_socket:
        fcntl.ioctl(any_socket, SET_FLAGS, struct.pack("16sh14x", b"lo", UP))
    root = Path(directory)
    notes = root / "notes_after.txt"
    notes.touch()
    os.environ |= {"CAPSULE_NOTES": str(notes), "PYTHONPATH": str(root)}
    os.chdir(root)
    made = json.loads((root / "capsule.json").read_text())
    quorate("up")
    try:
        addresses = ",".join(node["api"] for node in json.loads(Path("here/cluster.json").read_text())["nodes"])
        os.environ["QUORATE_API"] = addresses
        with Client(addresses, timeout_s=WITHIN_S) as client:
            print(json.dumps(LOOKS[release](client, made, notes)))
    finally:
        quorate("down")


def states_of(client: Client, keys: list[int]) -> list[str]:
    return sorted({status.state.value for status in client.statuses(keys)})


def look_at_0_1(client: Client, made: dict, notes: Path) -> dict:
    states = partial(states_of, client)
    if datetime.fromisoformat(made["later_at"]).timestamp() < time.time():
        until_finished(client, made["later"], WITHIN_S)
    found = {name: states(made[name]) for name in ("done", "dead", "later")}
    found["doubted"] = states([made["doubted"]])
    found["unique value is known"] = client.submit("keep", 8, unique="order:42").key == made["unique"]
    found["dead tasks are listed"] = bool(json.loads(quorate("dead", "list", "--json")))
    fresh = client.submit_many("keep", [(number,) for number in range(100)])
    fresh.wait(WITHIN_S)
    found["keys given out twice"] = len(set(fresh.keys) & set(made["done"]))
    client.resume("handler:paused")
    until_finished(client, made["paused"], WITHIN_S)
    found["schedules"] = sorted(schedule.name for schedule in client.schedules.list())
    found["limits"] = [limit.subject for limit in client.limits().numbers]
    # From 2027 on, the schedule "yearly" makes up for a missed firing by running `later` with the argument "s".
    ran = [line.split()[0] for line in notes.read_text().splitlines() if not line.endswith(" s")]
    found["runs"] = {name: ran.count(name) for name in ("keep", "paused", "later")}
    return found


def look_at_0_2(client: Client, made: dict, notes: Path) -> dict:
    states = partial(states_of, client)
    overdue = [int(key) for key, due in made["due"].items() if due < time.time()]
    ahead = [int(key) for key, due in made["due"].items() if due > time.time() + 600]
    found = {name: states(made[name]) for name in ("done", "dead", "paused", "queued")}
    try:
        found["result"] = repr(client.result(made["done"][3]))
    except ResultGone:
        found["result"] = "gone"
    found["unique value is known"] = client.submit("keep", 8, unique="order:42").key == made["unique"]
    found["schedules"] = sorted(schedule.name for schedule in client.schedules.list())
    limits = str(client.limits())
    found["limits missing"] = [
        subject for subject in ("handler:keep", "rate:later", "total:paused", "tenant:tenants") if subject not in limits
    ]

    for subject in ("handler:paused", "handler:former", "lane:io-long"):
        client.resume(subject)
    client.rename_handler("former", "successor")
    waiting = [*made["paused"], *made["queued"], *made["former"], *made["tenants"], made["retrying_soon"], *overdue]
    until_finished(client, waiting, WITHIN_S)
    found["were waiting"] = states(waiting)
    found["not delayed any more"] = [key for key in ahead if states([key]) != ["delayed"]]
    found |= {name: states([made[name]]) for name in ("doubted", "retrying_late", "cancelled")}

    runs, ran_before = runs_in(notes), runs_in(notes.with_name("notes.txt"))
    found["never ran"] = [key for key in waiting if key not in runs and key not in ran_before]
    found["ran twice"] = [key for key, count in runs.items() if count > 1]
    must_not_run = [*made["done"], *made["tenants_done"], made["cancelled"], made["doubted"], *ahead]
    if date.today() < DELAYED_UNTIL:
        must_not_run.append(made["retrying_late"])
    found["ran and must not"] = [key for key in must_not_run if key in runs]
    return found


def look_at_0_3(client: Client, made: dict, notes: Path) -> dict:
    """This cluster holds the same kinds of tasks as that of 0.2, and also ordered, batched and typed ones."""
    for handler in ("typed", "ordered", "batched"):
        client.resume(f"handler:{handler}")
    ordered = made["ordered"]
    added = [made["typed"], *made["batched"], *(key for keys in ordered.values() for key in keys)]
    until_finished(client, added, WITHIN_S)
    found = look_at_0_2(client, made, notes)
    runs = [(name, int(key)) for name, key in map(str.split, notes.read_text().splitlines())]
    found["never ran"] += sorted(set(added) - {key for _, key in runs})
    found["were waiting"] = sorted({*found["were waiting"], *states_of(client, added)})
    found["typed result"] = client.result(made["typed"])
    found["out of order"] = [
        order for order, keys in ordered.items() if [key for name, key in runs if name == f"ordered-{order}"] != keys
    ]
    return found


def look_at_0_4(client: Client, made: dict, notes: Path) -> dict:
    """This cluster adds named limits, a paused tenant, 4,000 tenants, a purged backlog, debouncing and a fan-out."""
    states = partial(states_of, client)
    fan_out = client.submit_many("keep", [(number,) for number in range(40)], unique_scope="report:1")
    burst = client.options(debounce_key="doc:2", delay_s=1).submit("debounced", 9)
    found = {
        "paused tenants": states(made["frozen"] + made["crowd"]),
        "override is known": "limit:seats/acme" in str(client.limits()),
        "fan-out is known": list(fan_out.keys) == made["fan_out"],
        "burst is open": burst.key == made["debounced_open"],
    }
    client.set_limit("limit:tokens", 1000)
    for subject in ("handler:crowd", "handler:purged", "handler:debounced", "tenant:frozen"):
        client.resume(subject)
    added = [*made["metered"], *made["frozen"], *made["crowd"], made["debounced"], made["debounced_open"]]
    until_finished(client, [*added, *made["purged"]], WITHIN_S)
    found |= look_at_0_3(client, made, notes)
    found["were waiting"] = sorted({*found["were waiting"], *states(added)})
    found["debounced results"] = [client.result(made["debounced"]), client.result(made["debounced_open"])]
    found["purged"] = states(made["purged"])
    runs, ran_before = runs_in(notes), runs_in(notes.with_name("notes.txt"))
    found["never ran"] += [key for key in added if key not in runs and key not in ran_before]
    found["ran and must not"] += [key for key in made["metered_done"] + made["purged"] + made["fan_out"] if key in runs]
    return found


def look_at_0_5(client: Client, made: dict, notes: Path) -> dict:
    """This cluster adds dependents, a failed job, a pending `on_dead` task, a paused limit and Celery workflows."""
    states = partial(states_of, client)
    found = {
        "dependents": states([made["total"], *made["chain"], made["unneeded"]]),
        "behind a paused limit": states(made["vendor"]),
        "failed job": states([made["fragile"], made["after_fragile"]]),
    }
    for subject in ("handler:part", "handler:mark_failed", "limit:vendor"):
        client.resume(subject)
    repaired = client.retry_dead(made["after_fragile"], [])
    client.retry_dead(made["fragile"], [3])
    added = [*made["parts"], *made["chain"], *made["vendor"]]
    until_finished(client, [*added, made["unneeded"]], WITHIN_S)
    found["fan-in"] = client.result(made["total"])
    found["unneeded"] = states([made["unneeded"]])
    found["repaired job"] = client.result(repaired, WITHIN_S)
    if "chord" in made:  # only 0.5 and 0.6 stored workflows of the Celery imitation
        client.resume("handler:double")
        sys.path.insert(0, str(notes.parent))
        app = import_module("capsule_handlers").app
        found["Celery workflows"] = [stored_result(made[name], WITHIN_S) for name in ("chord", "replaced")]
        found["in Celery's backend"] = [app.AsyncResult(made[name]).get(WITHIN_S) for name in ("chord", "replaced")]
    found |= look_at_0_4(client, made, notes)
    found["were waiting"] = sorted({*found["were waiting"], *states(added)})
    found["runs of on_dead"] = sum(line.startswith("mark_failed ") for line in notes.read_text().splitlines())
    runs = runs_in(notes)
    found["never ran"] += [key for key in added if key not in runs]
    found["ran and must not"] += [key for key in [made["unneeded"]] if key in runs]
    return found


def look_at_0_6(client: Client, made: dict, notes: Path) -> dict:
    """This cluster adds an alias, a dependent that follows a retry, and tasks of the real Celery library."""
    states = partial(states_of, client)
    found = {
        "alias is known": client.find_alias("invoice-7") == made["aliased"],
        "paused Celery task": states([client.find_alias(made["real_waiting"][0])]),
        "follows a retry": states([made["retry"], made["after_retry"]]),
    }
    if date.today() < DELAYED_UNTIL:
        found["delayed Celery task"] = states([client.find_alias(made["real_delayed"])])
    for subject in ("handler:real.triple@celery", "handler:fails"):
        client.resume(subject)
    found |= look_at_0_5(client, made, notes)
    added = [made["aliased"], made["after_retry"]]
    until_finished(client, added, WITHIN_S)
    found["were waiting"] = sorted({*found["were waiting"], *states(added)})
    found["never ran"] += [key for key in added if key not in runs_in(notes)]
    sys.path.insert(0, str(notes.parent))
    result_of = import_module("capsule_app").app.AsyncResult
    found["Celery results"] = [result_of(task_id).get(WITHIN_S) for task_id in made["real_waiting"]]
    found["Celery chain"] = result_of(made["real_chain"]).get(WITHIN_S)
    found["revoked Celery task ran"] = "999" in Path(f"{notes}.celery").read_text().split()
    found["failed Celery task"] = result_of(made["real_dead"]).state
    return found


def look_at_0_7(client: Client, made: dict, notes: Path) -> dict:
    """This cluster has two workers, tasks that wait for a `celery worker`, and one that has failed on such a worker."""
    found = look_at_0_6(client, made, notes)
    result_of = import_module("capsule_app").app.AsyncResult
    command = ["celery", "-A", "capsule_app", "worker", "-Q", "gpu", "-c", "1"]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as worker:
        try:
            found["results of celery worker"] = [result_of(task_id).get(WITHIN_S) for task_id in made["gpu_waiting"]]
        finally:
            worker.terminate()
    found["failed on celery worker"] = states_of(client, [client.find_alias(made["gpu_dead"])])
    found["keys keep counting"] = made["last_key"] < client.submit("keep", 0).key < made["last_key"] + 10**9
    return found


LOOKS = {
    "0.1": look_at_0_1,
    "0.2": look_at_0_2,
    "0.3": look_at_0_3,
    "0.4": look_at_0_4,
    "0.5": look_at_0_5,
    "0.6": look_at_0_6,
    "0.7": look_at_0_7,
}


def runs_in(notes: Path) -> Counter[int]:
    """Return how often each key has run."""
    return Counter(int(line.split()[1]) for line in notes.read_text().splitlines())


def quorate(*words: str) -> str:
    done = subprocess.run(["quorate", *words, "--dir", "here"], capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(f"quorate {' '.join(words)} ended with {done.returncode}: {done.stdout}{done.stderr}")
    return done.stdout


if __name__ == "__main__":
    main(*sys.argv[1:])
