"""Every rule for a run in `docs/use/handlers.md` against every form of handler."""

import threading
from contextlib import contextmanager
from typing import NamedTuple

import pytest

from quorate.executor import Level, Status, Task, decode_value, encode_arguments
from tests.integration.standalone_executor.executor_harness import WAIT_S, ExecutorHarness, is_alive
from tests.timing import first_undisturbed
from tests.waiting import until, until_exists

pytestmark = pytest.mark.timeout(180)

HANDLERS = ["tests.contracts.runs.handlers"]
FORMS = ("plain", "threaded", "async", "batch")
GRACE_S = 6.0


class Site(NamedTuple):
    harness: ExecutorHarness
    form: str

    def start(self, body, folder):
        seq = self.harness.offer(self.form, body, str(folder))
        until_exists(folder / "waiting")
        return seq


@contextmanager
def started(form):
    harness = ExecutorHarness(HANDLERS)
    try:
        yield Site(harness, form)
    finally:
        harness.executor.stop(0.0)


@pytest.fixture(scope="module", params=FORMS)
def site(request):
    with started(request.param) as site:
        yield site


@pytest.fixture(params=FORMS)
def own_site(request):
    """A site that the test may shut down."""
    with started(request.param) as site:
        yield site


def test_each_run_gets_the_variables_that_the_start_hooks_left(site, tmp_path):
    count = 1 if site.form == "batch" else 300  # a batch is one run, and a backlog exceeds the slots of a loop
    for _ in range(3):
        for seq in site.harness.offer_many(site.form, [("variables", str(tmp_path))] * count):
            assert decode_value(site.harness.outcome(seq).result) == [None, "plain hook", "async hook"]


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({}, ["", "normal", False]),
        ({"tenant": "acme", "level": Level.LOW, "attempt": 3, "answered": 2}, ["acme", "low", True]),
        ({"level": Level.DUE, "attempt": 5, "answered": 4, "failures": 1}, ["", "high", False]),
    ],
)
def test_the_context_has_the_tenant_the_priority_and_the_last_attempt(site, tmp_path, fields, expected):
    seq = 1_000_000 + fields.get("attempt", 1)
    task = Task(seq, seq, 1, site.form, encode_arguments(("describe", str(tmp_path)), {}))
    site.harness.executor.offer([task._replace(**fields)])
    assert decode_value(site.harness.outcome(seq).result) == expected


def test_a_hook_surrounds_a_failing_run_and_cannot_swallow_its_error(site, tmp_path):
    outcome = site.harness.run(site.form, "fail", str(tmp_path))
    assert (outcome.status, outcome.error) == (Status.FAILED, "ValueError: broken on purpose")
    assert (tmp_path / "around").read_text() == str(outcome.key)


@pytest.mark.parametrize("body", ["thread", "daemon", "pool"])
def test_a_cancelled_run_lasts_until_its_thread_has_ended(site, tmp_path, body):
    seq = site.start(body, tmp_path)
    until_exists(tmp_path / "started")
    site.harness.executor.cancel(seq)
    until_exists(tmp_path / "interrupted")
    threading.Timer(0.3, (tmp_path / "go").touch).start()
    assert site.harness.outcome(seq).status is Status.CANCELLED
    assert (tmp_path / "ended").exists() or not is_alive(int((tmp_path / "started").read_text()))


def test_the_daemon_thread_of_a_library_does_not_hold_a_run(site, tmp_path):
    seq = site.start("library_daemon", tmp_path)
    site.harness.executor.cancel(seq)
    outcome = site.harness.outcome(seq)
    assert (outcome.status, "abandoned" in outcome.error) == (Status.CANCELLED, False)


@pytest.mark.slow
def test_the_process_of_a_hung_thread_ends_before_a_timeout_is_reported(site, tmp_path):
    outcome = first_undisturbed(
        lambda: site.harness.run(f"{site.form}_limited", "thread", str(tmp_path)),
        lambda _: (tmp_path / "started").exists(),  # on a busy machine, the timeout can precede the handler
    )
    assert outcome.status is Status.TIMED_OUT
    assert not is_alive(int((tmp_path / "started").read_text()))


@pytest.mark.slow
def test_the_process_of_a_hung_thread_ends_before_a_cancellation_is_reported(site, tmp_path):
    seq = site.start("pool", tmp_path)
    until_exists(tmp_path / "started")
    site.harness.executor.cancel(seq)
    assert site.harness.outcome(seq).status is Status.CANCELLED
    assert not is_alive(int((tmp_path / "started").read_text()))


def test_an_interrupt_kills_a_program_in_its_own_process_group(site, tmp_path):
    seq = site.start("program", tmp_path)
    until_exists(tmp_path / "started")
    site.harness.executor.cancel(seq)
    assert site.harness.outcome(seq).status is Status.CANCELLED
    until(lambda: not is_alive(int((tmp_path / "started").read_text())), "the program survived")


def test_a_crash_kills_a_program_in_its_own_process_group(site, tmp_path):
    assert site.harness.run(site.form, "program_and_crash", str(tmp_path)).status is Status.DIED
    until(lambda: not is_alive(int((tmp_path / "started").read_text())), "the program survived")


def test_a_run_sees_a_shutdown_coming_and_the_exit_waits_for_background_threads(own_site, tmp_path):
    harness = own_site.harness
    assert harness.run(own_site.form, "background", str(tmp_path)).status is Status.DONE
    seq = own_site.start("notice_stop", tmp_path)
    stopping = threading.Thread(target=harness.executor.stop, args=(2 * WAIT_S,))
    stopping.start()
    assert decode_value(harness.outcome(seq).result) == "noticed"
    threading.Timer(1.0, (tmp_path / "go").touch).start()
    stopping.join()
    assert (tmp_path / "ended").exists()


@pytest.mark.slow
@pytest.mark.parametrize("body", ["clean_up", "postpone"])
def test_a_shutdown_interrupts_a_run_without_using_an_attempt(own_site, tmp_path, body):
    seq = own_site.start(body, tmp_path)
    own_site.harness.executor.stop(GRACE_S)
    outcome = own_site.harness.outcome(seq)
    expected = "CancelledError" if own_site.form == "async" else "ShutdownInterrupt"
    assert (tmp_path / "interrupted").read_text() == expected
    if body == "clean_up":
        assert (outcome.status, "was interrupted" in outcome.error) == (Status.LOST, True)
    else:
        assert (outcome.status, outcome.fault.after_s) == (Status.FAILED, 7)


def test_hung_threads_leave_room_for_a_name_lookup(tmp_path):
    with started("async") as site:
        site.harness.offer("hang_in_threads", str(tmp_path), 40)  # asyncio's own pool has at most 32 threads
        until_exists(tmp_path / "started")
        assert site.harness.value("resolve")
