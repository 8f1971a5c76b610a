"""What a worker process is told when it starts. The fork server makes it from the node's request."""

from __future__ import annotations

from dataclasses import dataclass

from quorate.executor.errors import FrameError
from quorate.executor.handlers.source import Source
from quorate.executor.task import Form, LogForm


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkerSpec:
    """`source`: what it loads. `data_fd`, `control_fd`: sockets to the node. `slots_fd`: the shared table. `slots`: how many tasks may run
    in it at once. `log`: how lines of its tasks stand in the node's log; None keeps them out."""

    number: int
    form: Form
    slots: int
    source: Source
    data_fd: int
    control_fd: int
    slots_fd: int
    log: LogForm | None = None


def fork_request(number: int, form: Form, slots: int, source: Source, log: LogForm | None) -> list[object]:
    """What the node asks of the fork server; the three descriptors go with it."""
    return ["fork", number, form.value, slots, source.to_fields(), log and log.value]


def read_request(request: object, fds: list[int]) -> WorkerSpec:
    """Raises FrameError for a request that makes no sense."""
    match request, fds:
        case ["fork", int(number), str(form), int(slots), source, log], [data, control, table] if form in list(Form):
            return WorkerSpec(
                number=number,
                form=Form(form),
                slots=slots,
                source=Source.from_fields(source),
                data_fd=data,
                control_fd=control,
                slots_fd=table,
                log=LogForm(str(log)) if log else None,
            )
    raise FrameError(f"the fork server received an unknown request: {request!r} with {len(fds)} file descriptors")
