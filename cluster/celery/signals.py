"""Celery's signals. Only `on_after_configure` and `on_after_finalize` are supported; connecting to another raises `Refused`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NoReturn, TypeVar

from quorate.cluster.values.errors import Refused

Receiver = TypeVar("Receiver", bound=Callable[..., Any])
ON_START = "decorate a function without arguments with @quorate.on_worker_start"
ON_STOP = "decorate a function without arguments with @quorate.on_worker_stop"
IN_TASK = "override before_start, on_success, on_failure, on_retry or after_return in a base class and use @app.task(base=...)"
AT_SUBMIT = "override apply_async in a base class and use @app.task(base=...)"
INSTEAD = {
    "after_task_publish": AT_SUBMIT,
    "before_task_publish": AT_SUBMIT,
    "beat_init": "the cluster runs schedules; create them with app.sync_schedules()",
    "celeryd_after_setup": ON_START,
    "celeryd_init": ON_START,
    "setup_logging": f"{ON_START} and configure logging there",
    "task_failure": IN_TASK,
    "task_postrun": IN_TASK,
    "task_prerun": IN_TASK,
    "task_retry": IN_TASK,
    "task_revoked": "check AsyncResult(id).state",
    "task_success": IN_TASK,
    "worker_init": ON_START,
    "worker_process_init": ON_START,
    "worker_process_shutdown": ON_STOP,
    "worker_ready": ON_START,
    "worker_shutdown": ON_STOP,
    "worker_shutting_down": ON_STOP,
}


class Signal:
    """A signal whose receivers are called with the sender, in the order in which they were connected."""

    def __init__(self) -> None:
        self._receivers: list[Callable[..., Any]] = []

    def connect(self, receiver: Receiver | None = None, **unused: object) -> Any:
        """Connect `receiver` and return it. Also works as a decorator, with or without parentheses."""
        if receiver is None:
            return self.connect
        self._receivers.append(receiver)
        return receiver

    def send(self, sender: object) -> None:
        for receiver in self._receivers:
            receiver(sender)


class RefusedSignal:
    def __init__(self, name: str) -> None:
        self._name = name

    def connect(self, *receiver: object, **options: object) -> NoReturn:
        raise Refused(f"the signal {self._name} is not supported; {INSTEAD[self._name]}")


def __getattr__(name: str) -> RefusedSignal:
    if name in INSTEAD:
        return RefusedSignal(name)
    raise AttributeError(f"module {__name__!r} has no signal {name!r}")
