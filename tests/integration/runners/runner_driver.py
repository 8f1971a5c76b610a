"""Starts a real worker process and plays the node's side of the protocol, one message at a time."""

from __future__ import annotations

import mmap
import os
import select
import signal
import socket
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from quorate.executor import encode_arguments
from quorate.executor.running.ipc.frames import FrameReader, encode_frame
from quorate.executor.running.ipc.slot_table import TABLE_BYTES, SlotTable
from quorate.executor.values.task import Task
from tests.waiting import until, until_exists

DEADLINE_S = 20.0
_START = (
    "import sys; from quorate.executor.running.ipc.worker_spec import WorkerSpec; "
    "from quorate.executor.running.worker_process.main import main; "
    "from quorate.executor.values.task import Form; "
    "from quorate.executor.handlers.source import of_modules; "
    "from quorate.executor.values.task import LogForm; "
    "form, slots, data, control, table, log, *modules = sys.argv[1:]; "
    "__import__('os')._exit(main(WorkerSpec(number=1, form=Form(form), slots=int(slots), source=of_modules(tuple(modules)), "
    "data_fd=int(data), control_fd=int(control), slots_fd=int(table), log=LogForm(log) if log else None)))"
)


class Runner:
    """A worker process. `messages` holds all that it has sent, in order, and `ended` its outcomes by task number."""

    def __init__(self, form: str, folder: Path, *modules: str, slots: int = 1, log: str = "") -> None:
        self.messages: list[list[Any]] = []
        self.ended: dict[int, list[Any]] = {}
        self.samples: dict[int, list[Any]] = {}
        self.next = 1
        self._errors: str | None = None
        self.data, data = socket.socketpair()
        self.control, control = socket.socketpair()
        slots_fd = os.memfd_create("slots")
        os.ftruncate(slots_fd, TABLE_BYTES)
        self.table = SlotTable(mmap.mmap(slots_fd, TABLE_BYTES))
        path = os.pathsep.join([str(folder), str(Path(__file__).parent), *(entry or os.getcwd() for entry in sys.path)])
        fds = (data.fileno(), control.fileno(), slots_fd)
        self.process = subprocess.Popen(
            [sys.executable, "-c", _START, form, str(slots), *map(str, fds), log, *modules],
            pass_fds=fds,
            stderr=subprocess.PIPE,
            env={**os.environ, "PYTHONPATH": path},
            start_new_session=True,
        )
        data.close()
        control.close()
        os.close(slots_fd)
        self._readers = {self.data: FrameReader(), self.control: FrameReader()}

    def run(self, handler: str, *args: object, lease: int = 0, **kwargs: object) -> int:
        """Send one task, and return its number."""
        return self.run_many(handler, [(args, kwargs)], lease=lease)[0]

    def run_many(
        self,
        handler: str,
        calls: list[tuple[Any, Any]],
        *,
        kind: str = "",
        attempt: int = 1,
        lease: int = 0,
        expires_ms: int = 0,
    ) -> list[int]:
        """Send one batch, and return its task numbers. Each key is the number plus 100."""
        first = self.next
        tasks = [
            Task(0, number + 100, attempt, handler, encode_arguments(args, kwargs), kind, 2, lease, expires_ms)
            for number, (args, kwargs) in enumerate(calls, first)
        ]
        self.next += len(calls)
        self.data.sendall(encode_frame(["run", first, tasks]))
        return list(range(first, self.next))

    def run_mixed(self, calls: list[tuple[str, tuple[object, ...]]]) -> list[int]:
        """Send one batch with different handlers, and return its task numbers."""
        first = self.next
        tasks = [
            Task(0, number + 100, 1, handler, encode_arguments(args, {}), "")
            for number, (handler, args) in enumerate(calls, first)
        ]
        self.next += len(calls)
        self.data.sendall(encode_frame(["run", first, tasks]))
        return list(range(first, self.next))

    def tell(self, *message: object) -> None:
        self.control.sendall(encode_frame(message))

    def report_results(self, messages: list[tuple[object, ...]]) -> None:
        self.control.sendall(b"".join(encode_frame(message) for message in messages))

    def pump(self, timeout_s: float) -> bool:
        """Receive messages for up to `timeout_s`, and return whether anything arrived."""
        ready, _, _ = select.select(list(self._readers), [], [], timeout_s)
        for each in ready:
            try:
                data = each.recv(262_144)
            except ConnectionResetError:  # the worker exited with unread data
                data = b""
            if not data:
                del self._readers[each]
            for message in self._readers[each].feed(data) if data else []:
                self.messages.append(message)
                if message[0] == "done":
                    self.samples.update((number, sample) for number, *sample in message[2])
                    self._end((number, "done", None, None, None, None, None) for number in message[1])
                elif message[0] in ("ended", "abandoned"):
                    self.samples.update((fields[0], fields[5]) for fields in message[1] if fields[5])
                    self._end(message[1])
        return bool(ready)

    def _end(self, rows: Any) -> None:
        for number, *fields in rows:
            assert number not in self.ended, f"{number} ended twice"
            self.ended[number] = fields

    def await_message(self, kind: str, *, after: int = 0) -> list[Any]:
        """Wait for the first message of this kind at or after index `after`, and return it."""
        end_s = time.monotonic() + DEADLINE_S
        while True:
            for message in self.messages[after:]:
                if message[0] == kind:
                    return message
            assert time.monotonic() < end_s, f"no {kind!r} came; {self.messages[-5:]}"
            assert self._readers, f"the runner ended without {kind!r}: {self.messages[-5:]}"
            self.pump(0.5)

    def outcome(self, number: int) -> list[Any]:
        """Wait for the task, and return its status, result, error, traceback, sample, output and fault."""
        end_s = time.monotonic() + DEADLINE_S
        while number not in self.ended:
            assert time.monotonic() < end_s, f"no outcome of {number}; {self.messages[-5:]}"
            assert self._readers, f"the runner ended without an outcome of {number}"
            self.pump(0.5)
        return self.ended[number]

    def await_end(self) -> int:
        """Read both sockets until they close, and return the exit code."""
        end_s = time.monotonic() + DEADLINE_S
        while self._readers:
            assert time.monotonic() < end_s, "the runner did not end"
            self.pump(0.5)
        return self.process.wait(DEADLINE_S)

    def close(self) -> str:
        """Kill the process and its children, which keep stderr open, and return what it wrote to its real stderr."""
        if self._errors is None:
            with suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)
            self._errors = self.process.communicate()[1].decode()
            self.data.close()
            self.control.close()
        return self._errors


def await_text(path: Path, text: str) -> None:
    """Wait until the file is not empty, and check that it contains exactly `text`."""
    until_exists(path)
    assert until(path.read_text, f"{path} is not empty") == text
