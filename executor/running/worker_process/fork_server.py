"""A single-threaded helper process that forks the node's worker processes.

    python -P -m quorate.executor.running.worker_process.fork_server SOCKET_FD [PYTHONPATH]

The node has threads, so it must not fork, and a fresh interpreter takes 50 to 100 ms to start. The fork server has
already imported the worker's modules, but no handlers, and forks a worker in a millisecond. It reports each child's
exit status to the node. Workers do not depend on it, and the node starts a new one if it dies. The workers
of a source with the option `PRELOAD` come from a preloader instead (`preloader.py`), and the fork server adopts them.

When a worker exits, its process group and its orphans (see `orphans.py`) are killed, so its subprocesses outlive it
only if they have their own session. The fork server also kills a worker whose task outlives its lease. This is a
fallback: the worker cannot enforce the lease while C code holds the GIL, and the node cannot while it is suspended.
For the same reasons, it is the fork server that kills a worker whose memory exceeds the limit.

When the node is gone, the fork server gives the workers a moment to exit and kills the rest. It then executes the
node's *last will*, an optional command, but only if the kernel confirms that all workers and the node have exited.
The node uses it to report its own death, so that other nodes can take over its tasks without waiting for its lease.

The node writes the expiry time of its lease to each worker's `SlotTable`, in which the worker also lists its running
tasks.
"""

from __future__ import annotations

import contextlib
import gc
import mmap
import os
import select
import signal
import socket
import sys
import time
import traceback
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NoReturn

from quorate.executor.errors import FrameError
from quorate.executor.handlers.source import PRELOAD, Source
from quorate.executor.running.ipc.descriptors import receive, send
from quorate.executor.running.ipc.slot_table import TABLE_BYTES, SlotTable
from quorate.executor.running.ipc.worker_spec import WorkerSpec, read_request
from quorate.executor.running.system.linux_calls import ProcessExitWatcher, adopt_orphans
from quorate.executor.running.worker_process import preloader
from quorate.executor.running.worker_process.main import main as run_worker
from quorate.executor.running.worker_process.memory_limit import CHECK_S, MemoryWatch, prefer_as_oom_victim
from quorate.executor.running.worker_process.orphans import kill_orphans, mark_worker, reap_orphans
from quorate.executor.running.worker_process.preloaders import EXIT_S, Preloaders
from quorate.executor.running.worker_process.process_tree import is_suspended

ORPHAN_GRACE_S = 1.0  # workers end themselves when the node is gone; one that holds the GIL in C code cannot
LEASE_CHECK_S = 0.25  # a lease counts as expired one second early, and this interval must be far shorter
EXIT_TIMEOUT_S = 10.0  # time to wait for the exit of killed workers, and of a node that has closed its sockets


@dataclass(frozen=True, slots=True, kw_only=True)
class Child:
    """A worker process. `number` is the node's ID for it, and `table` is the memory that it shares with the node."""

    number: int
    source: Source
    pidfd: int
    table: SlotTable

    def close(self) -> None:
        os.close(self.pidfd)
        self.table.close()


