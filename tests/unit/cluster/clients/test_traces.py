"""The trace of a submit reaches the runs of its tasks, and what is no trace stops nobody."""

from __future__ import annotations

import asyncio
import sqlite3
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, nullcontext
from pathlib import Path

import pytest
from opentelemetry import trace
from opentelemetry.sdk.trace import ReadableSpan, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.trace import SpanKind, StatusCode

from quorate import AsyncClient, Client, Context, Refused, handler
from quorate.cluster.rpc import wire
from quorate.cluster.values.formats.envelope import TRACE, Envelope, decode_envelope, encode_envelope
from quorate.cluster.values.refusals import encode_new_task
from quorate.cluster.values.task import NewTask
from quorate.executor import Guarantee, Handler, Task, encode_arguments
from quorate.executor.running.remote_workers.wire import run_message
from quorate.executor.running.worker_process.call_here import run_here
from quorate.outbox import Outbox
from quorate.testing import in_memory
from tests.unit.cluster.lifecycle.test_record_classifier import World

SOUND = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
app = Client("127.0.0.1:1")
async_app = AsyncClient("127.0.0.1:1")


def record(**options: object) -> bytes:
    return encode_envelope(Envelope(handler="h", arguments=b"a", options=options))


# -- on its way


@pytest.mark.parametrize(
    ("given", "kept"),
    [
        (SOUND, SOUND),
        ("", ""),
        (SOUND.upper(), ""),
        (SOUND + "\r\nx: y", ""),
        (SOUND + "\n", ""),
        ("ff" + SOUND[2:], ""),
        (f"00-{'0' * 32}-b7ad6b7169203331-01", ""),
        (f"00-0af7651916cd43dd8448eb211c80319c-{'0' * 16}-01", ""),
        ("x" * 2_000_000, ""),
    ],
)
def test_a_malformed_trace_is_left_out_and_its_task_is_stored(given: str, kept: str) -> None:
    sent = wire.tasks_to_message([NewTask(handler="h", arguments=b"a", trace=given)], [3]).tasks[0]
    stored = decode_envelope(encode_new_task(wire.task_from_message(sent), {}, 5, 0))
    assert (stored.trace, stored.options) == (kept, {TRACE: kept} if kept else {})


@pytest.mark.parametrize("foreign", [7, None, [SOUND], SOUND.encode(), "no trace"])
def test_what_another_program_wrote_into_the_record_is_not_passed_on(foreign: object) -> None:
    assert decode_envelope(record(trace=foreign)).trace == ""


def test_options_beside_it_keep_theirs() -> None:
    task = NewTask(handler="h", arguments=b"a", priority="high", kind="k", unsure=("x",), trace=SOUND)
    assert wire.task_from_message(wire.tasks_to_message([task], [0]).tasks[0]) == task


def test_among_records_without_one_each_run_has_its_own() -> None:
    records = [record(), record(trace=SOUND), record(), record(trace="no trace")]
    found = World().records(*enumerate(records, 6))
    assert [(one.task.key, one.task.trace) for one in found] == [(6, ""), (7, SOUND), (8, ""), (9, "")]


def test_a_claimed_task_has_it_too() -> None:
    world = World()
    world.handlers["pay"] = Handler(name="pay", guarantee=Guarantee.AT_MOST_ONCE)
    pay = encode_envelope(Envelope(handler="pay", arguments=b"a", options={TRACE: SOUND}))
    assert [(one.needs_claim, one.task.trace) for one in world.records((7, pay))] == [(True, SOUND)]


def test_a_remote_worker_is_told() -> None:
    tasks = [Task(1, 1, 1, "h", b"a", trace=SOUND), Task(2, 2, 1, "h", b"a")]
    assert [run.trace for run in run_message(1, tasks, [None, None]).run.tasks] == [SOUND, ""]


# -- spans of a program that uses OpenTelemetry


@handler
def traced_thumbnail(name: str, context: Context) -> str:
    with trace.get_tracer("of the user").start_as_current_span("draw"):
        return context.trace


@handler
async def traced_mail(context: Context) -> str:
    await asyncio.sleep(0)
    return context.trace


@handler
def traced_fails_once(context: Context) -> None:
    if context.attempt == 1:
        raise ConnectionError("not yet")


