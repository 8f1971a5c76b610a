"""The *side thread* of a worker process: handles the node's commands, sends heartbeats, and exits if the node is gone.

Only this thread writes to the control socket; other threads queue messages and wake it. It never waits for a task, so a
worker whose handlers hang still sends heartbeats, follows commands and can exit.

Each heartbeat costs the node a turn of its executor. The thread of a worker without tasks or programs therefore
*dozes*: it sends heartbeats rarely, until the next task arrives.
"""

from __future__ import annotations

import contextlib
import math
import os
import select
import socket
import sys
import threading
import time
import traceback
from collections import deque
from collections.abc import Callable
from typing import Protocol

from quorate.executor.errors import ShutdownInterrupt, TaskCancelled, TaskDied, TaskTimedOut
from quorate.executor.handlers.failure import Failure
from quorate.executor.running.ipc.frames import FrameReader, Message, encode_frame
from quorate.executor.running.ipc.receiving import receive_bytes
from quorate.executor.running.worker_process.process_tree import TreeMeter, resident_bytes
from quorate.executor.running.worker_process.reporting.log_buffer import LogBuffer
from quorate.executor.running.worker_process.reporting.thread_clocks import ThreadClocks
from quorate.executor.running.worker_process.task_programs import TaskPrograms

BEAT_EVERY_S = 0.5
DOZING_BEAT_EVERY_S = 10.0  # keeps the node's reading of the worker's memory current
PROBE_S = 0.001  # the length of the sleep in `_probe`
BROKEN_EXIT_CODE = 70
REPORT_EVERY_S = 0.2


class ProgressReports:
    """Pending progress reports, by task number.

    Only the latest report of each task is sent, at most five times per second, so a busy loop cannot flood the node.

    Any thread can add or forget reports. `wake` is called when one is due, and wakes the one thread that calls `take`
    and sends them.
    """

    def __init__(self, wake: Callable[[], None], clock: Callable[[], float]) -> None:
        self._wake = wake
        self._clock = clock
        self._newest: dict[int, tuple[float, float | None, str]] = {}
        self._sent_s: dict[int, float] = {}

    def add(self, number: int, done: float, total: float | None, note: str) -> None:
        self._newest[number] = (done, total, note)
        if number not in self._sent_s or self._clock() - self._sent_s[number] >= REPORT_EVERY_S:
            self._wake()

    def forget(self, number: int) -> None:
        """Discard the pending report of a task that has ended."""
        self._newest.pop(number, None)
        self._sent_s.pop(number, None)

    def take(self) -> list[list[object]]:
        """Remove and return the messages that are due."""
        if not self._newest:
            return []
        now_s = self._clock()
        messages: list[list[object]] = []
        for number in list(self._newest):
            if now_s - self._sent_s.get(number, -REPORT_EVERY_S) < REPORT_EVERY_S:
                continue
            report = self._newest.pop(number, None)
            if report is not None:
                self._sent_s[number] = now_s
                messages.append(["progress", number, *report])
        return messages


class WorkerForm(Protocol):
    """The part of a worker that runs tasks (see `forms/`), as the side thread sees it. No member may wait for a task.

    `tick` is called every `tick_interval_s` for periodic work, such as enforcing timeouts. `recall` gives back tasks
    that have not started. Each heartbeat reports `blocking_task`: the task that blocks the event loop, or 0.
    While `is_idle`, the form has no task and needs no tick.
    """

    @property
    def tick_interval_s(self) -> float: ...
    @property
    def blocking_task(self) -> int: ...
    @property
    def is_idle(self) -> bool: ...

    def recall(self, numbers: list[int]) -> list[int]: ...
    def cancel(self, number: int, why: type[TaskCancelled | ShutdownInterrupt]) -> None: ...
    def resize(self, slots: int) -> None: ...
    def tick(self, now_s: float) -> None: ...


