"""Each source of handlers has its own workers, fails independently, and can be reloaded with a new version."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from quorate.executor import Guarantee, Source, SourceState, Status
from tests.integration.standalone_executor.executor_harness import ExecutorHarness
from tests.waiting import until, until_exists

WHERE = """
import os, sys
from quorate.executor import handler
@handler
def {name}(): return [os.getpid(), sorted(set(sys.modules) & {{"one1", "two1"}})]
"""
STAMP = """
import os, time
from quorate.executor import handler
@handler
def stamp(path, number):
    with open(path, "a") as file: file.write(f"{{number}} {version}\\n")
    {then}
@handler
def hold(path):
    open(path, "w").close()
    while os.path.exists(path): time.sleep(0.002)
    return "{version}"
"""


class Shop:
    """An executor whose sources are files, a new one for each version."""

    def __init__(self, folder: Path, texts: dict[str, str], guarantee: Guarantee) -> None:
        self.folder = folder
        sources = [self.source(name, "1", text) for name, text in texts.items()]
        self.harness = ExecutorHarness((), sources=sources, guarantee=guarantee)

    def source(self, name: str, version: str, text: str) -> Source:
        (self.folder / f"{name}{version}.py").write_text(text)
        return Source(name=name, parts=(f"{name}{version}",), version=version)

    def load(self, name: str, version: str, text: str) -> None:
        self.harness.executor.load(self.source(name, version, text))

    def state(self, name: str) -> tuple[str, SourceState, str]:
        (found,) = [each for each in self.harness.executor.sources() if each.source.name == name]
        return found.source.version, found.state, found.why


@pytest.fixture
def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[..., Shop]]:
    monkeypatch.syspath_prepend(str(tmp_path))
    with contextlib.ExitStack() as stack:

        def make(guarantee: Guarantee = Guarantee.AT_LEAST_ONCE, **texts: str) -> Shop:
            made = Shop(tmp_path, texts, guarantee)
            stack.callback(made.harness.executor.stop, 0.0)
            return made

        yield make


def test_each_source_has_its_own_workers_and_modules(shop: Callable[..., Shop]) -> None:
    harness = shop(one=WHERE.format(name="first"), two=WHERE.format(name="second")).harness
    (one_pid, one), (two_pid, two) = harness.value("first"), harness.value("second")
    assert (one, two) == (["one1"], ["two1"])
    assert one_pid != two_pid


def test_a_task_name_never_causes_an_import(shop: Callable[..., Shop]) -> None:
    made = shop(one=WHERE.format(name="first"))
    trace = made.folder / "imported"
    (made.folder / "stranger.py").write_text(f"open({str(trace)!r}, 'w').close()\ndef run(): ...")
    for name in ("stranger", "stranger.run", "stranger:run", "one1:os.getpid", "os:getpid"):
        assert made.harness.run(name).status is Status.UNKNOWN_HANDLER
    assert made.harness.run("first").status is Status.DONE
    assert not trace.exists()


def test_a_source_that_cannot_be_loaded_does_not_stop_the_others(
    shop: Callable[..., Shop], caplog: pytest.LogCaptureFixture
) -> None:
    made = shop(one="import nothing_of_this_name", two=WHERE.format(name="second"))
    assert made.harness.run("second").status is Status.DONE
    assert made.harness.run("first").status is Status.UNKNOWN_HANDLER
    _, state, why = made.state("one")
    assert state is SourceState.FAILED
    assert "handler module 'one1' cannot be loaded: ModuleNotFoundError" in why
    assert any(record.levelname == "ERROR" and why in record.getMessage() for record in caplog.records)


def test_a_reload_under_load_runs_every_task_exactly_once(shop: Callable[..., Shop], tmp_path: Path) -> None:
    made = shop(one=STAMP.format(version="1", then="pass"))
    harness, effects, held = made.harness, tmp_path / "effects", tmp_path / "held"
    old = harness.offer("hold", str(held))
    until_exists(held)
    sent: list[int] = []

    def send_until(holds: Callable[[], bool]) -> None:
        while not holds():
            sent.extend(harness.offer_many("stamp", [(str(effects), len(sent) + at) for at in range(10)]))
            harness.until(lambda: len(harness.outcomes) > len(sent) - 200, "it does not keep up")

    send_until(lambda: len(sent) >= 500)
    for version in ("2", "3", "4"):
        made.load("one", version, STAMP.format(version=version, then="pass"))
        send_until(lambda version=version: made.state("one")[0] == version)  # type: ignore[misc]
        goal = len(sent) + 250  # more than can be unfinished, so the new version runs some of them
        send_until(lambda goal=goal: len(sent) >= goal)  # type: ignore[misc]
    harness.until(lambda: len(harness.outcomes) == len(sent), "not all ended")
    held.unlink()
    harness.outcome(old)
    assert {one.status for one in harness.outcomes.values()} == {Status.DONE}
    rows = [line.split() for line in effects.read_text().splitlines()]
    assert sorted(int(number) for number, _ in rows) == list(range(len(sent)))
    assert {version for _, version in rows} == {"1", "2", "3", "4"}


@pytest.mark.parametrize(
    ("text", "why", "failed"),
    [
        (
            "import nothing_of_this_name",
            "version 2 was rejected, and version 1 stays in use: handler module 'one2' cannot be loaded",
            0,
        ),
        (
            STAMP.format(version="2", then="raise OSError"),
            "version 2 was rolled back to version 1: the first 5 runs of 'stamp' all failed",
            5,
        ),
    ],
)
def test_a_broken_version_is_refused_with_its_reason_and_the_old_one_goes_on(
    shop: Callable[..., Shop], tmp_path: Path, text: str, why: str, failed: int
) -> None:
    made = shop(one=STAMP.format(version="1", then="pass"))
    effects = str(tmp_path / "effects")
    made.load("one", "2", text)
    statuses = []
    while not made.state("one")[2]:
        statuses.append(made.harness.run("stamp", effects, 0).status)
    version, state, told = made.state("one")
    assert (version, state) == ("1", SourceState.READY)
    assert why in told
    assert statuses.count(Status.FAILED) == failed
    assert made.harness.run("stamp", effects, 0).status is Status.DONE


def test_an_unloaded_source_has_no_handlers_until_it_is_loaded_again(shop: Callable[..., Shop]) -> None:
    made = shop(one=WHERE.format(name="first"), two=WHERE.format(name="second"))
    assert made.harness.executor.unload("two")
    assert made.harness.run("second").status is Status.UNKNOWN_HANDLER
    assert made.harness.run("first").status is Status.DONE
    made.load("two", "1", WHERE.format(name="second"))
    until(lambda: made.harness.run("second").status is Status.DONE, "it did not come back")


def test_a_version_that_cannot_keep_the_promised_guarantee_is_refused(shop: Callable[..., Shop]) -> None:
    checked = "from quorate.executor import handler\n@handler(check=lambda: True, settle_s=0.1)\ndef pay(): pass\n"
    made = shop(one=checked, guarantee=Guarantee.EXACTLY_ONCE)
    made.load("one", "2", "from quorate.executor import handler\n@handler\ndef pay(): pass\n")
    until(lambda: made.state("one")[2], "nothing is said of it")
    version, state, why = made.state("one")
    assert (version, state) == ("1", SourceState.READY)
    assert "version 2 was rejected, and version 1 stays in use: the default guarantee is 'exactly-once'" in why
    assert "'pay'" in why
