"""Starts a `quorate worker` for one measurement."""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from http import HTTPStatus
from http.client import HTTPConnection

from quorate.cluster.local.free_ports import free_ports
from quorate.cluster.local.node_command import HOST, QUORATE

READY_S = 60.0


def is_ready(port: int) -> bool:
    with suppress(OSError), closing(HTTPConnection(HOST, port, timeout=READY_S)) as connection:
        connection.request("GET", "/readyz")
        return connection.getresponse().status == HTTPStatus.OK
    return False


@contextmanager
def running_worker(where: Sequence[str], handlers: Sequence[str], variables: Mapping[str, str]) -> Iterator[int]:
    """Yield the process ID of a worker once a node has accepted it. `where` are the options that name its nodes."""
    [port] = free_ports(1)
    options = [*where, "--handlers", ",".join(handlers), "--probes", f"{HOST}:{port}"]
    with subprocess.Popen(
        [*QUORATE, "worker", *options],
        env={**os.environ, **variables},
        stdout=subprocess.DEVNULL,
        start_new_session=True,
    ) as worker:
        try:
            deadline = time.monotonic() + READY_S
            while not is_ready(port):
                if worker.poll() is not None or time.monotonic() > deadline:
                    raise RuntimeError(f"a worker has exited, or did not connect within {READY_S:g} s")
                time.sleep(0.05)
            yield worker.pid
        finally:
            worker.terminate()
