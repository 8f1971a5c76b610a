"""Handlers that start programs. Each shell writes the process ID of its child to `path`."""

import asyncio
import os
import subprocess
import sys
import time

from quorate.executor import handler, on_worker_start

KEPT = []


def shell(path):
    return f"sleep 600 & echo $! > {path}.part; mv {path}.part {path}; wait"


@on_worker_start
def start_a_server():
    KEPT.append(subprocess.Popen(["sleep", "600"]))


@handler
def popen(path):
    subprocess.Popen(shell(path), shell=True).wait()


@handler
def run(path):
    subprocess.run(shell(path), shell=True, check=True)


@handler(timeout_s=2)
def translating(path):
    try:
        run(path)
    except BaseException as error:
        raise ConnectionError("try again") from error


@handler(threads=True, lane="io-long")
def in_thread(path):
    run(path)


@handler
async def in_loop(path):
    await (await asyncio.create_subprocess_shell(shell(path))).wait()


@handler
async def detached(path):
    await (await asyncio.create_subprocess_shell(shell(path), start_new_session=True)).wait()


@handler
async def is_server_running():
    return KEPT[0].poll() is None


@handler
def computing():
    subprocess.run([sys.executable, "-S", "-c", "import time\nwhile time.process_time() < 0.2: pass"], check=True)


@handler
def hungry(megabytes):
    subprocess.run(
        [sys.executable, "-c", f"import time; kept = b'x' * ({megabytes} << 20); time.sleep(600)"], check=True
    )


@handler
async def spinning_in_loop():
    await (await asyncio.create_subprocess_shell("while :; do :; done")).wait()


@handler(threads=True)
def waiting():
    time.sleep(600)


@handler
def reconfiguring():
    sys.stdout.reconfigure(line_buffering=True, encoding="utf-8")
    print("done")


@handler
def printing():
    print("step one")
    time.sleep(600)


@handler
async def printing_in_loop():
    print("step one")
    await asyncio.sleep(600)


@handler
def blas_threads():
    return os.environ["OMP_NUM_THREADS"]
