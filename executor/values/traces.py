"""Creates OpenTelemetry spans around submits and runs.

Only this module uses the library, and only if the application has already imported it. An application without
OpenTelemetry gets no spans and pays one dictionary lookup.

Trace context passes between programs as a W3C `traceparent`. Names and attributes follow the semantic conventions for
messaging, with the handler as the destination and the task as the message.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from opentelemetry.trace import Span

HEADER = "traceparent"
_API = "opentelemetry.trace"

Attributes = Mapping[str, str | int]


def is_loaded() -> bool:
    """Return whether the program has imported OpenTelemetry."""
    return _API in sys.modules


def is_recorded() -> bool:
    """Return whether the current span is recording."""
    if not is_loaded():
        return False
    from opentelemetry import trace

    return trace.get_current_span().is_recording()


def traceparent_here(otherwise: str = "") -> str:
    """Return the `traceparent` of the current span, or `otherwise` if there is none."""
    if not is_loaded():
        return otherwise
    from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

    carrier: dict[str, str] = {}
    TraceContextTextMapPropagator().inject(carrier)
    return carrier.get(HEADER, otherwise)


@contextmanager
def submit_span(handler: str, attributes: Attributes) -> Iterator[Span]:
    """Open a producer span as a child of the current span. `handler` is empty for a submit to several handlers."""
    from opentelemetry import trace

    span = trace.get_tracer("quorate").start_span(
        f"submit {handler}".rstrip(),
        kind=trace.SpanKind.PRODUCER,
        attributes={**_messaging_attributes("submit", "send", handler), **attributes},
    )
    with _activate(span):
        yield span


@contextmanager
def run_span(operation: str, handler: str, traceparent: str, attributes: Attributes) -> Iterator[Span]:
    """Open a consumer span as a child of the submit's span. The conventions also ask for a link to that span."""
    from opentelemetry import trace
    from opentelemetry.context import Context
    from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

    context = TraceContextTextMapPropagator().extract({HEADER: traceparent}, Context())
    submitted = trace.get_current_span(context).get_span_context()
    span = trace.get_tracer("quorate").start_span(
        f"{operation} {handler}",
        context,
        kind=trace.SpanKind.CONSUMER,
        attributes={**_messaging_attributes(operation, "process", handler), **attributes},
        links=[trace.Link(submitted)],
    )
    with _activate(span):
        yield span


def _messaging_attributes(operation: str, kind: str, handler: str) -> dict[str, str | int]:
    destination = {"messaging.destination.name": handler} if handler else {}
    return {
        "messaging.system": "quorate",
        "messaging.operation.name": operation,
        "messaging.operation.type": kind,
        **destination,
    }


@contextmanager
def _activate(span: Span) -> Iterator[None]:
    """Activate a span and record any `BaseException`. OpenTelemetry alone would miss `TimeLimitExceeded`."""
    from opentelemetry import trace

    with trace.use_span(span, end_on_exit=True, record_exception=False, set_status_on_exception=False):
        try:
            yield
        except BaseException as error:
            kind = f"{type(error).__module__}.{type(error).__qualname__}".removeprefix("builtins.")
            fail(span, kind)
            with suppress(Exception):  # the exception's own `__str__` may raise
                span.record_exception(error)
                fail(span, kind, str(error))
            raise


def fail(span: Span, kind: str, text: str = "") -> None:
    """Mark a span as failed with the error type `kind`."""
    from opentelemetry.trace import StatusCode

    span.set_attribute("error.type", kind)
    span.set_status(StatusCode.ERROR, f"{kind}: {text}" if text else None)
