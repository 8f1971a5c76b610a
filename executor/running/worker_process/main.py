"""The entry point of a worker process. The node's fork server, or a preloader, calls `main` after forking.

The worker shares two sockets and some memory with the node:

- The `data` socket carries tasks and results. The tasks are run by the worker's form.
- The `control` socket carries commands and heartbeats. It is served by the side thread, which never runs a task.
- The `SlotTable` is shared memory in which the node sees which tasks are running.

Signals, output capture and the side thread are set up first, so that the process survives whatever user modules do on
import. The worker then loads its handlers, runs the start hooks, and sends a *hello* message that lists the handlers.
Each run gets a copy of the context variables as they are at that point. At shutdown, started tasks finish and are
reported, their background threads end, and then the stop hooks run.
"""

from __future__ import annotations

import atexit
import contextlib
import faulthandler
import inspect
import mmap
import os
import signal
import socket
import sys
import traceback
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextvars import Context, copy_context
from types import FrameType
from typing import Any, NamedTuple

import msgpack

from quorate.executor.errors import HandlerLoadError
from quorate.executor.handlers.code_identity import code_digest, with_code
from quorate.executor.handlers.hooks import start_hooks, stop_hooks
from quorate.executor.handlers.registry import RegisteredHandler, qualified_name, registered
from quorate.executor.handlers.source import IDENTIFY_CODE
from quorate.executor.running.ipc.frames import FRAME_BYTES_MAX, PROTOCOL
from quorate.executor.running.ipc.slot_table import TABLE_BYTES, SlotTable
from quorate.executor.running.ipc.worker_spec import WorkerSpec
from quorate.executor.running.worker_process.calls import CallResolver
from quorate.executor.running.worker_process.django_connections import close_connections
from quorate.executor.running.worker_process.fork_guard import ForkGuard
from quorate.executor.running.worker_process.forms.loop_form import LoopForm
from quorate.executor.running.worker_process.forms.process_form import ProcessForm
from quorate.executor.running.worker_process.forms.threads_form import ThreadsForm
from quorate.executor.running.worker_process.lazy_results import in_new_loop
from quorate.executor.running.worker_process.lease_watch import LeaseWatch
from quorate.executor.running.worker_process.loading import load, reason
from quorate.executor.running.worker_process.reporting.failure_reports import FailureReports
from quorate.executor.running.worker_process.reporting.output import Output
from quorate.executor.running.worker_process.reporting.result_sender import ResultSender
from quorate.executor.running.worker_process.reporting.task_lines import TaskLines
from quorate.executor.running.worker_process.reporting.task_log import TaskLog
from quorate.executor.running.worker_process.saved_modules import SavedModules
from quorate.executor.running.worker_process.services import WorkerServices
from quorate.executor.running.worker_process.side_thread import SideThread
from quorate.executor.running.worker_process.task_programs import TaskPrograms
from quorate.executor.running.worker_process.task_threads import TaskThreads
from quorate.executor.values.task import Form
from quorate.executor.values.text.printable import utf8_safe

DECLARATIONS_BYTES_MAX = FRAME_BYTES_MAX - 100  # leaves room for the rest of the hello
LOAD_ERROR_SEND_S = 1.0  # time to send the error message if the handlers cannot be loaded


class Preloaded(NamedTuple):
    """What a preloader has set up for the workers that it forks.

    `declarations` is valid while the process has the `registered` handlers. A start hook may declare others. `code`
    is the digest of the application's code, or empty.
    """

    output: Output
    handlers: Mapping[str, RegisteredHandler]
    registered: list[RegisteredHandler]
    code: str
    declarations: bytes


def preload(spec: WorkerSpec) -> Preloaded:
    """Load the handlers in a preloader. Raises `HandlerLoadError`."""
    output = _prepare(spec)
    handlers = load(spec.source)
    close_connections()  # the workers must not share them
    code = _code(spec, handlers)
    return Preloaded(output, handlers, list(registered().values()), code, _encode_declarations(handlers, code))


def _code(spec: WorkerSpec, handlers: Mapping[str, RegisteredHandler]) -> str:
    is_wanted = IDENTIFY_CODE in spec.source.options
    return code_digest(each.declaration.module for each in handlers.values()) if is_wanted else ""


def _encode_declarations(handlers: Mapping[str, RegisteredHandler], code: str) -> bytes:
    """Encode the declarations for the hello. Raises `HandlerLoadError` if they do not fit in it."""
    encoded: bytes = msgpack.packb([with_code(each.declaration, code).to_fields() for each in handlers.values()])
    if len(encoded) > DECLARATIONS_BYTES_MAX:
        raise HandlerLoadError(
            f"the declarations of {len(handlers):,} handlers take {len(encoded):,} bytes, but the limit is "
            f"{DECLARATIONS_BYTES_MAX:,}; load fewer handlers together"
        )
    return encoded