class ForkServer:
    """Forks workers on request. Each child calls `run` with its spec, and exits with the returned status."""

    def __init__(self, connection: socket.socket, run: Callable[..., int]) -> None:
        self._connection = connection
        self._run = run
        self._poll = select.poll()
        self._poll.register(connection.fileno(), select.POLLIN)
        self._children: dict[int, Child] = {}  # by pid
        self._pids: dict[int, int] = {}  # by pidfd
        self._preloaders = Preloaders(self._poll, self._run_preloader)
        self._last_will: list[str] = []
        self._memory = MemoryWatch()
        self._memory_bytes_max = 0  # for each worker; 0 means no limit
        self._ends_if_suspended = False  # see `Executor`
        # Watch the node's process itself, because processes that the node forked may keep its sockets open.
        self._exits = ProcessExitWatcher()
        self._node_fd = self._exits.descriptor(os.getppid())
        self._poll.register(self._node_fd, select.POLLIN)

    def serve(self) -> None:
        """Handle requests and report exits until the node is gone."""
        while True:
            for fd, _ in self._poll.poll((CHECK_S if self._memory_bytes_max else LEASE_CHECK_S) * 1000):
                if fd == self._node_fd:
                    return
                if fd in self._preloaders:
                    self._adopt_preloaded(fd)
                elif fd != self._connection.fileno():
                    self._report_exit(self._pids[fd])
                elif not self._handle_request():
                    return
            self._kill_expired_leases()
            self._preloaders.end_unused([child.source for child in self._children.values()])
            reap_orphans([*self._children, *self._preloaders.pids])
            if self._memory_bytes_max:
                self._kill_oversized()
            self._exits.poll()  # for systems without pidfds

    def stop_orphans(self) -> bool:
        """Wait briefly for the workers to exit, kill the rest, and return whether all are gone."""
        self._poll.unregister(self._node_fd)
        self._poll.unregister(self._connection.fileno())
        self._connection.close()
        self._preloaders.dismiss()
        self._await_exits(ORPHAN_GRACE_S)
        for pid in self._children:
            os.kill(pid, signal.SIGKILL)  # not reaped yet, so the pid cannot have been reused
        self._preloaders.stop(0.0 if self._last_will else EXIT_S)  # other nodes are waiting for the will
        self._await_exits(EXIT_TIMEOUT_S)
        return not self._children

    def _await_exits(self, timeout_s: float) -> None:
        """Reap workers as they exit, until none is left or `timeout_s` has passed."""
        deadline = time.monotonic() + timeout_s
        while self._children and (left_s := deadline - time.monotonic()) > 0:
            for fd, _ in self._poll.poll(min(left_s, LEASE_CHECK_S) * 1000):
                self._reap(self._pids[fd])
            self._exits.poll()

    def execute_last_will(self) -> None:
        """Replace this process with the last will, if there is one and the node exits within `EXIT_TIMEOUT_S`."""
        if not self._last_will:
            return
        node = select.poll()
        node.register(self._node_fd, select.POLLIN)
        deadline = time.monotonic() + EXIT_TIMEOUT_S
        while not (is_gone := bool(node.poll(LEASE_CHECK_S * 1000))) and time.monotonic() < deadline:
            self._exits.poll()
        if is_gone:
            for number in (signal.SIGINT, signal.SIGTERM):
                signal.signal(number, signal.SIG_DFL)
            os.execvp(self._last_will[0], self._last_will)

    def _kill_expired_leases(self) -> None:
        now = time.monotonic()
        for pid, child in self._children.items():
            is_abandoned = self._ends_if_suspended and child.table.has_outlived_the_lease(now)
            if child.table.has_expired_lease(now) or (is_abandoned and is_suspended(os.getppid())):
                child.table.record_lease_kill()
                os.kill(pid, signal.SIGKILL)  # not reaped yet, so the pid cannot have been reused

    def _kill_oversized(self) -> None:
        for pid, used_bytes in self._memory.measure(self._children, time.monotonic()).items():
            if used_bytes > self._memory_bytes_max:
                # The reason is sent first, so that the node has it when it sees the exit.
                send(self._connection, ["oversized", self._children[pid].number, used_bytes])
                os.kill(pid, signal.SIGKILL)  # not reaped yet, so the pid cannot have been reused

    def _handle_request(self) -> bool:
        """Handle one request from the node. Return `False` if the node has disconnected."""
        received = receive(self._connection)
        if received is None:
            return False
        request, fds = received
        match request:
            case ["will", [*will], int(node_pid)]:
                # `_node_fd` watches the parent process, so ignore the will unless that parent is the node.
                self._last_will = [str(part) for part in will] if os.getppid() == node_pid else []
                return True
            case ["memory", int(bytes_max)]:
                self._memory_bytes_max = bytes_max
                return True
            case ["ends_if_suspended"]:
                self._ends_if_suspended = True
                return True
        self._fork_worker(request, fds)
        for fd in fds:
            os.close(fd)
        return True

    def _fork_worker(self, request: object, fds: list[int]) -> None:
        """Fork a worker and report it to the node, or report why it cannot be forked.

        The child waits on a pipe until the report has been sent, and exits if this process dies first. The node repeats
        an unanswered request, which would otherwise put two workers on the same sockets.
        """
        try:
            spec = read_request(request, fds)
            if PRELOAD in spec.source.options:
                self._preloaders.ask(spec, request, fds)
                return
            table = SlotTable(mmap.mmap(spec.slots_fd, TABLE_BYTES))
            start_reader, start_writer = os.pipe()
            try:
                pid = os.fork()
            except OSError:
                os.close(start_reader)
                os.close(start_writer)
                raise
        except (FrameError, OSError) as error:
            number = request[1] if isinstance(request, list) and len(request) > 1 else 0  # the worker's number
            send(self._connection, ["failed", number, str(error)])
            return
        with contextlib.suppress(OSError):  # both parent and child do this, to avoid a race
            os.setpgid(pid, pid)
        if pid == 0:  # the child, which never returns from `_run_worker`
            table.close()
            os.close(start_writer)
            self._close_own()
            gc.unfreeze()
            self._run_worker(spec, start_reader)
        try:
            self._adopt(pid, spec.number, spec.source, table)
            os.write(start_writer, b"\1")
        finally:
            os.close(start_reader)
            os.close(start_writer)

    def _adopt_preloaded(self, fd: int) -> None:
        """Start the worker that a preloader has forked, or report why there is none."""
        for (kind, number, value), source, fds in self._preloaders.read(fd):
            try:
                if kind == "forked":
                    slots_fd, start_writer = fds
                    os.setpgid(value, value)  # fails unless the worker is alive, and has become this process's child
                    self._adopt(value, number, source, SlotTable(mmap.mmap(slots_fd, TABLE_BYTES)))
                    with contextlib.suppress(BrokenPipeError):  # its exit is reported as usual
                        os.write(start_writer, b"\1")
                else:
                    send(self._connection, [kind, number, value])
            except (OSError, ValueError) as error:
                send(self._connection, ["failed", number, str(error)])
            finally:
                for each in fds:
                    os.close(each)

    def _adopt(self, pid: int, number: int, source: Source, table: SlotTable) -> None:
        """Start watching a new child, and send its pid and pidfd to the node."""
        if self._memory_bytes_max:
            prefer_as_oom_victim(pid)
        pidfd = self._exits.descriptor(pid)
        self._children[pid] = Child(number=number, source=source, pidfd=pidfd, table=table)
        self._pids[pidfd] = pid
        self._poll.register(pidfd, select.POLLIN)
        send(self._connection, ["forked", number, pid], [pidfd])

    def _report_exit(self, pid: int) -> None:
        number = self._children[pid].number
        send(self._connection, ["ended", number, self._reap(pid)])

    def _reap(self, pid: int) -> int:
        """Release the resources of a worker that has exited, and return its exit code."""
        child = self._children.pop(pid)
        del self._pids[child.pidfd]
        self._poll.unregister(child.pidfd)
        child.close()
        # Kill the subprocesses of its handlers. The worker is not reaped yet, so its pid cannot have been reused.
        with contextlib.suppress(ProcessLookupError):
            os.killpg(pid, signal.SIGKILL)
        kill_orphans(pid, [*self._children, *self._preloaders.pids])
        return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])

    def _close_own(self) -> None:
        """In a forked child, close the fork server's descriptors."""
        self._connection.close()
        os.close(self._node_fd)
        self._exits.forget_all()
        self._preloaders.forget_all()
        for child in self._children.values():
            child.close()

    def _run_preloader(self, connection: socket.socket, spec: WorkerSpec, fds: Sequence[int]) -> NoReturn:
        """In the forked child, run a preloader. It receives its first request again, with new descriptors."""

        def run() -> int:
            self._close_own()
            for fd in fds:
                os.close(fd)
            return preloader.serve(connection, spec, self._run_worker)

        _exit_after(run)

    def _run_worker(self, spec: WorkerSpec, start_reader: int, *preloaded: object) -> NoReturn:
        """In the forked child, run the worker once a byte arrives on `start_reader`, and exit."""

        def run() -> int:
            is_reported = os.read(start_reader, 1)
            os.close(start_reader)
            return self._run(spec, *preloaded) if is_reported else 1

        _exit_after(run)


