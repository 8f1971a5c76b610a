"""Handlers behave as in a plain script: globals are safe, the event loop persists, and child processes are cleaned up."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.executor import Form, Status
from tests.integration.standalone_executor.executor_harness import ExecutorHarness, is_alive, kill
from tests.waiting import until, until_exists

pytestmark = [pytest.mark.timeout(90), pytest.mark.slow]

HANDLERS = """
import asyncio, glob, os, signal, subprocess, time
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from quorate import handler, on_worker_start

CURRENT = None

@handler
def tenant(number):
    global CURRENT
    CURRENT = number
    time.sleep(0.02)
    return CURRENT

OPENED = {}

@on_worker_start
async def connect():
    OPENED["loop"], OPENED["lock"] = asyncio.get_running_loop(), asyncio.Lock()

@handler
async def uses_what_the_hook_opened():
    async with OPENED["lock"]:
        await asyncio.sleep(0.001)
    return asyncio.get_running_loop() is OPENED["loop"]

def note_and_stay(folder):
    Path(folder, f"{os.getpid()}.pid").touch()
    time.sleep(600)

@handler(timeout_s=0.3)
def has_a_pool(folder):
    # Starting the pool can take longer than the timeout, so suspend the worker's timer meanwhile.
    left_s, _ = signal.setitimer(signal.ITIMER_REAL, 0)
    with ProcessPoolExecutor(2) as pool:
        results = pool.map(note_and_stay, [folder] * 2)
        while not glob.glob(folder + '/*.pid'): time.sleep(0.005)
        signal.setitimer(signal.ITIMER_REAL, left_s)
        list(results)

class Odd(Exception):
    def __init__(self, one, *, other): super().__init__(); self.one = one

class Mute(Exception):
    def __str__(self): raise SystemExit(3)

@handler
def raises(name):
    raise {
        "Odd": lambda: Odd(1, other=2),
        "Mute": Mute,
        "ExceptionGroup": lambda: ExceptionGroup("both", [ValueError("a"), KeyError("b")]),
        "ValueError": lambda: ValueError("x" * 50_000_000),
        "UnicodeError": lambda: UnicodeError("\\ud800"),
    }[name]()

@handler
def starts_programs(folder):
    script = 'touch "$0/$$.pid"; exec sleep 600'
    subprocess.Popen(["sh", "-c", 'sh -c "$0" "$1" & wait', script, folder])
    apart = 'echo $$ > "$0/new"; mv "$0/new" "$0/independent"; exec sleep 600'
    subprocess.Popen(["sh", "-c", apart, folder], start_new_session=True)
    while not (glob.glob(folder + '/*.pid') and os.path.exists(folder + '/independent')): time.sleep(0.005)
    os._exit(1)
"""


@pytest.fixture
def harness(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ExecutorHarness]:
    (tmp_path / "handlers_like_scripts.py").write_text(HANDLERS)
    monkeypatch.syspath_prepend(str(tmp_path))
    made = ExecutorHarness(["handlers_like_scripts"])
    yield made
    made.executor.stop(0.0)


def test_module_globals_stay_safe_when_a_blocking_handler_runs_concurrently(harness: ExecutorHarness) -> None:
    """After 50 runs the handler is known to be I/O-bound, so many of its tasks run concurrently."""
    assert [harness.value("tenant", number) for number in range(60)] == list(range(60))
    seqs = harness.offer_many("tenant", [(number,) for number in range(500)])
    assert [harness.outcome(seq).result for seq in seqs] == [
        harness.run("tenant", number).result for number in range(500)
    ]
    assert Form.IO_PROCESS in {runner.form for runner in harness.executor.statistics().runners}


@pytest.mark.parametrize("attempt", [1, 3])  # the third runs alone in a process
def test_coroutines_and_their_start_hook_share_a_loop(harness: ExecutorHarness, attempt: int) -> None:
    assert [harness.value("uses_what_the_hook_opened", attempt=attempt) for _ in range(3)] == [True] * 3


@pytest.mark.parametrize(
    ("name", "words"),
    [
        ("Odd", ""),
        ("Mute", "cannot be shown"),
        ("ExceptionGroup", "both"),
        ("ValueError", "xxx"),
        ("UnicodeError", "?"),
    ],
)
def test_any_exception_is_reported_with_its_type_and_message(harness: ExecutorHarness, name: str, words: str) -> None:
    outcome = harness.run("raises", name)
    assert outcome.status is Status.FAILED
    assert (outcome.error or "").startswith(f"{name}: ")
    assert words in (outcome.error or "")
    assert outcome.fault is not None
    assert outcome.fault.classes[0].endswith(f".{name}")


def pids(folder: Path) -> list[int]:
    return [int(file.stem) for file in folder.glob("*.pid")]


def test_a_pool_that_outlives_its_time_limit_ends_with_the_handler(harness: ExecutorHarness, tmp_path: Path) -> None:
    folder = tmp_path / "pool"
    folder.mkdir()
    assert harness.run("has_a_pool", str(folder)).status is Status.TIMED_OUT
    assert pids(folder)
    until(lambda: not any(map(is_alive, pids(folder))), "processes of the pool run on")


def test_subprocesses_die_with_the_worker_unless_they_have_their_own_session(
    harness: ExecutorHarness, tmp_path: Path
) -> None:
    folder = tmp_path / "programs"
    folder.mkdir()
    assert harness.run("starts_programs", str(folder)).status is Status.DIED
    until_exists(folder / "independent")
    until(lambda: not any(map(is_alive, pids(folder))), "a program runs on")
    independent = int((folder / "independent").read_text())
    assert is_alive(independent)
    kill(independent)
