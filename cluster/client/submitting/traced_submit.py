"""OpenTelemetry spans for submits. Tasks carry the trace context, so that their runs continue the trace."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import NamedTuple

from quorate.cluster.values.task import NewTask, Submitted
from quorate.executor.internal_api import traces


class TracedSubmit(NamedTuple):
    """The `tasks` to send, with their trace context, and a callback that records their answers in the span."""

    tasks: Sequence[NewTask]
    answered: Callable[[Sequence[Submitted]], None]


def node_attributes(address: str) -> traces.Attributes:
    """Return the attributes that identify the node at "host:port"."""
    host, _, port = address.rpartition(":")
    return {"server.address": host.strip("[]"), "server.port": int(port)}


@contextmanager
def traced_submit(tasks: Sequence[NewTask], target: Callable[[], traces.Attributes]) -> Iterator[TracedSubmit]:
    """Open one span for all tasks of a submit, if the caller is in a recorded trace.

    `target` describes where the tasks were sent. It is called last, because a client may fail over to another node. A
    task that already has a trace context, such as one relayed from an outbox table, keeps it.
    """
    if not (traces.is_recorded() and tasks):
        yield TracedSubmit(tasks, lambda answers: None)
        return
    handlers = {task.handler for task in tasks}
    attributes = {"messaging.batch.message_count": len(tasks)} if len(tasks) > 1 else {}
    with traces.submit_span(handlers.pop() if len(handlers) == 1 else "", attributes) as span:

        def answered(answers: Sequence[Submitted]) -> None:
            if len(answers) == 1:
                span.set_attribute("messaging.message.id", str(answers[0].key))
            refused = next((answer for answer in answers if answer.error is not None), None)
            if refused is not None:
                traces.fail(span, refused.code, refused.error or "")

        traceparent = traces.traceparent_here()
        try:
            yield TracedSubmit([replace(task, trace=task.trace or traceparent) for task in tasks], answered)
        finally:
            span.set_attributes(target())
