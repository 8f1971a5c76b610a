"""Checks run in all three types of worker. Any failure of a check yields UNKNOWN with a reason, and affects no other."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.executor import (
    Answer,
    CheckResult,
    CheckTerms,
    Executor,
    Form,
    Guarantee,
    Outcome,
    Status,
    Task,
    encode_arguments,
)
from tests.integration.standalone_executor.executor_harness import WAIT_S
from tests.waiting import until_exists

pytestmark = pytest.mark.slow

HANDLERS = '''
import asyncio, ctypes, os, time
from quorate.executor import Answer, CheckResult, handler

def where(context):
    """What the check was told, and in which process it was asked."""
    return f"{context.handler} {context.key} {context.attempt} {context.kind} {os.getpid()}"

def told(a, *, b, context): return CheckResult(Answer.DONE, f"{a} {b} {where(context)}")

@handler(guarantee="exactly-once", check=told)
def in_process(a, *, b): pass

@handler(guarantee="exactly-once", check=told, lane="io-short", threads=True)
def in_thread(a, *, b): pass

async def told_async(a, *, b, context):
    await asyncio.sleep(0.001)
    return CheckResult(Answer.DONE, f"{a} {b} {where(context)}")

@handler(guarantee="exactly-once", check=told_async)
async def in_loop(a, *, b): pass

def yes_or_no(said):
    print("looked")
    return {"yes": True, "no": False}.get(said)

@handler(guarantee="exactly-once", check=yes_or_no)
def plain(said): return said

def broken(how, *rest):
    if how == "raises": raise ValueError("no route to postgres://u:secret@db/shop")
    if how == "leaves": raise SystemExit("secret")
    if how == "dies": os._exit(9)
    if how == "segfaults": ctypes.string_at(0)
    if how == "hangs": time.sleep(60)
    if how == "waits":
        open(rest[0], "w").close()
        time.sleep(60)
    while how == "listens to nobody":
        try: time.sleep(60)
        except BaseException: pass
    return "perhaps"

async def broken_async(how, *rest):
    if how == "hangs": await asyncio.sleep(60)
    return broken(how, *rest)

@handler(check=broken)
def breaks_in_process(how, *rest): pass

@handler(check=broken, lane="io-short", threads=True)
def breaks_in_thread(how, *rest): pass

@handler(check=broken_async)
async def breaks_in_loop(how, *rest): pass

@handler(check=broken, check_timeout_s=0.3)
def hangs_in_process(how, *rest): pass

@handler(check=broken, check_timeout_s=0.3, lane="io-short", threads=True)
def hangs_in_thread(how, *rest): pass

@handler(check=broken_async, check_timeout_s=0.3)
async def hangs_in_loop(how, *rest): pass

@handler(check=broken)
def slow(how, *rest): time.sleep(0.001)

@handler(guarantee="at-most-once")
def once(): pass

@handler
def unchecked(): pass
'''


class CheckHarness:
    """Wraps an executor, and collects the outcomes of its checks and tasks by sequence number."""

    def __init__(self, module: str) -> None:
        self.outcomes: dict[int, Outcome] = {}
        self._changed = threading.Condition()
        self._seq = 0
        self.executor = Executor([module], workers=1, on_outcomes=self._take)
        self.executor.start()

    def _take(self, outcomes: list[Outcome]) -> None:
        with self._changed:
            self.outcomes |= {outcome.seq: outcome for outcome in outcomes}
            self._changed.notify_all()

    def task(self, handler: str, *args: object, attempt: int = 2, kind: str = "", **kwargs: object) -> Task:
        self._seq += 1
        return Task(self._seq, self._seq + 100, attempt, handler, encode_arguments(args, kwargs), kind)

    def outcome(self, task: Task) -> Outcome:
        with self._changed:
            assert self._changed.wait_for(lambda: task.seq in self.outcomes, WAIT_S), f"no outcome of {task}"
            return self.outcomes.pop(task.seq)

    def ask(self, handler: str, *args: object, attempt: int = 2, kind: str = "", **kwargs: object) -> Outcome:
        task = self.task(handler, *args, attempt=attempt, kind=kind, **kwargs)
        self.executor.check([task])
        return self.outcome(task)


@pytest.fixture(scope="module")
def harness(tmp_path_factory: pytest.TempPathFactory) -> Iterator[CheckHarness]:
    folder = tmp_path_factory.mktemp("checked")
    (folder / "checked_handlers.py").write_text(HANDLERS)
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(str(folder))
        harness = CheckHarness("checked_handlers")
        yield harness
        harness.executor.stop(1.0)


def test_executor_exposes_the_guarantee_and_check_terms_of_a_handler(harness: CheckHarness) -> None:
    handlers = harness.executor.handlers
    assert handlers["in_loop"].guarantee is Guarantee.EXACTLY_ONCE
    assert handlers["in_loop"].check == CheckTerms(settle_s=60.0, is_async=True)
    assert handlers["once"].guarantee is Guarantee.AT_MOST_ONCE
    assert handlers["unchecked"].guarantee is None
    assert not [name for name in handlers if name.startswith("check of")]


@pytest.mark.parametrize(
    ("handler", "form"), [("in_process", Form.PROCESS), ("in_thread", Form.THREADS), ("in_loop", Form.LOOP)]
)
def test_a_check_receives_the_arguments_and_context_in_every_worker_type(
    harness: CheckHarness, handler: str, form: Form
) -> None:
    outcome = harness.ask(handler, "x", b=[1], attempt=2, kind="k")
    assert outcome.status is Status.DONE
    assert (outcome.result, outcome.error) == (None, None)
    assert outcome.checked is not None
    assert outcome.checked.answer is Answer.DONE
    told, _, pid = outcome.checked.why.rpartition(" ")
    assert told == f"x [1] {handler} {outcome.key} 2 k"
    forms = {runner.pid: runner.form for runner in harness.executor.statistics().runners}
    assert forms[int(pid)] is form


@pytest.mark.parametrize(("said", "answer"), [("yes", Answer.DONE), ("no", Answer.NOT_DONE), ("?", Answer.UNKNOWN)])
def test_true_false_and_none_map_to_done_not_done_and_unknown(harness: CheckHarness, said: str, answer: Answer) -> None:
    outcome = harness.ask("plain", said)
    assert outcome.checked is not None
    assert outcome.checked.answer is answer
    assert outcome.output == "looked\n"


@pytest.mark.parametrize(
    ("how", "status", "why"),
    [
        ("raises", Status.DONE, "ValueError: no route to postgres://***@db/shop"),
        ("says something odd", Status.DONE, "the check returned a str"),
        ("leaves", Status.FAILED, "failed: SystemExit"),
        ("hangs", Status.TIMED_OUT, "did not answer within 0.3 s"),
        ("dies", Status.DIED, "exit code 9"),
        ("segfaults", Status.DIED, "SIGSEGV"),
    ],
)
@pytest.mark.parametrize("handler", ["breaks_in_process", "breaks_in_thread", "breaks_in_loop"])
@pytest.mark.usefixtures("wait_for_exit_codes")
def test_any_check_failure_yields_unknown(
    harness: CheckHarness, handler: str, how: str, status: Status, why: str
) -> None:
    if how == "hangs":  # only these checks have a short timeout
        handler = handler.replace("breaks", "hangs")
    outcome = harness.ask(handler, how)
    assert outcome.status is status, outcome
    assert outcome.checked is not None
    assert outcome.checked.answer is Answer.UNKNOWN
    assert why in outcome.checked.why
    assert "secret" not in repr(outcome)
    assert harness.ask("plain", "yes").checked == CheckResult(Answer.DONE)


def test_a_check_that_ignores_its_timeout_is_killed(harness: CheckHarness) -> None:
    outcome = harness.ask("hangs_in_process", "listens to nobody")
    assert outcome.status is Status.TIMED_OUT
    assert outcome.checked == (Answer.UNKNOWN, "the check of 'hangs_in_process' did not answer within 0.3 s")


@pytest.mark.parametrize("handler", ["unchecked", "once", "nobody"])
def test_a_handler_without_a_check_yields_unknown(harness: CheckHarness, handler: str) -> None:
    outcome = harness.ask(handler)
    assert outcome.status is Status.UNKNOWN_HANDLER
    assert outcome.checked == (Answer.UNKNOWN, f"no check is loaded for handler {handler!r}")


def test_a_check_cannot_be_submitted_as_a_task(harness: CheckHarness) -> None:
    task = harness.task("check of plain", "yes")
    harness.executor.offer([task])
    outcome = harness.outcome(task)
    assert (outcome.status, outcome.checked) == (Status.UNKNOWN_HANDLER, None)


def test_a_cancelled_check_frees_its_sequence_number_for_the_task(harness: CheckHarness, tmp_path: Path) -> None:
    task = harness.task("slow", "waits", str(tmp_path / "asked"))
    harness.executor.check([task])
    until_exists(tmp_path / "asked")
    assert harness.executor.cancel(task.seq)
    asked = harness.outcome(task)
    assert (asked.status, asked.checked) == (Status.CANCELLED, (Answer.UNKNOWN, "the check of 'slow' was cancelled"))
    harness.executor.offer([task])
    ran = harness.outcome(task)
    assert (ran.status, ran.checked) == (Status.DONE, None)


def test_checks_are_measured_separately_and_not_counted_as_tasks(harness: CheckHarness) -> None:
    before = harness.executor.statistics()
    questions = [harness.task("plain", "yes") for _ in range(200)]
    runs = [harness.task("plain", "yes") for _ in range(100)]
    harness.executor.check(questions)
    harness.executor.offer(runs)
    assert all(harness.outcome(task).checked == (Answer.DONE, "") for task in questions)
    assert all(harness.outcome(task).checked is None for task in runs)
    after = harness.executor.statistics()
    assert after.asked - before.asked == 200
    assert after.done - before.done == 100
    assert after.handlers["plain"].count == 100
    assert after.handlers["check of plain"].count >= 200


def test_stop_returns_unstarted_checks(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "stopped_checked_handlers.py").write_text(HANDLERS)
    monkeypatch.syspath_prepend(str(tmp_path))
    harness = CheckHarness("stopped_checked_handlers")
    tasks = [harness.task("slow", "waits", str(tmp_path / f"{n}")) for n in range(20)]
    harness.executor.check(tasks)
    until_exists(tmp_path / "0")
    harness.executor.stop(0.0)
    outcomes = [harness.outcome(task) for task in tasks]
    assert all(outcome.checked is not None and outcome.checked.answer is Answer.UNKNOWN for outcome in outcomes)
    assert outcomes[-1].status is Status.RETURNED