def traced_was_paid(order: int) -> bool:
    return False


@handler(guarantee="exactly-once", check=traced_was_paid, check_when="always")
def traced_pay(order: int) -> None:
    """Submits another task."""
    app.submit(traced_thumbnail, f"{order}.jpg")


@pytest.fixture(scope="session")
def exporter() -> InMemorySpanExporter:
    """A process can set its provider only once, and a test worker may return to this module after another one."""
    exporter = InMemorySpanExporter()
    provider = TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    trace.set_tracer_provider(provider)
    return exporter


@pytest.fixture
def spans(exporter: InMemorySpanExporter) -> Iterator[InMemorySpanExporter]:
    exporter.clear()
    with in_memory(at_once=True):
        yield exporter


def named(spans: InMemorySpanExporter, name: str) -> list[ReadableSpan]:
    return [span for span in spans.get_finished_spans() if span.name == name]


def is_within(inner: ReadableSpan, outer: ReadableSpan) -> bool:
    return inner.parent is not None and (inner.parent.trace_id, inner.parent.span_id) == (
        outer.context.trace_id,
        outer.context.span_id,
    )


def test_the_run_is_within_the_submit_and_the_submit_within_the_caller(spans: InMemorySpanExporter) -> None:
    with trace.get_tracer("of the user").start_as_current_span("request"):
        handle = app.submit(traced_thumbnail, "a.jpg")
    (request,), (submit,), (run,), (draw,) = (
        named(spans, name) for name in ("request", "submit traced_thumbnail", "run traced_thumbnail", "draw")
    )
    assert is_within(submit, request)
    assert is_within(run, submit)
    assert is_within(draw, run)
    assert (submit.kind, run.kind) == (SpanKind.PRODUCER, SpanKind.CONSUMER)
    common = {"messaging.system": "quorate", "messaging.destination.name": "traced_thumbnail"}
    common["messaging.message.id"] = str(handle.key)
    assert common.items() <= dict(submit.attributes or {}).items()
    assert common.items() <= dict(run.attributes or {}).items()
    assert f"{draw.context.span_id:016x}" in handle.result()


def test_what_is_submitted_at_once_shares_a_span(spans: InMemorySpanExporter) -> None:
    with trace.get_tracer("of the user").start_as_current_span("request"):
        app.submit_many(traced_thumbnail, [("a.jpg",), ("b.jpg",)])
    (submit,) = named(spans, "submit traced_thumbnail")
    assert (submit.attributes or {})["messaging.batch.message_count"] == 2
    assert [is_within(run, submit) for run in named(spans, "run traced_thumbnail")] == [True, True]


def test_a_retry_is_a_span_beside_the_first_and_both_are_linked_to_the_submit(spans: InMemorySpanExporter) -> None:
    with trace.get_tracer("of the user").start_as_current_span("request"):
        app.submit(traced_fails_once)
    (submit,) = named(spans, "submit traced_fails_once")
    first, second = named(spans, "run traced_fails_once")
    assert is_within(first, submit)
    assert is_within(second, submit)
    assert [[link.context.span_id for link in run.links] for run in (first, second)] == [[submit.context.span_id]] * 2
    assert [(one.attributes or {})["quorate.attempt"] for one in (first, second)] == [1, 2]
    assert (first.status.status_code, second.status.status_code) == (StatusCode.ERROR, StatusCode.UNSET)
    assert first.status.description == "ConnectionError: not yet"
    assert [event.name for event in first.events] == ["exception"]


def test_a_check_is_a_span_too_and_what_a_handler_submits_goes_on_from_its_run(spans: InMemorySpanExporter) -> None:
    with trace.get_tracer("of the user").start_as_current_span("request"):
        app.submit(traced_pay, 7)
    (submit,), (check,), (run,), (further,) = (
        named(spans, name)
        for name in ("submit traced_pay", "check traced_pay", "run traced_pay", "submit traced_thumbnail")
    )
    assert (is_within(check, submit), is_within(run, submit), is_within(further, run)) == (True, True, True)


class Speechless(Exception):
    def __str__(self) -> str:
        raise OSError("nothing to say")


@handler
def traced_raises(is_speechless: bool) -> None:
    raise Speechless if is_speechless else ValueError("broken on purpose")


