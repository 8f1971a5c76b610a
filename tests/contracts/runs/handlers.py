"""One set of task bodies, and a handler of each form that runs the body that its first argument names."""

import asyncio
import os
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar
from pathlib import Path

from quorate import Batch, Retry, RetryLater, ShutdownInterrupt, around_task, handler, on_worker_start

TIMEOUT_S = 1.0
USER, PLAIN_HOOK, ASYNC_HOOK, AROUND = (ContextVar(name, default=None) for name in ("user", "plain", "async", "around"))
POOL = ThreadPoolExecutor(4)


@on_worker_start
def set_plainly():
    PLAIN_HOOK.set("plain hook")


@on_worker_start
async def set_asynchronously():
    ASYNC_HOOK.set("async hook")


@around_task
def swallow_errors(context):
    AROUND.set(folders := [])
    try:
        yield
    except ValueError:
        pass
    finally:
        for folder in folders:
            Path(folder, "around").write_text(str(context.key))


def until(path):
    """Yield while the file does not exist. A body yields whenever it wants to sleep briefly."""
    while not Path(path).exists():
        yield


def publish(path, value):
    (new := Path(f"{path}.{threading.get_ident()}")).write_text(str(value))
    new.rename(path)


def work(folder):
    publish(f"{folder}/started", os.getpid())
    for _ in until(f"{folder}/go"):
        time.sleep(0.01)
    Path(folder, "ended").touch()


def variables(folder, context):
    found = [USER.get(), PLAIN_HOOK.get(), ASYNC_HOOK.get()]
    USER.set("an earlier user")
    PLAIN_HOOK.set("overwritten")
    yield
    return found


def describe(folder, context):
    yield
    return [context.tenant, context.priority, context.is_last_attempt]


def fail(folder, context):
    AROUND.get().append(folder)
    yield
    raise ValueError("broken on purpose")


def wait(folder):
    try:
        Path(folder, "waiting").touch()
        yield from until(f"{folder}/never")
    except BaseException as error:
        publish(f"{folder}/interrupted", type(error).__name__)
        raise


def thread(folder, context):
    threading.Thread(target=work, args=(folder,)).start()
    yield from wait(folder)


def daemon(folder, context):
    threading.Thread(target=work, args=(folder,), daemon=True).start()
    yield from wait(folder)


def pool(folder, context):
    POOL.submit(work, folder)
    yield from wait(folder)


def library_daemon(folder, context):
    threading.Thread(target=threading.Event().wait, daemon=True).start()
    yield from wait(folder)


def program(folder, context):
    """`timeout` moves to a process group of its own."""
    script = 'echo $$ > "$0/new"; mv "$0/new" "$0/started"; exec sleep 600'
    subprocess.Popen(["timeout", "600", "sh", "-c", script, folder])
    yield from wait(folder)


def program_and_crash(folder, context):
    for _ in program(folder, context):
        if Path(folder, "started").exists():
            os._exit(1)
        yield


def background(folder, context):
    threading.Thread(target=work, args=(folder,)).start()
    yield


def notice_stop(folder, context):
    Path(folder, "waiting").touch()
    while not context.stopping:
        yield
    return "noticed"


def clean_up(folder, context):
    try:
        yield from wait(folder)
    except (ShutdownInterrupt, asyncio.CancelledError):
        raise OSError("the cleanup failed") from None


def postpone(folder, context):
    try:
        yield from wait(folder)
    except (ShutdownInterrupt, asyncio.CancelledError):
        raise RetryLater(7) from None


def run(body, folder, context):
    steps = globals()[body](folder, context)
    try:
        while True:
            try:
                next(steps)
                time.sleep(0.005)
            except StopIteration:
                raise
            except BaseException as error:
                steps.throw(error)
    except StopIteration as end:
        return end.value


async def run_async(body, folder, context):
    steps = globals()[body](folder, context)
    try:
        while True:
            next(steps)
            try:
                await asyncio.sleep(0.005)
            except BaseException as error:
                steps.throw(error)
    except StopIteration as end:
        return end.value


def declare(suffix, **options):
    options["retry"] = Retry(max_attempts=3)

    @handler(name=f"plain{suffix}", **options)
    def plain(body, folder, context):
        return run(body, folder, context)

    @handler(name=f"threaded{suffix}", threads=True, lane="io-long", **options)
    def threaded(body, folder, context):
        return run(body, folder, context)

    @handler(name=f"async{suffix}", **options)
    async def coroutine(body, folder, context):
        return await run_async(body, folder, context)

    @handler(name=f"batch{suffix}", batch=Batch(size=4, wait_s=0.0), **options)
    def batch(calls):
        return [run(*call.args, call.context) for call in calls]


declare("")
declare("_limited", timeout_s=TIMEOUT_S)


@handler
async def hang_in_threads(folder, count):
    await asyncio.gather(*(asyncio.to_thread(work, folder) for _ in range(count)))


@handler
async def resolve():
    return bool(await asyncio.get_running_loop().getaddrinfo("localhost", 80))