def _prepare(spec: WorkerSpec) -> Output:
    """Set up what must be in place before any of the application's code runs."""
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, _ignore_signal)
    faulthandler.enable()  # if C code crashes the process, the stacks go to the real stderr
    if not os.environ.get("PYTHONBREAKPOINT"):
        sys.breakpointhook = _refuse_breakpoint
    # numpy and PyTorch would otherwise start a thread for every core in every worker, and those slow each other down.
    os.environ.setdefault("OMP_NUM_THREADS", str(spec.cores))
    output = Output(None if spec.log is None else TaskLines(spec.log))
    output.install()
    return output


def main(spec: WorkerSpec, preloaded: Preloaded | None = None) -> int:
    """Run the worker until the node stops it or is gone, and return the exit status."""
    output = _prepare(spec) if preloaded is None else preloaded.output
    data, control = socket.socket(fileno=spec.data_fd), socket.socket(fileno=spec.control_fd)
    for each in (data, control):
        each.set_inheritable(False)
        each.setblocking(True)
    table = SlotTable(mmap.mmap(spec.slots_fd, TABLE_BYTES))
    os.close(spec.slots_fd)
    programs = TaskPrograms(output)
    programs.install()
    threads = TaskThreads(spec.source.parts)
    threads.install()
    task_log, failures = TaskLog(output), FailureReports(output)
    side_thread = SideThread(control, failures.report, output.log, programs)
    saved_modules = None if spec.modules_fd is None else SavedModules(spec.modules_fd)
    try:
        handlers = load(spec.source) if preloaded is None else preloaded.handlers
        code = _code(spec, handlers) if preloaded is None else preloaded.code
        task_log.install()
        services = WorkerServices(
            data_socket=data,
            slot_table=table,
            resolver=CallResolver(handlers, is_worker=True),
            results=ResultSender(data, failures, output.log),
            output=output,
            side_thread=side_thread,
            leases=LeaseWatch(table),
            fork_guard=ForkGuard((data, control), on_fork=task_log.after_fork),
            programs=programs,
            threads=threads,
        )
        side_thread.send_log = services.results.flush
        form = _form(spec, services)
        # Async hooks run in the same event loop as the handlers. A threaded worker has none, so each gets a new loop.
        run_awaitable = in_new_loop if isinstance(form, ThreadsForm) else form.wait_for
        setup = handlers[spec.handler].setup if spec.handler in handlers else None
        _run_start_hooks([*start_hooks(), *filter(None, [setup])], run_awaitable)
        if isinstance(form, LoopForm):
            form.check_loop()
        close_connections()  # any Django database connections that the imports or hooks opened
        task_log.install()  # again, because the hooks may have configured logging
        if preloaded is not None and preloaded.registered == list(registered().values()):
            declared = preloaded.declarations
        else:
            declared = _encode_declarations(handlers, code)
    except HandlerLoadError as error:
        side_thread.post_and_wait(["refused", utf8_safe(str(error))], LOAD_ERROR_SEND_S)
        return 1
    if saved_modules is not None:
        saved_modules.save(spec.source.parts)
    hello: list[object] = ["hello", PROTOCOL, spec.form.value, declared]
    side_thread.attach(form, services.drain, hello)  # sends the hello, which tells the node that the worker is ready
    # An `OSError` means that the node is gone. The side thread may end the process at any time from then on.
    with contextlib.suppress(OSError):
        form.serve()
    services.await_background_threads()
    failures.finish()
    _run_stop_hooks(run_awaitable)
    atexit._run_exitfuncs()  # the caller ends the process with `os._exit`, which would skip them
    return 0


def _form(spec: WorkerSpec, services: WorkerServices) -> ProcessForm | ThreadsForm | LoopForm:
    match spec.form:
        case Form.PROCESS | Form.IO_PROCESS:
            return ProcessForm(services)
        case Form.THREADS:
            return ThreadsForm(services, slots=spec.slots)
        case Form.LOOP:
            return LoopForm(services, slots=spec.slots)


def _run_start_hooks(hooks: Iterable[Callable[[], object]], wait_for: Callable[[Any], Any]) -> None:
    for hook in hooks:
        try:
            result = hook()
            if inspect.isawaitable(result):
                for variable, value in wait_for(_variables_after(result)).items():
                    variable.set(value)
        except BaseException as error:
            raise HandlerLoadError(f"start hook {qualified_name(hook)} failed: {reason(error)}") from error


async def _variables_after(awaitable: Awaitable[object]) -> Context:
    """Await a hook, and return its context variables, which asyncio keeps in a copy."""
    await awaitable
    return copy_context()


def _run_stop_hooks(wait_for: Callable[[Any], object]) -> None:
    for hook in stop_hooks():
        try:
            result = hook()
            if inspect.isawaitable(result):
                wait_for(result)
        except BaseException:
            print(f"stop hook {qualified_name(hook)} failed:", file=sys.stderr)
            traceback.print_exc()


def _refuse_breakpoint(*args: object, **kwargs: object) -> None:
    raise RuntimeError("breakpoint() needs a terminal, which a worker lacks; run the handler with quorate.testing")


def _ignore_signal(number: int, frame: FrameType | None) -> None:
    """Do nothing, so that a signal to the whole group does not end the worker during the node's grace period.

    `SIG_IGN` is not used because subprocesses would inherit it.
    """