def _exit_after(run: Callable[[], int]) -> NoReturn:
    """Run the code of a forked child, and exit with the status that it returns."""
    code = 1
    try:
        mark_worker()
        code = run()
    except BaseException:
        traceback.print_exc()
    finally:
        for stream in (sys.stdout, sys.stderr):
            with contextlib.suppress(Exception):
                stream.flush()
        os._exit(code)


def main(arguments: list[str]) -> int:
    """Run the fork server. `arguments` are the socket's descriptor and, optionally, the node's original PYTHONPATH."""
    del os.environ["PYTHONPATH"]  # it pointed to the node's modules; workers get the node's original value
    if len(arguments) > 1:
        os.environ["PYTHONPATH"] = arguments[1]
    for number in (signal.SIGINT, signal.SIGTERM):  # sent to the whole group, but the node stops the workers itself
        signal.signal(number, signal.SIG_IGN)
    # The thread that started this process may be pinned to one core. Workers get the affinity of the node's main
    # thread.
    with contextlib.suppress(OSError):
        os.sched_setaffinity(0, os.sched_getaffinity(os.getppid()))
    adopt_orphans()
    server = ForkServer(socket.socket(fileno=int(arguments[0])), run_worker)
    gc.collect()
    gc.freeze()  # keeps the garbage collector from copying shared pages
    with contextlib.suppress(ConnectionError):  # the node died, but its workers must still be stopped
        server.serve()
    if server.stop_orphans():
        server.execute_last_will()
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
