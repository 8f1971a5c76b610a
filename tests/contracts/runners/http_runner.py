"""An HTTP service as a runner under contract: a program of its own, started again when it ends, as whatever looks after services does."""

from __future__ import annotations

import socket
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from quorate.executor import of_services
from tests.contracts.runners.harness import RunnerHarness
from tests.contracts.runners.http_handlers import HANDLERS
from tests.contracts.runners.remote import kept_alive

HTTP: Final = "HTTP"
OPTIONS = {"alone": "#max_running=1", "limited": "#timeout_s=0.3", "deaf": "#timeout_s=0.3"}


@contextmanager
def http_service(folder: Path) -> Iterator[RunnerHarness]:
    """The socket stays open while the service is started again: who connects meanwhile waits."""
    with socket.create_server(("127.0.0.1", 0), backlog=128) as listening:
        url = f"http://127.0.0.1:{listening.getsockname()[1]}"
        program = (sys.executable, "-m", "tests.contracts.runners.http_handlers", str(listening.fileno()))
        with kept_alive(program, folder / "service.log", pass_fds=[listening.fileno()]):
            harness = RunnerHarness(of_services([f"{name}={url}/{name}{OPTIONS.get(name, '')}" for name in HANDLERS]))
            try:
                yield harness
            finally:
                harness.executor.stop(0.0)
