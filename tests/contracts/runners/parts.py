"""All cases and all runners under contract."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

from quorate.executor import Form, Source
from tests.contracts.runners import case, endings, http_troubles, interruptions, service, values
from tests.contracts.runners.compiled import c_source, java_source
from tests.contracts.runners.harness import RunnerHarness
from tests.contracts.runners.http_runner import HTTP, http_service
from tests.contracts.runners.remote import go_worker, java_worker, remote
from tests.contracts.runners.runner import Runner

# Their import declares the cases, in the order of the table
PARTS = (values, endings, interruptions, service, http_troubles)
CASES = {name: each for part in PARTS for name, each in case.CASES.items() if each.proof.__module__ == part.__name__}


def local(make_source: Callable[[], Source]) -> Callable[[Path], AbstractContextManager[RunnerHarness]]:
    """Runners that the executor starts itself, with the handlers of this source."""

    @contextmanager
    def start(folder: Path) -> Iterator[RunnerHarness]:
        harness = RunnerHarness(make_source())
        try:
            yield harness
        finally:
            harness.executor.stop(0.0)

    return start


def python(module: str, form: Form) -> Callable[[], Source]:
    return lambda: Source(name=f"contract {form}", parts=(f"tests.contracts.runners.{module}",), form=form)


KILLED = "The process is killed, so there can be no late result."
AS_TEXT = "Sent as a string, because JSON has no such type."
NOT_IN_JSON = "JSON cannot represent the value. The task fails permanently, and the error names the value."
ELSEWHERE = "The node cannot observe this inside the service."
NOT_TOLD = "The node cannot signal the service. It only stops waiting for the response."
NO_CHECK = "HTTP handlers have no checks. Call the service from a Python handler with `checks.http`."
DROPPED = "The node does not control the service's process. See the next table."
RUNNERS = {
    runner.name: runner
    for runner in (
        Runner(name="process", start=local(python("sync_handlers", Form.PROCESS)), excused={"late_answer": KILLED}),
        Runner(name="thread", start=local(python("sync_handlers", Form.THREADS)), excused={"late_answer": KILLED}),
        Runner(name="asyncio", start=local(python("async_handlers", Form.LOOP)), excused={"late_answer": KILLED}),
        Runner(name="JVM", start=local(java_source), excused={"late_answer": KILLED}),
        Runner(
            name="C",
            start=local(c_source),
            excused={
                "late_answer": KILLED,
                "trace": "C errors have no stack trace.",
                "fault": "C has no error types. Return `QUORATE_NEVER` or `QUORATE_LATER` to control retries.",
                "printed": "`printf` writes to the node's own output. Use `context->log` instead.",
            },
        ),
        Runner(
            name=HTTP,
            start=http_service,
            excused={
                "no_numbers": NOT_IN_JSON,
                "byte_strings": NOT_IN_JSON,
                "numbered_maps": AS_TEXT,
                "moments": AS_TEXT,
                "decimals": AS_TEXT,
                "uuids": AS_TEXT,
                "mixtures": "JSON supports only some of these types.",
                "mixed_arguments": "A JSON body is either an array or an object, so the task fails permanently.",
                "named_context": "The URL identifies the handler.",
                "trace": ELSEWHERE,
                "fault": "The HTTP status code controls retries.",
                "missing_argument": "The service validates the arguments. Its response is included in the error.",
                "crash": DROPPED,
                "after_a_crash": DROPPED,
                "check": NO_CHECK,
                "broken_check": NO_CHECK,
                "promises": NO_CHECK,
                "lease_ends": DROPPED,
                "time_out": DROPPED,
                "hang": DROPPED,
                "cancel": DROPPED,
                "last_words": NOT_TOLD,
                "cancel_deaf": NOT_TOLD,
                "cancelled_flag": NOT_TOLD,
                "cpu_time": ELSEWHERE,
                "logged": ELSEWHERE,
                "printed": ELSEWHERE,
                "progress": "The service sends a single response, so it cannot report progress.",
            },
        ),
        Runner(name="remote Java", start=remote(java_worker), is_slow=True),
        Runner(name="remote Go", start=remote(go_worker), is_slow=True),
    )
}