class SideThread:
    """The thread that serves the control socket.

    Before each heartbeat, the thread *probes* the contention for the GIL: it sleeps briefly, and measures how late it
    wakes up. `probe_s` is the last such delay, without the time spent waiting for a CPU core.

    `failed` is called when the node reports that the process of a task has died. It must not block. Whenever the rows
    in `log` are due, the thread calls `send_log`, which is set once the worker can send results.

    `stopping` holds the numbers of the tasks that a shutdown affects, and `exit_by_s` is the end of its grace period.
    """

    def __init__(
        self, control: socket.socket, failed: Callable[[Failure], None], log: LogBuffer, programs: TaskPrograms
    ) -> None:
        self.log = log
        self.send_log: Callable[[], None] = lambda: None
        self._programs = programs
        self.reports = ProgressReports(self.wake, time.monotonic)
        self.probe_s = 0.0
        self.stopping: set[int] = set()
        self.exit_by_s = math.inf
        self._control = control
        self._failed = failed
        self._wakeup = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
        self._messages: deque[list[object]] = deque()
        self._received: deque[Message] = deque()  # commands, which wait here until a form is attached
        self._sent = threading.Event()
        self._has_new_tasks = self._was_idle = self._is_dozing = False
        self._form: WorkerForm | None = None
        self._drain: Callable[[], None] = lambda: None
        self._thread = threading.Thread(target=self._run, name="side", daemon=True)
        log.wake = self.wake
        self._thread.start()

    def attach(self, form: WorkerForm, drain: Callable[[], None], hello: list[object]) -> None:
        """Start serving `form`, and send the `hello` message that tells the node that this worker is ready.

        `drain` is the function that stops the intake of tasks.
        """
        self._drain = drain
        self._form = form
        self._messages.appendleft(hello)
        self.wake()

    def post(self, message: list[object]) -> None:
        """Queue a message for the node. Any thread can call this."""
        self._messages.append(message)
        self.wake()

    def post_and_wait(self, message: list[object], timeout_s: float) -> None:
        """Queue a message and wait up to `timeout_s` until it is sent."""
        self._sent.clear()
        self.post(message)
        self._sent.wait(timeout_s)

    def tasks_arrived(self) -> None:
        """Resume the ticks and heartbeats if the thread is dozing. Any thread can call this."""
        self._has_new_tasks = True
        if self._is_dozing:
            self.wake()

    def wake(self) -> None:
        with contextlib.suppress(BlockingIOError):
            os.eventfd_write(self._wakeup, 1)

    def _run(self) -> None:
        try:
            self._serve()
        except OSError:
            os._exit(0)  # the control socket broke: the node is gone
        except BaseException:
            print("the worker is exiting because its control thread failed:", file=sys.__stderr__)
            traceback.print_exc(file=sys.__stderr__)
            os._exit(BROKEN_EXIT_CODE)

    def _serve(self) -> None:
        """Loop forever: wait for a command, a wakeup or a timer, do the work that is due, and send the messages."""
        poller = select.poll()
        poller.register(self._control, select.POLLIN)
        poller.register(self._wakeup, select.POLLIN)
        reader, clocks, tree = FrameReader(), ThreadClocks(), TreeMeter(self._programs.starter)
        next_beat_s = next_tick_s = time.monotonic() + BEAT_EVERY_S
        while True:
            if self._is_dozing and self._has_new_tasks:  # checked before each wait, in case no wakeup was sent
                self._is_dozing = False
                tree.restart()
                next_beat_s = time.monotonic() + BEAT_EVERY_S / 2
            due_s = min(next_beat_s, math.inf if self._is_dozing else next_tick_s, self.log.due_s)
            wait_s = max(0.0, due_s - time.monotonic())
            for descriptor, _ in poller.poll(wait_s * 1000 + 1):
                if descriptor == self._wakeup:
                    with contextlib.suppress(BlockingIOError):
                        os.eventfd_read(self._wakeup)
                    continue
                data = receive_bytes(self._control)
                if not data:  # the node has closed the socket
                    os._exit(0)
                self._received.extend(reader.feed(data))
            form, now_s = self._form, time.monotonic()
            if form is not None:
                while self._received:
                    self._handle_command(form, self._received.popleft())
                if now_s >= next_tick_s:
                    form.tick(now_s)
                    next_tick_s = now_s + form.tick_interval_s
                # The form may have shortened its interval since the tick was scheduled.
                next_tick_s = min(next_tick_s, now_s + form.tick_interval_s)
                if now_s >= next_beat_s:
                    self._beat(form, clocks, tree)
                    next_beat_s = now_s + (DOZING_BEAT_EVERY_S if self._is_dozing else BEAT_EVERY_S)
            else:  # the handlers are still loading
                next_beat_s = next_tick_s = now_s + BEAT_EVERY_S
            self._send()
            if self.log.is_due(now_s):
                self.send_log()

    def _beat(self, form: WorkerForm, clocks: ThreadClocks, tree: TreeMeter) -> None:
        """Queue a heartbeat, and start dozing if the worker has had nothing to do since the last one."""
        had_tasks, self._has_new_tasks = self._has_new_tasks, False
        is_idle = form.is_idle
        self._probe(clocks)
        usage = tree.read()
        self._messages.append(["beat", resident_bytes(os.getpid()), self.probe_s, form.blocking_task, *usage])
        self._is_dozing = is_idle and self._was_idle and not (had_tasks or usage.tasks)
        self._was_idle = is_idle

    def _handle_command(self, form: WorkerForm, message: Message) -> None:
        match message:
            case ["recall", list(numbers)]:
                self._messages.append(["recalled", form.recall(numbers)])
            case ["cancel", int(number)]:
                form.cancel(number, TaskCancelled)
            case ["interrupt", int(number)]:
                form.cancel(number, ShutdownInterrupt)
            case ["stopping", list(numbers), float(exit_by_s)]:
                self.stopping.update(numbers)
                self.exit_by_s = min(self.exit_by_s, exit_by_s)
            case ["resize", int(slots)]:
                form.resize(slots)
            case ["died", str(handler), int(key), int(attempt), bool(is_timed_out), str(why)]:
                error = TaskTimedOut(why) if is_timed_out else TaskDied(why)
                self._failed(Failure(handler=handler, key=key, attempt=attempt, error=error))
            case ["drain"]:
                with contextlib.suppress(OSError):  # the node closed that side already
                    self._drain()
            case _:
                raise ValueError(f"the node sent an unknown message: {message!r}")

    def _probe(self, clocks: ThreadClocks) -> None:
        """Sleep briefly, and set `probe_s` to the time that it then took to regain the GIL."""
        start = clocks.begin()
        time.sleep(PROBE_S)
        elapsed = clocks.since(start)
        self.probe_s = max(0.0, elapsed.wall_s - elapsed.run_queue_s - PROBE_S)

    def _send(self) -> None:
        while self._messages:
            self._control.sendall(encode_frame(self._messages.popleft()))
        for report in self.reports.take():
            self._control.sendall(encode_frame(report))
        self._sent.set()
