"""Adds a task's arguments and the error and traceback of its last failed attempt to its explanation."""

from __future__ import annotations

from dataclasses import replace

from quorate.cluster.node.retries.retry_record import last_error, last_traceback
from quorate.cluster.values.formats.envelope import Envelope
from quorate.cluster.values.task import TaskState, TaskStatus
from quorate.cluster.values.views import ExplainView


def with_last_failure(view: ExplainView, status: TaskStatus, envelope: Envelope | None) -> ExplainView:
    """Return `view` with the details. `envelope` is the newest record of an unfinished task, if it was found."""
    if status.state is TaskState.DEAD:
        error, _, traceback = (status.error or "").partition("\n")
        return replace(view, error=error, traceback=traceback)
    if envelope is None:
        return view
    return replace(view, error=last_error(envelope), traceback=last_traceback(envelope), arguments=envelope.arguments)
