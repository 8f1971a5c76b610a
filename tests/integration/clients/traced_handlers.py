"""Handlers that use OpenTelemetry. Each worker writes its spans to its own file in $SPANS, and only when it exits."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path

from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor, ConsoleSpanExporter

from quorate.executor import Context, Form, Retry, handler

_exporter = ConsoleSpanExporter(
    out=(Path(os.environ["SPANS"]) / str(os.getpid())).open("a"),
    formatter=lambda span: span.to_json(indent=None) + "\n",
)
_provider = TracerProvider()
_provider.add_span_processor(BatchSpanProcessor(_exporter, schedule_delay_millis=3_600_000))
trace.set_tracer_provider(_provider)


@handler
def in_a_process() -> str:
    with trace.get_tracer("of the user").start_as_current_span("work"):
        return Form.PROCESS


@handler(lane="io-short", threads=True)
def in_a_thread() -> str:
    with trace.get_tracer("of the user").start_as_current_span("work"):
        return Form.THREADS


@handler
async def in_a_loop() -> str:
    with trace.get_tracer("of the user").start_as_current_span("work"):
        await asyncio.sleep(0.001)
        return Form.LOOP


@handler(retry=Retry(max_attempts=2, base_s=0.1))
def at_the_second_attempt(context: Context) -> int:
    if context.attempt == 1:
        raise ConnectionError("not yet")
    return context.attempt
