"""Defines the faults in which a broker or a client falls silent, and its connections stay open.

Only a node's own timeouts can end such a fault, so each checks that the nodes serve other callers while it lasts.
"""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass, field

from quorate.cluster.chaos.injection.faults import FailOver, Fault, TargetUnavailable
from quorate.cluster.chaos.injection.plan import Maintenance
from quorate.cluster.chaos.sandbox import Sandbox
from quorate.cluster.client.client import Client
from quorate.cluster.values.errors import QuorateError, Unavailable

ROUND_TRIP_S, STATUS_S = 20.0, 5.0
LARGE_RESULT_BYTES = 300_000
# Its arguments are a node's address and a key. It awaits that result more often than the node has API threads.
SUSPENDED_CLIENT = """
import os, signal, sys, grpc
from quorate.cluster.rpc import quorate_pb2 as pb, quorate_pb2_grpc
from quorate.executor.internal_api import CLIENT_OPTIONS
stub = quorate_pb2_grpc.QuorateStub(grpc.insecure_channel(sys.argv[1], options=CLIENT_OPTIONS))
request = pb.WaitRequest(keys=[int(sys.argv[2])], timeout_s=30, with_result=True)
calls = [stub.Wait.future(request, timeout=60) for _ in range(80)]
stub.Wait(pb.WaitRequest(keys=request.keys))
os.kill(os.getpid(), signal.SIGSTOP)
"""


def _round_trip(address: str) -> None:
    """Run a task that returns None, which a node confirms with the end offsets of the results topic."""
    with Client(address, timeout_s=ROUND_TRIP_S) as client:
        client.submit("chaos_probe", 0).result(ROUND_TRIP_S)


def _require_ready(sandbox: Sandbox, name: str) -> None:
    try:
        _round_trip(sandbox.address_of(name))
    except QuorateError as error:
        raise TargetUnavailable(f"{name} has not recovered from the previous fault: {error}") from error


@dataclass(frozen=True, kw_only=True)
class SilenceBroker(FailOver):
    """Freezes a broker until another has taken over, and then restarts it, as after a power failure."""

    lasts_s: tuple[float, float] = (12.0, 18.0)
    allowed_maintenance: tuple[Maintenance, ...] = ()
    _asked: list[str] = field(init=False, default_factory=list, compare=False)

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        for name in sandbox.names:
            _require_ready(sandbox, name)
        self._asked.extend(sandbox.names)
        sandbox.brokers.silence_one()

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        try:
            while self._asked:
                _round_trip(sandbox.address_of(self._asked.pop()))
        except QuorateError as error:
            raise Unavailable(f"a task had no result within {ROUND_TRIP_S:g} s after the failover: {error}") from error
        finally:
            self._asked.clear()
            sandbox.brokers.restart_silent()


@dataclass(frozen=True, kw_only=True)
class SuspendClient(Fault):
    """Suspends a client that awaits large results from a node."""

    lasts_s: tuple[float, float] = (5.0, 8.0)
    allowed_maintenance: tuple[Maintenance, ...] = ()
    _clients: list[tuple[subprocess.Popen[bytes], int]] = field(init=False, default_factory=list, compare=False)

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        _require_ready(sandbox, names[0])
        with Client(address := sandbox.address_of(names[0]), timeout_s=ROUND_TRIP_S) as client:
            key = client.options(delay_s=3.0).submit("chaos_probe", LARGE_RESULT_BYTES).key
        self._clients.append((subprocess.Popen([sys.executable, "-c", SUSPENDED_CLIENT, address, str(key)]), key))

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        while self._clients:
            process, key = self._clients.pop()
            try:
                with Client(sandbox.address_of(names[0]), timeout_s=STATUS_S) as client:
                    client.status(key)
            except QuorateError as error:
                raise Unavailable(f"another client had no answer within {STATUS_S:g} s: {error}") from error
            finally:
                process.kill()
                process.wait()
