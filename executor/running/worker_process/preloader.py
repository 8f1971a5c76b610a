"""A *preloader* imports the code of one source once, and forks that source's workers.

The fork server starts a preloader and forwards the requests for workers to it. Each worker is forked twice, so that its
parent exits and the fork server adopts it. From then on, it is like any other worker, and does not depend on the
preloader.

The preloader answers each request with one of these messages:

    ["forked", number, pid]   with the worker's slot table, and the pipe on which the worker waits for its start
    ["failed", number, why]
    ["refused", why]          the code cannot be loaded, so the preloader exits
"""

from __future__ import annotations

import atexit
import gc
import os
import socket
from collections.abc import Callable
from typing import NoReturn

from quorate.executor.errors import HandlerLoadError
from quorate.executor.running.ipc.descriptors import receive, send
from quorate.executor.running.ipc.worker_spec import WorkerSpec, read_request
from quorate.executor.running.worker_process.calls import ERROR_CHARS_MAX
from quorate.executor.running.worker_process.main import Preloaded, preload
from quorate.executor.values.text.printable import utf8_safe

# Runs a worker in this process once a byte arrives on the descriptor.
RunWorker = Callable[[WorkerSpec, int, Preloaded], NoReturn]


def serve(connection: socket.socket, spec: WorkerSpec, run: RunWorker) -> int:
    """Load the source of `spec`, and fork workers until the fork server hangs up. Return the exit status."""
    os.register_at_fork(after_in_child=connection.close)  # the fork server takes its end for this process's exit
    try:
        preloaded = preload(spec)
    except HandlerLoadError as error:
        send(connection, ["refused", utf8_safe(str(error))[: 4 * ERROR_CHARS_MAX]])
        return 1
    gc.collect()
    gc.freeze()  # keeps the garbage collector from copying shared pages
    while received := receive(connection):
        request, fds = received
        spec = read_request(request, fds)
        try:
            pid, start_writer = _fork_orphan(lambda start_reader: run(spec, start_reader, preloaded))  # noqa: B023
        except OSError as error:
            send(connection, ["failed", spec.number, str(error)])
        else:
            fds.append(start_writer)
            send(connection, ["forked", spec.number, pid], [spec.slots_fd, start_writer])
        for fd in fds:
            os.close(fd)
    atexit._run_exitfuncs()
    return 0


def _fork_orphan(run: Callable[[int], NoReturn]) -> tuple[int, int]:
    """Call `run` with the reading end of a pipe, in a grandchild. Return its pid and the writing end."""
    start_reader, start_writer = os.pipe()
    pid_reader, pid_writer = os.pipe()
    try:
        if not (child := os.fork()):
            try:
                if not (pid := os.fork()):
                    for fd in (start_writer, pid_reader, pid_writer):
                        os.close(fd)
                    atexit._clear()  # these functions clean up what all workers share, so only the preloader runs them
                    run(start_reader)
                os.write(pid_writer, str(pid).encode())
            finally:
                os._exit(0)
        os.waitpid(child, 0)
        os.write(pid_writer, b" ")  # so that the read cannot block
        if not (text := os.read(pid_reader, 32).strip()):
            raise OSError("the preloader could not fork")
        return int(text), os.dup(start_writer)
    finally:
        for fd in (start_reader, start_writer, pid_reader, pid_writer):
            os.close(fd)
