"""Defines the faults of the remote workers. Each hits the worker that is running the most tasks, all under claims."""

from __future__ import annotations

import signal
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass

from quorate.cluster.chaos.injection.faults import Fault
from quorate.cluster.chaos.injection.plan import Target
from quorate.cluster.chaos.sandbox import Sandbox
from quorate.cluster.values.errors import Unavailable

EXIT_S = 40.0  # time for a worker to finish its tasks and close its session


@dataclass(frozen=True, kw_only=True)
class SignalRemoteWorker(Fault):
    """Sends a signal to a worker's main process. When the fault ends, the worker continues or is started again."""

    signum: signal.Signals
    target: Target = Target.REMOTE_WORKER

    def begin(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        sandbox.remote_workers.processes[names[0]].send_signal(self.signum)

    def end(self, sandbox: Sandbox, names: Sequence[str]) -> None:
        process = sandbox.remote_workers.processes[names[0]]
        if self.signum is signal.SIGSTOP:
            process.send_signal(signal.SIGCONT)
            return
        try:
            process.wait(EXIT_S)
        except subprocess.TimeoutExpired:
            raise Unavailable(f"{names[0]} did not exit within {EXIT_S:g} s of {self.signum.name}") from None
        sandbox.remote_workers.start()
