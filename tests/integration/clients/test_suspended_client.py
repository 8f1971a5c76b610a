"""A client that is suspended while it awaits large results takes no thread from other clients."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from quorate import Client
from quorate.cluster.server.api_server import THREADS
from tests.waiting import until

pytestmark = pytest.mark.slow

HANDLERS = """
import asyncio, os
from quorate import handler

@handler
async def report(gate):
    while not os.path.exists(gate):
        await asyncio.sleep(0.01)
    return bytes(300_000)
"""
# The node answers calls in order, so the last one shows that it has received the waits.
WAITING_CLIENT = """
import os, signal, sys, grpc
from quorate.cluster.rpc import quorate_pb2 as pb, quorate_pb2_grpc
from quorate.executor.internal_api import CLIENT_OPTIONS as OPTIONS
stub = quorate_pb2_grpc.QuorateStub(grpc.insecure_channel(sys.argv[1], options=OPTIONS))
request = pb.WaitRequest(keys=[int(sys.argv[2])], timeout_s=30, with_result=True)
calls = [stub.Wait.future(request, timeout=60) for _ in range(int(sys.argv[3]))]
stub.Wait(pb.WaitRequest(keys=request.keys))
os.kill(os.getpid(), signal.SIGSTOP)
"""


def test_other_clients_are_served_beside_a_suspended_one(tmp_path, monkeypatch, clusters):
    (tmp_path / "large_results.py").write_text(HANDLERS)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    cluster = clusters.start(1, ("large_results",))
    [node] = cluster.nodes
    with Client(node["api"]) as client, Client(node["api"], timeout_s=12) as impatient:  # keepalive takes 20 s
        task = client.submit("report", str(gate := Path(tmp_path, "gate")))
        command = [sys.executable, "-c", WAITING_CLIENT, node["api"], str(task.key), str(6 * THREADS)]
        with subprocess.Popen(command) as waiting:
            try:
                until(lambda: psutil.Process(waiting.pid).status() == psutil.STATUS_STOPPED, "it is suspended")
                gate.touch()
                assert len(impatient.result(task.key, 12)) == 300_000
                assert all(impatient.status(task.key).key == task.key for _ in range(20))
            finally:
                waiting.send_signal(signal.SIGKILL)
