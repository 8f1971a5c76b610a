"""A worker that acknowledges a run when it reports progress, and its handlers. They run until the file `go` exists."""

import os
import time
from pathlib import Path

from quorate import handler


def note(folder, name):
    with open(Path(folder, name), "a") as starts:
        starts.write(f"{os.getpid()}\n")


def hold(folder, name):
    note(folder, name)
    while not Path(folder, "go").exists():
        time.sleep(0.05)
    return name


@handler
def hook(key, args, kwargs, error):
    note(args[0], "hook")


@handler(lane="io-long", on_dead=hook)
def early(folder, context):
    context.progress(0)
    return hold(folder, "early")


@handler(lane="io-long")
def late(folder):
    return hold(folder, "late")


@handler
def echo(value):
    return value


def serve(addresses, folder):
    from quorate.cluster.worker.node_list import NodeList
    from quorate.cluster.worker.worker import Worker
    from quorate.executor import Executor
    from quorate.executor.internal_api import Access

    def acknowledge(reports):
        worker.acknowledged([each.key for each in reports])
        note(folder, "acknowledged")

    def new_executor(**callbacks):
        return Executor(modules=[__name__], **callbacks | {"on_progress": acknowledge})

    nodes = NodeList(addresses, Access(), insecure=False)
    worker = Worker("acknowledging", nodes, Access(), new_executor)
    worker.start()
    worker.wait(600)