def test_how_a_run_ends_is_told_as_without_a_span(spans: InMemorySpanExporter) -> None:
    for arguments in ((), (False,), (True,)):
        task = Task(1, 1, 1, "traced_raises", encode_arguments(arguments, {}))
        plain, traced = run_here(task, [].extend), run_here(task._replace(trace=SOUND), [].extend)
        assert traced == plain
    assert [span.status.status_code for span in named(spans, "run traced_raises")] == [StatusCode.ERROR] * 3
    kinds = [(span.attributes or {})["error.type"] for span in named(spans, "run traced_raises")]
    assert kinds == ["TypeError", "ValueError", f"{__name__}.Speechless"]


@pytest.mark.parametrize(("address", "host"), [("127.0.0.1:7101", "127.0.0.1"), ("[::1]:7101", "::1")])
def test_a_submit_names_its_node(spans: InMemorySpanExporter, address: str, host: str) -> None:
    with trace.get_tracer("of the user").start_as_current_span("request"):
        Client(address).submit(traced_thumbnail, "a.jpg")
        Client(address).submit_many(traced_thumbnail, [("a.jpg",)])
        asyncio.run(AsyncClient(address).submit(traced_thumbnail, "a.jpg"))
    submits = [span.attributes or {} for span in named(spans, "submit traced_thumbnail")]
    assert [(one["server.address"], one["server.port"]) for one in submits] == [(host, 7101)] * 3


@pytest.mark.parametrize("is_relay_traced", [False, True])
def test_a_trace_passes_through_the_outbox(spans: InMemorySpanExporter, tmp_path: Path, is_relay_traced: bool) -> None:
    outbox, tracer = Outbox(app), trace.get_tracer("of the user")
    with closing(sqlite3.connect(tmp_path / "shop.db")) as connection, tracer.start_as_current_span("request"):
        outbox.create_table(connection)
        key = outbox.submit(connection, traced_thumbnail, "a.jpg")
        connection.commit()
    (request,), (submit,) = named(spans, "request"), named(spans, "submit traced_thumbnail")
    with tracer.start_as_current_span("relay") if is_relay_traced else nullcontext():
        outbox.relay(lambda: sqlite3.connect(tmp_path / "shop.db")).run_once()
    (run,) = named(spans, "run traced_thumbnail")
    assert is_within(submit, request)
    assert is_within(run, submit)
    expected = {"messaging.message.id": str(key), "quorate.outbox": "quorate_outbox"}
    assert expected.items() <= dict(submit.attributes or {}).items()


def test_a_submit_that_is_refused_is_a_failed_span(spans: InMemorySpanExporter) -> None:
    with trace.get_tracer("of the user").start_as_current_span("request"), pytest.raises(Refused):
        app.submit("nobody_has_this")
    (submit,) = named(spans, "submit nobody_has_this")
    assert submit.status.status_code is StatusCode.ERROR
    assert "no node has a handler" in (submit.status.description or "")


def test_outside_of_any_span_there_is_none(spans: InMemorySpanExporter) -> None:
    assert app.submit(traced_thumbnail, "a.jpg").result() != ""  # of the handler's own span
    assert [span.name for span in spans.get_finished_spans()] == ["draw"]


def test_a_coroutine_is_traced_in_an_asynchronous_program(exporter: InMemorySpanExporter) -> None:
    async def program() -> str:
        with trace.get_tracer("of the user").start_as_current_span("request"):
            handle = await async_app.submit(traced_mail)
        return await handle.result()

    exporter.clear()
    with in_memory(at_once=True):
        traceparent = asyncio.run(program())
    (submit,), (run,) = named(exporter, "submit traced_mail"), named(exporter, "run traced_mail")
    assert is_within(run, submit)
    assert f"{run.context.span_id:016x}" in traceparent


def test_a_program_without_opentelemetry_does_not_load_it() -> None:
    program = (
        "import sys; from quorate import Client, handler; from quorate.testing import in_memory\n"
        "@handler\n"
        "def add(a, b, context): return [a + b, context.trace]\n"
        "with in_memory(at_once=True): assert Client('127.0.0.1:1').submit(add, 1, 2).result() == [3, '']\n"
        "assert not [name for name in sys.modules if name.startswith('opentelemetry')]"
    )
    subprocess.run([sys.executable, "-c", program], check=True, timeout=60)
