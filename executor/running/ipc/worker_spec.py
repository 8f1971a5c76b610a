"""The startup parameters of a worker process, which the fork server builds from the node's request."""

from __future__ import annotations

from dataclasses import dataclass

from quorate.executor.errors import FrameError
from quorate.executor.handlers.source import Source
from quorate.executor.values.task import Form, LogForm


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkerSpec:
    """The startup parameters of one worker process.

    Attributes:
        number: The ID that the node has given to this worker.
        form: How it runs tasks: one at a time, in threads or in an event loop.
        slots: Number of tasks that may run concurrently.
        source: The handler code to load, such as Python modules or jars.
        data_fd: Socket to the node for tasks.
        control_fd: Socket to the node for control messages.
        slots_fd: Shared memory in which the worker records its running tasks for the node.
        log: Format of task output in the node's log, or `None` to omit it.
        handler: The one handler that this worker is for, or "" if it runs any.
        cores: Its share of the machine.
        modules_fd: For a worker of one handler, the file of `SavedModules`.
    """

    number: int
    form: Form
    slots: int
    source: Source
    data_fd: int
    control_fd: int
    slots_fd: int
    log: LogForm | None = None
    handler: str = ""
    cores: int = 1
    modules_fd: int | None = None


def fork_request(
    number: int, form: Form, slots: int, source: Source, log: LogForm | None, handler: str, cores: int
) -> list[object]:
    """Build a request for the fork server. The caller sends the descriptors with it."""
    return ["fork", number, form.value, slots, source.to_fields(), log and log.value, handler, cores]


def read_request(request: object, fds: list[int]) -> WorkerSpec:
    """Parse a fork request. Raises `FrameError` if it is invalid."""
    match request, fds:
        case ["fork", int(number), str(form), int(slots), source, log, str(handler), int(cores)], [
            data,
            control,
            table,
            *modules,
        ] if form in list(Form):
            return WorkerSpec(
                number=number,
                form=Form(form),
                slots=slots,
                source=Source.from_fields(source),
                data_fd=data,
                control_fd=control,
                slots_fd=table,
                log=LogForm(str(log)) if log else None,
                handler=handler,
                cores=cores,
                modules_fd=modules[0] if modules else None,
            )
    raise FrameError(f"the fork server received an unknown request: {request!r} with {len(fds)} file descriptors")
